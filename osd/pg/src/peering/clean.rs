//! The end of recovery: the up set takes over, the PG becomes clean, and strays are removed.

use types::{ObjectId, OsdId, Release};
use wire::PgBody;

use super::{PeeringHandler, Stage};
use crate::{Action, PeerId, outbox::FollowUp};

impl PeeringHandler<'_> {
    /// Nothing is missing: the up set takes over, and when it serves the PG is clean.
    pub(crate) fn progress_clean(&mut self) {
        if self.request_acting() {
            return;
        }
        let acting = u32::try_from(self.view.interval.acting_peers().count()).unwrap_or(u32::MAX);
        if self.peering.stage != Stage::Active || acting < self.view.interval.size {
            return;
        }
        if !self.peering.clean {
            self.mark_clean();
        }
        self.remove_strays();
    }

    /// Requests the acting set that peering would choose now. Returns whether it differs from the current one.
    ///
    /// Ceph: a pg_temp stays if it would be chosen again. Otherwise a PG whose up set is too small would alternate.
    pub(crate) fn request_acting(&mut self) -> bool {
        let interval = &self.view.interval;
        if interval.up == interval.acting && interval.up_primary == interval.primary
            || interval.up_peers().next().is_none()
        {
            return false;
        }
        let Some(osds) = self.acting_wish(self.view.me).or_else(|| interval.acts_as_up().then(Vec::new)) else {
            return false;
        };
        self.request_pg_temp(osds);
        true
    }

    /// Lets a peer without missing objects be primary, because this primary cannot pull what clients need. Without
    /// such a peer, one that has the `refused` object takes over, and repairs it block by block.
    pub(crate) fn hand_over(&mut self, refused: Option<&ObjectId>) {
        let view = self.view;
        if self.peering.stage != Stage::Active
            || !view.map.daemons_support(Release::FOURTH)
            || self.meta.missing().complete_to(self.meta.log()) == self.meta.log().head()
        {
            return;
        }
        let can_serve = |id: &PeerId| {
            id.osd != view.me.osd
                && self.backend.holds_omap(id.shard)
                && self.peers.get(id).is_some_and(|peer| peer.missing.is_empty())
        };
        // An OSD with several shards is primary with its first.
        let is_first = |id: &PeerId| view.interval.acting_peers().find(|peer| peer.osd == id.osd) == Some(*id);
        let has_refused = |id: &PeerId| {
            refused.zip(self.peers.get(id)).is_some_and(|(object, peer)| !peer.missing.contains_key(object))
        };
        let complete = view.others_acting().filter(is_first).find(can_serve);
        let Some(next) = complete.or_else(|| view.others_acting().find(has_refused)) else { return };
        self.request_pg_temp(if view.interval.shards.is_some() {
            // Shards cannot be reordered, so the primary follows the last position.
            let holder = |position| view.interval.acting.get(position).copied().flatten().unwrap_or(map::HOLE);
            (0..view.interval.size as usize).map(holder).chain([next.osd]).collect()
        } else {
            let rest = view.interval.acting_peers().filter(|peer| *peer != next);
            std::iter::once(next).chain(rest).map(|peer| peer.osd).collect()
        });
    }

    pub(super) fn request_pg_temp(&mut self, osds: Vec<OsdId>) {
        if self.peering.acting_wanted.as_ref() != Some(&osds) {
            self.peering.acting_wanted = Some(osds.clone());
            self.out.act(Action::WantPgTemp(osds));
        }
    }

    fn mark_clean(&mut self) {
        self.peering.clean = true;
        self.out.follow_up(FollowUp::Clean);
        self.meta.edit_info().history.last_epoch_clean = self.view.map.epoch();
        self.meta.edit_info().history.last_interval_clean = self.view.interval.since;
        self.meta.clear_past();
        for osd in self.view.write_members() {
            self.say_clean(osd);
        }
    }

    pub(crate) fn say_clean(&mut self, osd: PeerId) {
        self.out.send(self.view, osd, PgBody::Clean { info: self.meta.info().clone() });
        self.meta.tell_scrub_record(self.view, osd, self.out);
    }

    /// Lets the strays remove their replicas, unless one of them may be needed to repair a damaged object.
    fn remove_strays(&mut self) {
        if self.meta.scrub_record().errors > 0 {
            return;
        }
        let is_needless = |peer: &PeerId| {
            !self.view.interval.is_member(*peer) && !self.meta.has_diverged_from(self.view, self.peers, *peer)
        };
        let strays: Vec<PeerId> = self.peers.keys().copied().filter(is_needless).collect();
        for osd in strays {
            // It announces itself again if this gets lost.
            self.peers.remove(&osd);
            self.out.send(self.view, osd, PgBody::RemoveStray);
        }
    }
}
