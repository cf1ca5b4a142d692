//! Which objects can be read, written or recovered now.

use std::collections::BTreeSet;

use types::{
    Cursor, LogVersion, ObjectId, Release,
    simulation::{Bug, planted},
};
use wire::{PgStateFlags, PushSource};

use super::Availability;
use crate::{Fullness, PeerId, peering::Stage, snapshots::before_name};

impl<'a> Availability<'a> {
    /// Whether the primary cannot produce the object now: it lacks the object, or too few shards have it.
    pub(crate) fn is_unavailable(&self, object: &ObjectId) -> bool {
        self.meta.missing().contains(object) || self.recovery.unreadable.contains(object)
    }

    /// Whether the object is where it should be, and is not on its way anywhere.
    pub(crate) fn is_writable(&self, object: &ObjectId) -> bool {
        !self.is_unavailable(object)
            && (!self.recovery.is_on_its_way(object) || planted(Bug::CopiedObjectWritten))
            && self.view.members().all(|osd| !self.lacks(osd, object) || planted(Bug::MissingObjectWritten))
    }

    /// Whether every object of this name is where it should be, and none is on its way: a write that makes the live object of
    /// a clone needs both everywhere. Gives back what must be recovered first.
    pub(crate) fn unwritable_of_name(&self, object: &ObjectId) -> Vec<ObjectId> {
        let Cursor::Before(first) = before_name(object) else { return Vec::new() };
        let head = object.head_of_name();
        let mut names: BTreeSet<ObjectId> = self.meta.missing_of_name(object).into_iter().collect();
        for peer in self.view.write_members().iter().filter_map(|osd| self.peers.get(osd)) {
            names.extend(peer.missing.range(first.clone()..=head.clone()).map(|(missing, _)| missing.clone()));
        }
        let pushed = (first, PeerId::FIRST)..=(head.clone(), PeerId::LAST);
        names.extend(self.recovery.pushes.range(pushed).map(|((object, _), _)| object.clone()));
        names.extend(self.recovery.unreadable.objects().filter(|other| other.is_of_same_name(object)).cloned());
        if !self.is_writable(&head) {
            names.insert(head);
        }
        names.into_iter().collect()
    }

    pub(super) fn lacks(&self, osd: PeerId, object: &ObjectId) -> bool {
        self.peers.get(&osd).is_some_and(|peer| peer.missing.contains_key(object))
    }

    /// Whether a copy of it can be had now.
    pub(super) fn is_recoverable(&self, object: &ObjectId) -> bool {
        !self.is_unavailable(object) || self.source_of(object).is_some()
    }

    /// Whether the primary is full, or a client waits for an object that the primary lacks and cannot find. A peer may
    /// still serve the intact blocks of such an object. The same holds without a client once every replica has failed
    /// to supply an object, because only a primary with a replica of its own can repair it block by block.
    pub(crate) fn cannot_pull(&self) -> bool {
        let refused = self.recovery.failed_sources.keys().filter(|_| self.view.interval.shards.is_none());
        self.view.fullness >= Fullness::Full
            || self.recovery.wanted.iter().chain(refused).any(|object| {
                self.meta.missing().contains(object)
                    && !self.recovery.is_fetching(object)
                    && !self.is_recoverable(object)
            })
    }

    /// The first object that any member lacks, if every replica has failed to supply it to the primary.
    ///
    /// All members agree on that object, so handing the PG over to one that has it cannot go in a circle.
    pub(crate) fn first_refused(&self) -> Option<ObjectId> {
        let first = self.missing_sets().filter_map(|(_, missing)| missing.keys().next()).min()?;
        let is_refused = self.view.interval.shards.is_none()
            && self.meta.missing().contains(first)
            && self.recovery.failed_sources.contains_key(first)
            && !self.recovery.is_fetching(first)
            && !self.is_recoverable(first);
        is_refused.then(|| first.clone())
    }

    /// Whether some object can be recovered by log.
    pub(super) fn has_recoverable(&self) -> bool {
        self.recoverable().next().is_some() || !self.recovery.pulls.is_empty()
    }

    /// The missing objects that have a source, and space on a member that lacks them. The primary's come first.
    pub(super) fn recoverable(&self) -> impl Iterator<Item = &ObjectId> {
        let with_space = self.missing_sets().filter(|(id, _)| self.fullness_of(*id) < Fullness::Full);
        let may_pull = self.view.fullness < Fullness::Full;
        with_space
            .flat_map(|(_, missing)| missing.keys())
            .filter(move |object| (may_pull || !self.meta.missing().contains(object)) && self.is_recoverable(object))
    }

