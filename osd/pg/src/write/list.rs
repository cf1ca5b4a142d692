//! Listing a placement group's objects, in object order, page by page.
//!
//! What a page shows must be acknowledged: an object whose creation is still on its way to disks is visible in the store
//! here, so the page is sent only when every member has committed the writes that were in flight during the read.
//!
//! An object that is missing here still exists on a peer. It is noted when the store is asked, for when the store
//! answers it may have come, and then it is neither in that answer nor missing.
//!
//! At a snapshot a name is shown when one of its objects holds what it was then, which each says itself. The list and what
//! the objects are must be of one moment, so the list is asked for again with the objects, until it stays the same.

use std::{collections::BTreeSet, sync::Arc};

use types::{Cursor, Error, GENERATION_NONE, ObjectId, SnapshotId, StoreRead, StoreReadResult, limits};
use wire::{OpFailure, OpSuccess, SubOp, SubOpResult};

use super::{ActiveList, ObjectState, OpenOp, WriteHandler};
use crate::{outbox::Pending, snapshots::holds};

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

impl WriteHandler<'_> {
    pub(super) fn begin_list(&mut self, open: OpenOp) {
        if let Err(error) = self.view.check_not_removed(&open.op) {
            return self.out.reply(self.view, open, Err(OpFailure { error, step: None }));
        }
        if !matches!(open.op.ops.as_slice(), [SubOp::ListObjects { .. }]) {
            let error = Error::invalid("a listing must be the only sub-operation of its operation");
            self.out.reply(self.view, open, Err(OpFailure { error, step: None }));
            return;
        }
        let arrival = open.arrival;
        self.writes.lists.insert(arrival, ActiveList::new(open));
        self.ask_for_page(arrival, None);
    }

    /// Asks the store for the page, and what these objects are.
    fn ask_for_page(&mut self, arrival: u64, listed: Option<Vec<ObjectId>>) {
        let range = self.view.range();
        let Some(list) = self.writes.lists.get_mut(&arrival) else { return };
        let [SubOp::ListObjects { begin, objects_max, .. }] = list.open.op.ops.as_slice() else { return };
        let most = objects_of_page(*objects_max, list.open.op.snapshot);
        // What is asked for may belong to a group that has split off since; the asker will notice.
        let begin = begin.clone().clamp(range.begin(), range.end());
        list.missing = self.meta.missing().from(&begin).take(most + 1).cloned().collect();
        let beyond = if list.missing.len() > most { list.missing.pop() } else { None };
        let end = beyond.map_or(range.end(), Cursor::Before);
        let candidates = listed.iter().flatten().filter(|object| may_hold(object, list.open.op.snapshot));
        let metas = candidates.map(|object| StoreRead::Meta { object: object.clone() });
        let reads = std::iter::once(StoreRead::List { begin, end, objects_max: most }).chain(metas).collect();
        list.listed = listed;
        self.out.read(reads, Pending::ListLoad(arrival));
    }

    pub(crate) fn continue_list(&mut self, arrival: u64, results: Vec<types::Result<StoreReadResult>>) {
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
            Err(error) => return self.refuse_list(arrival, error),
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
                return self.ask_for_page(arrival, Some(objects));
            }
            let candidates = objects.iter().filter(|object| may_hold(object, snapshot));
            match held_at(snapshot, candidates.zip(results)) {
                Ok(held) => held,
                Err(error) => return self.refuse_list(arrival, error),
            }
        } else {
            let lacking: Vec<ObjectId> =
                within.into_iter().filter(|object| self.meta.missing().contains(object)).collect();
            if lacking.is_empty() {
                return self.ask_for_page(arrival, None);
            }
            // Only the object itself says what it holds; its client asks again.
            self.recovery.prioritize(lacking);
            let error = Error::retry("objects that may have been there at the snapshot are being recovered");
            return self.refuse_list(arrival, error);
        };
        let names = shown
            .into_iter()
            .map(|object| object.name)
            .filter(|name| namespace.as_ref().is_none_or(|wanted| name.namespace == *wanted))
            .map(Arc::unwrap_or_clone)
            .collect();
        let next = (next != Cursor::End && next < self.view.range().end()).then_some(next);
        let head = self.meta.log().head();
        if let Some(list) = self.writes.lists.get_mut(&arrival) {
            list.outcome = Some((head, vec![SubOpResult::List { names, next }]));
        }
        self.release_reads();
    }

    fn refuse_list(&mut self, arrival: u64, error: Error) {
        if let Some(list) = self.writes.lists.remove(&arrival) {
            self.out.reply(self.view, list.open, Err(OpFailure { error, step: None }));
        }
    }

    /// Called when a lease allows reads.
    pub(super) fn release_lists(&mut self) {
        let committed = self.writes.committed_to;
        let is_ready = |list: &ActiveList| list.outcome.as_ref().is_some_and(|(version, _)| *version <= committed);
        let ready: Vec<u64> =
            self.writes.lists.iter().filter(|(_, list)| is_ready(list)).map(|(arrival, _)| *arrival).collect();
        for arrival in ready {
            let Some(list) = self.writes.lists.remove(&arrival) else { continue };
            let Some((version, results)) = list.outcome else { continue };
            let success = OpSuccess { version, user_version: self.meta.info().last_user_version, results };
            self.out.reply(self.view, list.open, Ok(success));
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
