//! `docs/reference/commands.md` is what the declarations say: `UPDATE=1 cargo test -p ika` writes it.

use std::{env, fmt::Write, fs, path::Path};

use clap::{Arg, ArgAction, Command, ValueEnum};

use super::*;

const HEAD: &str = "\
# Commands

Every command of `ika`, from the declarations by which it is understood. `ika help WORDS` and `ika man WORDS` say more of
each without a cluster, `ika WORDS --help` what the monitors of a cluster know, which may be newer. Words and answers are
Ceph's where Ceph has the command. All take `--format json`; `ika help` lists the options that every command takes.

`ika crushtool` and `ika osdmaptool` are Ceph's tools of these names.

`<this>` is needed, `[this]` may be left out, `...` goes on.
";

/// How a command is given.
fn usage(path: &str, command: &Command) -> String {
    let mut usage = path.to_owned();
    let arguments = command.get_arguments().filter(|argument| !argument.is_hide_set() && !argument.is_global_set());
    for argument in arguments {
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
    usage
}

fn value_name(argument: &Arg) -> String {
    let named = argument.get_value_names().and_then(|names| names.first()).map(ToString::to_string);
    named.unwrap_or_else(|| argument.get_id().as_str().to_owned()).to_lowercase()
}

fn row(text: &mut String, path: &str, command: &Command) {
    let help = command.get_about().map(ToString::to_string).unwrap_or_default();
    let cell = |text: &str| text.lines().next().unwrap_or_default().replace('|', "\\|");
    writeln!(text, "| `{}` | {} |", cell(&usage(path, command)), cell(&help)).unwrap();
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
    const TABLE: &str = "\n| command | what it does |\n| --- | --- |\n";
    let mut text = HEAD.to_owned();
    let all = commands();
    let (families, single): (Vec<_>, Vec<_>) = all.get_subcommands().partition(|command| command.has_subcommands());
    text += TABLE;
    for command in single {
        row(&mut text, command.get_name(), command);
    }
    for family in families {
        writeln!(text, "\n## {}", family.get_name()).unwrap();
        text += TABLE;
        rows(&mut text, family.get_name(), family);
    }
    text
}

#[test]
fn the_page_of_commands_is_current() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/reference/commands.md");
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
        assert!(command.get_about().is_some(), "`{path}` has no help");
        command.get_subcommands().for_each(|child| check(&format!("{path} {}", child.get_name()), child));
    }
    check("ika", &commands());
    let words = |text: &str| text.split(' ').map(str::to_owned).collect::<Vec<_>>();
    let help = help_text(&words("osd pool create")).unwrap();
    assert!(help.contains("Usage: ika osd pool create") && help.contains("<pool>"), "{help}");
    assert!(help_text(&words("osd run")).unwrap().contains("--data <DIR>"));
    assert!(find(&words("osd pool crate")).unwrap_err().to_string().contains("`ika help`"));

    let folder = tempfile::tempdir().unwrap();
    man(&[], Some(folder.path())).unwrap();
    let written = fs::read_to_string(folder.path().join("ika-osd-pool-create.1")).unwrap();
    assert!(written.contains(".TH") && written.contains("pg_num"), "{written}");
}

/// Two commands of one name under the same parent once ended the one for bash with a panic.
#[test]
fn every_shell_completes_commands() {
    for shell in Shell::value_variants() {
        let script = String::from_utf8(completions(*shell)).unwrap();
        assert!(script.contains("create-replicated") && script.contains("dashboard"), "{shell}");
    }
    let mut bash = std::process::Command::new("bash").arg("-n").stdin(std::process::Stdio::piped()).spawn().unwrap();
    std::io::Write::write_all(&mut bash.stdin.take().unwrap(), &completions(Shell::Bash)).unwrap();
    assert!(bash.wait().unwrap().success(), "bash does not understand its script");
}
