//! Two groups become one when their pool has fewer groups than before (docs/internals/split-and-merge.md).
//!
//! ```text
//! the map says that the last group is to be merged
//!   -> it and the one that it once split off from take no writes any more; reads go on
//!   -> each comes to rest: clean, everything on every disk; its primary tells the monitors its newest log entry
//!   -> the map has one group less, and says which two entries those were
//!   -> every member puts its two copies together, at the epoch of that map
//! ```
//! Objects stay where they lie. The merged group begins with an empty log, so whoever was away for it and had not both copies
//! up to date is filled by a scan; answers to requests are kept.
//!
//! Invariants
//! 1. While a map says that a group is to be merged, nothing is added to its log.
//! 2. A merged copy goes on as what it was only when both of its parts end with the entries that the map names. Otherwise it
//!    counts as empty, whatever lies there: a scan compares it with a whole one (decision 0055).
//! 3. The merged copy exists on disk from the moment at which the other part is gone there: both are one transaction.
//! 4. What this member granted to the primary of either group bounds reads by both.

use std::sync::Arc;

use map::PublishedMap;
use types::{
    Cursor, LogVersion, ObjectId, PgId, StoreOp, Time, Transaction, limits,
    simulation::{Bug, planted, visit},
};
use wire::{InconsistentObject, ScrubRecord};

use crate::{Action, Event, SessionId, interval::Interval, log::outcome_of, pg::Pg, turn::Turn};

/// What scrubs of two groups have found, as one.
fn scrubs_together(
    one: (&ScrubRecord, &[InconsistentObject]),
    other: (&ScrubRecord, &[InconsistentObject]),
) -> (ScrubRecord, Vec<InconsistentObject>) {
    let ((record, found), (theirs, found_there)) = (one, other);
    let record = ScrubRecord {
        number: record.number.max(theirs.number) + 1,
        scrub_stamp_ms: record.scrub_stamp_ms.min(theirs.scrub_stamp_ms),
        deep_stamp_ms: record.deep_stamp_ms.min(theirs.deep_stamp_ms),
        scrub_due_ms: record.scrub_due_ms.min(theirs.scrub_due_ms),
        deep_due_ms: record.deep_due_ms.min(theirs.deep_due_ms),
        errors: record.errors + theirs.errors,
        repaired: record.repaired + theirs.repaired,
        cursor: None,
        cursor_depth: None,
        ..record.clone()
    };
    let mut found: Vec<_> = found.iter().chain(found_there).cloned().collect();
    found.sort_by(|one, other| one.object.cmp(&other.object));
    found.truncate(limits::INCONSISTENT_OBJECTS_MAX);
    (record, found)
}

impl Pg {
    /// Whether the group is about to be merged with another one by the newest map. Then its log stays as it is.
    pub(crate) fn is_merging(&self) -> bool {
        let pair = self.map.pools.get(&self.pg.pool).and_then(|pool| pool.merging_groups());
        pair.is_some_and(|(source, target)| self.pg == source || self.pg == target)
            && !planted(Bug::MergingGroupWritten)
    }

    /// Called after every event of a primary that serves: tells the monitors when the group has come to rest, and says so by
    /// each map, since they count on the newest only.
    pub(crate) fn progress_merge(&mut self, turn: &mut Turn<'_>) {
        let pair = self.map.pools.get(&self.pg.pool).and_then(|pool| pool.merging_groups());
        if pair.is_none_or(|(source, target)| self.pg != source && self.pg != target) {
            self.merge_ready = None;
            return;
        }
        let head = self.log.head();
        let is_at_rest = self.may_trim()
            && self.writes.in_flight.is_empty()
            && self.writes.committed_to == head
            && self.recovery.settling.is_empty();
        let ready = Some((self.map.epoch(), head));
        if self.merge_ready != ready && (is_at_rest || planted(Bug::MergeWithoutRest)) {
            self.merge_ready = ready;
            turn.act(Action::MergeReady(self.map.epoch(), head));
        }
    }

    /// The groups that this one takes in with that map.
    pub fn merges_with(&self, map: &PublishedMap) -> Vec<PgId> {
        let pg_num = map.pools.get(&self.pg.pool).map_or(0, |pool| pool.pg_num);
        if self.pg.seed >= pg_num { Vec::new() } else { self.pg.splits(pg_num, self.interval.pg_num).collect() }
    }

