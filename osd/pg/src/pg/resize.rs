//! Splits and merges a PG. `split.rs` and `merge.rs` describe the rules and their invariants.

use std::sync::Arc;

use map::PublishedMap;
use types::{
    Cursor, Epoch, LogVersion, ObjectId, PgId, PgRange, StoreOp, Time, Transaction,
    simulation::{Bug, planted, visit},
};
use wire::PgInfo;

use crate::{
    Action, Born, Event, Pg, SessionId,
    interval::Interval,
    log::outcome_of,
    merge::scrubs_together,
    outbox::{Outbox, Pending},
    split::{account_within, scrubs_within},
    stored::Changes,
};

impl Pg {
    /// The groups that split off this one with that map.
    pub fn splits_with(&self, map: &PublishedMap) -> Vec<PgId> {
        let pg_num = map.pools.get(&self.view.pg.pool).map_or(0, |pool| pool.pg_num);
        self.view.pg.splits(self.view.interval.pg_num, pg_num).collect()
    }

    /// Hears the next map, which divides the group.
    pub fn split(&mut self, now: Time, map: Arc<PublishedMap>, actions: &mut Vec<Action>) -> Vec<Born> {
        visit(|| self.visit_of(&Event::NewMap(map.clone())));
        self.out.begin_event(now, actions);
        let children = self.splits_with(&map);
        let last = std::mem::replace(&mut self.view.map, map);
        let next = Interval::of(&self.view.map, self.view.pg).expect("a pool that grows keeps its groups");
        if self.removal.is_some() || self.is_void() {
            return self.split_removal(next, &children, actions);
        }
        let last_epoch = last.epoch();
        self.note_interval_end(&last);
        let parts = children.len() as u64 + 1;
        let mut born: Vec<Self> = children.iter().map(|child| self.part_of(*child, &next, parts)).collect();
        let mut marks = Transaction::new();
        for child in &mut born {
            let mut transaction = child.whole_on_disk();
            // What an attempt before a crash has left is replaced.
            transaction.ops.insert(0, StoreOp::Remove { object: ObjectId::pg_meta(child.view.pg) });
            self.out.commit_alone(transaction, Pending::Logged(self.meta.log.head()), Vec::new());
            let mut mark = Changes::default();
            mark.put_epoch(self.view.map.epoch());
            mark.write_into(child.view.pg, &mut marks);
        }
        self.keep_part(&next, parts);
        self.begin_interval(next, marks);
        self.view.clients_since = last_epoch.next();
        self.finish_event(actions);
        born.into_iter().map(|child| child.begin_life(last_epoch, now)).collect()
    }

    /// This member of a group that splits off, as it is when the interval before has ended.
    fn part_of(&self, pg: PgId, next: &Interval, parts: u64) -> Self {
        let range = PgRange::of(pg, next.pg_num);
        let mut info = account_within(&self.meta.info, pg, &range, parts);
        info.history.same_interval_since = next.since;
        let mut part = Self::bare(
            self.view.config.clone(),
            self.view.sharded_id().with_pg(pg),
            self.view.map.clone(),
            info,
            self.out.now,
            self.leases.granted_until(),
        );
        part.view.interval = self.view.interval.clone();
        part.view.fullness = self.view.fullness;
        part.view.is_space_told = self.view.is_space_told;
        if !planted(Bug::SplitForgetsPast) {
            part.meta.past = self.meta.past.clone();
        }
        part.meta.log = self.meta.log.clone();
        part.meta.log.narrow(pg, &range, &mut part.meta.changes);
        if !planted(Bug::SplitForgetsMissing) {
            part.meta.missing = self.meta.missing.clone();
        }
        part.meta.missing.narrow(&range, &mut part.meta.changes);
        if let Some((theirs, own)) = part.backend.erasure_mut().zip(self.backend.erasure()) {
            theirs.undo_mut().clone_from(own.undo());
            theirs.undo_mut().narrow(&range, &mut part.meta.changes);
        }
        if !planted(Bug::SplitForgetsAnswers) {
            part.meta.remembered = self.meta.remembered.clone();
        }
        (part.meta.scrub_record, part.meta.inconsistent) =
            scrubs_within(&self.meta.scrub_record, &self.meta.inconsistent, &range);
        part.meta.is_rescan_due = true;
        part
    }

