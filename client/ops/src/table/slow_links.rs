//! Nothing is repeated while it may still be on its way: each repetition would lengthen the queue that delays it.

use types::{OsdId, Time, limits::SLOW_LINK_PATIENCE, simulation::SituationBug};

use super::Table;
use crate::operation::Stage;

impl Table {
    /// Bytes to or from this OSD last moved over a slow link at `moved`. The silence of what waits for the OSD counts
    /// from then. Call this before [`Event::Tick`](crate::Event::Tick).
    #[doc(hidden)]
    pub fn note_slow_link(&mut self, osd: OsdId, moved: Time) {
        if SituationBug::RepeatedInTransit.is_planted() {
            return;
        }
        for sequence in self.operations.sequences(|operation| operation.sending().is_some()) {
            let operation = self.operations.get_mut(sequence).expect("found above, and none is removed here");
            let moved = moved.min(operation.submitted + SLOW_LINK_PATIENCE);
            let awaits_shard = self.direct.note_slow_link((operation.lane, sequence), osd, moved);
            if let Stage::Sent { to, at, .. } = &mut operation.stage
                && (*to == osd || awaits_shard)
            {
                *at = moved.max(*at);
            }
        }
    }
}
