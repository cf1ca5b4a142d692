//! The weight of `osd reweight` that an OSD had before `osd out`, which `osd in` restores.
//!
//! The map cannot hold it, because there `weight_before_out` also means that the monitors may mark the OSD in.
//! From release 6 on, an OSD's key holds it as JSON, unless it is 1.

use map::{OsdState, Weight};
use serde::{Deserialize, Serialize};
use types::{OsdId, OsdUuid, Release};

use super::view::View;
use crate::{draft::Draft, entry::encode_json, services::planner::weights};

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
pub(super) fn of(view: &View<'_>, osd: OsdId, state: &OsdState) -> Option<Weight> {
    let recorded = || {
        let record: Record = serde_json::from_slice(view.state.keys().get(&key(osd))?).ok()?;
        (record.uuid == state.uuid && !state.is_in()).then_some(Weight(record.weight))
    };
    state.weight_before_out.or_else(recorded)
}

/// Records the weight of an OSD that an operator is marking out.
pub(super) fn record(view: &View<'_>, draft: &mut Draft, osd: OsdId, state: &OsdState) {
    let weight = state.weight_before_out.unwrap_or(state.weight);
    // Restored, a weight of the monitors would count as the operator's, and never rise again.
    let is_operators = weight != Weight::ONE && !weights::is_lowered(view, osd);
    if is_operators && draft.map().daemons_support(Release::SIXTH) {
        draft.set_key(key(osd), Some(encode_json(&Record { uuid: state.uuid, weight: weight.0 })));
    } else {
        forget(view, draft, osd);
    }
}

pub(super) fn forget(view: &View<'_>, draft: &mut Draft, osd: OsdId) {
    if draft.key(view.state, &key(osd)).is_some() {
        draft.set_key(key(osd), None);
    }
}
