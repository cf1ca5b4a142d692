//! What a slow or a long link must not cause: failure reports, repeated messages, and the throttling of recovery.

use std::time::Duration;

use osd_pg::OpenOp;
use types::{OsdId, ShardedPgId, Time, simulation::SituationBug};
use wire::SubOp;

use crate::Osd;

/// A shorter round trip hardly changes the throttle, and is not worth a look at the acting set for each operation.
const DISTANCE_MIN: Duration = Duration::from_millis(2);

impl Osd {
    /// Bytes to or from this peer last moved over a slow link at `moved`. Call this before each
    /// [`Event::Tick`](crate::Event::Tick), or at least twice a second.
    #[doc(hidden)]
    pub fn note_slow_link(&mut self, osd: OsdId, moved: Time) {
        if !SituationBug::SlowLinkCountsAsSilence.is_planted() {
            self.heartbeats.excuse_until(osd, moved);
        }
        self.pgs.note_slow_link(osd, moved);
        self.copies.note_slow_link(osd, moved);
    }

    /// How long an operation has taken beyond its round trip to the other OSDs, which no throttle can shorten.
    pub(super) fn latency_beyond_distance(&self, now: Time, id: ShardedPgId, open: &OpenOp) -> Duration {
        let took = now.since(open.since);
        let has_round_trip = || id.shard.position().is_some() || open.op.ops.iter().any(SubOp::is_write);
        if took < DISTANCE_MIN || !has_round_trip() {
            return took;
        }
        let peers = self.pgs.get(id).into_iter().flat_map(osd_pg::Pg::other_osds);
        took.saturating_sub(peers.map(|osd| self.heartbeats.distance(osd)).max().unwrap_or_default())
    }
}
