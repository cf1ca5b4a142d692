//! The weight of `osd reweight` that an OSD had before `osd out`, which `osd in` restores.
//!
//! The map's `weight_before_out` cannot hold this weight, because that field also lets the monitors mark the OSD in.
//! From release 6 on, one config-key for each OSD holds a weight below 1 as JSON.

use map::{Change, OsdState, Weight};
use serde::{Deserialize, Serialize};
use types::{OsdId, OsdUuid, Release, Result};

use super::{planner::weights, view::View};
use crate::model::{
    draft::{Draft, osd_state},
    entry::encode_json,
};

#[derive(Serialize, Deserialize)]
struct Record {
    /// A new disk under the same id does not inherit the weight.
    uuid: OsdUuid,
    /// In units of 1/65536.
    weight: u32,
}

fn key(osd: OsdId) -> String {
    format!("monitors/weight-before-out/{osd}")
}

/// The weight that `osd in` restores. `None` if the OSD is in, or has no such weight that this release can read.
pub(crate) fn of(view: &View<'_>, osd: OsdId, state: &OsdState) -> Option<Weight> {
    let recorded = || {
        let record: Record = serde_json::from_slice(view.state.keys().get(&key(osd))?).ok()?;
        (record.uuid == state.uuid && !state.is_in()).then_some(Weight(record.weight))
    };
    state.weight_before_out.or_else(recorded)
}

/// Marks an OSD out for an operator, so that it stays out when it boots, and records its weight.
/// Returns false if an operator had already marked the OSD out.
pub(crate) fn mark_out(view: &View<'_>, draft: &mut Draft, osd: OsdId) -> Result<bool> {
    let state = osd_state(draft, osd)?;
    let (uuid, weight) = (state.uuid, state.weight_before_out.unwrap_or(state.weight));
    if !state.is_in() && state.weight_before_out.is_none() {
        return Ok(false);
    }
    // The planner would take its restored weight for an operator's, and never raise it.
    let is_operators = weight != Weight::ONE && !weights::is_lowered(view, osd);
    if is_operators && draft.map().daemons_support(Release::SIXTH) {
        draft.set_key(key(osd), Some(encode_json(&Record { uuid, weight: weight.0 })));
    } else {
        forget(view, draft, osd);
    }
    draft.change(Change::OsdWeight { osd, weight: Weight::ZERO, weight_before_out: None }).map(|()| true)
}

pub(crate) fn forget(view: &View<'_>, draft: &mut Draft, osd: OsdId) {
    if draft.key(view.state, &key(osd)).is_some() {
        draft.set_key(key(osd), None);
    }
}
