//! The tree of commands: what a declaration says beyond its arguments, and which command a line names.
//!
//! The tree is a [`Command`] of clap. Its marks are empty argument groups, which clap ignores.

use std::{ffi::OsString, iter};

use clap::{Arg, ArgGroup, Command, Parser};
pub use replies::commands::Effect;

use crate::{arguments::Words, image::NAMED_ARGUMENTS};

/// The group of the options with which a command counts as [`Effect::Changes`].
const CHANGING: &str = "changing options";

/// Who parses and runs a command, and the commands below it that name no other.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Runner {
    /// The monitors, or a row of `crate::rows`. Unknown commands go there too, because the monitors may be newer.
    Words,
    /// This crate, with clap.
    Client,
    /// The program that contains this crate.
    Program,
}

/// Marks for `#[command(…)]`.
pub trait Declare {
    /// A command without this mark counts as [`Effect::Changes`].
    fn effect(self, effect: Effect) -> Self;
    /// Names the options that make a command override a guard or delete.
    fn changes_with(self, options: impl IntoIterator<Item = &'static str>) -> Self;
    /// Sets the runner.
    fn runner(self, runner: Runner) -> Self;
    /// Passes the command at `words` below this one to `fill`. Missing commands start as families.
    fn at(self, words: &str, fill: impl FnOnce(Self) -> Self) -> Self
    where
        Self: Sized;
}

impl Declare for Command {
    fn effect(self, effect: Effect) -> Self {
        self.group(ArgGroup::new(format!("is {effect:?}")))
    }

    fn changes_with(self, options: impl IntoIterator<Item = &'static str>) -> Self {
        self.group(ArgGroup::new(CHANGING).args(options).multiple(true))
    }

    fn runner(self, runner: Runner) -> Self {
        self.group(ArgGroup::new(format!("is {runner:?}")))
    }

    fn at(self, words: &str, fill: impl FnOnce(Self) -> Self) -> Self {
        let (first, rest) = words.split_once(' ').unwrap_or((words, ""));
        let fill = |child: Self| if rest.is_empty() { fill(child) } else { child.at(rest, fill) };
        match self.find_subcommand(first) {
            Some(_) => self.mut_subcommand(first, fill),
            None => self.subcommand(fill(Self::new(first.to_owned()).subcommand_required(true))),
        }
    }
}

fn mark<T: std::fmt::Debug, const COUNT: usize>(command: &Command, all: [T; COUNT]) -> Option<T> {
    all.into_iter().find(|mark| command.get_groups().any(|group| *group.get_id() == format!("is {mark:?}")))
}

/// The command that the first words name, and the words after its name.
pub(crate) fn descend<'t, 'w, W: AsRef<str>>(all: &'t Command, words: &'w [W]) -> (&'t Command, &'w [W]) {
    match words.split_first().and_then(|(word, rest)| Some((all.find_subcommand(word.as_ref())?, rest))) {
        Some((command, rest)) => descend(command, rest),
        None => (all, words),
    }
}

/// A command line, divided by the tree.
#[derive(Debug)]
pub struct CommandLine {
    /// The longest name that the tree knows, as it was typed.
    pub name: Vec<OsString>,
    /// The options that stood before or within the name.
    pub leading: Vec<OsString>,
    /// What followed the name.
    pub rest: Vec<OsString>,
    /// Who runs the command.
    pub runner: Runner,
    /// What the command may do with these options.
    pub effect: Effect,
    /// The line as [`Runner::Words`] reads it.
    pub(crate) words: Words,
}

impl CommandLine {
    /// Finds the command. `arguments` begins with the program's name.
    pub fn resolve(all: &Command, arguments: &[OsString]) -> Self {
        let arguments = arguments.get(1..).unwrap_or_default();
        let (mut path, mut name, mut leading, mut rest) = (vec![all], Vec::new(), Vec::new(), arguments);
        while let (Some(family), Some(word)) = (path.last().filter(|last| last.has_subcommands()), rest.first()) {
            let length = if let Some(command) = family.find_subcommand(word) {
                path.push(command);
                name.push(word.clone());
                1
            } else {
                let length = word.to_str().and_then(|word| option_length(&path, word));
                let Some(option) = length.and_then(|length| rest.get(..length)) else { break };
                leading.extend_from_slice(option);
                option.len()
            };
            rest = &rest[length..];
        }
        let runners = [Runner::Words, Runner::Client, Runner::Program];
        let mut runner = path.iter().rev().find_map(|command| mark(command, runners)).unwrap_or(Runner::Words);
        let text: Vec<String> = arguments.iter().map(|word| word.to_string_lossy().into_owned()).collect();
        let words = Words::split(all, &text);
        let command = if runner == Runner::Words {
            if words.words.first().is_none_or(|first| first.starts_with('-') || first == "help") {
                runner = Runner::Client;
            }
            // Older monitors accept several words in one argument.
            descend(all, &words.words.iter().flat_map(|word| word.split_whitespace()).collect::<Vec<_>>()).0
        } else {
            path[path.len() - 1]
        };
        Self { name, leading, rest: rest.to_vec(), runner, effect: effect_of(command, &text), words }
    }

