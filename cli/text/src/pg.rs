//! Tables of placement groups.

use replies::pg::Pg;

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
