//! The tree of all commands: those of the `cli` crate, the program's own, and the monitors' table. It serves the
//! dispatch, the help, the completions and the manual.

#[cfg(test)]
mod tests;

use clap::{Arg, ArgAction, Command, CommandFactory};
use cli::{Declare, Effect, Runner};
use mon_state::{ArgumentForm, CommandDescription};

use crate::arguments::Own;

/// A command that only leads to others requires one of them.
pub fn tree() -> Command {
    let mut all = cli::tree().mut_args(|option| option.global(false));
    let of_program = |command: &Command| command.clone().runner(Runner::Program);
    for own in Own::command().get_subcommands() {
        // Some families have both, such as `osd tree` beside `osd run`.
        all = match all.find_subcommand(own.get_name()) {
            Some(_) => all.at(own.get_name(), |family| family.subcommands(own.get_subcommands().map(of_program))),
            None => all.subcommand(of_program(own)),
        };
    }
    let add = |all: Command, (row, effect): (CommandDescription, _)| all.at(row.words, |it| fill(it, &row, effect));
    mon_state::commands_with_effects().fold(all, add)
}

fn fill(command: Command, described: &CommandDescription, effect: Effect) -> Command {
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
    let names = described.arguments.iter().map(|argument| argument.name);
    let command = command.subcommand_required(false).about(described.help).args(arguments).effect(effect);
    command.changes_with(names.filter(|name| mon_state::OVERRIDES.contains(name)))
}
