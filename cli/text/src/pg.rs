//! Tables of placement groups.

use replies::pg::Pg;

use crate::figures::{
    Side::{Left, Right},
    bytes, table,
};
use crate::reply::or_dash;

pub(super) fn dump(pgs: Vec<Pg>) -> String {
    let set = |osds: &[u32], primary: i64| {
        let member = |osd: &u32| if *osd == map::HOLE.0 { "NONE".to_owned() } else { osd.to_string() };
        format!("[{}]p{primary}", osds.iter().map(member).collect::<Vec<_>>().join(","))
    };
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
