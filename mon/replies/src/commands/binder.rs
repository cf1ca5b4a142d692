//! Assigns the words of a command line to arguments. The monitors validate the values.
//!
//! As in Ceph, arguments are given by name or by position after the command's name, and `--name value`, `--name=value`
//! and flags may stand anywhere.

use std::collections::BTreeMap;

use super::{Argument, Description};

/// The reserved argument that carries exact words, as a JSON array.
pub const ARGV: &str = "argv";

/// How to read a command line. In an exact word, quotes are ordinary characters, and `--` ends the options.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Syntax {
    /// A request: this many words from its prefix, followed by the exact words of [`ARGV`].
    Request(usize),
    /// All words are exact, and every word after `--` is a value.
    Exact,
}

/// A word that fits no argument.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct BindError<'a> {
    pub word: &'a str,
    /// The option's name as written, if the word is an option. The option is unknown, lacks its value, or conflicts.
    pub option: Option<&'a str>,
    /// Whether an earlier word gave the option's argument a different value.
    pub is_conflict: bool,
}

/// The command with the longest name that `line` begins with.
pub fn find<'t, T>(table: impl IntoIterator<Item = &'t T>, prefix: fn(&T) -> &str, line: &[&str]) -> Option<&'t T> {
    let matches = |row: &&T| prefix(row).split(' ').enumerate().all(|(index, word)| line.get(index) == Some(&word));
    // The monitors search hundreds of rows for each command, and this test is much cheaper.
    let first = *line.first()?;
    table.into_iter().filter(|row| prefix(row).starts_with(first)).filter(matches).max_by_key(|row| prefix(row).len())
}

/// Encodes one item of a list, whose items are joined with spaces. Only `caps` of the `auth` commands takes quotes.
pub fn list_item(prefix: &str, argument: &str, item: &str) -> String {
    if argument == "caps" && prefix.split_whitespace().next() == Some("auth") {
        format!("\"{}\"", item.replace('\\', "\\\\").replace('"', "\\\""))
    } else {
        item.to_owned()
    }
}

impl Argument {
    /// Whether the argument is an option without a value.
    pub fn is_flag(&self) -> bool {
        self.kind == "confirm"
    }

    /// Whether `later` would replace a different value. An empty text sets a flag and omits any other argument.
    pub fn conflicts(&self, earlier: &str, later: &str) -> bool {
        let is_off = |text: &str| matches!(text, "false" | "no");
        if self.is_flag() { is_off(earlier) != is_off(later) } else { !earlier.is_empty() && earlier != later }
    }
}

impl Description {
    /// Finds an argument. A dash stands for an underscore.
    pub fn argument(&self, name: &str) -> Option<&Argument> {
        let name = name.replace('-', "_");
        self.arguments.iter().find(|argument| argument.name == name)
    }

    /// The text of each argument in `line`, which begins with the command's name. The text of a flag is empty.
    ///
    /// # Errors
    /// The first word that fits no argument.
    pub fn bind<'a>(&self, line: &[&'a str], syntax: Syntax) -> Result<BTreeMap<String, String>, BindError<'a>> {
        let first_exact = if let Syntax::Request(count) = syntax { count } else { 0 };
        let mut words = line.iter().copied().enumerate().skip(self.prefix.split(' ').count());
        let mut texts = BTreeMap::<String, String>::new();
        let mut positional = self.arguments.as_slice();
        let mut is_after_dashes = false;
        while let Some((index, word)) = words.next() {
            if index >= first_exact && word == "--" && !is_after_dashes {
                is_after_dashes = true;
                continue;
            }
            let option = word.strip_prefix("--").filter(|option| !option.is_empty());
            let option =
                option.map(|text| text.split_once('=').map_or((text, None), |(name, value)| (name, Some(value))));
            // Scripts write `osd purge -- 3 --force`, so a known option still counts after the required arguments.
            let is_complete = || self.arguments.iter().all(|known| !known.required || texts.contains_key(&known.name));
            let still_counts = |name| syntax != Syntax::Exact && is_complete() && self.argument(name).is_some();
            if let Some((name, value)) = option.filter(|&(name, _)| !is_after_dashes || still_counts(name)) {
                let error = BindError { word, option: Some(name), is_conflict: false };
                let argument = self.argument(name).ok_or(error)?;
                let text = match value {
                    Some(value) => value,
                    None if argument.is_flag() => "",
                    // `--detail` for `detail`.
                    None if argument.choices == [argument.name.as_str()] => &argument.name,
                    None => words.next().ok_or(error)?.1,
                };
                let earlier = texts.insert(argument.name.clone(), text.to_owned());
                if earlier.is_some_and(|earlier| argument.conflicts(&earlier, text)) {
                    return Err(BindError { is_conflict: true, ..error });
                }
                continue;
            }
            positional = skip_optional_numbers(positional, &texts, word);
            let is_open = |known: &&Argument| !known.is_flag() && (known.repeated || !texts.contains_key(&known.name));
            let name =
                &positional.iter().find(is_open).ok_or(BindError { word, option: None, is_conflict: false })?.name;
            let text = texts.entry(name.clone()).or_default();
            if !text.is_empty() {
                text.push(' ');
            }
            if first_exact < line.len() {
                text.push_str(&list_item(&self.prefix, name, word));
            } else {
                text.push_str(word);
            }
        }
        // An optional argument that is given as "" keeps its position and counts as omitted.
        texts.retain(|name, text| {
            !text.is_empty() || self.argument(name).is_some_and(|known| known.required || known.is_flag())
        });
        Ok(texts)
    }
}

