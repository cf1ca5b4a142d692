//! How a command is declared: its words, its typed arguments, its help, and what carries it out.
//!
//! Owns: the vocabulary of declarations. From them come validation, usage sentences, `get_command_descriptions`, and
//! with that the CLI's help and completions. Does not know: any particular command.

use auth::Permissions;
use map::ClusterFlags;
use replies::commands::{Argument, Description, Effect};
use types::Result;

use super::{CommandAnswer, Draft, View, arguments::Arguments};

/// What an argument may hold.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ArgumentKind {
    /// Any text of at most so many bytes.
    Text { bytes_max: usize },
    /// The name of a pool that exists.
    Pool,
    /// A whole number in this range.
    Integer { min: u64, max: u64 },
    /// A decimal number in this range, in 16.16 fixed point.
    Decimal { max: u32 },
    /// One OSD: `3` or `osd.3`.
    Osd,
    /// Several OSDs; takes all the words that are left.
    Osds,
    /// A list of names that cannot contain whitespace; takes all remaining words.
    Words,
    /// Free text, kept as given; takes all remaining words and joins them with spaces.
    Phrase,
    /// A list whose items may contain whitespace, such as `osd 'allow r'`; takes all remaining words.
    QuotedWords,
    /// Somebody who has a key: `client.admin`.
    Entity,
    /// A placement group: `3.1f`.
    Pg,
    /// One of these words.
    Choice(&'static [&'static str]),
    /// A cluster flag by name.
    Flag,
    /// A client: `client.42` or `42`.
    Client,
    /// A confirmation such as `--yes-i-really-mean-it`; there or not.
    Confirm,
}

/// Whether an argument may be left out.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Need {
    Required,
    Optional,
}

/// One declared argument.
#[derive(Debug)]
pub(crate) struct ArgumentSpec {
    pub name: &'static str,
    pub kind: ArgumentKind,
    pub need: Need,
}

/// A required argument.
pub(crate) const fn need(name: &'static str, kind: ArgumentKind) -> ArgumentSpec {
    ArgumentSpec { name, kind, need: Need::Required }
}

/// An argument that may be left out.
pub(crate) const fn may(name: &'static str, kind: ArgumentKind) -> ArgumentSpec {
    ArgumentSpec { name, kind, need: Need::Optional }
}

/// The capability that a command requires: `allow service SERVICE NEEDS`, or a grant that includes it.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Permission {
    /// Stored capabilities refer to this name, so it must not change once the command is released.
    pub service: &'static str,
    pub needs: Permissions,
}

/// `r`: the command changes nothing, and its reply holds no secret.
pub(crate) const fn read(service: &'static str) -> Permission {
    Permission { service, needs: Permissions::READ }
}

/// `rw`: the command changes the cluster, but neither reveals nor changes a secret.
pub(crate) const fn write(service: &'static str) -> Permission {
    Permission { service, needs: Permissions::READ.with(Permissions::WRITE) }
}

/// `rx`: the reply holds secrets.
pub(crate) const fn read_secrets(service: &'static str) -> Permission {
    Permission { service, needs: Permissions::READ.with(Permissions::EXECUTE) }
}

/// `rwx`: the command changes secrets or capabilities, or changes the cluster and replies with secrets.
pub(crate) const fn write_secrets(service: &'static str) -> Permission {
    Permission { service, needs: write(service).needs.with(Permissions::EXECUTE) }
}

/// Whether a command supports `--dry-run`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum DryRun {
    /// The flag is refused.
    No,
    /// The command can change data placement. `--dry-run` reports the data that would move. If the change would take
    /// PGs below `min_size`, it also requires `--yes-i-really-mean-it`; the command does not list either flag.
    Placement,
    /// Like `Placement`, and the report of a dry run ends with the command's own message.
    Explained,
    /// Like `Placement`, but the command itself checks both flags, and its reply is the report.
    Reported,
}

