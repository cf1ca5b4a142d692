//! The commands with the monitors' grammar that this program runs, alone or together with the monitors.

use std::process::{ExitCode, Termination};

use clap::{Arg, Command};
use client::{
    RecoveryRequest::{CancelForceBackfill, CancelForceRecovery, ForceBackfill, ForceRecovery},
    Result,
    ScrubRequest::{DeepScrub, Repair, Scrub},
};
use futures::future::LocalBoxFuture;

use crate::{
    Declare,
    Effect::{self, Changes, Reads},
    Runner,
    call::Call,
    cluster_file, config, daemon, fs, inventory, monitor, placement_group as pg, protection_goal,
};

type Outcome<'a> = LocalBoxFuture<'a, Result<ExitCode>>;
type Handler = for<'a> fn(&'a Call<'_>) -> Outcome<'a>;

/// One command. The longest row that a line begins with runs it, and the monitors run a line without a row.
#[derive(Clone, Copy)]
pub(crate) struct Row {
    pub words: &'static str,
    /// Other spellings of the last word.
    aliases: &'static [&'static str],
    pub arguments: &'static str,
    /// The effect and the help text. `None` if the monitors declare the command.
    pub own: Option<(Effect, &'static str)>,
    pub run: Handler,
}

const fn own(words: &'static str, arguments: &'static str, effect: Effect, help: &'static str, run: Handler) -> Row {
    Row { words, aliases: &[], arguments, own: Some((effect, help)), run }
}

const fn around(words: &'static str, run: Handler) -> Row {
    Row { words, aliases: &[], arguments: "", own: None, run }
}

fn boxed<'a>(work: impl Future<Output = Result<impl Termination>> + 'a) -> Outcome<'a> {
    Box::pin(async { work.await.map(Termination::report) })
}

#[rustfmt::skip]
const OF_GROUPS: [Row; 12] = [
    own("pg query", "pgid", Reads, "Show the detailed state of a PG, as reported by its primary",
        |call| boxed(pg::query(call))),
    own("pg scrub", "pgid", Changes, "Scrub a PG: compare the metadata of all replicas",
        |call| boxed(pg::scrub(call, Scrub))),
    own("pg deep-scrub", "pgid", Changes, "Deep-scrub a PG: compare the data of all replicas",
        |call| boxed(pg::scrub(call, DeepScrub))),
    own("pg repair", "pgid", Changes, "Deep-scrub a PG and repair damaged replicas",
        |call| boxed(pg::scrub(call, Repair))),
    own("pg force-recovery", "pgid", Changes, "Recover a PG before other PGs",
        |call| boxed(pg::prioritize(call, ForceRecovery))),
    own("pg force-backfill", "pgid", Changes, "Backfill a PG before other PGs",
        |call| boxed(pg::prioritize(call, ForceBackfill))),
    own("pg cancel-force-recovery", "pgid", Changes, "Restore the normal recovery priority of a PG",
        |call| boxed(pg::prioritize(call, CancelForceRecovery))),
    own("pg cancel-force-backfill", "pgid", Changes, "Restore the normal backfill priority of a PG",
        |call| boxed(pg::prioritize(call, CancelForceBackfill))),
    own("pg mark_unfound_lost", "pgid action", Changes,
        "Mark the unfound objects of a PG as lost: `revert` them to an older version, or `delete` them",
        |call| boxed(pg::mark_unfound_lost(call))).or(&["mark-unfound-lost"]),
    own("osd scrub", "osd", Changes, "Scrub every PG whose primary is the OSD",
        |call| boxed(pg::scrub_osd(call, Scrub))),
    own("osd deep-scrub", "osd", Changes, "Deep-scrub every PG whose primary is the OSD",
        |call| boxed(pg::scrub_osd(call, DeepScrub))),
    own("osd repair", "osd", Changes, "Deep-scrub and repair every PG whose primary is the OSD",
        |call| boxed(pg::scrub_osd(call, Repair))),
];

#[rustfmt::skip]
const OTHERS: &[Row] = &[
    own(KEY_COMMANDS[0].0, "", Changes, KEY_COMMANDS[0].1, |call| boxed(monitor::auth::migrate(call))),
    own(KEY_COMMANDS[1].0, "", Changes, KEY_COMMANDS[1].1, |call| boxed(monitor::auth::rotate_cluster_key(call))),
    own("watch", "", Reads, "Show a summary of the cluster, then follow the cluster log; same as `ika -w`",
        |call| boxed(monitor::watch(call))).or(&["-w", "--watch"]),
    own("du", "", Reads, "Show the space that each bucket, image and volume uses, before replication",
        |call| boxed(inventory::show_usage(call))),
    own("daemon", "", Changes,
        "Query a local daemon through its admin socket: `daemon osd.0 ops`, `daemon osd.0 help`, …",
        |call| boxed(async { daemon::carry_out(call) })),
    around("status", |call| boxed(monitor::status(call))).or(&["-s"]),
    around("health", |call| boxed(monitor::health(call))),
    around("top", |call| boxed(monitor::top(call))),
    around("mon backup", |call| boxed(monitor::write_backup(call))),
    around("auth rotate", |call| boxed(monitor::auth::rotate(call))),
    around("protection set", |call| boxed(protection_goal::set(call))),
    around("cluster export", |call| boxed(cluster_file::export(call))),
    around("cluster apply", |call| boxed(cluster_file::apply(call))),
    around("config", |call| boxed(config::run(call))),
    around("fs volume create", |call| boxed(fs::create(call))),
    around("fs new", |call| boxed(fs::create(call))),
    around("fs subvolume rm", |call| boxed(fs::remove_subvolume(call))),
];

/// The `auth` commands that this program carries out in several steps, with their help texts.
pub const KEY_COMMANDS: &[(&str, &str)] = &[
    ("auth migrate", "Give every daemon its own key, and replace the cluster key and the key of client.admin"),
    ("auth rotate-cluster-key", "Replace the key that the monitors share"),
];

/// The commands for placement groups: the words, the arguments and the help text.
pub const COMMANDS_OF_GROUPS: &[(&str, &str, &str)] = &{
    let (mut all, mut index) = ([("object list-inconsistent-obj", "pgid", pg::LIST_OBJECTS); OF_GROUPS.len() + 2], 0);
    all[OF_GROUPS.len()] = ("object list-inconsistent-pg", "pool", pg::LIST_PGS);
    while index < OF_GROUPS.len() {
        let Row { words, arguments, own, .. } = OF_GROUPS[index];
        all[index] = (words, arguments, own.expect("the monitors do not declare these commands").1);
        index += 1;
    }
    all
};

pub(crate) fn all() -> impl Iterator<Item = &'static Row> {
    OF_GROUPS.iter().chain(OTHERS)
}

/// The rows that add to the tree.
pub(crate) fn declared() -> impl Iterator<Item = &'static Row> {
    all().filter(|row| row.own.is_some() || !row.aliases.is_empty())
}

impl Row {
    const fn or(self, aliases: &'static [&'static str]) -> Self {
        Self { aliases, ..self }
    }

    /// Adds the row to its command in the tree.
    pub fn declare(&self, command: Command) -> Command {
        let command = command.aliases(self.aliases);
        let Some((effect, help)) = self.own else { return command };
        let arguments = self.arguments.split_whitespace().map(|name| Arg::new(name).value_name(name).required(true));
        command.subcommand_required(false).about(help).args(arguments).effect(effect).runner(Runner::Words)
    }
}
