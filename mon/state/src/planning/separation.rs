//! OSDs that do not hear each other although both live: one side must go, or writes that need both wait for ever.
//!
//! What one host sends to another may be lost while everything else works. Then the OSDs of both report each other, and one
//! host's word is not enough against another one where there are more (`failure.rs`). When that lasts, the side that is
//! worse connected is marked down, and stays down for a while although its processes ask to boot. The loss may return, or
//! their proof may not cover the peers that reported them, and each new attempt could stop writes again.
//!
//! Owns: which side goes, and for how long. Does not know: who is dead; whoever is reported by enough is gone already.
//!
//! Invariants
//! 1. All that decides is in the map and in the reports, so the same situation gives the same side.
//! 2. One pair is decided at a time: whom the next one concerns is seen anew without those that went.
//! 3. Nobody is kept down because of OSDs that are down themselves.
//! 4. An OSD that proves its links before it asks to boot (decision 0560) is kept down only while the manager's statistics
//!    show that every PG can do without it.

use std::{cmp::Reverse, collections::BTreeSet, time::Duration};

use map::{ClusterFlags, ClusterMap, Death};
use types::{BootNonce, OsdId, Release, Result, Time};

use super::{
    failure::plan_down,
    flapping::may_be_needed,
    memory::Memory,
    view::{fresh_digest, has_flag},
};
use crate::model::{draft::Draft, settings::Settings};

/// So long a report must stand before a single host's word counts: twice the usual grace. Enough others have long spoken by
/// then if the reported OSD is dead.
const LASTS: Duration = Duration::from_secs(8);
/// Who was heard by the monitors within this time lives, and what was reported within it still holds: OSDs send beacons, and
/// repeat their reports, each second.
const HEARD_WITHIN: Duration = Duration::from_secs(4);
/// How long the side that went stays down the first time; twice as long each further time, up to the longest.
const KEPT_DOWN_FIRST: Duration = Duration::from_secs(60);
/// The longest time for which an OSD is held down after it could not exchange heartbeats with another host.
const KEPT_DOWN_MAX: Duration = Duration::from_secs(600);
/// After so long without another time it begins anew.
const FORGOTTEN_AFTER: Duration = Duration::from_secs(1200);

/// An OSD that went because it and others did not hear each other.
#[derive(Debug, Clone)]
pub(crate) struct KeptDown {
    nonce: BootNonce,
    until: Time,
    lasts: Duration,
    from: BTreeSet<OsdId>,
}

/// Marks down one side of a pair that has not heard each other for long.
pub(crate) fn plan_separated(now: Time, memory: &mut Memory, draft: &mut Draft) -> Result<()> {
    memory.kept_down.retain(|osd, kept| draft.map().osds.contains_key(osd) && now < kept.until + FORGOTTEN_AFTER);
    let map = draft.map();
    let all: Vec<(OsdId, OsdId, Time)> = memory
        .failures
        .iter()
        .flat_map(|(target, reports)| reports.iter().map(|(reporter, report)| (*reporter, *target, *report)))
        .filter(|(.., report)| now.since(report.at) <= HEARD_WITHIN)
        .map(|(reporter, target, report)| (reporter, target, report.since))
        .filter(|(reporter, target, _)| is_up(map, *reporter) && is_up(map, *target))
        .collect();
    let Some((reporter, target, _)) = all.iter().find(|(_, _, since)| now.since(*since) >= LASTS) else {
        return Ok(());
    };
    let (one, other) = (side_of(map, *reporter, *target), side_of(map, *target, *reporter));
    let pairs: Vec<(OsdId, OsdId)> = all.iter().map(|(reporter, target, _)| (*reporter, *target)).collect();
    let weakness = |side: &BTreeSet<OsdId>, other: &BTreeSet<OsdId>| {
        let unheard =
            side.iter().all(|osd| memory.osds.get(osd).is_none_or(|heard| now.since(heard.at) > HEARD_WITHIN));
        let against = pairs.iter().filter(|(reporter, target)| other.contains(reporter) && side.contains(target));
        (unheard, hosts_apart(map, &pairs, side, other), against.count(), Reverse(side.len()), side.first().copied())
    };
    let (goes, stays) = if weakness(&one, &other) > weakness(&other, &one) { (one, other) } else { (other, one) };
    let across = |osd: &OsdId, far: &BTreeSet<OsdId>| {
        pairs.iter().any(|(reporter, target)| {
            reporter == osd && far.contains(target) || target == osd && far.contains(reporter)
        })
    };
    let goes: BTreeSet<OsdId> = goes.iter().copied().filter(|osd| across(osd, &stays)).collect();
    let stays: BTreeSet<OsdId> = stays.iter().copied().filter(|osd| across(osd, &goes)).collect();
    if goes.iter().any(|osd| map.osds.get(osd).is_some_and(|state| state.flags.contains(ClusterFlags::NODOWN))) {
        return Ok(());
    }
    let names: Vec<String> = stays.iter().map(|osd| format!("osd.{osd}")).collect();
    let why = format!("it cannot exchange heartbeats with {}", names.join(", "));
    for osd in goes {
        let Some(nonce) = draft.map().osds.get(&osd).map(|state| state.nonce) else { continue };
        plan_down(memory, draft, osd, Death::Possible, &why)?;
        let before = memory.kept_down.get(&osd).map(|kept| kept.lasts * 2);
        let lasts = before.unwrap_or(KEPT_DOWN_FIRST).min(KEPT_DOWN_MAX);
        memory.kept_down.insert(osd, KeptDown { nonce, until: now + lasts, lasts, from: stays.clone() });
    }
    Ok(())
}

