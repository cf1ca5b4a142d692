//! Marks an OSD out whose device stays slow, so that writes no longer wait for it (decision 0562).
//!
//! This is the step after `slow.rs` has lowered the primary affinity. The OSD keeps running, and stays in each acting set
//! until its successor is backfilled. An empty device shows no symptoms, so the OSD is later marked in again as a trial.
//!
//! Owns: the timers and the count of drains, which are lost with leadership. The map says which running OSD is drained.
//! Only the leader knows whether an OSD that is down was drained, or was marked out for being down.
//!
//! A drain also needs at most 32,768 PGs, and at most one slow disk or a quarter of the disks. `mon_osd_min_in_ratio`
//! must allow it, `mon_osd_down_out_interval` must not be 0, and none of `noout`, `nobackfill`, `norebalance` and
//! `norecover` may be set. All PGs must be clean, but after a failed trial they may be backfilling.
//!
//! Without `noin`, a drained OSD is marked in at once if another OSD is nearly full, or has been down for half of
//! `mon_osd_down_out_interval`. It stays out when it restarts, unless it was down for five minutes or during an
//! election.
//!
//! Invariants
//! 1. At most one OSD is drained.
//! 2. A drain starts only if no PG is degraded, every replica gets another OSD, and no OSD becomes nearly full.
//! 3. A drain ends when another OSD fails or is nearly full: a slow replica is better than none.

use std::{collections::BTreeMap, time::Duration};

use map::{Change, ClusterFlags, ClusterMap, OsdState, Weight};
use types::{OsdId, Release, Result, StoreUsage, Time};
use wire::{ClusterDigest, PgStateFlags};

use super::{
    movement, out, pins, slow, symptoms, usage,
    view::{View, has_flag},
};
use crate::model::{draft::Draft, entry::LogLevel};

/// How long a device must stay slow after its OSD has lost its primary affinity. Also the pause after an obstacle.
const DRAIN_AFTER: Duration = Duration::from_secs(60);
/// The time from the end of the backfill until the first trial. It grows fourfold with each further drain.
const TRIAL_FIRST: Duration = Duration::from_secs(600);
const TRIAL_MAX: Duration = Duration::from_secs(86_400);
/// A device whose latest cost is less than this multiple of the usual one is recovering.
const STILL_SLOW_TIMES: u64 = 4;

/// The OSDs that have lost their primary affinity to a slow device.
#[derive(Debug, Clone, Default)]
pub(crate) struct Drains(BTreeMap<OsdId, Suspect>);

impl Drains {
    /// Whether the OSD was marked out for its slow device, so that a restart must not mark it in.
    pub(super) fn is_drained(&self, osd: OsdId) -> bool {
        self.0.get(&osd).is_some_and(|suspect| suspect.is_drained)
    }
}

#[derive(Debug, Clone, Copy)]
struct Suspect {
    is_drained: bool,
    /// The start of the wait for the next drain or trial.
    since: Time,
    drains: u32,
    obstacle: Option<&'static str>,
}

impl Suspect {
    fn trial_after(&self) -> Duration {
        TRIAL_FIRST.saturating_mul(4_u32.saturating_pow(self.drains.saturating_sub(1))).min(TRIAL_MAX)
    }
}

/// The weight that a running OSD gets back. An operator's `osd out` leaves none, so that OSD stays out.
pub(super) fn former_weight(state: &OsdState) -> Option<Weight> {
    state.weight_before_out.filter(|_| state.up && !state.is_in())
}

fn is_out_automatically(state: &OsdState) -> bool {
    !state.is_in() && state.weight_before_out.is_some()
}

