//! Decides which old increments the monitors may trim (decision 0620).

use types::{Epoch, simulation::SituationBug};

use super::memory::Memory;
use crate::model::{draft::Draft, state::State};

/// Trims the increments below what every OSD has reported that it needs. An OSD without a report may need all of them,
/// even if it is out: it may have the only replica of a PG.
pub(crate) fn plan_forget(state: &State, memory: &Memory, draft: &mut Draft) {
    let mut lowest = draft.base().epoch();
    for (id, osd) in &draft.map().osds {
        let may_have_pgs = osd.up || osd.lost_at < osd.down_at;
        match memory.osds.get(id).and_then(|heard| heard.said) {
            Some(said) if osd.up => lowest = lowest.min(said.lowest_needed),
            _ if osd.is_in() || may_have_pgs && !SituationBug::MapsOfOutOsdTrimmed.is_planted() => return,
            _ => {}
        }
    }
    let through = lowest.previous();
    if through > state.history_base() && through > Epoch::ZERO {
        draft.forget_through = Some(through);
    }
}
