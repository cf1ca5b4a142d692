//! The table as others may read it: for help without a cluster, completions, man pages and
//! `docs/reference/commands.md`.

use replies::commands::Effect;

use super::{
    all,
    table::{ArgumentKind, CONFIRM, CONFIRM_TWICE, FORCE, Need},
};

/// A command of the monitors.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CommandDescription {
    /// Its fixed words.
    pub words: &'static str,
    /// What it does, in one line.
    pub help: &'static str,
    /// What stands behind the words, in order.
    pub arguments: Vec<ArgumentDescription>,
}

/// An argument of a command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ArgumentDescription {
    /// What it is called: `<pool>` by its place, `--pool` by its name.
    pub name: &'static str,
    /// What it would be.
    pub expectation: String,
    /// How it is given.
    pub form: ArgumentForm,
}

/// How an argument is given.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ArgumentForm {
    /// It must be there.
    Required,
    /// It may be left out.
    Optional,
    /// It takes all the words that are left, one at least.
    Repeated,
    /// It takes all the words that are left, if there are any.
    AnyNumber,
    /// `--name`, without a value.
    Switch,
}

/// Every command, in order of families.
pub fn command_descriptions() -> impl Iterator<Item = CommandDescription> {
    all().map(|spec| {
        let arguments = spec.all_arguments().map(|argument| ArgumentDescription {
            name: argument.name,
            expectation: argument.kind.expectation(),
            form: match (argument.kind, argument.need) {
                (ArgumentKind::Confirm, _) => ArgumentForm::Switch,
                (kind, Need::Required) if kind.is_repeated() => ArgumentForm::Repeated,
                (kind, Need::Optional) if kind.is_repeated() => ArgumentForm::AnyNumber,
                (_, Need::Required) => ArgumentForm::Required,
                (_, Need::Optional) => ArgumentForm::Optional,
            },
        });
        CommandDescription { words: spec.prefix, help: spec.help, arguments: arguments.collect() }
    })
}

/// The flags that override a guard.
pub const OVERRIDES: [&str; 3] = [FORCE.name, CONFIRM.name, CONFIRM_TWICE.name];

/// Every command with its effect, which holds without [`OVERRIDES`].
pub fn commands_with_effects() -> impl Iterator<Item = (CommandDescription, Effect)> {
    command_descriptions().zip(all().map(|spec| spec.effect))
}