/// The function that executes a command.
#[derive(Clone, Copy)]
pub(crate) enum Handler {
    /// Reads the current state.
    Query(fn(&View<'_>, &Arguments) -> Result<CommandAnswer>),
    /// Adds changes to a draft.
    Change(fn(&View<'_>, &mut Draft, &Arguments) -> Result<CommandAnswer>),
}

/// The declaration of one command.
pub(crate) struct CommandSpec {
    /// The name of the command, such as `osd pool create`.
    pub prefix: &'static str,
    pub arguments: &'static [ArgumentSpec],
    pub permission: Permission,
    pub dry_run: DryRun,
    pub effect: Effect,
    /// One line that begins with a capitalized verb.
    pub help: &'static str,
    pub handler: Handler,
}

/// Declares a read-only command.
pub(crate) const fn query(
    prefix: &'static str,
    arguments: &'static [ArgumentSpec],
    permission: Permission,
    help: &'static str,
    handler: fn(&View<'_>, &Arguments) -> Result<CommandAnswer>,
) -> CommandSpec {
    // The monitors pass some queries on to daemons that then act.
    let effect = if permission.needs.contains(Permissions::WRITE) { Effect::Changes } else { Effect::Reads };
    CommandSpec { prefix, arguments, permission, dry_run: DryRun::No, effect, help, handler: Handler::Query(handler) }
}

/// Declares a command that changes the replicated state, but cannot change data placement.
pub(crate) const fn change(
    prefix: &'static str,
    arguments: &'static [ArgumentSpec],
    permission: Permission,
    help: &'static str,
    handler: fn(&View<'_>, &mut Draft, &Arguments) -> Result<CommandAnswer>,
) -> CommandSpec {
    let (dry_run, effect) = (DryRun::No, Effect::Changes);
    CommandSpec { prefix, arguments, permission, dry_run, effect, help, handler: Handler::Change(handler) }
}

/// Declares a command that can change data placement; see [`DryRun::Placement`].
pub(crate) const fn placement(
    prefix: &'static str,
    arguments: &'static [ArgumentSpec],
    permission: Permission,
    help: &'static str,
    handler: fn(&View<'_>, &mut Draft, &Arguments) -> Result<CommandAnswer>,
) -> CommandSpec {
    CommandSpec { dry_run: DryRun::Placement, ..change(prefix, arguments, permission, help, handler) }
}

/// Any short text.
pub(crate) const TEXT: ArgumentKind = ArgumentKind::Text { bytes_max: 1024 };
/// `--yes-i-really-mean-it`.
pub(crate) const CONFIRM: ArgumentSpec = may("yes_i_really_mean_it", ArgumentKind::Confirm);
/// `--force`.
pub(crate) const FORCE: ArgumentSpec = may("force", ArgumentKind::Confirm);
/// `--yes-i-really-really-mean-it`.
pub(crate) const CONFIRM_TWICE: ArgumentSpec = may("yes_i_really_really_mean_it", ArgumentKind::Confirm);

/// `--dry-run`. Commands do not list it; [`placement`] adds it.
pub(crate) const DRY_RUN: ArgumentSpec = may("dry_run", ArgumentKind::Confirm);

impl ArgumentKind {
    /// What the argument accepts, as the object of "expected …".
    pub fn expectation(self) -> String {
        match self {
            Self::Text { bytes_max } => format!("text of 1 to {bytes_max} bytes"),
            Self::Pool => "a pool name".to_owned(),
            Self::Integer { min, max } => format!("an integer from {min} to {max}"),
            Self::Decimal { max } => format!("a decimal number from 0 to {}", max >> 16),
            Self::Osd => "an OSD such as 3 or osd.3".to_owned(),
            Self::Osds => "one or more OSDs such as 3 or osd.3".to_owned(),
            Self::Words | Self::Phrase => "one or more words".to_owned(),
            Self::QuotedWords => "pairs of a service and its capabilities, such as osd 'allow r'".to_owned(),
            Self::Entity => "an entity such as client.admin".to_owned(),
            Self::Pg => "a PG ID such as 3.1f".to_owned(),
            Self::Choice(words) => format!("one of {}", words.join(", ")),
            Self::Flag => {
                let names: Vec<&str> = ClusterFlags::NAMES.iter().map(|(name, _)| *name).collect();
                format!("one of {}", names.join(", "))
            }
            Self::Client => "a client such as client.42".to_owned(),
            Self::Confirm => "a flag without a value".to_owned(),
        }
    }

    /// The type and the limits of an argument of this kind.
    fn describe(self) -> Argument {
        let of = |kind: &str| Argument { kind: kind.to_owned(), repeated: self.is_repeated(), ..Argument::default() };
        match self {
            Self::Text { bytes_max } => Argument { bytes_max: Some(bytes_max), ..of("text") },
            Self::Pool => of("pool"),
            Self::Integer { min, max } => Argument { min: Some(min), max: Some(max), ..of("integer") },
            Self::Decimal { max } => Argument { max: Some((max >> 16).into()), ..of("decimal") },
            Self::Osd | Self::Osds => of("osd"),
            Self::Words | Self::Phrase | Self::QuotedWords => of("text"),
            Self::Entity => of("entity"),
            Self::Pg => of("pg"),
            Self::Choice(words) => {
                Argument { choices: words.iter().map(|word| (*word).to_owned()).collect(), ..of("choice") }
            }
            Self::Flag => {
                let names = ClusterFlags::NAMES.iter().map(|(name, _)| (*name).to_owned());
                Argument { choices: names.collect(), ..of("choice") }
            }
            Self::Client => of("client"),
            Self::Confirm => of("confirm"),
        }
    }

    /// Whether it takes all the words that are left.
    pub fn is_repeated(self) -> bool {
        matches!(self, Self::Osds | Self::Words | Self::Phrase | Self::QuotedWords)
    }
}

impl CommandSpec {
    /// Declares that the command only adds to the cluster.
    pub const fn creates(self) -> Self {
        Self { effect: Effect::Creates, ..self }
    }

    /// Makes a [`placement`] command [`DryRun::Explained`].
    pub const fn explained(self) -> Self {
        Self { dry_run: DryRun::Explained, ..self }
    }

    /// Makes a [`placement`] command [`DryRun::Reported`].
    pub const fn reported(self) -> Self {
        Self { dry_run: DryRun::Reported, ..self }
    }

    /// The declared arguments, and the flags that [`DryRun::Placement`] adds.
    pub fn all_arguments(&self) -> impl Iterator<Item = &'static ArgumentSpec> + use<> {
        let flags: &[ArgumentSpec] = match self.dry_run {
            DryRun::No => &[],
            DryRun::Placement | DryRun::Explained | DryRun::Reported => &[CONFIRM, DRY_RUN],
        };
        self.arguments.iter().chain(flags)
    }

    /// `osd pool rename <source> <target>`.
    pub fn usage(&self) -> String {
        let mut usage = self.prefix.to_owned();
        for argument in self.all_arguments() {
            let dots = if argument.kind.is_repeated() { "..." } else { "" };
            usage += &match (argument.kind, argument.need) {
                (ArgumentKind::Confirm, _) => format!(" [--{}]", argument.name.replace('_', "-")),
                (_, Need::Required) => format!(" <{}>{dots}", argument.name),
                (_, Need::Optional) => format!(" [<{}>{dots}]", argument.name),
            };
        }
        usage
    }

    /// The command's row in `get_command_descriptions`.
    pub fn describe(&self) -> Description {
        let arguments = self.all_arguments().map(|argument| Argument {
            name: argument.name.to_owned(),
            required: argument.need == Need::Required,
            ..argument.kind.describe()
        });
        Description {
            prefix: self.prefix.to_owned(),
            usage: self.usage(),
            help: self.help.to_owned(),
            changes: matches!(self.handler, Handler::Change(_)),
            arguments: arguments.collect(),
            module: self.permission.service.to_owned(),
            perm: self.permission.needs.to_string(),
            dry_run: self.dry_run != DryRun::No,
        }
    }
}
