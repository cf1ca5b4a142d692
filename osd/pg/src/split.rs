//! A group is divided when its pool has more groups than before (docs/internals/split-and-merge.md).
//!
//! Objects stay where they lie: a group is a range of their order, and so are its parts
//! (docs/internals/invariants.md#partitions, #split-and-merge). What is divided is what this member knows of them.
//!
//! ```text
//! log               entries of objects elsewhere keep their places only, so that logs of members join as before
//! missing set       by object
//! undo records      by object; their stashes lie in the object's range
//! answers           copied to every part: they do not say of which object they are
//! past intervals    copied: whoever served the group served all of it
//! cursor of a copy  cut to the part
//! scrubs            stamps copied; what was found is divided, an interrupted run begins anew
//! counts            shared out evenly; a survey corrects them (`survey.rs`)
//! on its way        dropped, as at the end of every interval
//! ```
//! Invariants
//! 1. Each member divides its copy at the same epoch, whenever it comes to it, by the same function.
//! 2. A part exists on disk from the moment at which the group itself is divided there, and not before: both are one
//!    transaction. What was written of a part before that, without its epoch, counts as nothing.

use std::sync::Arc;

use map::PublishedMap;
use types::{
    Cursor, Epoch, ObjectId, PgId, PgRange, StoreOp, Time, Transaction,
    simulation::{Bug, planted, visit},
};
use wire::{InconsistentObject, PgInfo, ScrubRecord};

use crate::{
    Action, Event,
    interval::Interval,
    pg::{Pending, Pg},
    scrub::Scrub,
    stored::Changes,
    survey::Survey,
    turn::Turn,
};

/// A part that has become a group of its own, and what it wants at once.
#[derive(Debug)]
pub struct Born {
    /// The group.
    pub pg: Pg,
    /// What it wants, to be carried out after what the group wants that it was part of.
    pub actions: Vec<Action>,
}

/// What a copy that is good up to `cursor` is for a part of its range.
fn cursor_within(cursor: &Cursor, range: &PgRange) -> Cursor {
    if *cursor >= range.end() {
        Cursor::End
    } else if *cursor <= range.begin() {
        Cursor::Start
    } else {
        cursor.clone()
    }
}

/// The record of scrubs for a part. Errors that were only counted may be anywhere.
fn scrubs_within(
    record: &ScrubRecord,
    found: &[InconsistentObject],
    range: &PgRange,
) -> (ScrubRecord, Vec<InconsistentObject>) {
    let within: Vec<_> = found.iter().filter(|object| range.contains(&object.object)).cloned().collect();
    let only_counted = record.errors.saturating_sub(found.len() as u64);
    let errors = only_counted + within.len() as u64;
    (ScrubRecord { errors, cursor: None, cursor_depth: None, ..record.clone() }, within)
}

/// The account for a part, one of so many.
fn account_within(info: &PgInfo, pg: PgId, range: &PgRange, parts: u64) -> PgInfo {
    PgInfo {
        pg,
        backfill: cursor_within(&info.backfill, range),
        objects: info.objects / parts,
        bytes: info.bytes / parts,
        ..info.clone()
    }
}

impl Pg {
    /// The groups that split off this one with that map.
    pub fn splits_with(&self, map: &PublishedMap) -> Vec<PgId> {
        let pg_num = map.pools.get(&self.pg.pool).map_or(0, |pool| pool.pg_num);
        self.pg.splits(self.interval.pg_num, pg_num).collect()
    }

    /// Hears the next map, which divides the group.
    pub fn split(&mut self, now: Time, map: Arc<PublishedMap>, actions: &mut Vec<Action>) -> Vec<Born> {
        visit(|| self.visit_of(&Event::NewMap(map.clone())));
        let mut turn = Turn { now, actions };
        let children = self.splits_with(&map);
        let last = std::mem::replace(&mut self.map, map);
        let next = Interval::of(&self.map, self.pg).expect("a pool that grows keeps its groups");
        if self.removal.is_some() || self.is_void() {
            return self.split_removal(next, &children, &mut turn);
        }
        let last_epoch = last.epoch();
        self.note_interval_end(&last);
        let parts = children.len() as u64 + 1;
        let mut born: Vec<Self> = children.iter().map(|child| self.part_of(*child, &next, parts, &turn)).collect();
        let mut marks = Transaction::new();
        for child in &mut born {
            let mut transaction = child.whole_on_disk();
            // What an attempt before a crash has left is replaced.
            transaction.ops.insert(0, StoreOp::Remove { object: ObjectId::pg_meta(child.pg) });
            self.commit_alone(transaction, Pending::Logged(self.log.head()), Vec::new(), &mut turn);
            let mut mark = Changes::default();
            mark.put_epoch(self.map.epoch());
            mark.write_into(child.pg, &mut marks);
        }
        self.keep_part(&next, parts);
        self.begin_interval(next, marks, &mut turn);
        self.clients_since = last_epoch.next();
        self.finish_event(&mut turn);
        born.into_iter().map(|child| child.begin_life(last_epoch, now)).collect()
    }