    /// Hears the map by which the group takes in others, with this OSD's copies of them.
    pub fn merge(&mut self, now: Time, map: Arc<PublishedMap>, mut sources: Vec<Self>, actions: &mut Vec<Action>) {
        visit(|| self.visit_of(&Event::NewMap(map.clone())));
        let mut turn = Turn { now, actions };
        let last = std::mem::replace(&mut self.map, map);
        let next = Interval::of(&self.map, self.pg).expect("a group that takes in another one goes on");
        let mut transaction = Transaction::new();
        for source in &mut sources {
            source.leave(&mut transaction, &mut turn);
            if !planted(Bug::MergeForgetsLeases) {
                self.leases.granted_until = self.leases.granted_until.max(source.leases.granted_until);
            }
        }
        if self.removal.is_some() || self.is_void() {
            self.interval = next;
            self.begin_removal(transaction, &mut turn);
            self.finish_event(&mut turn);
            return;
        }
        self.note_interval_end(&last);
        let is_next = self.map.epoch() == last.epoch().next();
        match &sources[..] {
            [source] if is_next && self.fits(source) => self.take_in(source),
            _ => self.count_as_empty(),
        }
        // Both parts had committed everything on all shards, and a copy that does not fit is backfilled.
        self.erasure.undo.clear(&mut self.changes);
        self.survey.is_due = true;
        self.changes.put_survey(true);
        self.begin_interval(next, transaction, &mut turn);
        self.clients_since = last.epoch().next();
        self.finish_event(&mut turn);
    }

    /// The copy's account goes; its objects stay for the group that takes them in. Its clients ask that one.
    fn leave(&mut self, transaction: &mut Transaction, turn: &mut Turn<'_>) {
        let mut open_ops = self.writes.take_open_ops();
        open_ops.extend(self.watches.take_open_ops());
        for open in open_ops.into_iter().filter(|open| open.session != SessionId::OWN) {
            turn.act(Action::ShareMap { session: open.session, have: open.op.epoch });
        }
        // What the OSD gave it for its work, the OSD takes back when it forgets the group.
        let mut forgotten = Vec::new();
        self.abandon_recovery(transaction, &mut Turn { now: turn.now, actions: &mut forgotten });
        transaction.ops.extend(self.erasure.undo.stashes().map(|stash| StoreOp::Remove { object: stash.clone() }));
        transaction.push(StoreOp::Remove { object: ObjectId::pg_meta(self.pg) });
        transaction.push(StoreOp::Remove { object: ObjectId::snapshot_index(self.pg) });
    }

    /// Whether both copies have the whole history that the monitors were told of. What they miss of it they know.
    fn fits(&self, source: &Self) -> bool {
        if planted(Bug::MergeGuesses) {
            return true;
        }
        let ends_with = |copy: &Self, version: LogVersion| {
            copy.removal.is_none() && !copy.is_void() && copy.info.is_whole() && copy.log.head() == version
        };
        let merge = self.map.pools.get(&self.pg.pool).and_then(|pool| pool.resizing.last_merge);
        merge.is_some_and(|merge| ends_with(self, merge.target) && ends_with(source, merge.source))
    }

    fn take_in(&mut self, source: &Self) {
        let outcomes: Vec<_> = self.log.entries().chain(source.log.entries()).filter_map(outcome_of).collect();
        if !planted(Bug::MergeForgetsAnswers) {
            self.remember(&source.remembered.to_vec());
            self.remember(&outcomes);
        }
        for (object, missing) in source.missing.objects() {
            self.missing.insert(object.clone(), *missing, &mut self.changes);
        }
        let head = self.log.head().max(source.log.head());
        self.log.begin_after(head, &mut self.changes);
        self.info.last_user_version = self.info.last_user_version.max(source.info.last_user_version);
        self.info.objects += source.info.objects;
        self.info.bytes += source.info.bytes;
        self.info_changed = true;
        let own = (&self.scrub.record, &self.scrub.found[..]);
        let (record, found) = scrubs_together(own, (&source.scrub.record, &source.scrub.found));
        self.changes.put_scrub_record(&record);
        self.changes.put_inconsistent_objects(self.scrub.found.len(), &found);
        (self.scrub.record, self.scrub.found) = (record, found);
    }

    /// Something is not as it should be: a scan will tell what is right, whatever that is.
    fn count_as_empty(&mut self) {
        self.missing.clear(&mut self.changes);
        self.info.backfill = Cursor::Start;
        self.info_changed = true;
    }
}

#[cfg(test)]
mod tests;
