//! Recovery on OSDs that run out of space (decision 0301).
//!
//! Invariants
//! 1. Background recovery starts no transfer to a full OSD. An object that a client waits for may use the reserve.
//! 2. An OSD whose reserve is exhausted stores no recovered data, and no transfer to it stays open.

use types::{ObjectId, simulation::SituationBug};
use wire::MissingSet;

use super::{Availability, RecoveryHandler};
use crate::{Fullness, PeerId, peering::Stage};

impl Availability<'_> {
    pub(super) fn fullness_of(&self, member: PeerId) -> Fullness {
        if member == self.view.me {
            self.view.fullness
        } else if SituationBug::RecoveryIgnoresSpace.is_planted() {
            Fullness::Room
        } else {
            self.peers.get(&member).map_or(Fullness::Room, |peer| peer.fullness)
        }
    }

    /// Each member with its missing set, the primary first.
    pub(super) fn missing_sets(&self) -> impl Iterator<Item = (PeerId, &MissingSet)> {
        let theirs = self.view.members().filter_map(|id| Some((id, &self.peers.get(&id)?.missing)));
        std::iter::once((self.view.me, self.meta.missing().objects())).chain(theirs)
    }

    fn missing_on_full(&self) -> impl Iterator<Item = &MissingSet> {
        self.missing_sets().filter(|(id, _)| self.fullness_of(*id) >= Fullness::Full).map(|(_, missing)| missing)
    }

    /// Whether a member that lacks objects is full.
    pub(super) fn is_too_full(&self) -> bool {
        self.missing_on_full().any(|missing| !missing.is_empty())
    }

    /// Whether snapshots are trimmed although the PG is not clean: recovery waits for the space that they hold.
    pub(crate) fn trims_for_space(&self) -> bool {
        self.peering.stage() == Stage::Active && self.recovery.backfills.is_empty() && self.is_too_full()
    }

    /// Whether the object's recovery waits for space or for a source.
    pub(crate) fn is_stalled(&self, object: &ObjectId) -> bool {
        !self.recovery.is_copying(object)
            && (!self.is_recoverable(object) || self.missing_on_full().any(|missing| missing.contains_key(object)))
    }
}

impl RecoveryHandler<'_> {
    /// Ends the transfers to OSDs without space. They would block deletions of their objects.
    pub(crate) fn cancel_without_space(&mut self) {
        let pushes = self
            .recovery
            .pushes
            .keys()
            .filter(|(_, target)| self.availability().fullness_of(*target) == Fullness::Exhausted);
        for (object, target) in pushes.cloned().collect::<Vec<_>>() {
            self.recovery.hold_push(&object, target);
        }
        if self.view.fullness == Fullness::Exhausted {
            self.recovery.pulls.clear();
        }
    }
}