/// Drains a slow OSD, or ends its drain.
pub(crate) fn plan_drain(drains: &mut Drains, view: &View<'_>, draft: &mut Draft) -> Result<()> {
    let now = view.now;
    let passed_over = slow::passed_over(view)?;
    drains.0.retain(|osd, _| passed_over.contains_key(osd));
    for osd in passed_over.keys().copied() {
        let Some(state) = draft.map().osds.get(&osd) else { continue };
        let former = former_weight(state);
        let is_drained = is_out_automatically(state) && (state.up || drains.is_drained(osd));
        let suspect = drains.0.entry(osd).or_insert(Suspect { is_drained, since: now, drains: 0, obstacle: None });
        if suspect.is_drained != is_drained {
            let drains = suspect.drains.saturating_add(is_drained.into());
            *suspect = Suspect { is_drained, since: now, drains, obstacle: None };
        }
        if let Some(weight) = former {
            if view.fresh_digest().is_some_and(|digest| has_pgs(digest, osd) && is_slow(view, digest, osd)) {
                suspect.since = now;
            }
            let is_due = now.since(suspect.since) >= suspect.trial_after();
            let reason = need(view).or(is_due.then_some("to test whether its device has recovered"));
            if let Some(reason) = reason.filter(|_| !has_flag(draft.map(), osd, ClusterFlags::NOIN)) {
                draft.change(Change::OsdWeight { osd, weight, weight_before_out: None })?;
                draft.log(LogLevel::Info, format!("osd.{osd} is in again, {reason}"));
            }
        } else if let Some(digest) = view.fresh_digest().filter(|digest| state.is_in() && is_slow(view, digest, osd)) {
            if now.since(suspect.since) >= DRAIN_AFTER && is_working(digest, osd) {
                suspect.since = now;
                suspect.obstacle = drain(view, digest, draft, osd, suspect.drains)?;
            }
        } else {
            suspect.since = now;
            suspect.obstacle = None;
        }
    }
    Ok(())
}

/// The manager keeps naming a device for a while after it has recovered, so its latest cost decides.
fn is_slow(view: &View<'_>, digest: &ClusterDigest, osd: OsdId) -> bool {
    let mut named = digest.slow_osds.iter().filter(|slow| slow.osd == osd);
    named.any(|slow| slow.cost_microseconds / STILL_SLOW_TIMES >= slow.usual_microseconds)
        || symptoms::stalling_devices(view).contains_key(&osd)
}

/// An idle device delays no client, and its last cost may be old.
fn is_working(digest: &ClusterDigest, osd: OsdId) -> bool {
    digest.osds.iter().any(|row| row.osd == osd && row.device_cost_microseconds > 0)
}

fn has_pgs(digest: &ClusterDigest, osd: OsdId) -> bool {
    digest.osds.iter().any(|row| row.osd == osd && row.pgs > 0)
}

fn is_nearfull(map: &ClusterMap, usage: &StoreUsage, arriving_bytes: u64) -> bool {
    let bytes = u128::from(usage.used_bytes) + u128::from(arriving_bytes);
    bytes * 1000 > u128::from(usage.total_bytes) * u128::from(map.full_ratios.nearfull_permille)
}

/// Why the cluster cannot do without a drained OSD. It returns before a failed OSD is due to be marked out.
fn need(view: &View<'_>) -> Option<&'static str> {
    let patience = view.settings.osd_down_out_interval() / 2;
    if view.memory.down_since.values().any(|since| view.now.since(*since) >= patience) {
        Some("because another OSD has failed")
    } else if usage::usages(view).values().any(|usage| is_nearfull(view.map.map(), usage, 0)) {
        Some("because an OSD is nearly full")
    } else {
        None
    }
}

/// Marks the OSD out, or returns the obstacle.
fn drain(
    view: &View<'_>,
    digest: &ClusterDigest,
    draft: &mut Draft,
    osd: OsdId,
    earlier_drains: u32,
) -> Result<Option<&'static str>> {
    // A failed trial cancels the backfill onto the OSD, so the PGs need not be clean.
    let is_trial = earlier_drains > 0;
    if !are_pgs_ready(view, digest, is_trial) || draft.map().osds.values().any(|state| state.is_in() && !state.up) {
        return Ok(Some("not all PGs are clean"));
    }
    if let Some(obstacle) = cluster_obstacle(view, digest, draft.map(), osd)? {
        return Ok(Some(obstacle));
    }
    let before = draft.map().clone();
    let checkpoint = draft.checkpoint();
    let weight_before_out = before.osds.get(&osd).map(|state| state.weight);
    draft.change(Change::OsdWeight { osd, weight: Weight::ZERO, weight_before_out })?;
    pins::plan_broken_upmaps(draft, &before)?;
    let obstacle = placement_obstacle(view, &before, draft, osd, is_trial)?;
    if obstacle.is_some() {
        draft.roll_back(checkpoint);
    } else {
        let undo = format!("`osd set-group noout osd.{osd}` and `osd in {osd}` revert this");
        draft.log(LogLevel::Warning, format!("osd.{osd} is out: its device stays much slower than its peers; {undo}"));
    }
    Ok(obstacle)
}

