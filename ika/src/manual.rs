//! Everything that can be said to `ika`, as one tree: for help, completions, man pages and
//! `docs/reference/commands.md`.
//!
//! Commands of daemons and most of operators' are declared with clap, those of the monitors and of placement groups in
//! tables of their own. Here all are put together. Does not know: what any of them does.

mod groups;
#[cfg(test)]
mod tests;

use std::{io::Write, path::Path};

use anyhow::{Context, Result};
use clap::{Arg, ArgAction, Command, CommandFactory};
use clap_complete::Shell;
use clap_mangen::Man;
use mon_state::{ArgumentForm, CommandDescription, command_descriptions};

use crate::arguments::Own;

/// The programs within `ika` that parse their own options.
const PLACEMENT_TOOLS: [(&str, &str); 2] = [
    ("crushtool", "Build, edit and test CRUSH maps in files; `ika crushtool --help` lists Ceph's options"),
    ("osdmaptool", "Test and balance cluster maps in files; `ika osdmaptool --help` lists Ceph's options"),
];

/// The program's version, its release and its commit. `deploy/package` reads the first word.
fn version() -> String {
    format!("{} (release {}, commit {})", env!("CARGO_PKG_VERSION"), types::Release::CURRENT, env!("IKA_COMMIT"))
}

/// `ika --version`
pub fn print_version() -> Result<()> {
    print(format!("ika {}\n", version()).as_bytes())
}

/// The whole tree. A command that only leads to others requires one of them.
pub fn commands() -> Command {
    let operators = cli::command();
    let mut all = Command::new("ika")
        .version(version())
        .about("A distributed storage system for S3, block images, files and objects")
        .subcommand_required(true)
        .args(operators.get_arguments().map(|option| option.clone().global(false)));
    if let Some(more) = operators.get_after_help() {
        all = all.after_help(more.clone());
    }
    for family in operators.get_subcommands() {
        // Words that others understand: what they are comes below.
        let is_open = family.get_positionals().any(|argument| argument.get_id() == "words");
        let about = family.get_about().cloned().unwrap_or_default();
        let closed = || {
            let known = family.get_subcommands().cloned();
            Command::new(family.get_name().to_owned()).about(about).subcommand_required(true).subcommands(known)
        };
        all = all.subcommand(if is_open { closed() } else { family.clone() });
    }
    for own in Own::command().get_subcommands() {
        all = if all.find_subcommand(own.get_name()).is_some() {
            all.mut_subcommand(own.get_name(), |family| family.subcommands(own.get_subcommands().cloned()))
        } else {
            all.subcommand(own.clone())
        };
    }
    for (words, arguments, help) in cli::COMMANDS_OF_GROUPS {
        let argument = |name: &str| Arg::new(name.to_owned()).value_name(name.to_owned()).required(true);
        let filled = |command: Command| command.about(*help).args(arguments.split(' ').map(argument));
        all = with_command(all, words, &filled);
    }
    for (words, help) in cli::KEY_COMMANDS.iter().chain(&PLACEMENT_TOOLS) {
        all = with_command(all, words, &|command| command.about(*help));
    }
    let filled = command_descriptions()
        .fold(all, |all, described| with_command(all, described.words, &|command| fill(command, &described)));
    // Each source numbers its commands from zero, so only the names give a common order.
    with_descriptions("", filled.mut_subcommands(|family| family.display_order(0)))
}

/// The tree with the usage line of every command.
pub fn built_commands() -> Command {
    let mut all = commands().disable_help_subcommand(true);
    all.build();
    all
}

/// Describes the families below the command at `path` that no declaration describes.
fn with_descriptions(path: &str, command: Command) -> Command {
    // clap would add another `help` beside that of `config`, and not find its way among the two.
    let has_help = command.find_subcommand("help").is_some();
    let command = match groups::FAMILIES.iter().find(|(family, _)| *family == path) {
        Some((_, about)) => command.about(*about),
        None => command,
    };
    command.disable_help_subcommand(has_help).mut_subcommands(|child| {
        let path = format!("{path} {}", child.get_name());
        with_descriptions(path.trim_start(), child)
    })
}

fn fill(command: Command, described: &CommandDescription) -> Command {
    let arguments = described.arguments.iter().map(|argument| {
        let known = Arg::new(argument.name).help(argument.expectation.clone());
        let placed = || known.clone().value_name(argument.name);
        match argument.form {
            ArgumentForm::Required => placed().required(true),
            ArgumentForm::Optional => placed(),
            ArgumentForm::Repeated => placed().required(true).num_args(1..),
            ArgumentForm::AnyNumber => placed().num_args(0..),
            ArgumentForm::Switch => known.long(argument.name.replace('_', "-")).action(ArgAction::SetTrue),
        }
    });
    command.about(described.help).args(arguments)
}

/// The tree with a command at these words, which `fill` completes.
fn with_command(parent: Command, words: &str, fill: &dyn Fn(Command) -> Command) -> Command {
    let (first, rest) = words.split_once(' ').map_or((words, None), |(first, rest)| (first, Some(rest)));
    let go_on = |child: Command| match rest {
        Some(rest) => with_command(child, rest, fill),
        None => fill(child.subcommand_required(false)),
    };
    if parent.find_subcommand(first).is_some() {
        return parent.mut_subcommand(first, go_on);
    }
    parent.subcommand(go_on(Command::new(first.to_owned()).subcommand_required(true)))
}

/// `ika help WORDS`: without a cluster.
pub fn help(words: &[String]) -> Result<()> {
    print(help_text(words)?.as_bytes())
}

fn help_text(words: &[String]) -> Result<String> {
    let mut command = find(words)?;
    if !words.is_empty() {
        return Ok(command.render_long_help().to_string());
    }
    let list = groups::list(&command);
    let template = format!("{{about}}\n\n{{usage-heading}} {{usage}}\n\n{list}Options:\n{{options}}{{after-help}}");
    Ok(command.help_template(template).render_help().to_string())
}

/// `ika completions SHELL`
pub fn complete(shell: Shell) -> Result<()> {
    print(&completions(shell))
}

fn completions(shell: Shell) -> Vec<u8> {
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut commands(), "ika", &mut script);
    script
}

/// `ika man WORDS`: one page on standard output; or all of them into a folder.
pub fn man(words: &[String], folder: Option<&Path>) -> Result<()> {
    if let Some(folder) = folder {
        std::fs::create_dir_all(folder).with_context(|| format!("create directory {}", folder.display()))?;
        return clap_mangen::generate_to(commands(), folder).with_context(|| format!("write to {}", folder.display()));
    }
    let mut page = Vec::new();
    Man::new(find(words)?).render(&mut page).context("render the manual page")?;
    print(&page)
}

/// The command at these words, as part of the tree.
fn find(words: &[String]) -> Result<Command> {
    let all = built_commands();
    let found = words.iter().try_fold(&all, |command, word| command.find_subcommand(word));
    Ok(found.cloned().ok_or_else(|| cli::unknown_command(&all, words))?)
}

fn print(bytes: &[u8]) -> Result<()> {
    let mut out = std::io::stdout().lock();
    match out.write_all(bytes).and_then(|()| out.flush()) {
        // Whoever read has had enough.
        Err(error) if error.kind() == std::io::ErrorKind::BrokenPipe => Ok(()),
        written => written.context("write to standard output"),
    }
}
