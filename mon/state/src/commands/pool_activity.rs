//! The I/O and the recovery of pools, under Ceph's keys. The keys are absent while no manager reports them.

use replies::Decimal;
use serde_json::{Value, json};
use types::{PoolId, Result};
use wire::PoolActivity;

use super::{Arguments, CommandAnswer, View, answer_json, output::add_keys};
use crate::planning::{usage, view::pool_by_name};

pub(super) fn activity<'v>(view: &'v View<'_>, pool: PoolId) -> Option<&'v PoolActivity> {
    view.fresh_digest().and(view.memory.space.pools.get(&pool))
}

/// The counters of `df detail`.
pub(super) fn totals(view: &View<'_>, pool: PoolId) -> Value {
    activity(view, pool).map_or(Value::Null, |PoolActivity { totals, .. }| {
        json!({ "rd": totals.read_ops, "rd_bytes": totals.read_bytes, "wr": totals.write_ops, "wr_bytes": totals.write_bytes })
    })
}

/// The count, the total and the ratio of each kind of object, such as `degraded`. Ceph omits a count of zero.
fn recovery(kinds: &[(&str, u64, u64)]) -> Value {
    let keys = kinds.iter().filter(|(_, count, _)| *count > 0).flat_map(|(kind, count, total)| {
        [("objects", json!(count)), ("total", json!(total)), ("ratio", json!(Decimal::ratio(*count, *total)))]
            .map(|(suffix, value)| (format!("{kind}_{suffix}"), value))
    });
    keys.collect()
}

fn describe(activity: &PoolActivity, objects: u64, copies: u64) -> Value {
    let rates = activity.rates;
    json!({
        "recovery": recovery(&[
            ("degraded", activity.degraded_copies, copies),
            ("misplaced", activity.misplaced_copies, copies),
            ("unfound", activity.unfound_objects, objects),
        ]),
        "recovery_rate": {
            "recovering_objects_per_sec": rates.recovered_objects,
            "recovering_bytes_per_sec": rates.recovered_bytes,
        },
        "client_io_rate": {
            "read_bytes_sec": rates.read_bytes,
            "write_bytes_sec": rates.write_bytes,
            "read_op_per_sec": rates.read_ops,
            "write_op_per_sec": rates.write_ops,
        },
    })
}

pub(super) fn pool_stats(view: &View<'_>, arguments: &Arguments) -> Result<CommandAnswer> {
    let (map, sums) = (view.map.map(), usage::pool_sums(view));
    let pools: Vec<_> = match arguments.text_if("pool_name") {
        Some(name) => vec![pool_by_name(map, name)?],
        None => map.pools.values().collect(),
    };
    let rows = pools.into_iter().map(|pool| {
        let (objects, stored) = sums.get(&pool.id).copied().unwrap_or_default();
        let mut row = json!({ "pool_name": pool.name, "pool_id": pool.id, "objects": objects, "stored": stored });
        if let Some(activity) = activity(view, pool.id) {
            add_keys(&mut row, describe(activity, objects, objects.saturating_mul(pool.size.into())));
        }
        row
    });
    Ok(answer_json(&rows.collect::<Value>()))
}
