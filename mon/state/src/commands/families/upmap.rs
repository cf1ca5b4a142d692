//! Commands that override the CRUSH mapping of single PGs.

use crate::commands::{
    exceptions,
    table::{
        ArgumentKind::{Osd, Osds, Pg},
        CommandSpec, change, may, need, placement, write,
    },
};

pub(super) const COMMANDS: &[CommandSpec] = &[
    placement(
        "osd pg-temp",
        &[need("pgid", Pg), may("id", Osds)],
        write("osd"),
        "Set the temporary acting set of a PG, or clear it if no OSD is given",
        exceptions::pg_temp,
    ),
    change(
        "osd primary-temp",
        &[need("pgid", Pg), need("id", Osd)],
        write("osd"),
        "Set the temporary primary of a PG",
        exceptions::primary_temp,
    ),
    change(
        "osd rm-primary-temp",
        &[need("pgid", Pg)],
        write("osd"),
        "Clear the temporary primary of a PG",
        exceptions::rm_primary_temp,
    ),
    placement(
        "osd pg-upmap",
        &[need("pgid", Pg), need("id", Osds)],
        write("osd"),
        "Map a PG to the given OSDs, overriding CRUSH",
        exceptions::pg_upmap,
    ),
    placement(
        "osd rm-pg-upmap",
        &[need("pgid", Pg)],
        write("osd"),
        "Clear the pg-upmap mapping of a PG",
        exceptions::rm_pg_upmap,
    ),
    placement(
        "osd pg-upmap-items",
        &[need("pgid", Pg), need("id", Osds)],
        write("osd"),
        "Remap individual OSDs of a PG, given as FROM TO pairs",
        exceptions::pg_upmap_items,
    ),
    placement(
        "osd rm-pg-upmap-items",
        &[need("pgid", Pg)],
        write("osd"),
        "Clear the pg-upmap-items mappings of a PG",
        exceptions::rm_pg_upmap_items,
    ),
    placement(
        "osd pg-upmap-primary",
        &[need("pgid", Pg), need("id", Osd)],
        write("osd"),
        "Make an OSD in the up set of a PG its primary",
        exceptions::pg_upmap_primary,
    ),
    placement(
        "osd rm-pg-upmap-primary",
        &[need("pgid", Pg)],
        write("osd"),
        "Clear the pg-upmap-primary mapping of a PG",
        exceptions::rm_pg_upmap_primary,
    ),
];
