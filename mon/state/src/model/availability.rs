//! Detects placement that leaves PGs with fewer than `min_size` OSDs, and names the cause.
//!
//! A PG below `min_size` is inactive, so client I/O to it blocks. Commands use this module to refuse such a change;
//! `health` and `why` use it to explain a pool that is already affected.

use std::{collections::BTreeSet, sync::Arc};

use crush::Step;
use map::{Change, ClusterMap, OsdState, Placement, Pool, PublishedMap};
use types::{PgId, PoolId, Result};

use super::{draft::preview, hierarchy};

/// PGs that one command may map, which takes about a quarter of a second. Larger clusters are sampled evenly.
const PGS_CHECKED_MAX: usize = 1 << 15;
/// PGs per pool that each health check maps. A rule that cannot be satisfied fails for all PGs alike.
const PGS_PROBED: u32 = 4;
/// Pools that one message names.
const POOLS_NAMED_MAX: usize = 3;

/// The PGs of one pool that a change would make unavailable.
#[derive(Debug)]
pub(crate) struct Outage {
    pub pgs: usize,
    message: String,
}

/// One message for all affected pools.
pub(crate) fn describe(outages: &[Outage]) -> String {
    let named: Vec<&str> = outages.iter().take(POOLS_NAMED_MAX).map(|outage| outage.message.as_str()).collect();
    match outages.len() - named.len() {
        0 => named.join("; "),
        more => format!("{}; {more} more pool(s) are affected", named.join("; ")),
    }
}

/// Finds the PGs that `changes` take below `min_size`, or further below it. `after` is `before` with `changes` applied.
///
/// A cluster with fewer OSDs than `default_size` is still being built, so it may get pools that wait for more OSDs.
pub(crate) fn outages(
    before: &ClusterMap,
    after: &ClusterMap,
    changes: &[Change],
    default_size: u32,
) -> Result<Vec<Outage>> {
    let affected = affected_pgs(after, changes);
    if affected.is_empty() {
        return Ok(Vec::new());
    }
    let (old, new) = (preview(before)?, preview(after)?);
    let (mut old_placer, mut new_placer) = (old.placer(), new.placer());
    let osds_in = after.osds.values().filter(|osd| osd.is_in()).count();
    let osds_expected = if osds_in < default_size as usize { osds_in } else { usize::MAX };
    let mut outages = Vec::new();
    for pgs in affected.chunk_by(|left, right| left.pool == right.pool) {
        let Some(pool) = after.pools.get(&pgs[0].pool) else { continue };
        let min_size = pool.write_min_size() as usize;
        let mut lost = pgs.iter().filter_map(|pg| {
            let placement = new_placer.place(*pg);
            let is_lost = match before.pools.get(&pool.id) {
                Some(was) => {
                    let missing = min_size.saturating_sub(serving(&placement));
                    missing > 0
                        && missing > (was.write_min_size() as usize).saturating_sub(serving(&old_placer.place(*pg)))
                }
                // A new pool has no data yet, so OSDs that are only down are no reason to refuse it.
                None => mapped(&placement) < min_size.min(osds_expected),
            };
            is_lost.then_some(placement)
        });
        let Some(first) = lost.next() else { continue };
        let count = 1 + lost.count();
        let cause = if mapped(&first) < min_size {
            rule_cause(after, pool.crush_rule, min_size)
        } else if first.up_osds().count() < min_size {
            "too many of the OSDs that they map to are down".to_owned()
        } else {
            "their temporary acting set is too small".to_owned()
        };
        let checked = if pgs.len() < pool.pg_num as usize { " checked" } else { "" };
        let message = format!(
            "{count} of {}{checked} PGs of pool '{}' would have fewer OSDs than min_size {min_size}: {cause}",
            pgs.len(),
            pool.name
        );
        outages.push(Outage { pgs: count, message });
    }
    Ok(outages)
}

/// The PGs whose placement may differ after `changes`, sorted. At most about [`PGS_CHECKED_MAX`], and one per pool.
fn affected_pgs(map: &ClusterMap, changes: &[Change]) -> Vec<PgId> {
    let mut pgs = BTreeSet::new();
    let mut pools: BTreeSet<PoolId> = BTreeSet::new();
    for change in changes {
        match change {
            Change::PgTemp(pg, _) | Change::PgUpmap(pg, _) | Change::PgUpmapItems(pg, _) => pgs.extend([*pg]),
            Change::PoolSet(pool) => pools.extend([pool.id]),
            _ => pools.extend(map.pools.keys()),
        }
    }
    let pools: Vec<&Arc<Pool>> = pools.iter().filter_map(|id| map.pools.get(id)).collect();
    let total: usize = pools.iter().map(|pool| pool.pg_num as usize).sum();
    pgs.extend(pools.iter().flat_map(|pool| pool.pgs().step_by(total.div_ceil(PGS_CHECKED_MAX).max(1))));
    pgs.into_iter().collect()
}

/// The number of running OSDs that a PG has, both now and once its temporary acting set is released.
fn serving(placement: &Placement) -> usize {
    placement.up_osds().count().min(placement.acting_osds().count())
}

