//! Renders the tree of commands: as help, completions, man pages and `docs/reference/commands.md`.

mod everyday;
mod groups;
#[cfg(test)]
mod tests;

use std::path::Path;

use anyhow::{Context, Result};
use clap::Command;
use clap_complete::Shell;
use clap_mangen::Man;

use crate::local_cluster::print;

const ABOUT: &str = "A distributed storage system for S3, block images, files and objects";

/// The program's version, its release and its commit. `deploy/package` reads the first word.
fn version() -> String {
    format!("{} (release {}, commit {})", env!("CARGO_PKG_VERSION"), types::Release::CURRENT, env!("IKA_COMMIT"))
}

/// `ika --version`
pub fn print_version() -> Result<()> {
    print(&format!("ika {}\n", version()))
}

/// The tree with a description of every family.
fn commands() -> Command {
    let all = crate::commands::tree().version(version());
    let all = with_examples(all.about(ABOUT));
    // Each source numbers its commands from zero, so only the names give a common order.
    with_descriptions("", all.mut_subcommands(|family| family.display_order(0)))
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

/// Adds the examples to the help of a tree of commands.
pub fn with_examples(all: Command) -> Command {
    everyday::with_examples("", all)
}

/// Prints the examples after the help that the `cli` crate has printed for `WORDS --help`.
pub fn complete_help(words: &[String]) -> Result<()> {
    let path = words.split_last().filter(|(last, _)| ["--help", "-h"].contains(&last.as_str()));
    let examples = path.and_then(|(_, path)| everyday::examples(&path.join(" ")));
    examples.map_or(Ok(()), |examples| print(&format!("\n{examples}\n")))
}

/// `ika --help`
pub fn overview() -> Result<()> {
    print(&everyday::overview(ABOUT))
}

/// `ika help WORDS`: without a cluster.
pub fn help(words: &[String]) -> Result<()> {
    print(&help_text(words)?)
}

fn help_text(words: &[String]) -> Result<String> {
    // No single command sets up HTTPS, so its help is the manual's guide.
    if words == ["https"] {
        return Ok(include_str!("../../docs/operating/https.md").to_owned());
    }
    let words = if words == ["all"] { &[] } else { words };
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
    print(&String::from_utf8_lossy(&completions(shell)))
}

fn completions(shell: Shell) -> Vec<u8> {
    let generate = || {
        let mut script = Vec::new();
        clap_complete::generate(shell, &mut commands(), "ika", &mut script);
        String::from_utf8_lossy(&script).into_owned()
    };
    crate::completion::script(shell, generate).into_bytes()
}

/// `ika man WORDS`: one page on standard output; or all of them into a folder.
pub fn man(words: &[String], folder: Option<&Path>) -> Result<()> {
    if let Some(folder) = folder {
        std::fs::create_dir_all(folder).with_context(|| format!("create directory {}", folder.display()))?;
        return clap_mangen::generate_to(commands(), folder).with_context(|| format!("write to {}", folder.display()));
    }
    let mut page = Vec::new();
    Man::new(find(words)?).render(&mut page).context("render the manual page")?;
    print(&String::from_utf8_lossy(&page))
}

/// The command at these words, as part of the tree.
fn find(words: &[String]) -> Result<Command> {
    let all = built_commands();
    let found = words.iter().try_fold(&all, |command, word| command.find_subcommand(word));
    Ok(found.cloned().ok_or_else(|| cli::unknown_command(&all, words))?)
}