    /// Everything that a restart finds of the copy, but for the epoch, without which it counts as nothing.
    fn whole_on_disk(&mut self) -> Transaction {
        let mut changes = Changes::default();
        self.meta.info.last_complete = self.meta.missing.complete_to(&self.meta.log);
        changes.put_info(&self.meta.info);
        changes.put_past(self.meta.past.list());
        self.meta.log.put_all(&mut changes);
        self.meta.missing.put_all(&mut changes);
        if let Some(erasure) = self.backend.erasure() {
            erasure.undo().put_all(&mut changes);
        }
        self.meta.remembered.put_all(&mut changes);
        changes.put_scrub_record(&self.meta.scrub_record);
        changes.put_inconsistent_objects(0, &self.meta.inconsistent);
        changes.put_rescan(self.meta.is_rescan_due);
        self.meta.changes = Changes::default();
        let mut transaction = Transaction::new();
        changes.write_into(self.view.pg, &mut transaction);
        transaction
    }

    /// The group itself goes on with the part that has its number.
    fn keep_part(&mut self, next: &Interval, parts: u64) {
        let range = next.range;
        let others = account_within(&self.meta.info, self.view.pg, &range, parts);
        // What does not divide evenly stays here, so that the sum is right.
        let (objects, bytes) = (others.objects * (parts - 1), others.bytes * (parts - 1));
        self.meta.info =
            PgInfo { objects: self.meta.info.objects - objects, bytes: self.meta.info.bytes - bytes, ..others };
        self.meta.info_changed = true;
        self.meta.log.narrow(self.view.pg, &range, &mut self.meta.changes);
        self.meta.missing.narrow(&range, &mut self.meta.changes);
        if let Some(erasure) = self.backend.erasure_mut() {
            erasure.undo_mut().narrow(&range, &mut self.meta.changes);
        }
        self.watches.narrow(&range);
        let (record, found) = scrubs_within(&self.meta.scrub_record, &self.meta.inconsistent, &range);
        self.meta.changes.put_scrub_record(&record);
        self.meta.changes.put_inconsistent_objects(self.meta.inconsistent.len(), &found);
        (self.meta.scrub_record, self.meta.inconsistent) = (record, found);
        self.meta.is_rescan_due = true;
        self.meta.changes.put_rescan(true);
    }

    fn begin_life(mut self, last: Epoch, now: Time) -> Born {
        let mut actions = Vec::new();
        self.out.begin_event(now, &mut actions);
        let interval = Interval::of(&self.view.map, self.view.pg).expect("the map has the groups that it splits off");
        self.begin_interval(interval, Transaction::new());
        self.view.clients_since = last.next();
        self.finish_event(&mut actions);
        Born { pg: self, actions }
    }

    /// Splits a replica that is being removed. Each child removes itself, so it is not recreated here before its old
    /// objects are gone.
    fn split_removal(&mut self, next: Interval, children: &[PgId], actions: &mut Vec<Action>) -> Vec<Born> {
        let mut marks = Transaction::new();
        for child in children {
            let mut mark = Changes::default();
            mark.put_gone(self.view.map.epoch());
            mark.write_into(*child, &mut marks);
        }
        self.view.interval = next;
        self.begin_removal(marks);
        self.finish_event(actions);
        let part = |child: &PgId| {
            let mut actions = Vec::new();
            let pg = Self::open_gone(
                self.view.config.clone(),
                self.view.sharded_id().with_pg(*child),
                self.view.map.clone(),
                self.out.now,
                &mut actions,
            );
            Born { pg, actions }
        };
        children.iter().map(part).collect()
    }

    /// Called after every event of a primary that serves: tells the monitors when the group has come to rest, and says so by
    /// each map, since they count on the newest only.
    pub(super) fn progress_merge(&mut self) {
        let pair = self.view.map.pools.get(&self.view.pg.pool).and_then(|pool| pool.merging_groups());
        if pair.is_none_or(|(source, target)| self.view.pg != source && self.view.pg != target) {
            self.merge_ready = None;
            return;
        }
        let head = self.meta.log.head();
        let is_at_rest = self.availability().is_clean()
            && self.writes.objects_in_flight().next().is_none()
            && self.writes.committed_to() == head
            && self.recovery.settling().is_empty();
        let ready = Some((self.view.map.epoch(), head));
        if self.merge_ready != ready && (is_at_rest || planted(Bug::MergeWithoutRest)) {
            self.merge_ready = ready;
            self.out.act(Action::MergeReady(self.view.map.epoch(), head));
        }
    }

    /// The groups that this one takes in with that map.
    pub fn merges_with(&self, map: &PublishedMap) -> Vec<PgId> {
        let pg_num = map.pools.get(&self.view.pg.pool).map_or(0, |pool| pool.pg_num);
        if self.view.pg.seed >= pg_num {
            Vec::new()
        } else {
            self.view.pg.splits(pg_num, self.view.interval.pg_num).collect()
        }
    }