    /// This member of a group that splits off, as it is when the interval before has ended.
    fn part_of(&self, pg: PgId, next: &Interval, parts: u64, turn: &Turn<'_>) -> Self {
        let range = PgRange::of(pg, next.pg_num);
        let mut info = account_within(&self.info, pg, &range, parts);
        info.history.same_interval_since = next.since;
        let mut part = Self::bare(
            self.config.clone(),
            self.sharded_id().with_pg(pg),
            self.map.clone(),
            info,
            turn.now,
            self.leases.granted_until,
        );
        part.interval = self.interval.clone();
        part.fullness = self.fullness;
        part.is_space_told = self.is_space_told;
        if !planted(Bug::SplitForgetsPast) {
            part.past = self.past.clone();
        }
        part.log = self.log.clone();
        part.log.narrow(pg, &range, &mut part.changes);
        if !planted(Bug::SplitForgetsMissing) {
            part.missing = self.missing.clone();
        }
        part.missing.narrow(&range, &mut part.changes);
        part.erasure.undo = self.erasure.undo.clone();
        part.erasure.undo.narrow(&range, &mut part.changes);
        if !planted(Bug::SplitForgetsAnswers) {
            part.remembered = self.remembered.clone();
        }
        let (record, found) = scrubs_within(&self.scrub.record, &self.scrub.found, &range);
        part.scrub = Scrub::new(record, found);
        part.survey = Survey::new(true);
        part
    }

    /// Everything that a restart finds of the copy, but for the epoch, without which it counts as nothing.
    fn whole_on_disk(&mut self) -> Transaction {
        let mut changes = Changes::default();
        self.info.last_complete = self.missing.complete_to(&self.log);
        changes.put_info(&self.info);
        changes.put_past(self.past.list());
        self.log.put_all(&mut changes);
        self.missing.put_all(&mut changes);
        self.erasure.undo.put_all(&mut changes);
        self.remembered.put_all(&mut changes);
        changes.put_scrub_record(&self.scrub.record);
        changes.put_inconsistent_objects(0, &self.scrub.found);
        changes.put_survey(self.survey.is_due);
        self.changes = Changes::default();
        let mut transaction = Transaction::new();
        changes.write_into(self.pg, &mut transaction);
        transaction
    }

    /// The group itself goes on with the part that has its number.
    fn keep_part(&mut self, next: &Interval, parts: u64) {
        let range = next.range;
        let others = account_within(&self.info, self.pg, &range, parts);
        // What does not divide evenly stays here, so that the sum is right.
        let (objects, bytes) = (others.objects * (parts - 1), others.bytes * (parts - 1));
        self.info = PgInfo { objects: self.info.objects - objects, bytes: self.info.bytes - bytes, ..others };
        self.info_changed = true;
        self.log.narrow(self.pg, &range, &mut self.changes);
        self.missing.narrow(&range, &mut self.changes);
        self.erasure.undo.narrow(&range, &mut self.changes);
        self.watches.narrow(&range);
        let (record, found) = scrubs_within(&self.scrub.record, &self.scrub.found, &range);
        self.changes.put_scrub_record(&record);
        self.changes.put_inconsistent_objects(self.scrub.found.len(), &found);
        (self.scrub.record, self.scrub.found) = (record, found);
        self.survey.is_due = true;
        self.changes.put_survey(true);
    }

    fn begin_life(mut self, last: Epoch, now: Time) -> Born {
        let mut actions = Vec::new();
        let mut turn = Turn { now, actions: &mut actions };
        let interval = Interval::of(&self.map, self.pg).expect("the map has the groups that it splits off");
        self.begin_interval(interval, Transaction::new(), &mut turn);
        self.clients_since = last.next();
        self.finish_event(&mut turn);
        Born { pg: self, actions }
    }

    /// A copy that is being removed: each part of it is, by itself. So nobody makes a part anew here before its old objects
    /// are gone.
    fn split_removal(&mut self, next: Interval, children: &[PgId], turn: &mut Turn<'_>) -> Vec<Born> {
        let mut marks = Transaction::new();
        for child in children {
            let mut mark = Changes::default();
            mark.put_gone(self.map.epoch());
            mark.write_into(*child, &mut marks);
        }
        self.interval = next;
        self.begin_removal(marks, turn);
        self.finish_event(turn);
        let part = |child: &PgId| {
            let mut actions = Vec::new();
            let pg = Self::open_gone(
                self.config.clone(),
                self.sharded_id().with_pg(*child),
                self.map.clone(),
                turn.now,
                &mut actions,
            );
            Born { pg, actions }
        };
        children.iter().map(part).collect()
    }
}

#[cfg(test)]
mod tests;
