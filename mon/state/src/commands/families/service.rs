//! Commands about the service map.

use crate::commands::{
    pool_users,
    table::{
        ArgumentKind::{self, Text},
        CommandSpec, may, need, query, read,
    },
};

const NAME: ArgumentKind = Text { bytes_max: 256 };
const DICTIONARY: ArgumentKind = Text { bytes_max: 8 << 10 };

pub(super) const COMMANDS: &[CommandSpec] = &[
    query(
        "service dump",
        &[],
        read("mon"),
        "Show the daemons that have registered through librados",
        crate::commands::service_map::dump,
    ),
    query(
        crate::commands::service_map::BEACON,
        &[need("service", NAME), need("daemon", NAME), may("metadata", DICTIONARY), may("status", DICTIONARY)],
        read("mon"),
        "Keep a daemon in the service map (sent by librados)",
        pool_users::announced,
    ),
];
