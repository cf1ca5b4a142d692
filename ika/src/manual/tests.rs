//! `docs/reference/commands.md` is what the declarations say: `UPDATE=1 cargo test -p ika` writes it.

use std::{env, fmt::Write, fs, path::Path};

use clap::{Arg, ArgAction, Command, ValueEnum};

use super::*;

const HEAD: &str = "\
<!-- Generated from the declarations of the commands by `UPDATE=1 ./dev test -p ika page_of_commands`. -->
# Commands

This page is generated from the command declarations. It omits aliases and the commands that only daemons send. Where
Ceph has the same command, ika follows its syntax and its JSON keys. [Some things differ or are absent](ceph.md).

`ika help COMMAND` and `ika man COMMAND` describe the `[options]`, and need no cluster. `ika COMMAND --help` prefers
the monitors' description, because they may run a newer release. `ika help` lists the global options, such as
`--format json`.

## Arguments

`<name>` is required, `[<name>]` is optional, and `...` takes one or more values. An argument of a monitor command can
also be given by name, as `--name VALUE` or `--name=VALUE`. A quoted argument stays one argument:
`ika osd map demo 'my file'`. Put `--` before a value that begins with a dash.

Sizes take a binary unit (`4K`, `10G`). Durations take a unit (`30s`, `15min`, `4h`, `7d`); the default unit is seconds.

## Exit codes of yes/no commands

These commands use Ceph's exit codes, also with `--format json`. The two `osd` commands print their report either way.

| command | 0 | 16 (EBUSY) | 11 (EAGAIN) | 2 (ENOENT) |
| --- | --- | --- | --- | --- |
| `osd ok-to-stop` | all PGs stay active | PGs are or would become inactive | PG states are unknown | no such OSD |
| `osd safe-to-destroy` | no data needs the OSDs | PGs are mapped to or stored on them | statistics are missing | no such OSD |
| `mon ok-to-stop`, `mon ok-to-rm` | the quorum survives | the quorum would be lost | | no such monitor |
| `config-key exists` | the key exists | | | no such key |

A PG's state counts as unknown for a few seconds after each change of its OSDs; the exit code is 16 nevertheless if
the map alone shows that the answer is no. A PG whose primary has not reported to the manager is unknown for each
running OSD that may store it. Exit code 2 also reports invalid arguments.
`ika help` lists the exit codes of the other commands.

```sh
while ! ika osd safe-to-destroy 3; do sleep 60; done
```

## Changes that would make data unavailable

The monitor commands that can change data placement take `--dry-run`, which reports how much data would move. If such a
command would leave a placement group (PG) with fewer running OSDs than its pool's `min_size`, the monitors refuse it and
name the cause. `--yes-i-really-mean-it` overrides the refusal.

- A change that only reduces redundancy is accepted, and so is a change that does not make an existing outage worse.
- A cluster with fewer OSDs than `osd_pool_default_size` may get new pools that wait for more OSDs.
- A rule that can place nothing is created with a warning. Assigning the rule to a pool is refused.
- If a change affects more than 32,768 PGs, the monitors check an evenly spaced sample of that size.

If CRUSH cannot place a pool, the health check `POOL_UNPLACEABLE` and `ika why pool POOL` name the cause.

## Permissions

Each monitor command requires `r` (read), `rw` (change), `rx` (read secrets) or `rwx` (change secrets) on one service.
`ika COMMAND --help --format json` shows them as `perm` and `module`. With `-o FILE`, the output of a command that
requires `x` is written with mode 0600, and so is that of `config-key`, `crash`, `log`, `report`, `tell` and `why`.

## General commands
";

/// More optional flags than this appear as `[options]`.
const OPTIONS_SHOWN_MAX: usize = 1;

/// How a command is given.
fn usage(path: &str, command: &Command) -> String {
    let mut usage = path.to_owned();
    let arguments = || command.get_arguments().filter(|argument| !argument.is_hide_set() && !argument.is_global_set());
    let is_option = |argument: &&Arg| !argument.is_positional() && !argument.is_required_set();
    let is_abridged = arguments().filter(is_option).count() > OPTIONS_SHOWN_MAX;
    for argument in arguments().filter(|argument| !is_abridged || !is_option(argument)) {
        let dots = if argument.get_num_args().is_some_and(|count| count.max_values() > 1) { "..." } else { "" };
        let value = value_name(argument);
        let takes_value = matches!(argument.get_action(), ArgAction::Set | ArgAction::Append);
        let text = match argument.get_long().filter(|_| !argument.is_positional()) {
            Some(long) if takes_value => format!("--{long} <{value}>"),
            Some(long) => format!("--{long}"),
            None => format!("<{value}>{dots}"),
        };
        let text = if argument.is_required_set() { text } else { format!("[{text}]") };
        usage = format!("{usage} {text}");
    }
    if is_abridged { usage + " [options]" } else { usage }
}

fn value_name(argument: &Arg) -> String {
    let named = argument.get_value_names().and_then(|names| names.first()).map(ToString::to_string);
    named.unwrap_or_else(|| argument.get_id().as_str().to_owned()).to_lowercase()
}

fn row(text: &mut String, path: &str, command: &Command) {
    let help = command.get_about().map(ToString::to_string).unwrap_or_default();
    if !["(alias of ", "(sent by ", "(a step of "].iter().any(|remark| help.contains(remark)) {
        writeln!(text, "- `{}`: {}", usage(path, command), help.lines().next().unwrap_or_default()).unwrap();
    }
}

