//! The effect of losing or removing OSDs, computed by applying the change to a copy of the map.
//!
//! A failed OSD takes the other OSDs of its disk with it, and a PG's missing objects are assumed to be missing on the
//! survivors. The data fits if the receiving OSDs stay below the backfillfull ratio.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use map::{Change, Death, Mapping, Pool, PublishedMap, Remapper, Weight, movement, stale_exceptions};
use protection::{Finding, Place, Verdict};
use serde::{Deserialize, Serialize};
use types::{Error, OsdId, PgId, PoolId, Result};

use crate::{
    RecoverySpeed, Situation,
    situation::{changed, whole},
    sizes::Sizes,
};

/// What happens to the OSDs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Event {
    /// They stop at once and for good, and are then marked out.
    Fail,
    /// They keep serving while they are drained, and leave the CRUSH hierarchy.
    Remove,
}

/// The prediction.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct WhatIf {
    /// What happens.
    pub event: Event,
    /// The OSDs to which it happens. A failure includes the other OSDs of their disks.
    pub osds: BTreeSet<OsdId>,
    /// The effect on each pool.
    pub pools: Vec<PoolImpact>,
    /// The effect on the monitors, their keys and the gateways; empty if all of them continue.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub services: Vec<Finding>,
    /// Raw bytes that recovery and backfill would write.
    pub bytes_to_move: u64,
    /// How long that would take.
    pub seconds: u64,
    /// The speed behind `seconds`.
    pub recovery_speed: RecoverySpeed,
    /// Whether every OSD that receives data stays below the backfillfull ratio.
    pub fits: bool,
    /// The fullest of the remaining OSDs afterwards.
    pub fullest: Option<OsdFill>,
}

/// How full an OSD would be.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub struct OsdFill {
    /// The OSD.
    pub osd: OsdId,
    /// Used bytes divided by capacity.
    pub ratio: f64,
}

/// The effect on one pool, in placement groups (PGs) and bytes of user data.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PoolImpact {
    /// The pool's id.
    pub pool_id: PoolId,
    /// The pool's name.
    pub name: String,
    /// PGs that lose redundancy but keep serving.
    pub pgs_degraded: u64,
    /// PGs that fall below `min_size` but keep their data.
    pub pgs_unavailable: u64,
    /// Bytes in them.
    pub bytes_unavailable: u64,
    /// PGs that lose their data.
    pub pgs_lost: u64,
    /// Bytes in them.
    pub bytes_lost: u64,
    /// PGs for which the rule finds too few OSDs afterwards, so they stay undersized.
    pub pgs_unplaceable: u64,
}

/// Predicts the effect of `event` on `targets`, which name OSDs or CRUSH buckets such as hosts and racks.
///
/// # Errors
/// `NotFound` for a target that does not exist or contains no OSD.
pub fn what_if(situation: &Situation, event: Event, targets: &[&str], speed: RecoverySpeed) -> Result<WhatIf> {
    let (map, before) = (situation.map(), &situation.mapping);
    let mut osds = BTreeSet::new();
    for target in targets {
        osds.extend(resolve(map, target)?);
    }
    let topology = &situation.topology;
    if event == Event::Fail {
        let disks: BTreeSet<_> = osds.iter().map(|osd| topology.disk_of(*osd)).collect();
        osds.extend(map.osds.keys().filter(|osd| disks.contains(&topology.disk_of(**osd))));
    }
    let after = mapping_after(before, event, &osds)?;
    let has_failed = |osd: OsdId| event == Event::Fail && osds.contains(&osd);
    let outcome = |pg: PgId| {
        let copies = situation.copies(&map.pools[&pg.pool], pg);
        (pg, (copies.verdict(topology, has_failed), copies.without(has_failed).osds().len()))
    };
    let outcomes: BTreeMap<PgId, (Verdict, usize)> = map.pgs().map(outcome).collect();
    let is_lost = |pg: PgId| outcomes[&pg].0 == Verdict::MayLoseData;
    let survivors = |pg: PgId| outcomes[&pg].1;
    let sizes = Sizes::of(situation);
    let moved = movement(before, &after, |pg| if is_lost(pg) { 0 } else { sizes.shard_bytes(pg) });

    let impact = |pool: &Pool| {
        let count = |is: &dyn Fn(PgId) -> bool| {
            pool.pgs().filter(|pg| is(*pg)).fold((0, 0), |(pgs, bytes), pg| (pgs + 1, bytes + situation.load(pg).bytes))
        };
        let serves = |pg: PgId| outcomes[&pg].0 == Verdict::KeepsServing;
        let (pgs_lost, bytes_lost) = count(&is_lost);
        let (pgs_unavailable, bytes_unavailable) = count(&|pg| !serves(pg) && !is_lost(pg));
        PoolImpact {
            pool_id: pool.id,
            name: pool.name.clone(),
            pgs_degraded: count(&|pg| serves(pg) && survivors(pg) < pool.size as usize).0,
            pgs_unavailable,
            bytes_unavailable,
            pgs_lost,
            bytes_lost,
            pgs_unplaceable: count(&|pg| after.place(pg).up_osds().count() < pool.size as usize).0,
        }
    };

    let moving = map.pgs().map(|pg| (before.place(pg).up, after.place(pg).up)).filter(|(old, new)| old != new);
    let taking_part: BTreeSet<OsdId> = moving.flat_map(|(_, new)| new).flatten().collect();
    let fills = situation.usage.iter().filter(|(osd, usage)| !osds.contains(osd) && usage.total_bytes > 0);
    let fills = fills.map(|(osd, usage)| {
        let flow = moved.osds.get(osd).copied().unwrap_or_default();
        let used = (usage.used_bytes + flow.arriving.bytes).saturating_sub(flow.leaving.bytes);
        (OsdFill { osd: *osd, ratio: used as f64 / usage.total_bytes as f64 }, flow.arriving.copies > 0)
    });
    let limit = f64::from(map.full_ratios.backfillfull_permille) / 1000.0;
    Ok(WhatIf {
        event,
        pools: map.pools.values().map(|pool| impact(pool)).collect(),
        services: if event == Event::Fail { failing_services(situation, targets, &osds) } else { Vec::new() },
        bytes_to_move: moved.moved.bytes,
        seconds: whole(speed.seconds_for(moved.moved.bytes, taking_part.len()).ceil()),
        recovery_speed: speed,
        fits: fills.clone().all(|(fill, receives)| !receives || fill.ratio < limit),
        fullest: fills.map(|(fill, _)| fill).max_by(|one, other| one.ratio.total_cmp(&other.ratio)),
        osds,
    })
}