/// Ceph: optional numbers can be left out in front of a keyword, as in `osd pool create NAME erasure`. Returns the
/// arguments from that keyword on, or all of them if `word` is no such keyword.
fn skip_optional_numbers<'a>(
    arguments: &'a [Argument],
    given: &BTreeMap<String, String>,
    word: &str,
) -> &'a [Argument] {
    let is_passed = |argument: &&Argument| {
        let is_number = !argument.required && argument.kind == "integer";
        is_number || given.contains_key(&argument.name) && !argument.repeated
    };
    let rest = &arguments[arguments.iter().take_while(is_passed).count()..];
    if rest.first().is_some_and(|next| next.choices.iter().any(|keyword| keyword == word)) { rest } else { arguments }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn bind(line: &str, syntax: Syntax) -> Result<String, BindError<'_>> {
        let caps = json!([{ "name": "caps", "type": "text", "required": true, "repeated": true }]);
        let table = json!([
            { "prefix": "pool" },
            { "prefix": "pool add", "arguments": [
                { "name": "name", "type": "text", "required": true },
                { "name": "pg_num", "type": "integer", "required": false },
                { "name": "type", "type": "choice", "required": false, "choices": ["erasure"] },
                { "name": "force", "type": "confirm", "required": false },
            ] },
            { "prefix": "auth caps", "arguments": caps },
            { "prefix": "fs authorize", "arguments": caps },
        ]);
        let table: Vec<Description> = serde_json::from_value(table).unwrap();
        let line: Vec<&str> = line.split(' ').collect();
        let texts = find(&table, |row| &row.prefix, &line).unwrap().bind(&line, syntax)?;
        Ok(texts.iter().map(|(name, text)| format!("{name}={text}")).collect::<Vec<_>>().join(","))
    }

    #[test]
    fn words_are_bound_by_name_and_by_position() {
        for (line, syntax, expected) in [
            ("pool add --pg-num 8 a --force", Syntax::Exact, "force=,name=a,pg_num=8"),
            ("pool add a erasure", Syntax::Exact, "name=a,type=erasure"),
            ("pool add --name=a ", Syntax::Exact, "name=a"),
            ("pool add --", Syntax::Request(3), "name=--"),
            ("pool add -- --force --force", Syntax::Request(2), "force=,name=--force"),
            ("pool add -- a --force", Syntax::Exact, "name=a,pg_num=--force"),
            ("auth caps mon 'allow r'", Syntax::Request(5), "caps=mon 'allow r'"),
            ("auth caps mon a\"b", Syntax::Request(3), r#"caps="mon" "a\"b""#),
            ("fs authorize / rw", Syntax::Exact, "caps=/ rw"),
        ] {
            assert_eq!(bind(line, syntax).unwrap(), expected, "{line}");
        }
    }

    #[test]
    fn an_argument_can_be_repeated_only_with_the_same_value() {
        for line in ["pool add a --name b", "pool add --name=a --name=b", "pool add --force=no --force"] {
            assert!(bind(line, Syntax::Exact).unwrap_err().is_conflict, "{line}");
        }
        let line = "pool add a  --name a --pg-num 8 --force=true --force";
        assert_eq!(bind(line, Syntax::Exact).unwrap(), "force=,name=a,pg_num=8");
    }

    #[test]
    fn an_error_names_the_word_that_does_not_fit() {
        for (line, word, option) in [
            ("pool a", "a", None),
            ("pool add --size=3", "--size=3", Some("size")),
            ("pool add --pg-num", "--pg-num", Some("pg-num")),
        ] {
            assert_eq!(bind(line, Syntax::Exact), Err(BindError { word, option, is_conflict: false }));
        }
    }
}
