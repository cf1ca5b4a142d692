//! Commands about managers, and commands that the active manager executes.

use crate::commands::{
    mgr,
    table::{
        ArgumentKind::{Choice, Integer, Phrase, Words},
        CommandSpec, Permission, TEXT, change, may, need, query, read, write,
    },
};

pub(super) const COMMANDS: &[CommandSpec] = &[change(
    "mgr fail",
    &[may("who", TEXT)],
    write("mgr"),
    "Make a standby manager active in place of the active one",
    mgr::fail,
)];

/// The monitors authorize these commands and validate their arguments, then pass them to the active manager.
pub(in crate::commands) const RELAYED: &[CommandSpec] = &[
    plain("balancer status", read("balancer"), "Show whether the balancer is on, and what it did last"),
    plain("balancer on", write("balancer"), "Let the manager even out bytes and primaries across OSDs"),
    plain("balancer off", write("balancer"), "Stop the balancer; the mappings that it made stay"),
    plain("balancer eval", read("balancer"), "Show how evenly data is spread, and what the next round would move"),
    query(
        "what-if",
        &[need("event", Choice(&["fail", "remove"])), need("targets", Words)],
        read("osd"),
        "Predict the effect if OSDs, hosts or racks fail or are removed",
        mgr::relay,
    ),
    query(
        "durability",
        &[may("failure_rate", TEXT)],
        read("osd"),
        "Show the fewest failures that would lose data, and the yearly risk for a disk failure rate in percent",
        mgr::relay,
    ),
    plain("forecast", read("df"), "Show the days until each pool is full at the current growth"),
    query(
        "top",
        &[may("count", Integer { min: 1, max: 100 })],
        read("top"),
        "Show the busiest clients, pools, images and buckets",
        mgr::relay,
    ),
    query(
        "tell",
        &[need("target", TEXT), need("args", Phrase)],
        write("tell"),
        "Run an admin socket command on a daemon such as osd.3, or on all of a type such as osd.*",
        mgr::relay,
    ),
];

const fn plain(prefix: &'static str, permission: Permission, help: &'static str) -> CommandSpec {
    query(prefix, &[], permission, help, mgr::relay)
}
