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
use wire::{PgBody, PgLogSlice, Undo};

use crate::{
    PeerId,
    missing::newest_common,
    pg::{Pending, Pg},
    stored::Changes,
    turn::Turn,
};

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

impl Pg {
    /// All shards have committed the entries up to this version, so none of them will be rolled back.
    pub(crate) fn raise_commit_floor(&mut self, committed: LogVersion) {
        if self.interval.shards.is_none() {
            return;
        }
        let floor = committed.min(self.log.head());
        let released = if planted(Bug::UndoDroppedEarly) { self.log.head() } else { floor };
        self.info.commit_floor = self.info.commit_floor.max(Some(floor));
        self.info_changed |= self.erasure.undo.release(released, &mut self.changes);
    }

    /// Reverses the entries that the authoritative log lacks, where undo records allow it. Returns the transaction and
    /// the objects that it restores. Log merging marks the other objects as missing.
    pub(crate) fn roll_back(&mut self, authoritative: &PgLogSlice) -> (Transaction, BTreeSet<ObjectId>) {
        let (mut transaction, mut restored) = (Transaction::new(), BTreeSet::new());
        let common = self.erasure.undo.newest().and_then(|_| newest_common(&self.log, authoritative));
        let Some(common) = common else { return (transaction, restored) };
        let records: BTreeMap<_, _> =
            self.erasure.undo.records.extract_if(.., |version, _| *version > common).collect();
        // An undo record applies only on top of its entry. A missing object, or one that backfill has not reached, is
        // not known to be at that version.
        let divergent = self.log.entries().rev().take_while(|entry| entry.version > common);
        let irreversible: BTreeSet<&ObjectId> = divergent
            .filter(|entry| entry.kind.changes_object())
            .filter(|entry| {
                let is_current = !self.missing.contains(&entry.object) && self.is_past_cursor(&entry.object);
                !is_current || !records.contains_key(&entry.version)
            })
            .map(|entry| &entry.object)
            .collect();
        for mut undo in records.into_values().rev() {
            if !irreversible.contains(&undo.object) {
                transaction.append(std::mem::take(&mut undo.restore));
                restored.insert(undo.object.clone());
                self.erasure.counters.rolled_back_entries += 1;
            }
            discard(undo, &mut self.changes);
        }
        (transaction, restored)
    }

    /// Tells a stray shard to roll back, if it has entries that this log lacks. Until it does, it cannot give the
    /// authoritative versions of the objects that those entries changed.
    pub(crate) fn rewind_stray(&self, stray: PeerId, turn: &mut Turn<'_>) {
        let is_divergent = |head: LogVersion| head > self.log.tail() && !self.log.knows(head);
        if self.interval.shards.is_some()
            && self.peering.stage.is_serving()
            && !self.interval.is_member(stray)
            && self.peers.get(&stray).is_some_and(|peer| is_divergent(peer.info.last_update))
        {
            self.send(stray, PgBody::Rewind(self.log.slice_after(self.log.tail(), Vec::new())), turn);
        }
    }

    /// A stray shard rolls back, takes no new entries, and reports again.
    pub(crate) fn handle_rewind(&mut self, from: PeerId, mut log: PgLogSlice, turn: &mut Turn<'_>) {
        let common = newest_common(&self.log, &log).filter(|common| *common < self.log.head());
        let Some(common) = common.filter(|_| self.peering.interval_stored && !self.interval.is_member(self.me)) else {
            return;
        };
        log.entries.retain(|entry| entry.version <= common);
        match self.merge_slice(&log) {
            Ok(transaction) => {
                let info = self.own_account(turn.now);
                let then = vec![self.after_commit(from, info)];
                self.commit(transaction, Pending::Logged(common), then, turn);
            }
            Err(error) => tracing::error!(pg = %self.sharded_id(), %error, "cannot roll back a stray shard"),
        }
    }
}