/// The number of OSDs that CRUSH or an upmap assigns to a PG, whether or not they are running.
pub(crate) fn mapped(placement: &Placement) -> usize {
    placement.raw.iter().flatten().count().max(placement.up_osds().count())
}

/// Why CRUSH maps PGs of the pool to fewer than `needed` OSDs, if it does. Maps a few PGs and the `suspects`.
pub(crate) fn shortage(
    map: &PublishedMap,
    pool: &Pool,
    needed: u32,
    suspects: impl IntoIterator<Item = PgId>,
) -> Option<String> {
    let suspects = suspects.into_iter().filter(|pg| pg.pool == pool.id && pg.seed < pool.pg_num);
    let mut placer = map.placer();
    let mut probed = pool.pgs().take(PGS_PROBED as usize).chain(suspects);
    let is_short = probed.any(|pg| mapped(&placer.place(pg)) < needed as usize);
    is_short.then(|| rule_cause(map.map(), pool.crush_rule, needed as usize))
}

/// Why a rule yields fewer than `needed` OSDs, given that it does.
fn rule_cause(map: &ClusterMap, rule: u32, needed: usize) -> String {
    rule_defect(map, rule, needed).unwrap_or_else(|| {
        let name = map.crush.rule_name(rule).unwrap_or_default();
        let version = map.crush.rule(rule).and_then(crush::Rule::msr_version);
        if version.is_some_and(|version| version != hierarchy::new_msr_version(map)) {
            return format!(
                "CRUSH rule `{name}` has version 1 of `choosemsr`, which can miss usable OSDs; \
                 `ika osd crush rule set-msr-version {name} 2` finds them"
            );
        }
        format!("CRUSH rule `{name}` selects too few OSDs; check its steps, the weights and the tunables")
    })
}

/// What in the hierarchy keeps a rule from yielding `needed` OSDs. Covers rules with a single `take` step.
pub(crate) fn rule_defect(map: &ClusterMap, id: u32, needed: usize) -> Option<String> {
    let crush = &map.crush;
    let (steps, rule) = (&crush.rule(id)?.steps, crush.rule_name(id).unwrap_or_default());
    let mut takes = steps.iter().filter_map(|step| if let Step::Take { item } = step { Some(*item) } else { None });
    let Some(root) = takes.next().filter(|_| steps.contains(&Step::Emit)) else {
        return Some(format!("CRUSH rule `{rule}` lacks a `take` or an `emit` step"));
    };
    if takes.next().is_some() {
        return None;
    }
    // The part of a bucket that holds one device class is named BUCKET~CLASS.
    let name = crush.name(root).unwrap_or_default();
    let scope = match name.split_once('~') {
        Some((bucket, class)) => format!("of device class `{class}` under `{bucket}`"),
        None => format!("under `{name}`"),
    };
    if hierarchy::osds_below(crush, root).is_empty() {
        return Some(format!("CRUSH rule `{rule}` selects OSDs {scope}, but there are none"));
    }
    let usable = usable_items(map, root);
    if usable.is_empty() {
        return Some(format!("CRUSH rule `{rule}` selects OSDs {scope}, but all are out or have CRUSH weight 0"));
    }
    let mut choices = steps.iter().filter_map(|step| match step {
        Step::ChooseFirstN { type_id, .. }
        | Step::ChooseIndep { type_id, .. }
        | Step::ChooseLeafFirstN { type_id, .. }
        | Step::ChooseLeafIndep { type_id, .. } => Some(*type_id),
        _ => None,
    });
    // With several choices, no single bucket type is the failure domain.
    let domain = choices.next().filter(|_| choices.next().is_none())?;
    let found = usable.iter().filter(|item| crush.item_type(**item) == Some(domain)).count();
    let domain = crush.type_name(domain).unwrap_or_default();
    (found < needed).then(|| {
        format!(
            "CRUSH rule `{rule}` needs {needed} failure domain(s) of type `{domain}` with an OSD {scope} that is in and \
             has weight, but finds {found}"
        )
    })
}

/// The OSDs below `root` that can receive data, and the buckets on the way to them.
fn usable_items(map: &ClusterMap, root: i32) -> BTreeSet<i32> {
    // The depth is bounded: a map with a cycle or more than `crush::DEPTH_MAX` levels is never published.
    fn visit(map: &ClusterMap, item: i32, seen: &mut BTreeSet<i32>, usable: &mut BTreeSet<i32>) -> bool {
        if !seen.insert(item) {
            return usable.contains(&item);
        }
        let mut is_usable = hierarchy::osd_of(item).and_then(|osd| map.osds.get(&osd)).is_some_and(OsdState::is_in);
        for (child, weight) in map.crush.bucket(item).map(crush::Bucket::weighted_items).unwrap_or_default() {
            is_usable |= weight > 0 && visit(map, child, seen, usable);
        }
        usable.extend(is_usable.then_some(item));
        is_usable
    }
    let mut usable = BTreeSet::new();
    visit(map, root, &mut BTreeSet::new(), &mut usable);
    usable
}
