//! Slow devices lead nobody: reads go to the primary alone, and writes to it first.
//!
//! Who is slow the manager finds (`mgr/src/slowness.rs`), and `commands/symptoms.rs` finds stalls.
//! Here such an OSD gets the primary affinity zero, so that
//! the map itself lets another member lead, with all that a change of primary means; what it had before is kept under a
//! reserved key, and is given back when the device has been good for a while. Moving its data is the next step,
//! in `drain.rs`.
//!
//! Invariants
//! 1. At most a quarter of the OSDs that are up is passed over: beyond that it is not the devices that are bad.
//! 2. What an operator sets meanwhile stays.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use map::{Change, Weight};
use types::{Error, OsdId, Result, Time};

use super::{drain, symptoms, view::View};
use crate::model::{
    draft::Draft,
    entry::{LogLevel, encode_json},
    state::reserved,
};

/// So long nobody must have called a device slow before it leads again. Longer than a new manager needs to see for itself.
const GOOD_FOR: Duration = Duration::from_secs(300);
/// One of so many OSDs may be passed over.
pub(super) const SHARE: usize = 4;

/// Since when each OSD that is passed over was not called slow.
pub(crate) type GoodSince = BTreeMap<OsdId, Time>;

/// Passes over slow devices, and lets those lead again that are not slow any more.
pub(crate) fn plan_slow(now: Time, good_since: &mut GoodSince, view: &View<'_>, draft: &mut Draft) -> Result<()> {
    let Some(digest) = view.fresh_digest() else { return Ok(()) };
    let before = passed_over(view)?;
    let mut kept = before.clone();
    let mut slow_osds: BTreeSet<OsdId> = digest.slow_osds.iter().map(|slow| slow.osd).collect();
    slow_osds.extend(symptoms::stalling_devices(view).into_keys());
    for (osd, affinity) in &before {
        let Some(state) = draft.map().osds.get(osd).cloned() else {
            kept.remove(osd);
            continue;
        };
        // A drained device is idle, which proves nothing.
        if slow_osds.contains(osd) || drain::former_weight(&state).is_some() {
            good_since.remove(osd);
        } else if now.since(*good_since.entry(*osd).or_insert(now)) >= GOOD_FOR {
            kept.remove(osd);
            if state.primary_affinity != Weight::ZERO {
                // An operator knew better.
                continue;
            }
            draft.change(Change::OsdPrimaryAffinity { osd: *osd, affinity: Weight(*affinity) })?;
            // The OSD may have been idle or down, so its speed is not known.
            let reason = format!("its device has not been reported as slow for {} min", GOOD_FOR.as_secs() / 60);
            draft.log(LogLevel::Info, format!("osd.{osd} has its primary affinity again: {reason}"));
        }
    }
    for osd in slow_osds.into_iter().filter(|osd| !before.contains_key(osd)) {
        let osds = &draft.map().osds;
        let up = osds.values().filter(|state| state.up).count();
        let Some(state) = osds.get(&osd).filter(|state| state.up && state.primary_affinity > Weight::ZERO) else {
            continue;
        };
        if !has_room(kept.len(), up) {
            break;
        }
        kept.insert(osd, state.primary_affinity.0);
        let affinity = Weight::ZERO;
        draft.change(Change::OsdPrimaryAffinity { osd, affinity })?;
        draft.log(
            LogLevel::Warning,
            format!("osd.{osd} is no longer preferred as primary: its device is much slower than its peers"),
        );
    }
    good_since.retain(|osd, _| kept.contains_key(osd));
    if kept != before {
        let value = (!kept.is_empty()).then(|| encode_json(&kept));
        draft.set_key(reserved::SLOW_KEY.to_owned(), value);
    }
    Ok(())
}

fn has_room(passed_over: usize, up: usize) -> bool {
    (passed_over + 1) * SHARE <= up.max(SHARE)
}

/// What the monitors have done about the primary affinity of an OSD, or why they have left a slow one alone.
pub(crate) fn describe(view: &View<'_>, osd: OsdId, is_slow: bool) -> Option<String> {
    let passed_over = match passed_over(view) {
        Ok(passed_over) => passed_over,
        Err(error) => return Some(error.message),
    };
    let map = view.map.map();
    if map.osds.get(&osd)?.primary_affinity == Weight::ZERO {
        return passed_over.contains_key(&osd).then(|| {
            format!(
                "ika has set the OSD's primary affinity to 0 because its device was slow, so other OSDs serve the \
                 reads; ika restores it when the device has been healthy for {} min",
                GOOD_FOR.as_secs() / 60
            )
        });
    }
    let is_refused = is_slow && !passed_over.contains_key(&osd) && !has_room(passed_over.len(), map.up_osds().count());
    is_refused.then(|| {
        "ika keeps the OSD's primary affinity, because it lowers that of at most a quarter of the OSDs".to_owned()
    })
}

/// Who is passed over, with the affinity from before.
pub(super) fn passed_over(view: &View<'_>) -> Result<BTreeMap<OsdId, u32>> {
    let Some(stored) = view.state.keys().get(reserved::SLOW_KEY) else { return Ok(BTreeMap::new()) };
    serde_json::from_slice(stored)
        .map_err(|error| Error::damaged(format!("cannot read the list of slow OSDs: {error}")))
}