/// Describes the hold-down of this process, if one is in force.
pub(crate) fn describe_hold(
    now: Time,
    settings: &Settings,
    memory: &Memory,
    map: &ClusterMap,
    osd: OsdId,
    nonce: BootNonce,
) -> Option<String> {
    // Who was restarted may have been moved or mended.
    let kept = memory.kept_down.get(&osd).filter(|kept| now < kept.until && kept.nonce == nonce)?;
    let rest = kept.until.since(now);
    // The proof of an OSD leaves out the peers that have `nodown`.
    let has_nodown = |other: &OsdId| has_flag(map, *other, ClusterFlags::NODOWN);
    let has_proof = map.daemons_support(Release::FOURTH) && !kept.from.iter().any(has_nodown);
    let is_needed = has_proof && may_be_needed(map, fresh_digest(now, memory, settings), kept.lasts - rest);
    if is_needed || !kept.from.iter().any(|other| is_up(map, *other)) {
        return None;
    }
    let names: Vec<String> = kept.from.iter().map(|other| format!("osd.{other}")).collect();
    Some(format!(
        "it could not exchange heartbeats with {}, and is held down for {} more seconds unless it is restarted",
        names.join(", "),
        rest.as_secs().max(1)
    ))
}

fn is_up(map: &ClusterMap, osd: OsdId) -> bool {
    map.osds.get(&osd).is_some_and(|state| state.up)
}

fn host_of(map: &ClusterMap, osd: OsdId) -> Option<&str> {
    map.osds.get(&osd).map(|state| state.host.as_str())
}

/// Everybody who is up on the OSD's host; the OSD alone when the other one is there, too.
fn side_of(map: &ClusterMap, osd: OsdId, other: OsdId) -> BTreeSet<OsdId> {
    let host = host_of(map, osd);
    if host == host_of(map, other) {
        return BTreeSet::from([osd]);
    }
    map.osds.iter().filter(|(id, state)| state.up && host_of(map, **id) == host).map(|(id, _)| *id).collect()
}

/// From how many other hosts somebody reports the side, or is reported by it.
fn hosts_apart(map: &ClusterMap, pairs: &[(OsdId, OsdId)], side: &BTreeSet<OsdId>, other: &BTreeSet<OsdId>) -> usize {
    let third = |osd: &OsdId| !side.contains(osd) && !other.contains(osd);
    let mut hosts = BTreeSet::new();
    for (reporter, target) in pairs {
        let apart =
            [(reporter, target), (target, reporter)].into_iter().find(|(near, far)| side.contains(near) && third(far));
        if let Some(host) = apart.and_then(|(_, far)| host_of(map, *far)) {
            hosts.insert(host);
        }
    }
    hosts.len()
}