fn rows(text: &mut String, path: &str, command: &Command) {
    if !command.is_subcommand_required_set() {
        row(text, path, command);
    }
    for child in command.get_subcommands() {
        rows(text, &format!("{path} {}", child.get_name()), child);
    }
}

fn page() -> String {
    let mut text = HEAD.to_owned();
    let all = commands();
    let (families, single): (Vec<_>, Vec<_>) = all.get_subcommands().partition(|command| command.has_subcommands());
    text.push('\n');
    for command in single {
        row(&mut text, command.get_name(), command);
    }
    for family in families {
        writeln!(text, "\n## {}\n", family.get_name()).unwrap();
        rows(&mut text, family.get_name(), family);
    }
    text
}

#[test]
fn the_page_of_commands_is_current() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/reference/commands.md");
    let page = page();
    if env::var_os("UPDATE").is_some() {
        fs::write(&path, &page).unwrap();
    }
    let written = fs::read_to_string(&path).unwrap_or_default();
    assert!(
        written == page,
        "docs/reference/commands.md is not what the declarations say; UPDATE=1 cargo test -p ika writes it"
    );
}

#[test]
fn every_command_has_help_and_a_page() {
    fn check(path: &str, command: &Command) {
        assert!(command.get_about().is_some(), "`{path}` has no help; for a family, add it to FAMILIES in groups.rs");
        command.get_subcommands().for_each(|child| check(&format!("{path} {}", child.get_name()), child));
    }
    check("ika", &commands());
    let words = |text: &str| text.split(' ').map(str::to_owned).collect::<Vec<_>>();
    let help = help_text(&words("osd pool create")).unwrap();
    assert!(help.contains("Usage: ika osd pool create") && help.contains("<pool>"), "{help}");
    assert!(help_text(&words("osd run")).unwrap().contains("--data <DIR>"));
    assert!(find(&words("osd pool crate")).unwrap_err().to_string().contains("did you mean `osd pool create`?"));

    let folder = tempfile::tempdir().unwrap();
    man(&[], Some(folder.path())).unwrap();
    let written = fs::read_to_string(folder.path().join("ika-osd-pool-create.1")).unwrap();
    assert!(written.contains(".TH") && written.contains("pg_num"), "{written}");
}

#[test]
fn every_command_is_listed_once_in_a_group() {
    let mut grouped: Vec<&str> = groups::GROUPS.iter().flat_map(|(_, names)| *names).copied().collect();
    let (all, help) = (commands(), help_text(&[]).unwrap());
    for name in all.get_subcommands().map(Command::get_name) {
        let at = grouped.iter().position(|listed| *listed == name);
        grouped.swap_remove(at.unwrap_or_else(|| panic!("`ika {name}` has no group; add it to GROUPS in groups.rs")));
        let summary = help.lines().find_map(|line| line.strip_prefix(&format!("  {name} "))).unwrap().trim();
        assert!(summary.starts_with(char::is_uppercase) && summary.len() <= 100, "{name}: {summary}");
    }
    assert!(grouped.is_empty(), "{grouped:?} are no commands, or are in two groups");
    for (family, _) in groups::FAMILIES {
        assert!(find(&family.split(' ').map(str::to_owned).collect::<Vec<_>>()).is_ok(), "{family}");
    }
}

#[test]
fn the_short_help_fits_a_screen_and_each_of_its_commands_has_a_valid_example() {
    let help = everyday::overview(ABOUT);
    assert!(help.lines().count() <= 45 && help.lines().all(|line| line.len() <= 80), "{help}");
    assert_eq!(help_text(&["all".to_owned()]).unwrap(), help_text(&[]).unwrap());
    assert!(help.contains("`ika help https`") && help_text(&["https".to_owned()]).unwrap().contains("--tls-cert"));
    for (name, _) in everyday::OVERVIEW.iter().flat_map(|(_, commands)| *commands) {
        let help = help_text(&[(*name).to_owned()]).unwrap();
        assert!(help.contains(&format!("Examples:\n  ika {name} ")), "{help}");
    }
    let mut all = commands();
    let first_steps = help.lines().filter_map(|line| line.strip_prefix("  ika "));
    for line in first_steps.chain(everyday::EXAMPLES.iter().copied()) {
        let words: Vec<&str> = line.split(' ').take_while(|word| *word != "--format").collect();
        if let Err(error) = all.try_get_matches_from_mut(["ika"].iter().chain(&words)) {
            panic!("ika {line}: {error}");
        }
    }
}

/// Two commands of one name under the same parent once ended the one for bash with a panic.
#[test]
fn every_shell_completes_commands() {
    for shell in Shell::value_variants() {
        let script = String::from_utf8(completions(*shell)).unwrap();
        if [Shell::Zsh, Shell::Fish].contains(shell) {
            assert!(script.contains(crate::completion::WORD_REQUEST), "{shell}");
            continue;
        }
        assert!(script.contains("autoscale-status") && script.contains("dashboard"), "{shell}");
        assert_eq!(script.contains(crate::completion::REQUEST), *shell == Shell::Bash, "{shell}");
    }
    let mut bash = std::process::Command::new("bash").arg("-n").stdin(std::process::Stdio::piped()).spawn().unwrap();
    std::io::Write::write_all(&mut bash.stdin.take().unwrap(), &completions(Shell::Bash)).unwrap();
    assert!(bash.wait().unwrap().success(), "bash does not understand its script");
}
