//! Peering across epochs whose maps no OSD has seen (decision 0620).
//!
//! Any OSD that was up in those epochs may have served the PG. The primary therefore treats the gap like one past
//! interval of which all OSDs must reply.

use types::{Epoch, ShardId, simulation::SituationBug};

use super::PeeringHandler;
use crate::{PeerId, interval::Prior};

impl PeeringHandler<'_> {
    /// Adds every OSD that may have had a replica or shard after `activated`, the newest known activation.
    ///
    /// Returns `false` if no activation is known. The primary must then wait for an OSD with data to announce itself,
    /// because it would otherwise activate an empty PG.
    pub(super) fn cover_map_gap(&self, prior: &mut Prior, activated: Epoch) -> bool {
        if activated == Epoch::ZERO || SituationBug::MapGapBlocksPeering.is_planted() {
            return false;
        }
        let shards: Vec<ShardId> = match self.view.interval.shards {
            Some(_) => (0..self.view.interval.size as usize).map(ShardId::at).collect(),
            None => vec![ShardId::WHOLE],
        };
        for (&osd, state) in &self.view.map.osds {
            if state.up {
                prior.probe.extend(shards.iter().map(|&shard| PeerId { osd, shard }));
            } else if state.down_at > activated.max(state.lost_at) {
                prior.blocked_by.insert(osd);
            }
        }
        true
    }
}
