//! The space of OSDs and CRUSH buckets: `osd df`, `osd df tree` and `osd status`.

use std::collections::BTreeMap;

use map::views;
use replies::{
    Decimal,
    osd::{OsdDf, OsdUsage},
};
use serde_json::{Value, json};
use types::{OsdId, Result, StoreUsage};

use super::{Arguments, CommandAnswer, View, answer_json, df, output::add_keys};
use crate::{model::hierarchy, planning::usage};

const BILLION: u64 = 1_000_000_000;

/// The used share of a capacity, in billionths.
fn share((used, total): (u64, u64)) -> u64 {
    let share = (u128::from(used) * u128::from(BILLION)).checked_div(total.into()).unwrap_or(0);
    u64::try_from(share).unwrap_or(u64::MAX)
}

/// How much fuller `own` is than `all`. Each is the used and the total space.
pub(super) fn variation(own: (u64, u64), all: (u64, u64)) -> Decimal {
    Decimal::ratio(share(own), share(all))
}

pub(super) fn osd_df(view: &View<'_>, arguments: &Arguments) -> Result<CommandAnswer> {
    let usage = df::osd_usage(view);
    let mut reply = json!(usage);
    add_keys(&mut reply["summary"], spread(view, &usage));
    if arguments.text_if("output_method") == Some("tree") {
        let (tree, stores) = (views::osd_tree(view.map.map()), usage::usages(view));
        let osds: BTreeMap<OsdId, &OsdUsage> = usage.nodes.iter().map(|row| (OsdId(row.id), row)).collect();
        let row = |node: &views::TreeNode| match hierarchy::osd_of(node.id) {
            Some(osd) => osds.get(&osd).map(|row| json!(row)),
            None => {
                let below = hierarchy::osds_below(&view.map.crush, node.id);
                let below: Vec<StoreUsage> = below.iter().filter_map(|osd| stores.get(osd).copied()).collect();
                Some(bucket(node, &below, &usage))
            }
        };
        reply["nodes"] = tree.nodes.iter().filter_map(row).collect();
        reply["stray"] = tree.stray.iter().filter_map(row).collect();
    }
    Ok(answer_json(&reply))
}

fn bucket(node: &views::TreeNode, osds: &[StoreUsage], all: &OsdDf) -> Value {
    // Rounded after the sum, as in the summary.
    let sum = |of: fn(&StoreUsage) -> u64| osds.iter().map(of).sum::<u64>() / 1024;
    let (used, total) = (sum(|osd| osd.used_bytes), sum(|osd| osd.total_bytes));
    // Ceph: a bucket has the override weight -1, and no PGs.
    let mut row = json!({
        "reweight": -1,
        "pgs": 0,
        "kb": total,
        "kb_used": used,
        "kb_used_meta": sum(|osd| osd.metadata_bytes),
        "kb_avail": sum(|osd| osd.total_bytes.saturating_sub(osd.used_bytes)),
        "utilization": Decimal::ratio(used.saturating_mul(100), total),
        "var": variation((used, total), (all.summary.total_kb_used, all.summary.total_kb)),
    });
    add_keys(&mut row, json!(node));
    row
}

/// The extremes of the variation, and the standard deviation in percent, of the OSDs that are in.
fn spread(view: &View<'_>, usage: &OsdDf) -> Value {
    let counts = |row: &&OsdUsage| row.kb > 0 && view.map.osds.get(&OsdId(row.id)).is_some_and(|osd| osd.is_in());
    let shares: Vec<u64> = usage.nodes.iter().filter(counts).map(|row| share((row.kb_used, row.kb))).collect();
    let mean = share((usage.summary.total_kb_used, usage.summary.total_kb));
    let squares = shares.iter().map(|share| share.abs_diff(mean).saturating_pow(2) / shares.len() as u64);
    let relative = |share: Option<&u64>| Decimal::ratio(share.copied().unwrap_or(0), mean);
    json!({
        "min_var": relative(shares.iter().min()),
        "max_var": relative(shares.iter().max()),
        "dev": Decimal::ratio(squares.sum::<u64>().isqrt(), BILLION / 100),
    })
}

/// Ceph: the keys that begin with `kb` hold bytes in this reply.
pub(super) fn status(view: &View<'_>, _: &Arguments) -> Result<CommandAnswer> {
    let usages = usage::usages(view);
    let rows = views::osd_dump(view.map.map()).osds.into_iter().map(|osd| {
        let usage = usages.get(&OsdId(osd.osd)).copied().unwrap_or_default();
        json!({
            "id": osd.osd,
            "host name": osd.host,
            "kb used": usage.used_bytes,
            "kb available": usage.total_bytes.saturating_sub(usage.used_bytes),
            "state": osd.state,
        })
    });
    Ok(answer_json(&json!({ "OSDs": rows.collect::<Value>() })))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_variation_is_right_for_disks_of_terabytes() {
        assert_eq!(variation((12 << 40, 16 << 40), (800 << 40, 1600 << 40)).to_string(), "1.5");
        assert_eq!(variation((0, 0), (0, 0)).to_string(), "0");
    }
}
