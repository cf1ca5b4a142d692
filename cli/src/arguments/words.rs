//! Telling commands apart by their words, and cutting out what every command takes.

use std::path::PathBuf;

use clap::ValueEnum;

use super::{
    Format, GlobalOptions,
    values::{parse_entity, parse_seconds},
};
use crate::placement_group::{self, PgCommand};

/// A monitor command with the options that are the client's.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct MonitorCommand {
    pub global: GlobalOptions,
    pub words: Vec<String>,
    pub input: Option<PathBuf>,
    pub output: Option<PathBuf>,
    pub help: bool,
}

/// What the words mean, as far as the client must know.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Meaning {
    /// For the monitors.
    Monitor(Box<MonitorCommand>),
    /// The cluster log, as it grows.
    Watch(GlobalOptions),
    /// For a daemon of this host.
    Daemon(Box<MonitorCommand>),
    /// For the primary of a placement group.
    Pg(GlobalOptions, PgCommand),
    /// `osd verify`.
    Verify,
    /// Everything else, help included.
    Own,
}

/// Cuts the client's options out of the words behind the program's name. A wrong one is a sentence.
pub(crate) fn understand(arguments: &[String]) -> Result<Meaning, String> {
    let mut command = MonitorCommand::default();
    let mut words = arguments.iter();
    while let Some(word) = words.next() {
        let (name, value) = match word.split_once('=') {
            Some((name, value)) if name.starts_with("--") => (name, Some(value.to_owned())),
            _ => (word.as_str(), None),
        };
        let mut value =
            || value.clone().or_else(|| words.next().cloned()).ok_or_else(|| format!("option {name} requires a value"));
        match name {
            "--config" => command.global.config = Some(value()?.into()),
            "--name" | "-n" => command.global.entity = Some(parse_entity(&value()?)?),
            "--id" => command.global.entity_id = Some(value()?),
            "--keyring" | "-k" => command.global.entity_keyring = Some(value()?.into()),
            "--format" | "-f" => {
                let text = value()?;
                command.global.format = Format::from_str(&text, true)
                    .map_err(|_| format!("invalid format `{text}`: expected plain, json or json-pretty"))?;
            }
            "--timeout" => command.global.timeout = Some(parse_seconds(&value()?)?),
            "--in-file" | "-i" => command.input = Some(value()?.into()),
            "--out-file" | "-o" => command.output = Some(value()?.into()),
            "--help" | "-h" => command.help = true,
            "--" => {
                // The monitors need the marker only to tell a value that begins with `--` from an option.
                if !command.words.is_empty() && words.clone().any(|word| word.starts_with("--")) {
                    command.words.push(word.clone());
                }
                command.words.extend(words.by_ref().cloned());
            }
            // `ika "osd tree"`: the name of a command never contains whitespace.
            _ if command.words.is_empty() && !word.starts_with('-') => {
                command.words.extend(word.split_whitespace().map(str::to_owned));
            }
            _ => command.words.push(word.clone()),
        }
        let first = command.words.first().map(String::as_str);
        let is_of_pg = first == Some("object") && arguments.iter().any(|word| word.starts_with("list-inconsistent"));
        if matches!(first, Some("object" | "image" | "rbd" | "s3" | "dashboard" | "affected" | "help")) && !is_of_pg {
            return Ok(Meaning::Own);
        }
        if command.words == ["-s"] {
            command.words = vec!["status".to_owned()];
        }
        if command.words == ["-w"] || command.words == ["--watch"] {
            command.words = vec!["watch".to_owned()];
        }
    }
    let words: Vec<&str> = command.words.iter().map(String::as_str).collect();
    if let Some(of_pg) = placement_group::understand(&words).filter(|_| !command.help) {
        return Ok(Meaning::Pg(command.global.clone(), of_pg?));
    }
    match words[..] {
        [] => Ok(Meaning::Own),
        [first, ..] if first.starts_with('-') => Ok(Meaning::Own),
        // An object whose name begins with `list-inconsistent`.
        ["object", ..] => Ok(Meaning::Own),
        ["fs", "check" | "client", ..] | ["fs", "subvolume", "snapshot", ..] => Ok(Meaning::Own),
        ["osd", "verify", ..] => Ok(Meaning::Verify),
        ["watch"] if !command.help => Ok(Meaning::Watch(command.global)),
        ["daemon" | "watch", ..] if command.help => Ok(Meaning::Own),
        ["daemon", ..] => Ok(Meaning::Daemon(Box::new(command))),
        _ => Ok(Meaning::Monitor(Box::new(command))),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn words(text: &str) -> Vec<String> {
        text.split_whitespace().map(str::to_owned).collect()
    }

    fn monitor(text: &str) -> MonitorCommand {
        match understand(&words(text)) {
            Ok(Meaning::Monitor(command)) => *command,
            other => panic!("{text}: {other:?}"),
        }
    }

    #[test]
    fn options_of_the_client_are_cut_out_wherever_they_stand() {
        let expected = ["osd", "pool", "rm", "demo", "demo", "--yes-i-really-really-mean-it"];
        for text in [
            "osd pool rm demo demo --yes-i-really-really-mean-it --format json --timeout=5",
            "--format=json osd pool --timeout 5 rm demo demo --yes-i-really-really-mean-it",
            "-f json --timeout 5 osd pool rm demo demo --yes-i-really-really-mean-it",
        ] {
            let command = monitor(text);
            assert_eq!(command.words, expected, "{text}");
            assert_eq!(command.global.format, Format::Json);
            assert_eq!(command.global.timeout, Some(Duration::from_secs(5)));
        }
        assert_eq!(monitor("osd setcrushmap -i map").input, Some("map".into()));
        assert_eq!(monitor("osd getcrushmap -o map").output, Some("map".into()));
        assert!(monitor("osd pool --help").help);
        assert_eq!(monitor("-s").words, ["status"]);
        assert!(matches!(understand(&words("-w -f json")), Ok(Meaning::Watch(global)) if global.format.is_json()));
        assert_eq!(monitor("log -- --help").words, ["log", "--", "--help"]);
        assert_eq!(monitor("osd map demo -- -f").words, ["osd", "map", "demo", "-f"]);
    }

    #[test]
    fn arguments_keep_their_whitespace() {
        let given = ["osd map", "demo", " my  file", ""].map(str::to_owned);
        let Ok(Meaning::Monitor(command)) = understand(&given) else { panic!("not a monitor command") };
        assert_eq!(command.words, ["osd", "map", "demo", " my  file", ""]);
    }

    #[test]
    fn wrong_options_are_a_sentence() {
        assert!(understand(&words("status --format xml")).unwrap_err().contains("json"));
        assert!(understand(&words("status --timeout soon")).unwrap_err().contains("seconds"));
        assert!(understand(&words("status --timeout 0")).unwrap_err().contains("seconds"));
        assert!(understand(&words("status --config")).unwrap_err().contains("requires a value"));
    }

    #[test]
    fn what_is_not_for_the_monitors_is_left_alone() {
        for text in [
            "",
            "--help",
            "--version",
            "object -p demo ls",
            "-f json object -p demo ls",
            "object -p demo rm list-inconsistent",
        ] {
            assert_eq!(understand(&words(text)), Ok(Meaning::Own), "{text}");
        }
        assert_eq!(understand(&words("osd verify demo")), Ok(Meaning::Verify));
        assert_eq!(understand(&words("osd --format json verify")), Ok(Meaning::Verify));
    }
}