/// The services that depend on the disks of the failed OSDs, or on the hosts among and below the targets.
fn failing_services(situation: &Situation, targets: &[&str], osds: &BTreeSet<OsdId>) -> Vec<Finding> {
    let crush = &situation.map().crush;
    let topology = &situation.topology;
    let disks: BTreeSet<&String> = osds.iter().filter_map(|osd| Some(&topology.osds.get(osd)?.disk)).collect();
    let is_lost = |place: &Place| {
        let above = crush.item_by_name(&place.host).map(|host| crush.location_of(host)).unwrap_or_default();
        let mut names = above.iter().map(|(_, name)| name).chain([&place.host]);
        disks.contains(&place.disk) || names.any(|name| targets.contains(&name.as_str()))
    };
    let findings = topology.services.iter().map(|service| service.finding(is_lost));
    findings.filter(|finding| finding.verdict < Verdict::KeepsServing).collect()
}

fn resolve(map: &PublishedMap, target: &str) -> Result<Vec<OsdId>> {
    let number = target.strip_prefix("osd.").unwrap_or(target).parse().ok().map(OsdId);
    let bucket = map.crush.item_by_name(target).filter(|item| *item < 0);
    let is_meant = |osd: &OsdId| match bucket {
        Some(bucket) => map.crush.subtree_contains(bucket, osd.0.cast_signed()),
        None => number == Some(*osd),
    };
    let osds: Vec<OsdId> = map.osds.keys().copied().filter(is_meant).collect();
    if osds.is_empty() {
        return Err(Error::not_found(format!(
            "`{target}` is neither an OSD nor a CRUSH bucket with OSDs; `ika osd tree` lists them"
        )));
    }
    Ok(osds)
}

/// The mapping once the monitors and the manager have also removed the upmaps that the event invalidates.
fn mapping_after(before: &Mapping, event: Event, osds: &BTreeSet<OsdId>) -> Result<Mapping> {
    let map = before.map();
    let mut changes = Vec::new();
    let mut hierarchy = (*map.crush).clone();
    for osd in osds.iter().copied() {
        changes.extend(map.is_up(osd).then_some(Change::OsdDown { osd, dead: Death::Possible }));
        changes.push(Change::OsdWeight { osd, weight: Weight::ZERO, weight_before_out: None });
        if event == Event::Remove && hierarchy.parent_of(osd.0.cast_signed()).is_some() {
            let removed = hierarchy.remove(osd.0.cast_signed());
            removed.map_err(|error| Error::invalid(format!("cannot remove osd.{osd}: {error}")))?;
        }
    }
    changes.extend((event == Event::Remove).then(|| Change::Crush(Arc::new(hierarchy))));
    let after = changed(before, changes)?;
    let after = changed(&after, stale_exceptions(after.map()))?;
    let mut remapper = Remapper::new(&after);
    remapper.drop_violations();
    changed(&after, remapper.into_changes())
}
