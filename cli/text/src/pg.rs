//! Tables of placement groups.

use replies::pg::Pg;
use serde_json::Value;

use crate::figures::{
    Side::{Left, Right},
    bytes, table,
};
use crate::reply::or_dash;

fn members(osds: &[u32]) -> String {
    let member = |osd: &u32| if *osd == map::HOLE.0 { "NONE".to_owned() } else { osd.to_string() };
    format!("[{}]", osds.iter().map(member).collect::<Vec<_>>().join(","))
}

/// `pg dump pgs_brief`, in Ceph's columns.
pub(super) fn brief(pgs: Vec<Pg>) -> String {
    let row = |pg: Pg| {
        vec![
            pg.pgid,
            pg.state,
            members(&pg.up),
            pg.up_primary.to_string(),
            members(&pg.acting),
            pg.acting_primary.to_string(),
        ]
    };
    let head = ["PG_STAT", "STATE", "UP", "UP_PRIMARY", "ACTING", "ACTING_PRIMARY"].map(|name| (name, Left));
    table(&head, pgs.into_iter().map(row))
}

/// The columns of Ceph 20, which scripts count, each with its place in the reply.
const CEPH_COLUMNS: [(&str, &str); 24] = [
    ("PG_STAT", "/pgid"),
    ("OBJECTS", "/stat_sum/num_objects"),
    ("MISSING_ON_PRIMARY", "/stat_sum/num_objects_missing_on_primary"),
    ("DEGRADED", "/stat_sum/num_objects_degraded"),
    ("MISPLACED", "/stat_sum/num_objects_misplaced"),
    ("UNFOUND", "/stat_sum/num_objects_unfound"),
    ("BYTES", "/stat_sum/num_bytes"),
    ("OMAP_BYTES*", "/stat_sum/omap_bytes_used"),
    ("OMAP_KEYS*", "/stat_sum/num_omap_keys"),
    ("LOG", "/log_size"),
    ("LOG_DUPS", "/log_dups_size"),
    ("DISK_LOG", "/ondisk_log_size"),
    ("STATE", "/state"),
    ("STATE_STAMP", "/last_change"),
    ("VERSION", "/version"),
    ("REPORTED", "/reported_epoch"),
    ("UP", "/up"),
    ("UP_PRIMARY", "/up_primary"),
    ("ACTING", "/acting"),
    ("ACTING_PRIMARY", "/acting_primary"),
    ("LAST_SCRUB", "/last_scrub"),
    ("SCRUB_STAMP", "/last_scrub_stamp"),
    ("LAST_DEEP_SCRUB", "/last_deep_scrub"),
    ("DEEP_SCRUB_STAMP", "/last_deep_scrub_stamp"),
];

/// `ceph pg dump`. A value that ika does not keep is a dash.
pub(super) fn ceph_dump(pg_map: &Value) -> String {
    let cell = |value: Option<&Value>| match value {
        None | Some(Value::Null) => "-".to_owned(),
        Some(Value::String(text)) => text.clone(),
        Some(other) => crate::parse::<Vec<u32>>(other).map_or_else(|_| other.to_string(), |osds| members(&osds)),
    };
    let row = |pg: &Value| CEPH_COLUMNS.iter().map(|(_, place)| cell(pg.pointer(place))).collect();
    table(&CEPH_COLUMNS.map(|(name, _)| (name, Left)), pg_map["pg_stats"].as_array().into_iter().flatten().map(row))
}

pub(super) fn dump(pgs: Vec<Pg>) -> String {
    let set = |osds: &[u32], primary: i64| format!("{}p{primary}", members(osds));
    let row = |pg: Pg| {
        let sums = pg.stat_sum.as_ref();
        vec![
            pg.pgid,
            or_dash(sums.map(|sums| sums.num_objects)),
            or_dash(sums.map(|sums| bytes(sums.num_bytes))),
            or_dash(sums.and_then(|sums| sums.bytes_used).map(bytes)),
            or_dash(sums.and_then(|sums| sums.num_objects_degraded)),
            or_dash(sums.and_then(|sums| sums.num_objects_misplaced)),
            or_dash(sums.and_then(|sums| sums.num_objects_unfound)),
            or_dash(pg.version),
            pg.state,
            set(&pg.up, pg.up_primary),
            set(&pg.acting, pg.acting_primary),
        ]
    };
    let head = [
        ("PG", Left),
        ("OBJECTS", Right),
        ("BYTES", Right),
        ("USED", Right),
        ("DEGRADED", Right),
        ("MISPLACED", Right),
        ("UNFOUND", Right),
        ("VERSION", Right),
        ("STATE", Left),
        ("UP", Left),
        ("ACTING", Left),
    ];
    table(&head, pgs.into_iter().map(row))
}
