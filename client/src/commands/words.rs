//! Encodes a command line so that every argument reaches the monitors unchanged.
//!
//! The monitors split a request's prefix at whitespace. The words that would not survive this travel as a JSON array in
//! the reserved argument `argv`. Monitors of the first release do not know `argv`; for them, [`by_name`] turns every
//! word into a named argument.

use replies::commands::{ARGV, Argument, BindError, Description, Syntax, find};
use types::Error;

use super::CommandArguments;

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

/// The request for `words` with all arguments given by name.
pub(super) fn by_name(commands: &[Description], words: &[&str]) -> Result<(String, CommandArguments), Error> {
    let command = find(commands, |command| &command.prefix, words);
    let command = command.ok_or_else(|| Error::invalid(format!("unknown command `{}`", words.join(" "))))?;
    let mut named = command.bind(words, Syntax::Exact).map_err(|BindError { word, option, is_conflict, .. }| {
        Error::invalid(match option.and_then(|name| command.argument(name)) {
            Some(known) if is_conflict => format!("conflicting values for <{}>: expected one value", known.name),
            Some(_) => format!("option {word} requires a value"),
            None => format!("unexpected argument `{word}` for `{}`", command.prefix),
        })
    })?;
    for (name, text) in &mut named {
        if text.is_empty() && command.argument(name).is_some_and(Argument::is_flag) {
            text.push_str("true");
        }
    }
    Ok((command.prefix.clone(), named))
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use types::ErrorKind;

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
