//! What is copied next: first what a client waits for, then what is missing here, then what is missing at members, then
//! the scan.

use types::{
    ObjectId,
    simulation::{Bug, planted},
};
use wire::PushSource;

use super::{Backfill, Recovery, RecoveryHandler, batch::count_items};
use crate::{Fullness, PeerId, WorkClass, outbox::FollowUp};

/// How many times the usual number of objects may be in flight for clients that wait: they do not queue behind the rest.
const WANTED_IN_FLIGHT_FACTOR: usize = 4;

impl Recovery {
    pub(crate) fn is_on_its_way(&self, object: &ObjectId) -> bool {
        let pushes = &self.pushes;
        let first = || (object.clone(), PeerId::FIRST);
        let last = || (object.clone(), PeerId::LAST);
        !pushes.is_empty() && pushes.range(first()..=last()).next().is_some()
    }

    /// Whether a member gets writes of the object whole: the scan has passed it, or there is no scan.
    pub(crate) fn has_passed(&self, osd: PeerId, object: &ObjectId) -> bool {
        match self.backfills.get(&osd) {
            Some(_) if planted(Bug::BackfillTargetForgotten) => false,
            Some(backfill) => backfill.passed.is_past(object) && !backfill.holds_name(object),
            None => true,
        }
    }

    /// The work items in progress.
    pub(crate) fn in_flight(&self) -> usize {
        self.pulls.len() + count_items(self.pushes.values())
    }
}

impl RecoveryHandler<'_> {
    /// The interval begins to serve.
    pub(crate) fn begin_recovery(&mut self) {
        let targets: Vec<PeerId> = self.view.backfill_targets().collect();
        for osd in targets {
            if let Some(peer) = self.peers.get(&osd)
                && !peer.info.is_whole()
            {
                self.recovery.backfills.insert(osd, Backfill::new(peer.info.backfill.clone()));
            }
        }
    }

    pub(crate) fn progress_recovery(&mut self) {
        self.arrange_reservation();
        match self.availability().reserved_work() {
            Some(PushSource::Recovery) => self.recover_some(),
            Some(PushSource::Backfill) => {
                for osd in self.availability().receivers(PushSource::Backfill) {
                    self.advance_backfill(osd);
                }
            }
            None => {}
        }
    }

    /// Recovers an object that a client waits for, without a reservation or a permit.
    pub(crate) fn recover_wanted(&mut self, object: ObjectId) {
        let limit = self.view.config.recovery_objects_in_flight * WANTED_IN_FLIGHT_FACTOR;

        let still = self.writes.is_in_use(&object.head_of_name());
        if !still || !self.meta.missing().contains(&object) && self.availability().is_writable(&object) {
            return self.out.follow_up(FollowUp::Resume(object));
        }
        if self.recovery.in_flight() < limit {
            self.recover(&object, Fullness::Exhausted);
        }
        if self.availability().is_stalled(&object) {
            // A deletion need not wait.
            self.out.follow_up(FollowUp::Resume(object.clone()));
        }
        self.recovery.wanted.insert(object);
    }

    fn recover_some(&mut self) {
        while self.recovery.in_flight() < self.view.config.recovery_objects_in_flight {
            let Some(object) = self.next_to_recover() else { return };
            if !self.out.permits.may_begin(WorkClass::Recovery) {
                return;
            }
            self.recover(&object, Fullness::Full);
        }
    }

    fn next_to_recover(&self) -> Option<ObjectId> {
        // The objects of one name go one by one, so that each can share blocks with the one before.
        let copying = || self.recovery.pulls.keys().chain(self.recovery.pushes.keys().map(|(object, _)| object));
        let is_next = |object: &&ObjectId| {
            !self.recovery.is_fetching(object) && !copying().any(|other| other.is_of_same_name(object))
        };
        self.availability().recoverable().find(is_next).cloned()
    }

    /// Brings the object here, or from here to the members that lack it and are less full than `limit`.
    fn recover(&mut self, object: &ObjectId, limit: Fullness) {
        if self.recovery.unreadable.contains(object) {
            return;
        }
        if self.meta.missing().contains(object) {
            self.begin_pull(object);
            return;
        }
        for osd in self.view.write_members() {
            if self.availability().lacks(osd, object)
                && self.availability().fullness_of(osd) < limit
                && !self.recovery.pushes.contains_key(&(object.clone(), osd))
            {
                self.begin_push(object, osd, PushSource::Recovery, None);
            }
        }
    }
}
