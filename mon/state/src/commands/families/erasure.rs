//! Commands about erasure code profiles.

use crate::commands::table::{
    ArgumentKind::{self, Text, Words},
    CONFIRM, CommandSpec, FORCE, change, may, need, query, read, write,
};

const NAME: ArgumentKind = Text { bytes_max: 64 };

pub(super) const COMMANDS: &[CommandSpec] = &[
    change(
        "osd erasure-code-profile set",
        &[need("name", NAME), may("profile", Words), FORCE, CONFIRM],
        write("osd"),
        "Create an erasure code profile from settings such as k=4 m=2 crush-failure-domain=host",
        crate::commands::erasure_profiles::set,
    ),
    query(
        "osd erasure-code-profile get",
        &[need("name", NAME)],
        read("osd"),
        "Show an erasure code profile",
        crate::commands::erasure_profiles::get,
    ),
    query(
        "osd erasure-code-profile ls",
        &[],
        read("osd"),
        "List the erasure code profiles",
        crate::commands::erasure_profiles::ls,
    ),
    change(
        "osd erasure-code-profile rm",
        &[need("name", NAME)],
        write("osd"),
        "Remove an erasure code profile that no pool uses",
        crate::commands::erasure_profiles::rm,
    ),
];
