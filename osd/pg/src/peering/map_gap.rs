//! Peering across epochs whose maps no OSD has seen (decision 0620).
//!
//! Any OSD that was up in those epochs may have served the PG. The primary therefore treats the gap like one past
//! interval of which all OSDs must reply.

use types::{Epoch, ShardId, simulation::SituationBug};

use super::PeeringHandler;
use crate::{PeerId, interval::Prior, view::View};

impl View {
    /// Every replica or shard that an OSD may have served since this epoch, except on OSDs that are marked lost.
    pub(crate) fn possible_members_since(&self, epoch: Epoch) -> impl Iterator<Item = PeerId> + '_ {
        let is_sharded = self.interval.shards.is_some();
        let positions = if is_sharded { self.interval.size as usize } else { 1 };
        let shard = move |position| if is_sharded { ShardId::at(position) } else { ShardId::WHOLE };
        let osds = self.map.osds.iter().filter(move |(_, state)| state.up || state.down_at > epoch.max(state.lost_at));
        osds.flat_map(move |(&osd, _)| (0..positions).map(move |position| PeerId { osd, shard: shard(position) }))
    }
}

impl PeeringHandler<'_> {
    /// Adds every OSD that may have had a replica or shard after `activated`, the newest known activation.
    ///
    /// Returns `false` if no activation is known. The primary must then wait for an OSD with data to announce itself,
    /// because it would otherwise activate an empty PG.
    pub(super) fn cover_map_gap(&self, prior: &mut Prior, activated: Epoch) -> bool {
        if activated == Epoch::ZERO || SituationBug::MapGapBlocksPeering.is_planted() {
            return false;
        }
        for peer in self.view.possible_members_since(activated) {
            if self.view.map.is_up(peer.osd) {
                prior.probe.insert(peer);
            } else {
                prior.blocked_by.insert(peer.osd);
            }
        }
        true
    }
}