    /// Hears the map by which the group takes in others, with this OSD's copies of them.
    pub fn merge(&mut self, now: Time, map: Arc<PublishedMap>, mut sources: Vec<Self>, actions: &mut Vec<Action>) {
        visit(|| self.visit_of(&Event::NewMap(map.clone())));
        self.out.begin_event(now, actions);
        let last = std::mem::replace(&mut self.view.map, map);
        let next = Interval::of(&self.view.map, self.view.pg).expect("a group that takes in another one goes on");
        let mut transaction = Transaction::new();
        for source in &mut sources {
            source.leave(&mut transaction, &mut self.out);
            if !planted(Bug::MergeForgetsLeases) {
                self.leases.merge(&source.leases);
            }
        }
        if self.removal.is_some() || self.is_void() {
            self.view.interval = next;
            self.begin_removal(transaction);
            self.finish_event(actions);
            return;
        }
        self.note_interval_end(&last);
        let is_next = self.view.map.epoch() == last.epoch().next();
        match &sources[..] {
            [source] if is_next && self.fits(source) => self.take_in(source),
            _ => self.count_as_empty(),
        }
        // Both parts had committed everything on all shards, and a copy that does not fit is backfilled.
        self.backend.clear_undo(&mut self.meta.changes);
        self.meta.is_rescan_due = true;
        self.meta.changes.put_rescan(true);
        self.begin_interval(next, transaction);
        self.view.clients_since = last.epoch().next();
        self.finish_event(actions);
    }

    /// The copy's account goes; its objects stay for the group that takes them in. Its clients ask that one.
    fn leave(&mut self, transaction: &mut Transaction, out: &mut Outbox) {
        let mut open_ops = self.writes.take_open_ops();
        open_ops.extend(self.watches.take_open_ops());
        for open in open_ops.into_iter().filter(|open| open.session != SessionId::OWN) {
            out.act(Action::ShareMap { session: open.session, have: open.op.epoch });
        }
        // The OSD releases a merged PG's reservations itself, so the actions in this PG's outbox are dropped.
        self.recovery_handler().abandon_recovery(transaction);
        let stashes = self.backend.erasure().into_iter().flat_map(|erasure| erasure.undo().stashes());
        transaction.ops.extend(stashes.map(|stash| StoreOp::Remove { object: stash.clone() }));
        transaction.push(StoreOp::Remove { object: ObjectId::pg_meta(self.view.pg) });
        transaction.push(StoreOp::Remove { object: ObjectId::snapshot_index(self.view.pg) });
    }

    /// Whether both copies have the whole history that the monitors were told of. What they miss of it they know.
    fn fits(&self, source: &Self) -> bool {
        if planted(Bug::MergeGuesses) {
            return true;
        }
        let ends_with = |copy: &Self, version: LogVersion| {
            copy.removal.is_none() && !copy.is_void() && copy.meta.info.is_whole() && copy.meta.log.head() == version
        };
        let merge = self.view.map.pools.get(&self.view.pg.pool).and_then(|pool| pool.resizing.last_merge);
        merge.is_some_and(|merge| ends_with(self, merge.target) && ends_with(source, merge.source))
    }

    fn take_in(&mut self, source: &Self) {
        let outcomes: Vec<_> =
            self.meta.log.entries().chain(source.meta.log.entries()).filter_map(outcome_of).collect();
        if !planted(Bug::MergeForgetsAnswers) {
            self.meta.remember(&source.meta.remembered.to_vec(), &self.view.config);
            self.meta.remember(&outcomes, &self.view.config);
        }
        for (object, missing) in source.meta.missing.objects() {
            self.meta.missing.insert(object.clone(), *missing, &mut self.meta.changes);
        }
        let head = self.meta.log.head().max(source.meta.log.head());
        self.meta.log.begin_after(head, &mut self.meta.changes);
        self.meta.info.last_user_version = self.meta.info.last_user_version.max(source.meta.info.last_user_version);
        self.meta.info.objects += source.meta.info.objects;
        self.meta.info.bytes += source.meta.info.bytes;
        self.meta.info_changed = true;
        let own = (&self.meta.scrub_record, &self.meta.inconsistent[..]);
        let (record, found) = scrubs_together(own, (&source.meta.scrub_record, &source.meta.inconsistent));
        self.meta.changes.put_scrub_record(&record);
        self.meta.changes.put_inconsistent_objects(self.meta.inconsistent.len(), &found);
        (self.meta.scrub_record, self.meta.inconsistent) = (record, found);
    }

    /// Something is not as it should be: a scan will tell what is right, whatever that is.
    fn count_as_empty(&mut self) {
        self.meta.missing.clear(&mut self.meta.changes);
        self.meta.info.backfill = Cursor::Start;
        self.meta.info_changed = true;
    }
}

#[cfg(test)]
mod tests;
