//! Listing a placement group's objects, in object order, page by page.
//!
//! What a page shows must be acknowledged: an object whose creation is still on its way to disks is visible in the store
//! here, so the page leaves only when everything that was on its way when the store answered is on everybody's disk.
//!
//! What is missing here exists all the same: somebody else has it. It is noted when the store is asked, for when the store
//! answers it may have come, and then it is neither in that answer nor missing.
//!
//! At a snapshot a name is shown when one of its objects holds what it was then, which each says itself. The list and what
//! the objects are must be of one moment, so the list is asked for again with the objects, until it stays the same.

use std::{collections::BTreeSet, sync::Arc};

use types::{Cursor, Error, GENERATION_NONE, ObjectId, SnapshotId, StoreRead, StoreReadResult, limits};
use wire::{OpFailure, OpSuccess, SubOp, SubOpResult};

use crate::{
    pg::{Pending, Pg},
    snapshots::holds,
    turn::Turn,
    write::{ActiveList, ObjectState, OpenOp},
};

/// Whether users see the object: no metadata, no half-received copy, no snapshot.
pub fn is_users(object: &ObjectId) -> bool {
    !object.is_pg_meta() && object.generation == GENERATION_NONE && object.snapshot == SnapshotId::HEAD
}

/// Whether the object may hold what its name was at this snapshot.
fn may_hold(object: &ObjectId, snapshot: SnapshotId) -> bool {
    !object.is_pg_meta() && object.generation == GENERATION_NONE && object.snapshot >= snapshot
}

/// Objects that one page may have. Each one of a snapshot's page is looked at.
fn objects_of_page(objects_max: u32, snapshot: SnapshotId) -> usize {
    let most = if snapshot == SnapshotId::HEAD { limits::PAGE_KEYS_MAX } else { limits::SCAN_PAGE_OBJECTS };
    usize::try_from(objects_max).unwrap_or(usize::MAX).clamp(1, most)
}

impl Pg {
    pub(crate) fn begin_list(&mut self, open: OpenOp, turn: &mut Turn<'_>) {
        if let Err(error) = self.check_not_removed(&open.op) {
            return self.reply(open, Err(OpFailure { error, step: None }), turn);
        }
        if !matches!(open.op.ops.as_slice(), [SubOp::ListObjects { .. }]) {
            let error = Error::invalid("a listing must be the only sub-operation of its operation");
            self.reply(open, Err(OpFailure { error, step: None }), turn);
            return;
        }
        let arrival = open.arrival;
        self.writes.lists.insert(arrival, ActiveList::new(open));
        self.ask_for_page(arrival, None, turn);
    }

    /// Asks the store for the page, and what these objects are.
    fn ask_for_page(&mut self, arrival: u64, listed: Option<Vec<ObjectId>>, turn: &mut Turn<'_>) {
        let range = self.range();
        let Some(list) = self.writes.lists.get_mut(&arrival) else { return };
        let [SubOp::ListObjects { begin, objects_max, .. }] = list.open.op.ops.as_slice() else { return };
        let most = objects_of_page(*objects_max, list.open.op.snapshot);
        // What is asked for may belong to a group that has split off since; the asker will notice.
        let begin = begin.clone().clamp(range.begin(), range.end());
        list.missing = self.missing.from(&begin).take(most + 1).cloned().collect();
        let beyond = if list.missing.len() > most { list.missing.pop() } else { None };
        let end = beyond.map_or(range.end(), Cursor::Before);
        let candidates = listed.iter().flatten().filter(|object| may_hold(object, list.open.op.snapshot));
        let metas = candidates.map(|object| StoreRead::Meta { object: object.clone() });
        let reads = std::iter::once(StoreRead::List { begin, end, objects_max: most }).chain(metas).collect();
        list.listed = listed;
        self.read(reads, Pending::ListLoad(arrival), turn);
    }

