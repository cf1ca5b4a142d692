//! Commands about the cluster as a whole: status, health, log.

use crate::{
    commands::{
        cluster_file, cluster_log, df, general, health_mute, progress, protection, releases, status,
        table::{
            ArgumentKind::{Choice, Confirm, Integer, Osds, Phrase},
            CommandSpec, TEXT, change, may, need, placement, query, read, write, write_secrets,
        },
        time, why,
    },
    model::state::LOG_LINES_MAX,
};

pub(super) const COMMANDS: &[CommandSpec] = &[
    query("status", &[], read("status"), "Show the status of the cluster", status::status),
    query(
        "health",
        &[may("detail", Choice(&["detail"]))],
        read("health"),
        "Show the health of the cluster",
        health_mute::health,
    ),
    query(
        "why",
        &[may("what", Phrase)],
        read("why"),
        "Diagnose the cluster, a health check, `slow`, `osd N`, `pg X.Y`, `pool P` or `object P/O`",
        why::why,
    ),
    query(
        "progress",
        &[may("format", Choice(&["json"]))],
        read("progress"),
        "Show the progress of recovery and backfill",
        progress::progress,
    ),
    change(
        "health mute",
        &[need("code", TEXT), may("ttl", TEXT), may("sticky", Confirm)],
        write("health"),
        "Mute a health check for a duration such as 4h, or until it clears or gets worse",
        health_mute::mute,
    ),
    change(
        "health unmute",
        &[may("code", TEXT)],
        write("health"),
        "Unmute one health check, or all of them",
        health_mute::unmute,
    ),
    query(
        "protection",
        &[],
        read("status"),
        "Show which failures the cluster survives now, and whether that meets its goal",
        protection::show,
    ),
    placement(
        "protection set",
        &[need("goal", Choice(protection::GOALS)), may("erasure", Confirm)],
        write("osd"),
        "Set the largest failure that must lose no data, and move the data of managed pools accordingly; S3 data is \
         erasure-coded with --erasure, and replicated without it",
        protection::set,
    )
    .explained(),
    placement(
        "protection grow",
        &[need("size", Integer { min: 2, max: 3 })],
        write("osd"),
        "Add one replica to the default size and its pools, if the OSDs can hold it; `ika up` runs this",
        protection::grow,
    ),
    placement(
        "protection shrink",
        &[need("size", Integer { min: 1, max: 2 })],
        write("osd"),
        "Lower the replica count of managed pools until there are more OSDs",
        protection::shrink,
    ),
    placement(
        "protection drain",
        &[need("ids", Osds), may("preview", Confirm)],
        write("osd"),
        "Drain OSDs and lower the replica count together, if too few OSDs remain and the goal allows it; `host drain` \
         runs this",
        protection::drain,
    ),
    query(
        "protection topology",
        &[],
        read("status"),
        "Show the disk, host and location of each OSD, monitor and gateway",
        protection::topology,
    ),
    query(
        "cluster export",
        &[],
        read("osd"),
        "Write a cluster file with the hosts, their locations, the protection goal and the pools",
        cluster_file::export,
    ),
    placement(
        "cluster apply",
        &[need("file", TEXT)],
        // An entry decides whether its host receives the cluster key.
        write_secrets("osd"),
        "Make the cluster match a cluster file, without removing a host or a pool; --dry-run shows the differences and \
         their effect",
        cluster_file::apply,
    )
    .reported(),
    query("version", &[], read("mon"), "Show the version of the leading monitor", releases::version),
    query("time-sync-status", &[], read("mon"), "Show the clock skew of each monitor", time::sync_status),
    query("fsid", &[], read("fsid"), "Show the cluster ID", general::fsid),
    query(
        "report",
        &[],
        read("report"),
        "Show a full report of the cluster state for troubleshooting",
        general::report,
    ),
    query(
        "df",
        &[may("detail", Choice(&["detail"]))],
        read("df"),
        "Show the space usage of the cluster and its pools",
        df::df,
    ),
    query(
        "log last",
        &[
            may("num", Integer { min: 1, max: LOG_LINES_MAX as u64 }),
            may("level", Choice(&["debug", "info", "sec", "warn", "error"])),
            may("channel", Choice(&["*", "cluster", "audit"])),
        ],
        read("log"),
        "Show the most recent entries of the cluster log; the channel `audit` requires `x`",
        cluster_log::last,
    ),
    change("log", &[need("logtext", Phrase)], write("log"), "Write a message to the cluster log", cluster_log::write),
    query(
        "get_command_descriptions",
        &[],
        // The `ceph` program sends this before any command, so the client profiles must allow it.
        read("mon"),
        "List the monitor commands with their arguments and required permissions",
        general::descriptions,
    ),
    query("node ls", &[], read("node"), "List daemons by host", general::node_ls),
];
