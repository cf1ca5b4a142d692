//! What the program can say about a monitor command without the monitors: its help, or that it is mistyped.
//!
//! The monitors may run a newer release with more commands, so they are always asked first.

use clap::Command;
use client::{Error, Result};

use crate::tree::descend;

/// Builds the tree of all commands of the program. It runs only after a failure, because it takes milliseconds.
pub type CommandTree = fn() -> Command;

/// Validates the arguments of a command line as the monitors of this release do.
pub type ArgumentCheck = fn(&[&str]) -> Result<()>;

/// A longer word is no typo of any command, and comparing it would take time in proportion to its length.
const WORD_BYTES_MAX: usize = 256;

/// The first words of commands that users expect, each with the way to do that in ika.
const ELSEWHERE: [(&str, &str); 4] = [
    ("bucket", "the commands for buckets begin with `s3 bucket`, as in `ika s3 bucket ls`"),
    ("pool", "the commands for pools begin with `osd pool`, as in `ika osd pool ls`"),
    ("disk add", "run `ika join --device DEVICE` on the disk's host, or restart `ika server` with one more directory"),
    (
        "host add",
        "run `ika auth join-token --monitor`, and then `ika join --mon ADDRESS --token TOKEN` on the new host",
    ),
];

/// Refuses words that do not begin with a complete command.
pub(crate) fn check(all: &Command, words: &[&str]) -> Result<()> {
    let (command, rest) = descend(all, words);
    if !command.is_subcommand_required_set() {
        return Ok(());
    }
    if !rest.is_empty() {
        return Err(unknown(all, words));
    }
    let mut next: Vec<&str> = command.get_subcommands().map(Command::get_name).collect();
    next.sort_unstable();
    Err(Error::invalid(format!("incomplete command `{}`: expected one of {}", words.join(" "), next.join(", "))))
}

/// Refuses invalid arguments, apart from those that the program handles instead of the monitors.
pub(crate) fn check_arguments(check: ArgumentCheck, words: &[&str]) -> Result<()> {
    let mut words = words.to_vec();
    match words[..] {
        ["mon", "backup", _] => return Ok(()),
        // The options of the gateways take this flag.
        ["config", ..] => words.retain(|word| *word != "--yes-i-really-mean-it"),
        _ => {}
    }
    check(&words)
}

/// The help of the command or family that the words name.
pub(crate) fn help(all: &Command, words: &[&str]) -> Result<String> {
    let (command, rest) = descend(all, words);
    if command.is_subcommand_required_set() && !rest.is_empty() {
        return Err(unknown(all, words));
    }
    Ok(command.clone().render_long_help().to_string())
}

/// Lists the commands below the words that the monitors have not `described`, because the program runs them itself.
pub(crate) fn further_commands(all: &Command, words: &[&str], described: &[String]) -> String {
    let (family, []) = descend(all, words) else { return String::new() };
    let mut lines = String::new();
    for command in family.get_subcommands().filter(|command| !command.is_hide_set() && command.get_name() != "help") {
        let path = [words, &[command.get_name()]].concat();
        let name = path.join(" ");
        if !command.has_subcommands() && !described.contains(&name) {
            let about = command.get_about().map(ToString::to_string).unwrap_or_default();
            lines += &format!("ika {name} ...\n    {about}\n");
        }
        lines += &further_commands(all, &path, described);
    }
    lines
}

/// The error for words that name no command of this tree. It suggests the closest command, if one is close.
pub fn unknown_command(all: &Command, words: &[String]) -> Error {
    unknown(all, &words.iter().map(String::as_str).collect::<Vec<_>>())
}

fn unknown(all: &Command, words: &[&str]) -> Error {
    let (family, rest) = descend(all, words);
    let mut path = words[..words.len() - rest.len()].to_vec();
    let (known, mut command) = (path.len(), family);
    for word in rest {
        let Some(next) = closest_subcommand(command, word) else { break };
        path.push(next.get_name());
        command = next;
    }
    let elsewhere = ELSEWHERE.iter().find(|(start, _)| start.split(' ').eq(words.iter().copied().take(known + 1)));
    let advice = if let Some((_, advice)) = elsewhere {
        (*advice).to_owned()
    } else if path.len() > known {
        format!("did you mean `{}`?", path.join(" "))
    } else {
        format!("`{}` lists the commands", [&["ika help"][..], &path].concat().join(" "))
    };
    Error::invalid(format!("unknown command `{}`; {advice}", words.join(" ")))
}

fn closest_subcommand<'t>(family: &'t Command, word: &str) -> Option<&'t Command> {
    if word.len() > WORD_BYTES_MAX {
        return None;
    }
    let word = word.to_lowercase();
    let candidates = family.get_subcommands().filter(|command| !command.is_hide_set());
    candidates
        .map(|command| (strsim::osa_distance(&word, command.get_name()), command))
        .filter(|(edits, command)| *edits <= (command.get_name().len() / 3).clamp(1, 4))
        .min_by_key(|(edits, _)| *edits)
        .map(|(_, command)| command)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_help_of_a_family_includes_the_commands_that_the_monitors_lack() {
        let snapshot = Command::new("snapshot").subcommand(Command::new("create").about("Take a snapshot"));
        let fs = [Command::new("ls"), Command::new("old").hide(true), snapshot];
        let mut all = Command::new("ika").subcommand(Command::new("fs").subcommands(fs));
        all.build();
        let further = |words: &[&str]| further_commands(&all, words, &["fs ls".to_owned()]);
        assert_eq!(further(&["fs"]), "ika fs snapshot create ...\n    Take a snapshot\n");
        assert_eq!(further(&["fs", "ls"]), "");
        assert_eq!(further(&["fs", "newer"]), "");
    }

    #[test]
    fn words_are_checked_against_the_tree() {
        let family = |name: &'static str| Command::new(name).subcommand_required(true);
        let pool = family("pool").subcommands(["ls", "create"].map(Command::new));
        let osd = family("osd").subcommands([Command::new("tree"), pool]);
        let all = family("ika").subcommands([Command::new("status"), osd]);
        let long = "s".repeat(WORD_BYTES_MAX + 1);
        for (line, expected) in [
            ("osd pool create demo", ""),
            ("stauts", "unknown command `stauts`; did you mean `status`?"),
            ("STATUS", "unknown command `STATUS`; did you mean `status`?"),
            ("osd pol craete demo", "unknown command `osd pol craete demo`; did you mean `osd pool create`?"),
            ("osd sandwich", "unknown command `osd sandwich`; `ika help osd` lists the commands"),
            ("osd pool", "incomplete command `osd pool`: expected one of create, ls"),
            (&long, &format!("unknown command `{long}`; `ika help` lists the commands")),
        ] {
            let words: Vec<&str> = line.split(' ').collect();
            assert_eq!(check(&all, &words).err().map(|error| error.message).unwrap_or_default(), expected);
        }
    }
}
