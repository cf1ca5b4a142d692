//! `osd pool autoscale-status`: how many placement groups pools should have, with Ceph's field names.

use serde_json::{Value, json};
use types::Result;
use wire::CommandAnswer;

use super::{
    Arguments,
    view::{View, answer_json, decimal_of},
};
use crate::services::autoscale::{self, Proposal, WHOLE};

pub(super) fn status(view: &View<'_>, _: &Arguments) -> Result<CommandAnswer> {
    let rows = autoscale::proposals(view).unwrap_or_default();
    Ok(answer_json(&Value::Array(rows.iter().filter_map(|proposal| row(view, proposal)).collect())))
}

fn row(view: &View<'_>, proposal: &Proposal) -> Option<Value> {
    let pool = view.map.map().pools.get(&proposal.pool)?;
    let wishes = proposal.wishes;
    let raw = |bytes: u64| pool.raw_bytes(bytes);
    Some(json!({
        "pool_id": pool.id,
        "pool_name": pool.name,
        "crush_root_id": proposal.root,
        "pg_autoscale_mode": wishes.mode.name(),
        "bias": decimal_of(wishes.bias_permille, 1000),
        "logical_used": super::df::pool_sums(view).get(&pool.id).map_or(0, |(_, bytes)| *bytes),
        "target_bytes": wishes.target_bytes,
        "raw_used_rate": decimal_of(pool.size.into(), pool.data_shards().into()),
        "subtree_capacity": proposal.capacity_bytes,
        "actual_raw_used": raw(proposal.stored_bytes),
        "raw_used": raw(proposal.stored_bytes.max(wishes.target_bytes)),
        "actual_capacity_ratio": decimal_of(raw(proposal.stored_bytes), proposal.capacity_bytes),
        "capacity_ratio": decimal_of(proposal.taken.max(proposal.target), WHOLE),
        "target_ratio": decimal_of(wishes.target_permille, 1000),
        "effective_target_ratio": decimal_of(proposal.target, WHOLE),
        "pg_num_target": pool.pg_num_target(),
        "pg_num_ideal": proposal.ideal,
        "pg_num_final": proposal.pg_num,
        "would_adjust": proposal.is_due,
    }))
}
