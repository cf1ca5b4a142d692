//! The end of recovery: the up set takes over, the PG becomes clean, and strays are removed.

use wire::PgBody;

use super::{PeeringHandler, Stage};
use crate::{Action, PeerId, outbox::FollowUp};

impl PeeringHandler<'_> {
    /// Nothing is missing: the up set takes over, and when it serves the PG is clean.
    pub(crate) fn progress_clean(&mut self) {
        // Ceph: a temporary set is given back when the up set would be chosen today, and kept when it would be chosen
        // again: else a group whose up set is too small would ask for it and give it back without end.
        if self.view.interval.up != self.view.interval.acting
            || self.view.interval.up_primary != self.view.interval.primary
        {
            let acts_as_up = self.view.interval.acts_as_up();
            let wish = self.acting_wish(self.view.me).or_else(|| acts_as_up.then(Vec::new));
            if let Some(wish) = wish.filter(|_| self.view.interval.up_peers().next().is_some()) {
                if self.peering.acting_wanted.as_ref() != Some(&wish) {
                    self.peering.acting_wanted = Some(wish.clone());
                    self.out.act(Action::WantPgTemp(wish));
                }
                return;
            }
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

    fn mark_clean(&mut self) {
        self.peering.clean = true;
        self.out.follow_up(FollowUp::Clean);
        self.meta.info.history.last_epoch_clean = self.view.map.epoch();
        self.meta.info.history.last_interval_clean = self.view.interval.since;
        self.meta.info_changed = true;
        self.meta.past.clear();
        self.meta.changes.put_past(self.meta.past.list());
        for osd in self.view.write_members() {
            self.say_clean(osd);
        }
    }

    pub(crate) fn say_clean(&mut self, osd: PeerId) {
        self.out.send(self.view, osd, PgBody::Clean { info: self.meta.info.clone() });
        self.meta.tell_scrub_record(self.view, osd, self.out);
    }

    /// Whoever has a copy and is not needed for it may remove it.
    fn remove_strays(&mut self) {
        let strays: Vec<PeerId> =
            self.peers.keys().copied().filter(|osd| !self.view.interval.is_member(*osd)).collect();
        for osd in strays {
            // It announces itself again if this gets lost.
            self.peers.remove(&osd);
            self.out.send(self.view, osd, PgBody::RemoveStray);
        }
    }
}
