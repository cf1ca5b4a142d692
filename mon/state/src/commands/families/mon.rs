//! Commands about monitors and managers.

use types::TimeReading;

use crate::{
    commands::{
        history, mon, mon_members, pool_users,
        table::{
            ArgumentKind::{Choice, Integer, Text, Words},
            CONFIRM, CommandSpec, TEXT, change, may, need, query, read, read_secrets, write,
        },
        time,
    },
    health::old_routes,
};

pub(super) const COMMANDS: &[CommandSpec] = &[
    query("mon stat", &[], read("mon"), "Show a summary of the monitors", mon::mon_stat),
    query(
        mon::WATCH,
        &[
            need("kind", Choice(&["agent", "job"])),
            need("id", Text { bytes_max: 255 }),
            may("after", Integer { min: 0, max: u64::MAX }),
        ],
        read("mon"),
        "Report a running daemon, and wait briefly for a change (sent by host agents and job workers)",
        mon::mon_stat,
    ),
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
        "Allow a new monitor to join the quorum",
        mon_members::add,
    ),
    change("mon rm", &[need("name", TEXT)], write("mon"), "Remove a monitor from the cluster", mon_members::rm),
    change(
        "mon remove",
        &[need("name", TEXT)],
        write("mon"),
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
        "Register a new monitor (sent by the monitor on its first start)",
        mon_members::join,
    ),
    query(
        TimeReading::COMMAND,
        &[may("host", TEXT), may("skew_ms", TEXT)],
        read("mon"),
        "Show the cluster time (daemons use the arguments to report a wrong clock)",
        time::show,
    ),
    change(
        "mon confirm-time",
        &[CONFIRM],
        write("mon"),
        "Confirm a clock step or a long downtime, so that it counts toward deletions",
        time::confirm,
    ),
    query(
        pool_users::ANNOUNCE,
        &[
            need("kind", Choice(&["image", "s3"])),
            need("id", Text { bytes_max: 64 }),
            need("name", TEXT),
            may("pool_ids", Words),
        ],
        read("mon"),
        "Report the pools in use (sent by open images and S3 gateways)",
        pool_users::announced,
    ),
    query(
        old_routes::FULL_DISK,
        &[need("free_bytes", TEXT)],
        read("mon"),
        "Report that a host's system disk is full (sent by OSDs)",
        pool_users::announced,
    ),
    query(
        old_routes::S3_REQUESTS,
        &[need("name", TEXT), may("problem", TEXT)],
        read("mon"),
        "Report failed or overdue requests (sent by S3 gateways)",
        pool_users::announced,
    ),
    query(
        old_routes::NBD_REQUESTS,
        &[need("pool", TEXT), need("name", TEXT), may("problem", TEXT)],
        read("mon"),
        "Report failed or overdue requests (sent by NBD servers)",
        pool_users::announced,
    ),
    query(
        history::PRESENT,
        &[
            need("epoch", Integer { min: 1, max: u32::MAX as u64 }),
            need("checksum", Integer { min: 0, max: u32::MAX as u64 }),
            may("refusal", TEXT),
        ],
        read("mon"),
        "Compare the sender's newest map with the monitors' history (sent by OSDs and clients)",
        history::accepted,
    ),
    query("mgr stat", &[], read("mgr"), "Show the active manager", mon::mgr_stat),
    query("mgr services", &[], read("mgr"), "Show the URL of the dashboard and of the metrics", mon::mgr_services),
    query("mgr dump", &[], read("mgr"), "Show the active and standby managers", mon::mgr_dump),
];
