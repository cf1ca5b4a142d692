//! Lowers the weight of a nearly full OSD whose capacity has shrunk, as when another program fills its file system, and
//! raises it when the capacity returns. It changes the weight of `osd reweight`, and never one that an operator has set.
//!
//! The monitors do not lower the weight of a disk that another program fills if a replica would then have no OSD, or
//! another OSD would become nearly full. The weight also stays while an OSD is down, after `ika osd reweight`, under
//! `noout`, `noin`, `nobackfill`, `norebalance` or `norecover`, and with more than 32,768 PGs. It reaches 0 only if
//! `mon_osd_min_in_ratio` and `mon_osd_down_out_interval` allow an automatic `out`.

use map::{Change, ClusterFlags, ClusterMap, OsdState, Weight};
use protection::records::{LoweredWeights, SHRUNK_KEY};
use types::{Error, OsdId, Release, Result, StoreUsage, format_size};

use super::{Projection, fits};
use crate::{
    model::{
        draft::Draft,
        entry::{LogLevel, encode_json},
        hierarchy,
        state::State,
    },
    planning::{
        movement, out, slow, usage,
        view::{View, has_flag},
    },
};

const HOLDING_FLAGS: [ClusterFlags; 5] = [
    ClusterFlags::NOOUT,
    ClusterFlags::NOIN,
    ClusterFlags::NOBACKFILL,
    ClusterFlags::NOREBALANCE,
    ClusterFlags::NORECOVER,
];
/// Weights are multiples of this fraction.
const STEPS: u32 = 8;
pub(crate) const STEP: u32 = Weight::ONE.0 / STEPS;
/// How far below the nearfull ratio a new weight leaves its OSD, so that the weight does not change again soon.
const MARGIN_PERMILLE: u32 = 150;

fn recorded(state: &State) -> Result<LoweredWeights> {
    let Some(stored) = state.keys().get(SHRUNK_KEY) else { return Ok(LoweredWeights::new()) };
    serde_json::from_slice(stored)
        .map_err(|error| Error::damaged(format!("cannot read the weights of shrunken OSDs: {error}")))
}

/// Whether the OSD is out for lack of room, so that a restart must not mark it in. Health reports a damaged record.
pub(crate) fn keeps_out(state: &State, osd: OsdId) -> bool {
    recorded(state).is_ok_and(|weights| weights.get(&osd) == Some(&0))
}

/// Whether the OSD's weight is the planner's. Health reports a damaged record.
pub(crate) fn is_lowered(view: &View<'_>, osd: OsdId) -> bool {
    lowered(view).is_ok_and(|weights| weights.contains_key(&osd))
}

/// The weights that the planner has lowered, without those that have been changed since.
pub(crate) fn lowered(view: &View<'_>) -> Result<LoweredWeights> {
    let mut lowered = recorded(view.state)?;
    // `osd out` clears the former weight. An OSD that is out for being down keeps it.
    let is_unchanged = |state: &OsdState, weight: u32| match state.weight_before_out {
        _ if state.is_in() => state.weight.0 == weight,
        former => former.is_some_and(|former| weight == 0 || former.0 == weight),
    };
    lowered.retain(|osd, weight| view.map.osds.get(osd).is_some_and(|state| is_unchanged(state, *weight)));
    Ok(lowered)
}

/// The OSD's capacity as a share of its CRUSH weight, rounded to steps.
fn capacity_steps(map: &ClusterMap, osd: OsdId, usage: &StoreUsage) -> Option<u32> {
    let item = hierarchy::device_of(osd);
    let items = map.crush.bucket(map.crush.parent_of(item)?)?.weighted_items();
    let expected = u64::from(items.into_iter().find(|(other, _)| *other == item)?.1);
    let present = u64::from(hierarchy::weight_of_bytes(usage.total_bytes));
    u32::try_from((present * u64::from(STEPS) + expected / 2).checked_div(expected)?.min(STEPS.into())).ok()
}