fn are_pgs_ready(view: &View<'_>, digest: &ClusterDigest, is_trial: bool) -> bool {
    let wanted = if is_trial { PgStateFlags::ACTIVE } else { PgStateFlags::CLEAN };
    let faults = [PgStateFlags::STALE, PgStateFlags::INCONSISTENT, PgStateFlags::DEGRADED, PgStateFlags::UNDERSIZED];
    let is_ready = |state: PgStateFlags| state.contains(wanted) && !faults.iter().any(|fault| state.contains(*fault));
    let ready = digest.pg_states.iter().filter(|(state, _)| is_ready(*state));
    ready.map(|(_, count)| u64::from(*count)).sum::<u64>() >= view.pg_count()
}

fn cluster_obstacle(
    view: &View<'_>,
    digest: &ClusterDigest,
    map: &ClusterMap,
    osd: OsdId,
) -> Result<Option<&'static str>> {
    let flags = [ClusterFlags::NOOUT, ClusterFlags::NOBACKFILL, ClusterFlags::NOREBALANCE, ClusterFlags::NORECOVER];
    let passed_over = slow::passed_over(view)?;
    Ok(if !map.daemons_support(Release::FIFTH) {
        Some("require_osd_release is below 5")
    } else if view.settings.osd_down_out_interval().is_zero() {
        Some("mon_osd_down_out_interval is 0")
    } else if flags.into_iter().any(|flag| has_flag(map, osd, flag)) {
        Some("noout, nobackfill, norebalance or norecover is set")
    } else if digest.slow_osds.len() * slow::SHARE > map.osds.len().max(slow::SHARE) {
        Some("more than a quarter of the devices are slow")
    } else if passed_over.keys().any(|other| map.osds.get(other).is_some_and(is_out_automatically)) {
        Some("another OSD is being drained")
    } else if need(view).is_some() {
        Some("an OSD has failed or is nearly full")
    } else if !out::leaves_enough_in(view.settings, map) {
        Some("fewer OSDs than mon_osd_min_in_ratio would stay in")
    } else if view.pg_count() > movement::GROUPS_MAX {
        Some("the cluster has too many PGs to check the new placement")
    } else {
        None
    })
}

fn placement_obstacle(
    view: &View<'_>,
    before: &ClusterMap,
    draft: &Draft,
    drained: OsdId,
    is_trial: bool,
) -> Result<Option<&'static str>> {
    let (movement, homeless) = movement::compare(view, before, draft.map())?;
    if homeless > 0 {
        return Ok(Some("some replicas or shards would have no OSD"));
    }
    let usages = usage::usages(view);
    let usage_of = |osd: &OsdId| usages.get(osd).filter(|usage| usage.total_bytes > 0);
    // After a trial, only what the OSD has received moves back. The rest is still where it would go.
    let bytes_max = usage_of(&drained).filter(|_| is_trial).map_or(u64::MAX, |usage| usage.used_bytes);
    let fits =
        |osd: &OsdId, bytes: u64| usage_of(osd).is_some_and(|usage| !is_nearfull(before, usage, bytes.min(bytes_max)));
    let all_fit =
        movement.osds.iter().all(|(osd, moved)| moved.arriving.copies == 0 || fits(osd, moved.arriving.bytes));
    Ok((!all_fit).then_some("another OSD would become nearly full"))
}

/// For each OSD that is drained or cannot be, what ika has done or why it has not.
pub(crate) fn describe(view: &View<'_>) -> BTreeMap<OsdId, String> {
    let describe = |(osd, suspect): (&OsdId, &Suspect)| {
        let text = if suspect.is_drained {
            let left = suspect.trial_after().saturating_sub(view.now.since(suspect.since));
            let minutes = left.as_secs().div_ceil(60);
            format!(
                "ika has marked osd.{osd} out because its device is slow, and tries it again in {minutes} min or later"
            )
        } else {
            format!("ika does not mark osd.{osd} out, because {}", suspect.obstacle?)
        };
        Some((*osd, text))
    };
    view.memory.drains.0.iter().filter_map(describe).collect()
}
