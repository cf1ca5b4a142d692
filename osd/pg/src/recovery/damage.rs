//! An operation meets a local block that fails its checksum. The result comes from another replica, and so does the
//! repair (docs/internals/invariants.md#checksums).
//!
//! The copy here counts as missing at its version; the operation waits as for any missing object, recovery fetches it
//! first, and replaces the damaged replica. If no peer can supply it, the local replica stays: blocks that
//! are intact are served, and the others are an error.

use std::collections::{BTreeMap, BTreeSet};

use types::{ErrorKind, LogVersion, ObjectId, Result, StoreReadResult};
use wire::{InconsistencyFlags, InconsistentCopy, InconsistentObject, LogEntryKind, MissingObject};

use super::RecoveryHandler;
use crate::{PeerId, outbox::FollowUp, write::ObjectState};

/// Damage that was met in this interval.
#[derive(Debug, Default)]
pub(crate) struct Damage {
    /// Being fetched from others, at this version.
    fetched: BTreeMap<ObjectId, LogVersion>,
    /// No peer could supply these objects.
    hopeless: BTreeSet<ObjectId>,
    /// A read or a salvage of these objects failed while a past member was awaited.
    postponed: BTreeSet<ObjectId>,
}

impl Damage {
    pub fn forget(&mut self, object: &ObjectId) {
        self.fetched.remove(object);
        self.hopeless.remove(object);
        self.postponed.remove(object);
    }

    /// Another peer may have the damaged blocks.
    pub fn retry(&mut self) {
        self.hopeless.clear();
    }
}

/// Whether the store says that what was asked for is damaged.
pub(crate) fn is_damaged(results: &[Result<StoreReadResult>]) -> bool {
    results.iter().any(|result| result.as_ref().is_err_and(|error| error.kind == ErrorKind::Damaged))
}

