//! Encodes a command line so that every argument reaches the monitors unchanged.
//!
//! The monitors split a request's prefix at whitespace. The words that would not survive this travel as a JSON array in
//! the reserved argument `argv`. Monitors of the first release do not know `argv`; for them, [`by_name`] turns every
//! word into a named argument.

use serde::Deserialize;
use types::{Error, ErrorKind};

use super::CommandArguments;

const ARGV: &str = "argv";

/// The prefix and the arguments of the request for `words`.
pub(super) fn encode(words: &[&str]) -> (String, CommandArguments) {
    let is_plain = |word: &str| {
        !matches!(word, "" | "--") && !word.contains(|letter: char| letter.is_whitespace() || "'\"".contains(letter))
    };
    if words.iter().all(|word| is_plain(word)) {
        return (words.join(" "), CommandArguments::new());
    }
    // An option stays together with its value, so that an older monitor reports `argv` and nothing else.
    let (head, rest) =
        words.split_at(words.iter().take_while(|word| is_plain(word) && !word.starts_with("--")).count());
    (head.join(" "), CommandArguments::from([(ARGV.to_owned(), serde_json::json!(rest).to_string())]))
}

/// Whether a monitor of the first release refused `argv`. It did not execute the command.
pub(super) fn is_argv_refused(error: &Error) -> bool {
    error.kind == ErrorKind::Invalid && error.message.contains("` has no argument `argv`: ")
}

/// An entry of `get_command_descriptions`.
#[derive(Debug, Deserialize)]
pub(super) struct Description {
    prefix: String,
    arguments: Vec<Argument>,
}

#[derive(Debug, Deserialize)]
struct Argument {
    name: String,
    #[serde(rename = "type")]
    kind: String,
    required: bool,
    #[serde(default)]
    repeated: bool,
    #[serde(default)]
    choices: Vec<String>,
}

/// The request for `words` with all arguments given by name.
pub(super) fn by_name(commands: &[Description], words: &[&str]) -> Result<(String, CommandArguments), Error> {
    let matching = commands.iter().filter(|command| words.starts_with(&command.prefix.split(' ').collect::<Vec<_>>()));
    let command = matching.max_by_key(|command| command.prefix.len());
    let command = command.ok_or_else(|| Error::invalid(format!("unknown command `{}`", words.join(" "))))?;
    let unexpected = |word: &str| Error::invalid(format!("unexpected argument `{word}` for `{}`", command.prefix));
    let mut named = CommandArguments::new();
    let mut words = words.iter().copied().skip(command.prefix.split(' ').count());
    let mut has_options = true;
    while let Some(word) = words.next() {
        match word.strip_prefix("--").filter(|_| has_options) {
            Some("") => has_options = false,
            Some(option) => {
                let (name, value) = option.split_once('=').map_or((option, None), |(name, value)| (name, Some(value)));
                let name = name.replace('-', "_");
                let argument = command.arguments.iter().find(|known| known.name == name);
                let argument = argument.ok_or_else(|| unexpected(word))?;
                let value = match value {
                    Some(value) => value,
                    None if argument.kind == "confirm" => "true",
                    None if argument.choices == [name.as_str()] => &argument.name,
                    None => words.next().ok_or_else(|| Error::invalid(format!("option {word} requires a value")))?,
                };
                named.insert(name, value.to_owned());
            }
            None => {
                let is_open = |known: &&Argument| known.repeated || !named.contains_key(&known.name);
                let argument = command.arguments.iter().filter(|known| known.kind != "confirm").find(is_open);
                let name = &argument.ok_or_else(|| unexpected(word))?.name;
                // `caps` is the only list in the first release that understands quotes.
                let quoted = || format!("\"{}\"", word.replace('\\', "\\\\").replace('"', "\\\""));
                let word = if name == "caps" { quoted() } else { word.to_owned() };
                named.entry(name.clone()).and_modify(|text| *text = format!("{text} {word}")).or_insert(word);
            }
        }
    }
    let is_required = |name: &str| command.arguments.iter().any(|known| known.name == name && known.required);
    named.retain(|name, value| !value.is_empty() || is_required(name));
    Ok((command.prefix.clone(), named))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn shown((prefix, arguments): (String, CommandArguments)) -> String {
        format!("{prefix} {}", json!(arguments))
    }

    #[test]
    fn only_words_that_the_prefix_would_change_need_argv() {
        assert_eq!(shown(encode(&["osd", "out", "3", "--dry-run"])), "osd out 3 --dry-run {}");
        for word in ["my file", "", " ", "a\tb", "a\u{a0}b", "it's", "--"] {
            let (prefix, arguments) = encode(&["osd", "map", "--pool", "demo", word]);
            assert_eq!(prefix, "osd map");
            assert_eq!(serde_json::from_str::<Vec<String>>(&arguments[ARGV]).unwrap(), ["--pool", "demo", word]);
        }
    }

    #[test]
    fn monitors_of_the_first_release_get_named_arguments() {
        let refusal = Error::invalid("`osd map` has no argument `argv`: osd map <pool> <object> [<nspace>]");
        assert!(is_argv_refused(&refusal));
        let text = |name: &str, required: bool| json!({ "name": name, "type": "text", "required": required });
        let caps = json!({ "name": "caps", "type": "text", "required": true, "repeated": true });
        let force = json!({ "name": "dry_run", "type": "confirm", "required": false });
        let commands: Vec<Description> = serde_json::from_value(json!([
            { "prefix": "osd map", "arguments": [text("pool", true), text("object", true), text("nspace", false), force] },
            { "prefix": "auth caps", "arguments": [text("entity", true), caps] },
        ]))
        .unwrap();
        let named = |words: &[&str]| by_name(&commands, words).map(shown);
        assert_eq!(
            named(&["osd", "map", "--dry-run", "--pool", "demo", "my  file", ""]).unwrap(),
            r#"osd map {"dry_run":"true","object":"my  file","pool":"demo"}"#
        );
        assert_eq!(named(&["osd", "map", "demo", "--", "--x"]).unwrap(), r#"osd map {"object":"--x","pool":"demo"}"#);
        let (_, arguments) = by_name(&commands, &["auth", "caps", "client.a", "osd", "allow r pool=\"a b\""]).unwrap();
        assert_eq!(arguments["caps"], r#""osd" "allow r pool=\"a b\"""#);
        for wrong in
            [&["osd", "map", "a", "b", "c", "d e"][..], &["osd", "map", "--pool"], &["osd", "map", "--x"], &["x"]]
        {
            assert_eq!(named(wrong).unwrap_err().kind, ErrorKind::Invalid, "{wrong:?}");
        }
    }
}
