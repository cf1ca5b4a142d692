//! The undo records of a shard, and the rollback of entries that peering rejects.
//!
//! A write that reached fewer than k shards cannot be decoded, and it has replaced blocks that the previous version
//! needs: the write hole. So a shard stores an undo record with each write, and keeps it until the primary reports that
//! all shards have committed the write.

use std::collections::{BTreeMap, BTreeSet};

use types::{
    LogVersion, ObjectId, PgRange, Transaction,
    simulation::{Bug, planted},
};
use wire::{PgLogSlice, Undo};

use super::Erasure;
use crate::{metadata::Metadata, missing::newest_common, stored::Changes};

/// The undo records by version. Every change is noted in [`Changes`].
#[derive(Debug, Clone, Default)]
pub(crate) struct UndoLog {
    records: BTreeMap<LogVersion, Undo>,
}

fn discard(undo: Undo, changes: &mut Changes) {
    changes.remove_undo(undo.version);
    if let Some(stash) = undo.stash {
        changes.remove_object(stash);
    }
}

impl UndoLog {
    /// From the stored records.
    pub fn new(records: Vec<Undo>) -> Self {
        let kept = records.into_iter().filter(|_| !planted(Bug::WriteHoleLeftOpen));
        Self { records: kept.map(|undo| (undo.version, undo)).collect() }
    }

    pub fn add(&mut self, undo: &Undo, changes: &mut Changes) {
        changes.put_undo(undo);
        assert!(self.newest() < Some(undo.version), "undo.order: {} is not the newest record", undo.version);
        self.records.insert(undo.version, undo.clone());
    }

    /// Discards the records up to a version, with their stashes. Returns whether there were any.
    fn release(&mut self, up_to: LogVersion, changes: &mut Changes) -> bool {
        let before = self.records.len();
        self.records.extract_if(..=up_to, |_, _| true).for_each(|(_, undo)| discard(undo, changes));
        self.records.len() < before
    }

    /// Discards all records, with their stashes.
    pub fn clear(&mut self, changes: &mut Changes) {
        std::mem::take(&mut self.records).into_values().for_each(|undo| discard(undo, changes));
    }

    /// Forgets the records of objects outside the range. Their stashes belong to the PG that has split off.
    pub fn narrow(&mut self, range: &PgRange, changes: &mut Changes) {
        let others = self.records.extract_if(.., |_, undo| !range.contains(&undo.object));
        others.for_each(|(version, _)| changes.remove_undo(version));
    }

    /// Notes all records, for a shard that has nothing on disk yet.
    pub fn put_all(&self, changes: &mut Changes) {
        self.records.values().for_each(|undo| changes.put_undo(undo));
    }

    pub fn stashes(&self) -> impl Iterator<Item = &ObjectId> {
        self.records.values().filter_map(|undo| undo.stash.as_ref())
    }

    pub fn newest(&self) -> Option<LogVersion> {
        self.records.keys().next_back().copied()
    }
}

impl Erasure {
    /// All shards have committed the entries up to this version, so none of them will be rolled back.
    pub(crate) fn raise_commit_floor(&mut self, meta: &mut Metadata, committed: LogVersion) {
        let floor = committed.min(meta.log().head());
        let released = if planted(Bug::UndoDroppedEarly) { meta.log().head() } else { floor };
        let has_discarded = self.undo.release(released, meta.changes());
        meta.raise_commit_floor(floor, has_discarded);
    }

    /// Reverses the entries that the authoritative log lacks, where undo records allow it. Returns the transaction and
    /// the objects that it restores. Log merging marks the other objects as missing.
    pub(crate) fn roll_back(
        &mut self,
        meta: &mut Metadata,
        authoritative: &PgLogSlice,
    ) -> (Transaction, BTreeSet<ObjectId>) {
        let (mut transaction, mut restored) = (Transaction::new(), BTreeSet::new());
        let common = self.undo.newest().and_then(|_| newest_common(meta.log(), authoritative));
        let Some(common) = common else { return (transaction, restored) };
        let records: BTreeMap<_, _> = self.undo.records.extract_if(.., |version, _| *version > common).collect();
        // An undo record applies only on top of its entry. A missing object, or one that backfill has not reached, is
        // not known to be at that version.
        let divergent = meta.log().entries().rev().take_while(|entry| entry.version > common);
        let irreversible: BTreeSet<ObjectId> = divergent
            .filter(|entry| entry.kind.changes_object())
            .filter(|entry| {
                let is_current = !meta.missing().contains(&entry.object) && meta.is_past_cursor(&entry.object);
                !is_current || !records.contains_key(&entry.version)
            })
            .map(|entry| entry.object.clone())
            .collect();
        for mut undo in records.into_values().rev() {
            if !irreversible.contains(&undo.object) {
                transaction.append(std::mem::take(&mut undo.restore));
                restored.insert(undo.object.clone());
                self.counters.rolled_back_entries += 1;
            }
            discard(undo, meta.changes());
        }
        (transaction, restored)
    }

    /// Asserts invariant 3 of `erasure.rs`, as far as the log can tell.
    pub(crate) fn assert_undo(&self, meta: &Metadata) {
        for (version, undo) in &self.undo.records {
            assert!(
                Some(*version) > meta.info().commit_floor,
                "undo.released: {version} is at or below the commit floor"
            );
            let logged = meta.log().entry(*version).map(|entry| &entry.object);
            assert_eq!(
                logged,
                Some(&undo.object),
                "undo.logged: the log entry {version} is not that of the undo record"
            );
        }
    }
}