impl RecoveryHandler<'_> {
    /// The store cannot read the object's copy here. Says whether a good one is on its way, so that it is worth waiting.
    pub(super) fn fetch_instead(&mut self, object: &ObjectId, results: &[Result<StoreReadResult>]) -> bool {
        if self.meta.missing().contains(object) {
            return true;
        }
        let queue = object.head_of_name();

        if self.recovery.damage.hopeless.contains(object)
            || self.writes.is_in_flight(&queue)
            || !self.meta.is_past_cursor(object)
        {
            return false;
        }
        let Some(version) = self.version_here(object, results) else { return false };
        let missing = MissingObject { need: version, have: None, deleted: false };
        self.meta.insert_missing(object.clone(), missing);
        if self.availability().source_of(object).is_none() {
            self.meta.remove_missing(object);
            self.give_damaged_up(object.clone(), version);
            return false;
        }
        tracing::warn!(pg = %self.view.pg, %object, %version, "the local replica is damaged; recovering it from another replica");
        self.recovery.damage.fetched.insert(object.clone(), version);
        self.forget_pushes(object);
        if self.writes.is_in_use(&queue) {
            self.recovery.wanted.insert(object.clone());
        }
        self.begin_pull(object);
        true
    }

    /// The version of the copy here: as its info says, or as the log does, which may not reach back to it.
    fn version_here(&self, object: &ObjectId, results: &[Result<StoreReadResult>]) -> Option<LogVersion> {
        let by_info = results.iter().find_map(|result| match result {
            Ok(StoreReadResult::Meta(Some(meta))) => ObjectState::new(Some(meta.clone())).ok()?.existing,
            _ => None,
        });
        // A write that finds the object's state still in memory does not ask the store for it.
        let by_queue = || self.writes.cached(object).cloned();
        let by_log = self.meta.log().newest_of(object).filter(|entry| entry.kind == LogEntryKind::Modify);
        match (by_info.or_else(by_queue), by_log) {
            // A copy that is older than the log says is not merely damaged; scrub will tell.
            (Some(existing), Some(entry)) if existing.info.version != entry.version => None,
            (Some(existing), _) => Some(existing.info.version),
            (None, Some(entry)) => Some(entry.version),
            (None, None) => None,
        }
    }

    /// An object that is being pushed must come here first.
    fn forget_pushes(&mut self, object: &ObjectId) {
        for target in self.view.members() {
            self.recovery.hold_push(object, target);
        }
    }

    /// Holds the push of an object that has a lost block, so that other objects go on. Returns whether it did.
    pub(super) fn hold_lost(&mut self, object: &ObjectId, target: PeerId, results: &[Result<StoreReadResult>]) -> bool {
        let version = self.version_here(object, results).filter(|_| self.recovery.damage.hopeless.contains(object));
        let Some(version) = version else { return false };
        self.recovery.mark_unreadable(object.clone(), version, false);
        self.recovery.hold_push(object, target)
    }

    /// A source could not supply the object. If it was the last, the replicas may still have all blocks between them.
    pub(crate) fn note_source_failed(&mut self, object: &ObjectId) {
        let Some(missing) = self.meta.missing().get(object) else { return };
        if self.view.interval.shards.is_none()
            && missing.have.is_none()
            && self.availability().source_of(object).is_none()
        {
            self.begin_salvage(object, missing.need);
        } else {
            self.keep_damaged(object);
        }
    }

    /// A salvage has left damage in the local replica, which has the needed version.
    pub(super) fn note_salvage_failed(&mut self, object: &ObjectId, version: LogVersion) {
        if !self.postpone(object) {
            self.recovery.damage.fetched.insert(object.clone(), version);
        }
        self.keep_damaged(object);
    }

    /// If a past member is awaited, remembers to try the object again. Returns whether it did.
    pub(crate) fn postpone(&mut self, object: &ObjectId) -> bool {
        let must_wait = !self.meta.awaited_peers(self.view, self.peers).is_empty();
        if must_wait {
            self.recovery.damage.postponed.insert(object.clone());
        }
        must_wait
    }

    /// Tries the postponed objects again once no peer is awaited, because a failure is final then.
    pub(crate) fn resume_postponed(&mut self) {
        if self.recovery.damage.postponed.is_empty() || !self.meta.awaited_peers(self.view, self.peers).is_empty() {
            return;
        }
        for object in std::mem::take(&mut self.recovery.damage.postponed) {
            self.recovery.unreadable.remove(&object);
            self.recovery.failed_sources.remove(&object);
            self.out.follow_up(FollowUp::Resume(object.head_of_name()));
        }
    }

    /// Serves the damaged local object again, if no source is left.
    pub(super) fn keep_damaged(&mut self, object: &ObjectId) {
        let Some(version) = self.recovery.damage.fetched.get(object).copied() else { return };
        let is_same = self.meta.missing().get(object).is_some_and(|missing| missing.need == version);
        if !is_same || self.availability().source_of(object).is_some() {
            return;
        }
        self.meta.remove_missing(object);
        self.recovery.unreadable.remove(object);
        self.recovery.failed_sources.remove(object);
        self.recovery.drop_parts(object, self.meta.changes());
        self.recovery.note_scanned_find(object, version);
        self.give_damaged_up(object.clone(), version);
        self.out.follow_up(FollowUp::Resume(object.clone()));
    }

    pub(crate) fn give_damaged_up(&mut self, object: ObjectId, version: LogVersion) {
        self.recovery.damage.fetched.remove(&object);
        if !self.recovery.damage.hopeless.insert(object.clone()) {
            return;
        }
        // ERROR: a person must look. Bytes that were acknowledged cannot be read from any copy.
        tracing::error!(pg = %self.view.pg, %object, %version, "every replica is damaged; its intact blocks can still be read");
        let errors = InconsistencyFlags::READ_ERROR;
        let copy = InconsistentCopy { osd: self.view.me.osd, errors, digest: None };
        self.meta.note_inconsistent(InconsistentObject { object, version, errors, proven: None, copies: vec![copy] });
    }

    /// The good copy is in its place.
    pub(super) fn note_fetched(&mut self, object: &ObjectId) {
        self.recovery.damage.hopeless.remove(object);
        if self.recovery.damage.fetched.remove(object).is_some() {
            self.meta.note_repaired();
        }
    }
}
