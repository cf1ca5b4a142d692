//! The primary sends its peers the authoritative log, and serves once all have it on disk.

use types::{
    Cursor, Epoch, LogVersion, Release,
    simulation::{Bug, planted},
};
use wire::{ActivatePg, MissingSet, PgBody, PgInfo};

use super::{
    PeeringHandler, Stage,
    authority::{is_reached, newest_activation},
};
use crate::{
    Action, PeerId,
    outbox::{FollowUp, Pending},
};

impl PeeringHandler<'_> {
    /// Records the start of the interval in every member's PG info.
    pub(super) fn activate(&mut self) {
        if self.view.is_creating() {
            // Nothing of the past matters to a PG that never served.
            self.meta.clear_past();
        }
        if !self.only_waits() {
            if self.view.map.daemons_support(Release::SIXTH) && self.is_log_unconfirmed() {
                self.meta.note_resumption(self.view.interval.since);
            }
            self.meta.edit_info().last_epoch_started = self.view.map.epoch();
            self.meta.edit_info().last_interval_started = self.view.interval.since;
        }
        self.meta.edit_info().backfill = Cursor::End;
        self.adopt_history();
        self.peering.stage = Stage::Activating;
        self.meta.commit(self.out, types::Transaction::new(), Pending::Activation, Vec::new());
        for osd in self.view.write_members() {
            self.order_activation(osd);
        }
    }

    /// Whether this replica is the only member, is below `min_size`, and has learned nothing from peering.
    ///
    /// Such a replica records no activation, because its disk may have returned from an older copy. An activation would
    /// make its log final, and the replicas that start later would undo acknowledged writes.
    fn only_waits(&self) -> bool {
        !self.view.interval.may_serve() && self.is_alone_and_current()
    }

    /// Whether this replica is the only member, and has missed neither an activation nor a relevant past interval.
    pub(super) fn is_alone_and_current(&self) -> bool {
        let (started, interval) = (self.meta.info().last_epoch_started, &self.view.interval);
        let infos = self.peers.values().map(|peer| &peer.info).chain([self.meta.info()]);
        let has_acted = |past| interval.acting_in(past).any(|peer| peer == self.view.me);
        self.view.members().next().is_none()
            && !self.view.is_creating()
            && started > Epoch::ZERO
            && started >= newest_activation(infos)
            && self.meta.past().that_matter(started).all(has_acted)
    }

    /// The most advanced history that any peer has.
    fn adopt_history(&mut self) {
        let made_in = self.view.made_in();
        let history = &mut self.meta.edit_info().history;
        if made_in > Epoch::ZERO {
            history.epoch_created = made_in;
        }
        for peer in self.peers.values().map(|peer| &peer.info.history) {
            if peer.last_epoch_started > history.last_epoch_started {
                history.last_epoch_started = peer.last_epoch_started;
                history.last_interval_started = peer.last_interval_started;
            }
            if peer.last_epoch_clean > history.last_epoch_clean {
                history.last_epoch_clean = peer.last_epoch_clean;
                history.last_interval_clean = peer.last_interval_clean;
            }
        }
    }

    /// Where a member's scan goes on, if it must be scanned at all.
    fn scan_start(&self, info: &PgInfo) -> Option<Cursor> {
        match (is_reached(info, self.meta.log().tail(), self.meta.log().head()), info.is_whole()) {
            (true, true) => None,
            (true, false) => Some(info.backfill.clone()),
            (false, _) if planted(Bug::OldCursorKept) => Some(info.backfill.clone()),
            (false, _) => Some(Cursor::Start),
        }
    }

    fn order_activation(&mut self, osd: PeerId) {
        let Some(peer) = self.peers.get(&osd) else { return };
        let backfill = self.scan_start(&peer.info);
        // Whole even for a copy that is filled from the start: should this history be overruled, the entries tell what to undo,
        // and which answers were never given.
        let since = if backfill == Some(Cursor::Start) { LogVersion::ZERO } else { peer.info.last_update };
        let log = self.meta.slice_after(since);
        let order = ActivatePg {
            info: self.meta.info().clone(),
            log,
            past_intervals: self.meta.past().list().to_vec(),
            backfill,
        };
        self.out.send(self.view, osd, PgBody::Activate(Box::new(order)));
        if let Some(peer) = self.peers.get_mut(&osd) {
            peer.asked_at = self.out.now;
        }
    }

    pub(super) fn resend_activation(&mut self, osd: PeerId) {
        if self.peers.get(&osd).is_some_and(|peer| !peer.activated) && self.view.write_members().contains(&osd) {
            self.order_activation(osd);
        }
    }

    /// A member has the log on disk.
    pub(crate) fn handle_activated(&mut self, from: PeerId, info: PgInfo, missing: MissingSet) {
        if self.peering.stage != Stage::Activating || info.last_epoch_started != self.meta.info().last_epoch_started {
            return;
        }
        if let Some(peer) = self.peers.get_mut(&from).filter(|peer| !peer.activated) {
            peer.activated = true;
            peer.committed = info.last_update;
            peer.info = info;
            peer.missing = missing;
            if self.view.interval.is_acting(from) {
                self.out.follow_up(FollowUp::PeerActivated(from));
            }
        }
    }

    pub(super) fn progress_activating(&mut self) {
        let is_activated =
            |osd: &PeerId| self.peers.get(osd).is_some_and(|peer| peer.activated) || planted(Bug::ActivatedWithoutAll);
        if !self.peering.activation_stored || !self.view.write_members().iter().all(is_activated) {
            return;
        }
        if self.view.is_creating() {
            if !self.peering.created_said {
                self.peering.created_said = true;
                self.out.act(Action::Created);
            }
            return;
        }
        if self.meta.info().last_interval_started == self.view.interval.since {
            let info = self.meta.edit_info();
            info.history.last_epoch_started = info.last_epoch_started;
            info.history.last_interval_started = info.last_interval_started;
        }

        let is_enough = self.view.interval.may_serve() || planted(Bug::MinSizeIgnored);
        self.peering.stage = if is_enough { Stage::Active } else { Stage::Peered };
        for peer in self.peers.keys().copied().collect::<Vec<_>>() {
            self.rewind_stray(peer);
        }
        self.out.follow_up(FollowUp::Activated);
    }
}
