//! `osd pool autoscale-status`: how many placement groups pools should have, with Ceph's field names.

use replies::{Decimal, pool::Autoscale};
use types::Result;

use super::{Arguments, CommandAnswer, View, answer_json};
use crate::planning::autoscale::{self, Proposal, WHOLE};

pub(super) fn status(view: &View<'_>, _: &Arguments) -> Result<CommandAnswer> {
    let rows = autoscale::proposals(view).unwrap_or_default();
    Ok(answer_json(&rows.iter().filter_map(|proposal| row(view, proposal)).collect::<Vec<_>>()))
}

fn row(view: &View<'_>, proposal: &Proposal) -> Option<Autoscale> {
    let pool = view.map.map().pools.get(&proposal.pool)?;
    let wishes = proposal.wishes;
    let raw = |bytes: u64| pool.raw_bytes(bytes);
    Some(Autoscale {
        pool_id: pool.id.0,
        pool_name: pool.name.clone(),
        crush_root_id: proposal.root,
        pg_autoscale_mode: wishes.mode.name().to_owned(),
        bias: Decimal::ratio(wishes.bias_permille, 1000),
        logical_used: crate::planning::usage::pool_sums(view).get(&pool.id).map_or(0, |(_, bytes)| *bytes),
        target_bytes: wishes.target_bytes,
        raw_used_rate: Decimal::ratio(pool.size.into(), pool.data_shards().into()),
        subtree_capacity: proposal.capacity_bytes,
        actual_raw_used: raw(proposal.stored_bytes),
        raw_used: raw(proposal.stored_bytes.max(wishes.target_bytes)),
        actual_capacity_ratio: Decimal::ratio(raw(proposal.stored_bytes), proposal.capacity_bytes),
        capacity_ratio: Decimal::ratio(proposal.taken.max(proposal.target), WHOLE),
        target_ratio: Decimal::ratio(wishes.target_permille, 1000),
        effective_target_ratio: Decimal::ratio(proposal.target, WHOLE),
        pg_num_target: pool.pg_num_target(),
        pg_num_ideal: proposal.ideal,
        pg_num_final: proposal.pg_num,
        would_adjust: proposal.is_due,
    })
}
