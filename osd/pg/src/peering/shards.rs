//! Which log is authoritative in an erasure-coded PG, and which peer serves each shard.

use std::cmp::Reverse;

use osd_erasure::Layout;
use types::{
    LogVersion, OsdId, ShardId,
    simulation::{Bug, planted},
};
use wire::{PgBody, PgInfo, PgLogSlice};

use super::{
    PeeringHandler,
    authority::{Choice, Wish, newest_activation},
};
use crate::{PeerId, missing::newest_common, outbox::Pending};

/// Chooses the *oldest* log among the complete shards of the newest activation.
///
/// Each of those shards committed every acknowledged write, so the oldest log has them all. Every one of those shards
/// has the oldest log's entries, and peering has heard from at least k of them, so the entries can be decoded. Newer
/// entries were never acknowledged, and their shards roll them back.
///
/// A shard that is behind a commit floor has lost writes that it had committed, as after an import of an old export.
/// It is recovered like any stale shard.
pub fn choose(infos: &[(PeerId, &PgInfo)], own: PeerId) -> Choice {
    let started = newest_activation(infos.iter().map(|(_, info)| *info));
    let took_part = || infos.iter().filter(|(_, info)| info.last_epoch_started >= started);
    let floor = took_part().filter_map(|(_, info)| info.commit_floor).max().unwrap_or(LogVersion::ZERO);
    let candidates = took_part().filter(|(_, info)| info.is_whole() && info.last_update >= floor);
    let chosen = candidates.min_by_key(|(peer, info)| {
        let newest_first = Reverse(planted(Bug::NewestShardRules).then_some(info.last_update));
        (newest_first, info.last_update, info.log_tail, *peer != own, *peer)
    });
    chosen.map_or(Choice::Nobody, |(peer, _)| Choice::Authority(*peer))
}

impl PeeringHandler<'_> {
    /// For each shard: the up OSD if the log reaches it, else the acting OSD, else any OSD that has the shard.
    pub(super) fn wanted_shards(&self, layout: Layout, authority: PeerId) -> Wish {
        let reaches = self.reached_by(authority);
        let known =
            self.view.interval.up_peers().chain(self.view.interval.acting_peers()).chain(self.peers.keys().copied());
        let usable: Vec<PeerId> = known.filter(|peer| reaches(*peer)).collect();
        let holder = |position| usable.iter().find(|peer| peer.shard.position() == Some(position)).map(|peer| peer.osd);
        let wanted: Vec<Option<OsdId>> = (0..layout.shards()).map(holder).collect();
        let is_same = |set: &[Option<OsdId>]| (0..wanted.len()).all(|at| wanted[at] == set.get(at).copied().flatten());
        if wanted.iter().flatten().count() < layout.data_shards() {
            Wish::Impossible
        } else if is_same(&self.view.interval.acting) {
            // Class methods and omap reads run on the primary's own store.
            if self.backend.holds_omap(self.view.me.shard) { Wish::Keep } else { Wish::Impossible }
        } else if is_same(&self.view.interval.up) {
            Wish::Change(Vec::new())
        } else {
            let primary = self.other_primary(&wanted);
            Wish::Change(wanted.into_iter().map(|osd| osd.unwrap_or(map::HOLE)).chain(primary).collect())
        }
    }

    /// The first holder of a temporary set is its primary. If that OSD is avoided, returns another one that can be.
    fn other_primary(&self, holders: &[Option<OsdId>]) -> Option<OsdId> {
        holders.iter().flatten().next().filter(|first| self.is_avoided(**first))?;
        // An OSD with several shards is primary with its first.
        let can_serve = |osd: OsdId| {
            let position = holders.iter().position(|holder| *holder == Some(osd));
            position.is_some_and(|position| self.backend.holds_omap(ShardId::at(position)))
        };
        holders.iter().flatten().copied().find(|osd| !self.is_avoided(*osd) && can_serve(*osd))
    }

    /// Tells a divergent stray shard to roll back.
    pub(super) fn rewind_stray(&mut self, stray: PeerId) {
        if self.peering.stage.is_serving() && self.meta.is_divergent_stray(self.view, self.peers, stray) {
            self.out.send(
                self.view,
                stray,
                PgBody::Rewind(self.meta.log().slice_after(self.meta.log().tail(), Vec::new())),
            );
        }
    }

    /// A stray shard rolls back, takes no new entries, and reports again.
    pub(crate) fn handle_rewind(&mut self, from: PeerId, mut log: PgLogSlice) {
        let common = newest_common(self.meta.log(), &log).filter(|common| *common < self.meta.log().head());
        let Some(common) =
            common.filter(|_| self.peering.interval_stored && !self.view.interval.is_member(self.view.me))
        else {
            return;
        };
        log.entries.retain(|entry| entry.version <= common);
        match self.merge_slice(&log) {
            Ok(transaction) => {
                let info = self.own_info();
                let then = vec![self.view.after_commit(from, info)];
                self.meta.commit(self.out, transaction, Pending::Logged(common), then);
            }
            Err(error) => tracing::error!(pg = %self.view.sharded_id(), %error, "cannot roll back a stray shard"),
        }
    }
}

#[cfg(test)]
mod tests {
    use types::{Cursor, Epoch, PgId, PoolId};

    use super::*;

    fn info(head: u64, started: u32) -> PgInfo {
        let last_update = LogVersion::new(Epoch(3), head);
        PgInfo { last_update, last_epoch_started: Epoch(started), ..PgInfo::empty(PgId { pool: PoolId(1), seed: 0 }) }
    }

    fn chosen(infos: &[PgInfo]) -> Option<usize> {
        let peer = |position| PeerId { osd: OsdId(0), shard: ShardId::at(position) };
        let infos: Vec<_> = infos.iter().enumerate().map(|(position, info)| (peer(position), info)).collect();
        match choose(&infos, peer(0)) {
            Choice::Authority(peer) => peer.shard.position(),
            Choice::Nobody => None,
        }
    }

    #[test]
    fn the_oldest_complete_log_of_the_newest_activation_is_authoritative() {
        assert_eq!(chosen(&[info(9, 3), info(7, 3), info(8, 3)]), Some(1));
        assert_eq!(chosen(&[info(9, 5), info(7, 3), info(8, 5)]), Some(2), "shard 1 missed an activation");
        assert_eq!(chosen(&[info(9, 3), PgInfo { backfill: Cursor::Start, ..info(7, 3) }]), Some(0));
    }

    #[test]
    fn a_shard_that_lost_committed_writes_does_not_roll_the_others_back() {
        let current = PgInfo { commit_floor: Some(LogVersion::new(Epoch(3), 8)), ..info(9, 3) };
        assert_eq!(chosen(&[info(2, 3), current, info(8, 3)]), Some(2));
    }
}
