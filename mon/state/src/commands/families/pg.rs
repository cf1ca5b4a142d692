//! Commands about placement groups (PGs).

use crate::commands::{
    lost_pgs, pg, pg_dump, pg_lists,
    table::{
        ArgumentKind::{Choice, Osd, Pg, Pool, Words},
        CONFIRM, CommandSpec, change, may, need, query, read, write,
    },
};

pub(super) const COMMANDS: &[CommandSpec] = &[
    query("pg stat", &[], read("pg"), "Show a summary of the PGs", pg::stat),
    query(
        "pg dump",
        &[may("dumpcontents", Choice(pg_dump::SECTIONS))],
        read("pg"),
        "Show the statistics of all PGs, pools and OSDs",
        pg_dump::dump,
    ),
    query("pg ls-by-pool", &[need("poolstr", Pool)], read("pg"), "List the PGs of a pool", pg::ls_by_pool),
    query(
        "pg list-inconsistent",
        &[need("pool", Pool)],
        read("pg"),
        "List the PGs of a pool in which scrubs found inconsistent objects",
        pg::list_inconsistent,
    ),
    query(
        "pg ls",
        &[may("states", Words)],
        read("pg"),
        "List PGs, optionally filtered by pool ID and by state",
        pg_lists::ls,
    ),
    query(
        "pg ls-by-osd",
        &[need("osd", Osd), may("states", Words)],
        read("pg"),
        "List the PGs that are mapped to an OSD",
        pg_lists::ls_by_osd,
    ),
    query(
        "pg ls-by-primary",
        &[need("osd", Osd), may("states", Words)],
        read("pg"),
        "List the PGs whose primary is the given OSD",
        pg_lists::ls_by_primary,
    ),
    query(
        "pg dump_stuck",
        &[may("stuckops", Choice(&["inactive", "unclean", "undersized", "degraded", "stale"]))],
        read("pg"),
        "List the PGs that are stuck in a state (default: unclean)",
        pg_lists::dump_stuck,
    ),
    query("pg map", &[need("pgid", Pg)], read("pg"), "Show the up set and the acting set of a PG", pg::map_of),
    change(
        "pg accept-loss",
        &[need("pgid", Pg), CONFIRM],
        write("osd"),
        "Accept the loss of a recreated PG; its lost parts of files and images then read as zeros",
        lost_pgs::accept,
    ),
    change(
        "pg record-loss",
        &[need("pgid", Pg)],
        write("osd"),
        "Record that a PG has lost objects, so that their parts of files and images fail instead of reading as zeros",
        lost_pgs::record_objects,
    ),
];