    /// Whether the line calls a stand-in for one of Ceph's programs.
    pub(crate) fn has_ceph_name(&self) -> bool {
        self.name.first().is_some_and(|name| name == "rbd" || name == "rados")
    }

    /// Parses the line with `parser`, which declares `T`. A repeated option of a whole family takes its last value.
    pub fn parse<T: Parser>(&self, parser: Command) -> Result<T, clap::Error> {
        fn with_last_values(command: Command) -> Command {
            let repeatable = |option: Arg| option.clone().overrides_with(option.get_id());
            let command = command.mut_args(|option| if option.is_global_set() { repeatable(option) } else { option });
            command.mut_subcommands(with_last_values)
        }
        let words = [&self.name, &self.leading, &self.rest].into_iter().flatten().cloned();
        T::from_arg_matches(&with_last_values(parser).try_get_matches_from(iter::once("ika".into()).chain(words))?)
    }
}

/// How many words an option within a command's name takes. `None` if that is in doubt, since its value could then pass
/// for a command.
fn option_length(path: &[&Command], word: &str) -> Option<usize> {
    fn below<'t>(command: &'t Command, found: &mut Vec<&'t Arg>) {
        found.extend(command.get_arguments());
        command.get_subcommands().for_each(|child| below(child, found));
    }
    let (long, short) = (word.strip_prefix("--"), word.strip_prefix('-')?.chars().next()?);
    if long.is_some_and(|long| long.contains('=')) {
        return Some(1);
    }
    let is_image_command = path.get(1).is_some_and(|family| family.get_name() == "image");
    if is_image_command && long.is_some_and(|long| NAMED_ARGUMENTS.contains(&long)) {
        return Some(2);
    }
    let length = |option: &Arg| {
        let is_named = match long {
            Some(long) => option
                .get_long()
                .into_iter()
                .chain(option.get_all_aliases().into_iter().flatten())
                .any(|name| name == long),
            None => option.get_short() == Some(short),
        };
        let (takes_value, has_more) = (option.get_action().takes_values(), long.is_none() && word.len() > 2);
        (is_named && (takes_value || !has_more)).then_some(1 + usize::from(takes_value && !has_more))
    };
    path.iter().flat_map(|command| command.get_arguments()).find_map(length).or_else(|| {
        let mut options = Vec::new();
        below(path.last()?, &mut options);
        let mut lengths = options.into_iter().filter_map(length);
        lengths.next().filter(|first| lengths.all(|other| other == *first))
    })
}

fn effect_of(command: &Command, words: &[String]) -> Effect {
    let changing = || command.get_groups().filter(|group| group.get_id() == CHANGING).flat_map(ArgGroup::get_args);
    let words = words.iter().flat_map(|word| word.split_whitespace());
    let mut options = words.filter_map(|word| Some(word.strip_prefix("--")?.split('=').next()?.replace('-', "_")));
    let is_changing = options.any(|option| changing().any(|id| *id == option));
    mark(command, [Effect::Reads, Effect::Creates]).filter(|_| !is_changing).unwrap_or(Effect::Changes)
}
