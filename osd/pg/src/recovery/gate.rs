//! All that the write path may change in recovery. It can read the rest.

use std::ops::Deref;

use types::{ObjectId, Result, StoreReadResult};
use wire::{LogEntry, LogEntryKind};

use super::{Recovery, RecoveryHandler};
use crate::{stored::Changes, write::WriteHandler};

pub(crate) struct RecoveryGate<'a>(&'a mut Recovery);

impl Recovery {
    pub fn gate(&mut self) -> RecoveryGate<'_> {
        RecoveryGate(self)
    }
}

impl Deref for RecoveryGate<'_> {
    type Target = Recovery;

    fn deref(&self) -> &Recovery {
        self.0
    }
}

impl RecoveryGate<'_> {
    /// Recovers these objects first, because a client waits for them.
    pub fn prioritize(&mut self, objects: impl IntoIterator<Item = ObjectId>) {
        self.0.wanted.extend(objects);
    }

    /// A write is about to create this clone.
    pub fn note_clone(&mut self, clone: &ObjectId) {
        self.0.leave_name_of(clone);
    }

    /// An entry is being appended to the log.
    pub fn note_entry(&mut self, entry: &LogEntry, changes: &mut Changes) {
        if entry.kind == LogEntryKind::Delete {
            self.0.forget_object(&entry.object, changes);
        }
        self.0.note_scanned_change(entry);
    }

    /// An operation has met damage in the local object. Returns whether it should wait for a repair.
    pub fn repair(caller: &mut WriteHandler<'_>, object: &ObjectId, results: &[Result<StoreReadResult>]) -> bool {
        let WriteHandler { recovery, view, peering, writes, meta, peers, backend, out, .. } = caller;
        RecoveryHandler { recovery: recovery.0, view, peering, writes, meta, peers, backend, out }
            .fetch_instead(object, results)
    }
}
