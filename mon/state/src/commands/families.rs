//! The command table, with one file per family of commands.
//!
//! To add a command, add a `query`, a `change` or a `placement` to its family, state its permission, return a `Serialize`
//! struct through `reply`, and use the command in a session under `tests/text`.
//!
//! Argument names are those of Ceph's commands, so that scripts that send JSON keep working.

mod auth;
mod blocklist;
mod cluster;
mod config;
mod crash;
mod crush;
mod erasure;
mod fs;
pub(super) mod mgr;
mod mon;
mod osd;
mod pg;
mod pool;
pub(super) mod releases;
mod service;
mod upmap;

use super::table::CommandSpec;

const FAMILIES: &[&[CommandSpec]] = &[
    cluster::COMMANDS,
    releases::COMMANDS,
    mon::COMMANDS,
    mgr::COMMANDS,
    mgr::RELAYED,
    auth::COMMANDS,
    osd::COMMANDS,
    pool::COMMANDS,
    erasure::COMMANDS,
    crush::COMMANDS,
    upmap::COMMANDS,
    blocklist::COMMANDS,
    pg::COMMANDS,
    config::COMMANDS,
    crash::COMMANDS,
    service::COMMANDS,
    fs::COMMANDS,
];

/// Every command, family by family.
pub(crate) fn all() -> impl Iterator<Item = &'static CommandSpec> {
    FAMILIES.iter().copied().flatten()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use ::auth::Permissions;

    use super::*;
    use crate::commands::Handler;

    #[test]
    fn command_and_argument_names_are_unique() {
        let mut prefixes = BTreeSet::new();
        for spec in all() {
            assert!(prefixes.insert(spec.prefix), "`{}` is declared twice", spec.prefix);
            let mut names = BTreeSet::new();
            assert!(spec.all_arguments().all(|argument| names.insert(argument.name)), "{}", spec.usage());
        }
    }

    #[test]
    fn every_change_requires_write_permission() {
        for spec in all().filter(|spec| matches!(spec.handler, Handler::Change(..))) {
            assert!(spec.permission.needs.contains(Permissions::WRITE), "`{}`", spec.prefix);
        }
    }

    #[test]
    fn help_texts_are_one_capitalized_line() {
        for spec in all() {
            let is_capitalized = spec.help.starts_with(|letter: char| letter.is_ascii_uppercase());
            assert!(is_capitalized && !spec.help.contains('\n') && !spec.help.ends_with('.'), "`{}`", spec.prefix);
        }
    }
}
