//! Commands about releases and the upgrade gate. The leader takes a census of the monitors before each of them.

use crate::commands::{
    releases,
    table::{CONFIRM, CommandSpec, TEXT, change, need, query, read, write},
};

pub(in crate::commands) const COMMANDS: &[CommandSpec] = &[
    query("versions", &[], read("versions"), "Show the versions of the running daemons", releases::versions),
    query(
        "features",
        &[],
        read("features"),
        "Show the releases that the cluster requires, and those that daemons and clients run",
        releases::features,
    ),
    change(
        "osd require-osd-release",
        &[need("release", TEXT), CONFIRM],
        write("osd"),
        "Require this release of all daemons and enable its formats; this cannot be undone",
        releases::require_osd_release,
    ),
    change(
        "osd set-require-min-compat-client",
        &[need("version", TEXT), CONFIRM],
        write("osd"),
        "Set the oldest client release that the cluster admits",
        releases::set_min_compat_client,
    ),
    query(
        "osd get-require-min-compat-client",
        &[],
        read("osd"),
        "Show the oldest client release that the cluster admits",
        releases::get_min_compat_client,
    ),
];