    pub(crate) fn continue_list(
        &mut self,
        arrival: u64,
        results: Vec<types::Result<StoreReadResult>>,
        turn: &mut Turn<'_>,
    ) {
        let Some(list) = self.writes.lists.get(&arrival) else { return };
        let [SubOp::ListObjects { namespace, objects_max, .. }] = list.open.op.ops.as_slice() else { return };
        let snapshot = list.open.op.snapshot;
        let mut results = results.into_iter();
        let page = match results.next() {
            Some(Ok(StoreReadResult::List { objects, next })) => Ok((objects, next)),
            Some(Err(error)) => Err(error),
            _ => Err(Error::internal("the store returned an unexpected result for a listing")),
        };
        let (objects, mut next) = match page {
            Ok(page) => page,
            Err(error) => return self.refuse_list(arrival, error, turn),
        };
        let within: Vec<ObjectId> = list.missing.iter().filter(|object| next.is_past(object)).cloned().collect();
        let shown: BTreeSet<ObjectId> = if snapshot == SnapshotId::HEAD {
            let mut all: BTreeSet<ObjectId> = objects.into_iter().chain(within).collect();
            if let Some(beyond) = all.iter().nth(objects_of_page(*objects_max, snapshot)).cloned() {
                drop(all.split_off(&beyond));
                next = Cursor::Before(beyond);
            }
            all.into_iter().filter(is_users).collect()
        } else if within.is_empty() {
            if list.listed.as_ref() != Some(&objects) {
                return self.ask_for_page(arrival, Some(objects), turn);
            }
            let candidates = objects.iter().filter(|object| may_hold(object, snapshot));
            match held_at(snapshot, candidates.zip(results)) {
                Ok(held) => held,
                Err(error) => return self.refuse_list(arrival, error, turn),
            }
        } else {
            let lacking: Vec<ObjectId> = within.into_iter().filter(|object| self.missing.contains(object)).collect();
            if lacking.is_empty() {
                return self.ask_for_page(arrival, None, turn);
            }
            // Only the object itself says what it holds; its client asks again.
            self.recovery.wanted.extend(lacking);
            let error = Error::retry("objects that may have been there at the snapshot are being recovered");
            return self.refuse_list(arrival, error, turn);
        };
        let names = shown
            .into_iter()
            .map(|object| object.name)
            .filter(|name| namespace.as_ref().is_none_or(|wanted| name.namespace == *wanted))
            .map(Arc::unwrap_or_clone)
            .collect();
        let next = (next != Cursor::End && next < self.range().end()).then_some(next);
        let head = self.log.head();
        if let Some(list) = self.writes.lists.get_mut(&arrival) {
            list.outcome = Some((head, vec![SubOpResult::List { names, next }]));
        }
        self.release_reads(turn);
    }

    fn refuse_list(&mut self, arrival: u64, error: Error, turn: &mut Turn<'_>) {
        if let Some(list) = self.writes.lists.remove(&arrival) {
            self.reply(list.open, Err(OpFailure { error, step: None }), turn);
        }
    }

    /// Called when a lease allows reads.
    pub(crate) fn release_lists(&mut self, turn: &mut Turn<'_>) {
        let committed = self.writes.committed_to;
        let is_ready = |list: &ActiveList| list.outcome.as_ref().is_some_and(|(version, _)| *version <= committed);
        let ready: Vec<u64> =
            self.writes.lists.iter().filter(|(_, list)| is_ready(list)).map(|(arrival, _)| *arrival).collect();
        for arrival in ready {
            let Some(list) = self.writes.lists.remove(&arrival) else { continue };
            let Some((version, results)) = list.outcome else { continue };
            let success = OpSuccess { version, user_version: self.info.last_user_version, results };
            self.reply(list.open, Ok(success), turn);
        }
    }
}

/// Those of the objects that hold what their names were.
fn held_at<'o>(
    snapshot: SnapshotId,
    looked_at: impl Iterator<Item = (&'o ObjectId, types::Result<StoreReadResult>)>,
) -> types::Result<BTreeSet<ObjectId>> {
    let mut held = BTreeSet::new();
    for (object, result) in looked_at {
        let StoreReadResult::Meta(meta) = result? else {
            return Err(Error::internal("the store returned an unexpected result"));
        };
        if ObjectState::new(meta)?.existing.is_some_and(|existing| holds(object, &existing, snapshot)) {
            held.insert(object.clone());
        }
    }
    Ok(held)
}