    /// The version of an object that [`Self::is_unavailable`].
    pub(crate) fn unavailable_version(&self, object: &ObjectId) -> Option<LogVersion> {
        self.meta.missing().get(object).map(|missing| missing.need).or(self.recovery.unreadable.version(object))
    }

    /// Objects of which no copy can be found now.
    pub(crate) fn unfound_objects(self) -> impl Iterator<Item = &'a ObjectId> {
        let is_unfound = move |object: &&ObjectId| !self.recovery.is_fetching(object) && !self.is_recoverable(object);
        let unreadable = self.recovery.unreadable.objects();
        let unreadable = unreadable
            .filter(move |object| !self.meta.missing().contains(object) && !self.recovery.is_on_its_way(object));
        self.meta.missing().objects().keys().filter(is_unfound).chain(unreadable)
    }

    /// How many those are.
    pub(crate) fn unfound(&self) -> usize {
        self.unfound_objects().count()
    }

    pub(crate) fn is_all_there(&self) -> bool {
        self.meta.missing().is_empty()
            && self.recovery.backfills.is_empty()
            && self.view.members().all(|osd| {
                self.peers.get(&osd).is_some_and(|peer| peer.missing.is_empty()) || planted(Bug::CleanTooEarly)
            })
    }

    /// Whether the PG is active and clean, and every member has every object.
    pub(crate) fn is_clean(&self) -> bool {
        self.peering.stage() == Stage::Active && self.peering.was_clean() && self.is_all_there()
    }

    /// The PG states that describe recovery and backfill.
    pub(crate) fn recovery_flags(&self) -> PgStateFlags {
        let mut flags = PgStateFlags::default();
        let mut set = |flag, holds: bool| {
            if holds {
                flags = flags.with(flag);
            }
        };
        let running = self.reserved_work();
        match self.recovery.reservation.work {
            Some(PushSource::Recovery) => {
                set(PgStateFlags::RECOVERING, running.is_some());
                set(PgStateFlags::RECOVERY_WAIT, running.is_none());
            }
            Some(PushSource::Backfill) => {
                set(PgStateFlags::BACKFILLING, running.is_some());
                set(PgStateFlags::BACKFILL_WAIT, running.is_none());
            }
            None if self.unfound() > 0 => {
                set(PgStateFlags::RECOVERY_UNFOUND, self.recovery.backfills.is_empty());
                set(PgStateFlags::BACKFILL_UNFOUND, !self.recovery.backfills.is_empty());
            }
            // Ceph: a PG that `nobackfill` or `norebalance` holds back still shows its backfill. Upmap tools search for it.
            None => set(PgStateFlags::BACKFILL_WAIT, !self.receivers(PushSource::Backfill).is_empty()),
        }
        if self.is_too_full() {
            set(PgStateFlags::RECOVERY_WAIT, running.is_none());
            set(PgStateFlags::RECOVERY_TOOFULL, self.view.map.daemons_support(Release::FOURTH));
        }
        set(PgStateFlags::FORCED_RECOVERY, self.recovery.forced.recovery);
        set(PgStateFlags::FORCED_BACKFILL, self.recovery.forced.backfill);
        let is_full = |osd: &PeerId| self.peers.get(osd).is_some_and(|peer| peer.fullness != Fullness::Room);
        set(PgStateFlags::BACKFILL_TOOFULL, self.recovery.backfills.keys().any(is_full));
        flags
    }

    /// Invariant 7 of `pg.rs`, and those of `recovery.rs`.
    pub(crate) fn assert_recovery(&self) {
        for object in self.recovery.pulls.keys() {
            assert!(self.meta.missing().contains(object), "recovery.pull: {object} is missing here");
        }
        for (object, target) in self.recovery.pushes.keys() {
            let lacks = self.lacks(*target, object);
            let scanned = self.recovery.backfills.get(target).is_some_and(|scan| scan.in_flight.contains(object));
            assert!(lacks || scanned, "recovery.push: osd.{target} lacks {object}");
            assert!(!self.meta.missing().contains(object), "recovery.source: {object} is here");
        }
        for (target, backfill) in &self.recovery.backfills {
            for object in &backfill.in_flight {
                assert!(backfill.passed.is_past(object), "backfill.passed: {object} is on its way to osd.{target}");
                assert!(!backfill.told.is_past(object), "backfill.cursor: {object} has not arrived at osd.{target}");
            }
            for object in &backfill.held {
                assert!(!backfill.told.is_past(object), "backfill.held: osd.{target} does not count on {object}");
            }
            assert!(backfill.stored <= backfill.told, "backfill.cursor: osd.{target} stored what it was told");
        }
    }
}
