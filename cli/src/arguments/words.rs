//! Separates the client's options from the words of a command that clap does not parse.

use std::path::PathBuf;

use clap::{Arg, Command, CommandFactory, Parser};
use types::PgId;

use crate::Connection;

/// The options that the monitors do not receive.
#[derive(Debug, Default, Parser)]
#[command(name = "ika", no_binary_name = true, disable_help_flag = true, args_override_self = true)]
pub(crate) struct WordOptions {
    #[command(flatten)]
    pub connection: Connection,
    #[arg(long = "in-file", short, value_name = "FILE")]
    pub input: Option<PathBuf>,
    #[arg(long = "out-file", short, value_name = "FILE")]
    pub output: Option<PathBuf>,
    #[arg(long, short)]
    pub help: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Words {
    /// For [`WordOptions`].
    pub options: Vec<String>,
    /// The command, with its name as `all` declares it.
    pub words: Vec<String>,
}

impl Words {
    /// Only a whole word is an option: unlike for clap, `-fast` is an argument.
    pub fn split(all: &Command, arguments: &[String]) -> Self {
        let (declared, mut rest) = (WordOptions::command(), arguments.iter());
        let Self { mut options, mut words } = Self::default();
        while let Some(word) = rest.next() {
            let (long, has_value) = word.split_once('=').map_or((word.as_str(), false), |(long, _)| (long, true));
            let flag = |option: &Arg| format!("--{}", option.get_long().unwrap_or_default());
            let is_short = |option: &Arg| option.get_short().is_some_and(|short| *word == format!("-{short}"));
            if let Some(option) = declared.get_arguments().find(|option| flag(option) == long || is_short(option)) {
                let value = if option.get_action().takes_values() && !has_value { rest.next() } else { None };
                options.push(value.map_or_else(|| word.clone(), |value| format!("{}={value}", flag(option))));
            } else if word == "--" {
                // The monitors need the marker only to tell a value that begins with `--` from an option.
                if !words.is_empty() && rest.clone().any(|word| word.starts_with("--")) {
                    words.push(word.clone());
                }
                words.extend(rest.by_ref().cloned());
            } else if words.is_empty() {
                // `ika "osd tree"`: the name of a command never contains whitespace.
                words.extend(word.split_whitespace().map(str::to_owned));
            } else {
                words.push(word.clone());
            }
        }
        // Ceph: `pg 3.1f query`.
        if let [family, id, verb, ..] = &mut words[..]
            && family == "pg"
            && id.parse::<PgId>().is_ok()
            && all.find_subcommand("pg").is_some_and(|pg| pg.find_subcommand(&verb).is_some())
        {
            std::mem::swap(id, verb);
        }
        let mut family = all;
        for word in &mut words {
            let Some(command) = family.find_subcommand(&word) else { break };
            (*word, family) = (command.get_name().to_owned(), command);
        }
        Self { options, words }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `~` stands for a space within a word.
    fn split(line: &str) -> (Result<WordOptions, clap::Error>, String) {
        let given: Vec<String> = line.split(' ').map(|word| word.replace('~', " ")).collect();
        let Words { options, words } = Words::split(&crate::tree(), &given);
        (WordOptions::try_parse_from(options), words.join("|"))
    }

    #[test]
    fn options_of_the_client_are_cut_out_wherever_they_stand() {
        for (line, expected) in [
            ("osd pool rm a --force --format json --timeout=5", "osd|pool|rm|a|--force"),
            ("-f plain osd --timeout 5 -f JSON map a -fast", "osd|map|a|-fast"),
            ("-f json --timeout 5 -s", "status"),
            ("-w -f json --timeout 5 -o -", "watch"),
            ("-f json --timeout 5 log -- --help", "log|--|--help"),
            ("-f json --timeout 5 osd map a -- -f", "osd|map|a|-f"),
            ("osd~map a ~my~~file -f json --timeout 5", "osd|map|a| my  file"),
            ("pg 3.1f mark-unfound-lost revert -f json --timeout 5", "pg|mark_unfound_lost|3.1f|revert"),
            ("pg 3.1f newer -f json --timeout 5", "pg|3.1f|newer"),
        ] {
            let (options, words) = split(line);
            let Connection { format, timeout, .. } = options.unwrap().connection;
            assert_eq!((words.as_str(), format.is_json(), timeout.unwrap().as_secs()), (expected, true, 5), "{line}");
        }
        for wrong in ["status --format xml", "status --timeout soon", "status --timeout 0", "status --config"] {
            assert!(split(wrong).0.is_err(), "{wrong}");
        }
    }
}
