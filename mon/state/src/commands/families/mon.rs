//! Commands about monitors and managers.

use crate::commands::{
    mon, mon_members,
    table::{ArgumentKind::Words, CommandSpec, DryRun, TEXT, change, need, query, read, read_secrets, write},
};

pub(super) const COMMANDS: &[CommandSpec] = &[
    query("mon stat", &[], read("mon"), "Show a summary of the monitors", mon::mon_stat),
    query("mon dump", &[], read("mon"), "Show the monitor map", mon::mon_dump),
    query(
        "mon backup",
        &[],
        read_secrets("mon"),
        "Export a backup of the monitor state, including all secret keys",
        mon::backup,
    ),
    query("quorum_status", &[], read("quorum_status"), "Show the monitor quorum and its leader", mon::quorum_status),
    change(
        "mon add",
        &[need("name", TEXT), need("addr", TEXT)],
        write("mon"),
        DryRun::No,
        "Allow a new monitor to join the quorum",
        mon_members::add,
    ),
    change(
        "mon rm",
        &[need("name", TEXT)],
        write("mon"),
        DryRun::No,
        "Remove a monitor from the cluster",
        mon_members::rm,
    ),
    change(
        "mon remove",
        &[need("name", TEXT)],
        write("mon"),
        DryRun::No,
        "Remove a monitor from the cluster (alias of `mon rm`)",
        mon_members::rm,
    ),
    query(
        "mon ok-to-stop",
        &[need("ids", Words)],
        read("mon"),
        "Check whether the monitors keep their quorum if the given monitors stop",
        mon_members::ok_to_stop,
    ),
    query(
        "mon ok-to-rm",
        &[need("id", TEXT)],
        read("mon"),
        "Check whether the monitors keep their quorum if the given monitor is removed",
        mon_members::ok_to_rm,
    ),
    change(
        "mon join",
        &[need("name", TEXT), need("addr", TEXT), need("uuid", TEXT)],
        write("mon"),
        DryRun::No,
        "Register a new monitor (sent by the monitor on its first start)",
        mon_members::join,
    ),
    query("mgr stat", &[], read("mgr"), "Show the active manager", mon::mgr_stat),
    query("mgr dump", &[], read("mgr"), "Show the active and standby managers", mon::mgr_dump),
];