/// Changes at most one weight.
pub(super) fn plan(view: &View<'_>, draft: &mut Draft) -> Result<()> {
    let map = view.map.map();
    if !map.daemons_support(Release::SIXTH) || view.pg_count() > movement::GROUPS_MAX {
        return Ok(());
    }
    let (mut lowered, slow) = (lowered(view)?, slow::passed_over(view)?);
    let are_all_up = map.osds.values().all(|state| state.up || !state.is_in());
    for (osd, usage) in usage::usages(view).into_iter().filter(|(_, usage)| are_all_up && usage.total_bytes > 0) {
        let state = &map.osds[&osd];
        let is_nearfull = !fits(usage.used_bytes, usage.total_bytes, map.full_ratios.nearfull_permille);
        let is_candidate = lowered.contains_key(&osd) || (is_nearfull && state.weight == Weight::ONE);
        let is_held = slow.contains_key(&osd) || HOLDING_FLAGS.into_iter().any(|flag| has_flag(map, osd, flag));
        if !is_candidate || !state.up || is_held {
            continue;
        }
        let Some(deserved) = capacity_steps(map, osd, &usage) else { continue };
        if let Some(weight) = reweight(view, draft, osd, deserved, is_nearfull)? {
            let (capacity, eighths) = (format_size(usage.total_bytes), weight / STEP);
            draft.log(LogLevel::Info, format!("osd.{osd} has a capacity of {capacity}; its weight is now {eighths}/8"));
            lowered.insert(osd, weight);
            break;
        }
    }
    lowered.retain(|_, weight| *weight != Weight::ONE.0);
    let record = (!lowered.is_empty()).then(|| encode_json(&lowered));
    if view.state.keys().get(SHRUNK_KEY) != record.as_ref() {
        draft.set_key(SHRUNK_KEY.to_owned(), record);
    }
    Ok(())
}

/// Sets the highest other weight, up to `deserved` steps, with which all data fits. Returns it.
fn reweight(view: &View<'_>, draft: &mut Draft, osd: OsdId, deserved: u32, is_nearfull: bool) -> Result<Option<u32>> {
    let present = view.map.osds[&osd].weight.0 / STEP;
    let may_be_out = !view.settings.osd_down_out_interval().is_zero() && out::leaves_enough_in(view.settings, view.map);
    let candidates = match is_nearfull {
        // An OSD that has its whole capacity is the balancer's concern.
        true if deserved == STEPS => 0..0,
        true => u32::from(!may_be_out)..present.min(deserved + 1),
        false => (present + 2).min(STEPS)..deserved + 1,
    };
    if candidates.is_empty() {
        return Ok(None);
    }
    let (usages, nearfull) = (usage::usages(view), view.map.full_ratios.nearfull_permille);
    let holds = |osd, bytes, permille| usages.get(&osd).is_some_and(|usage| fits(bytes, usage.total_bytes, permille));
    let has_room = |projection: &Projection| {
        projection.bytes.get(&osd).is_none_or(|bytes| holds(osd, *bytes, nearfull.saturating_sub(MARGIN_PERMILLE)))
    };
    let before = Projection::of(view, draft.map())?;
    if is_nearfull && present <= deserved && has_room(&before) {
        // The data is still leaving.
        return Ok(None);
    }
    for weight in candidates.rev().map(|steps| Weight(steps * STEP)) {
        let checkpoint = draft.checkpoint();
        let weight_before_out = (weight == Weight::ZERO).then_some(Weight::ONE);
        draft.change(Change::OsdWeight { osd, weight, weight_before_out })?;
        let after = Projection::of_draft(view, draft, view.map)?;
        let all_fit = after.receivers(&before).into_iter().all(|(other, bytes)| holds(other, bytes, nearfull));
        if after.copies >= before.copies && has_room(&after) && all_fit {
            return Ok(Some(weight.0));
        }
        draft.roll_back(checkpoint);
    }
    Ok(None)
}
