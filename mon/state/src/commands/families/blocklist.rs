//! Commands about the client blocklist.

use crate::commands::{
    blocklist,
    table::{
        ArgumentKind::{Client, Confirm, Integer},
        CommandSpec, change, may, need, query, read, write,
    },
};

pub(super) const COMMANDS: &[CommandSpec] = &[
    change(
        "osd blocklist add",
        &[need("client", Client), may("expire", Integer { min: 1, max: 365 * 24 * 3600 }), may("permanent", Confirm)],
        write("osd"),
        "Blocklist a client for the given number of seconds, or permanently",
        blocklist::add,
    ),
    change(
        "osd blocklist rm",
        &[need("client", Client)],
        write("osd"),
        "Remove a client from the blocklist",
        blocklist::rm,
    ),
    query("osd blocklist ls", &[], read("osd"), "List the blocklisted clients", blocklist::ls),
];
