//! Splits and merges a PG. `split.rs` and `merge.rs` describe the rules and their invariants.

use std::sync::Arc;

use map::PublishedMap;
use types::{
    Epoch, LogVersion, ObjectId, PgId, PgRange, StoreOp, Time, Transaction,
    simulation::{Bug, planted, visit},
};

use crate::{
    Action, Born, Event, Pg, SessionId,
    interval::Interval,
    outbox::{Outbox, Pending},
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
            self.out.commit_alone(transaction, Pending::Logged(self.meta.log().head()), Vec::new());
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
        let mut part = Self::bare(
            self.view.config.clone(),
            self.view.sharded_id().with_pg(pg),
            self.view.map.clone(),
            self.meta.child(pg, &range, parts, next.since),
            self.out.now,
            self.leases.granted_until(),
        );
        part.view.interval = self.view.interval.clone();
        part.view.fullness = self.view.fullness;
        part.view.is_space_told = self.view.is_space_told;
        if let Some((theirs, own)) = part.backend.erasure_mut().zip(self.backend.erasure()) {
            theirs.undo_mut().clone_from(own.undo());
            theirs.undo_mut().narrow(&range, part.meta.changes());
        }
        part
    }

    /// Everything that a restart finds of the copy, but for the epoch, without which it counts as nothing.
    fn whole_on_disk(&mut self) -> Transaction {
        let mut changes = self.meta.take_all();
        if let Some(erasure) = self.backend.erasure() {
            erasure.undo().put_all(&mut changes);
        }
        let mut transaction = Transaction::new();
        changes.write_into(self.view.pg, &mut transaction);
        transaction
    }

    /// The group itself goes on with the part that has its number.
    fn keep_part(&mut self, next: &Interval, parts: u64) {
        let range = next.range;
        self.meta.narrow(&range, parts);
        if let Some(erasure) = self.backend.erasure_mut() {
            erasure.undo_mut().narrow(&range, self.meta.changes());
        }
        self.watches.narrow(&range);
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
        let head = self.meta.log().head();
        let is_at_rest = self.availability().is_clean()
            && self.writes.objects_in_flight().next().is_none()
            && self.writes.committed_to() == head
            && self.recovery.settling().is_empty()
            && self.peering.diverged_osds(&self.view, &self.meta, &self.peers).is_empty();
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
            [source] if is_next && self.fits(source) => self.meta.absorb(&source.meta, &self.view),
            // The histories are not the expected ones, so only backfill can tell what is right.
            _ => self.meta.restart_backfill(),
        }
        // Both parts had committed everything on all shards, and a copy that does not fit is backfilled.
        self.backend.clear_undo(self.meta.changes());
        self.meta.request_rescan();
        self.begin_interval(next, transaction);
        self.view.clients_since = last.epoch().next();
        self.finish_event(actions);
    }

    /// The PG's metadata is removed; its objects stay for the group that takes them in. Its clients ask that one.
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
            copy.removal.is_none()
                && !copy.is_void()
                && copy.meta.info().is_whole()
                && copy.meta.log().head() == version
        };
        let merge = self.view.map.pools.get(&self.view.pg.pool).and_then(|pool| pool.resizing.last_merge);
        merge.is_some_and(|merge| ends_with(self, merge.target) && ends_with(source, merge.source))
    }
}

#[cfg(test)]
mod tests;
