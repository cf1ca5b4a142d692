//! A planned write becomes a log entry, goes to every member's disk at once, and is answered when all have it.
//!
//! A failed write that could have changed something becomes an entry too (`Failed`): if its answer is lost, the repeat must
//! not succeed behind operations that the client sent later (docs/internals/invariants.md#at-most-once-writes).

use std::sync::Arc;

use smallvec::SmallVec;
use types::{
    LogVersion, ObjectId, Result, Time, Transaction,
    simulation::{Bug, planted},
};
use wire::{LogEntry, LogEntryKind, OpFailure, OpSuccess, PgBody, Replicate, SubOpResult};

use super::{
    Existing, InFlight, Loaded, OpenOp, WriteHandler, Writes,
    plan::{NewClone, Numbers, plan},
};
use crate::{
    PeerId, SessionId,
    erasure::ShardWrite,
    metadata::Metadata,
    outbox::{FollowUp, Outbox, Pending},
    peer::Peers,
    snapshots::is_trim,
    view::View,
};

/// A write with its entry, before it is numbered among those in flight.
struct Planned {
    /// Of the clone, when one is made, and of the object.
    entries: Vec<Arc<LogEntry>>,
    transaction: Transaction,
    /// Erasure-coded pools: what each shard commits instead of `transaction`. Empty if all commit the same.
    shards: Vec<ShardWrite>,
    outcome: Result<Vec<SubOpResult>, OpFailure>,
}

/// A clone is an object of its own, so it has an entry of its own, just before the one of the write that makes it.
fn entry_of_clone(clone: NewClone, write: &LogEntry) -> LogEntry {
    LogEntry {
        user_version: clone.info.user_version,
        modified_ms: write.modified_ms,
        ..LogEntry::new(LogEntryKind::Modify, clone.object, clone.info.version)
    }
}

impl InFlight {
    pub(super) fn send(&self, view: &View, osd: PeerId, out: &mut Outbox) {
        let of_shard = osd.shard.position().and_then(|position| self.shards.get(position));
        let mut replicate = Arc::clone(of_shard.unwrap_or(&self.replicate));
        if self.log_only.contains(&osd) {
            let replicate = Arc::make_mut(&mut replicate);
            (replicate.transaction, replicate.undo) = Default::default();
        }
        out.send(view, osd, PgBody::Replicate(replicate));
    }
}

impl Writes {
    /// The version that the whole commit set has on disk (docs/internals/invariants.md#commit-set).
    pub(super) fn committed_by_all(&self, view: &View, meta: &Metadata, peers: &Peers) -> LogVersion {
        let awaited = view.members().count().saturating_sub(usize::from(planted(Bug::AcknowledgeOneMemberEarly)));
        let members = view.members().take(awaited);
        let theirs = members.map(|osd| peers.get(&osd).map_or(LogVersion::ZERO, |peer| peer.committed));
        let theirs = theirs.filter(|_| !planted(Bug::AcknowledgeOnOwnCommit));
        let own = if planted(Bug::AcknowledgeWithoutOwnCommit) { meta.log().head() } else { self.own_committed };
        theirs.fold(own, LogVersion::min)
    }
}

impl WriteHandler<'_> {
    /// Plans the write on what was loaded and sends it on its way.
    pub(super) fn execute_write(&mut self, open: OpenOp, object: &ObjectId, mut loaded: Loaded) {
        if is_trim(&open.op.ops) {
            return self.execute_trim(open, object, &loaded);
        }
        self.add_snapshots(&open, object, &mut loaded);
        let version = self.meta.log().head().next_in(self.view.map.epoch());
        let numbers = Numbers { version, user_version: self.meta.info().last_user_version + 1 };
        let before = loaded.state.existing.as_ref();
        let mut entry = LogEntry {
            prior_version: before.map_or(LogVersion::ZERO, |existing| existing.info.version),
            user_version: before.map_or(0, |existing| existing.info.user_version),
            request: (open.session != SessionId::OWN).then_some(open.op.request),
            modified_ms: open.op.modified_ms,
            ..LogEntry::new(LogEntryKind::Failed, object.clone(), version)
        };
        let planned = match plan(object, &open.op, &loaded, numbers) {
            Ok(plan) => {
                let effect = plan.effect.expect("a write has an effect");
                let after = effect.next.existing.as_ref();
                entry.version = effect.version;
                entry.kind = if after.is_some() { LogEntryKind::Modify } else { LogEntryKind::Delete };
                // A removal changes the user version; a watch or unwatch does not.
                entry.user_version = after.map_or(numbers.user_version, |existing| existing.info.user_version);
                entry.changed = effect.changed.filter(|_| self.backend.recovers_changes());
                entry.outputs = effect.outputs;
                entry.failed_steps = effect.failed_steps;
                let info = self.meta.edit_info();
                info.last_user_version = info.last_user_version.max(entry.user_version);
                info.objects = (info.objects + u64::from(after.is_some())).saturating_sub(u64::from(before.is_some()));
                let size = |existing: Option<&Existing>| existing.map_or(0, |existing| existing.meta.size);
                info.bytes = (info.bytes + size(after)).saturating_sub(size(before));
                if self.meta.is_rescan_due() {
                    let (before, after) = (before.map(|_| size(before)), after.map(|_| size(after)));
                    self.out.follow_up(FollowUp::Resized { object: object.clone(), before, after });
                }
                self.watch_handler().note_watchers(object, &effect.next);
                self.watch_handler().handle_watcher(&open, object, &effect.next);
                let compression = after.and_then(|existing| self.view.compression_of(&existing.info));
                let queue = self.writes.objects.open(object);
                queue.state = Some(effect.next);
                let clone = effect.clone.map(|clone| entry_of_clone(clone, &entry));
                let entries: Vec<_> = clone.into_iter().chain([entry]).map(Arc::new).collect();
                let transaction = Transaction { compression, ..effect.transaction };
                let shards = self.backend.shard_writes(self.view, (&entries, &transaction), before, &loaded);
                Planned { entries, transaction, shards, outcome: Ok(plan.results) }
            }
            Err(failure) => {
                entry.failure = Some(failure.clone());
                let queue = self.writes.objects.open(object);
                queue.state = Some(loaded.state.clone());
                Planned {
                    entries: vec![Arc::new(entry)],
                    transaction: Transaction::new(),
                    shards: Vec::new(),
                    outcome: Err(failure),
                }
            }
        };
        let theirs = planned.transaction.clone();
        self.submit(open, planned, theirs);
    }

    /// What the plan must know of the name's snapshots besides.
    fn add_snapshots(&self, open: &OpenOp, object: &ObjectId, loaded: &mut Loaded) {
        let existing = loaded.state.existing.as_ref();
        let since = existing.map_or(0, |existing| existing.info.snapshot_context.sequence);
        loaded.context = self.view.context_of(&open.op, since);
        // A clone that is missing here is not listed, but its number is known.
        if existing.is_none() {
            let missing = self.meta.missing_of_name(object).into_iter().filter(ObjectId::is_clone);
            loaded.newest_clone = missing.map(|clone| clone.snapshot).chain(loaded.newest_clone).max();
        }
    }

    /// The write of a trim.
    pub(super) fn submit_trim(&mut self, open: OpenOp, entry: LogEntry, transaction: Transaction, before: &Existing) {
        let (entries, theirs) = (vec![Arc::new(entry)], transaction.clone());
        let shards = self.backend.shard_writes(self.view, (&entries, &transaction), Some(before), &Loaded::default());
        self.submit(open, Planned { entries, transaction, shards, outcome: Ok(vec![SubOpResult::Done]) }, theirs);
    }

    /// An entry by which an object that cannot be found is given up. `theirs` empty: every other member lacks the object
    /// still, at the new version.
    pub(super) fn submit_given_up(
        &mut self,
        open: OpenOp,
        entry: LogEntry,
        (own, theirs): (Transaction, Transaction),
        results: Vec<SubOpResult>,
    ) {
        self.submit(
            open,
            Planned { entries: vec![Arc::new(entry)], transaction: own, shards: Vec::new(), outcome: Ok(results) },
            theirs,
        );
    }

    /// Local commit and messages to all leave together.
    fn submit(&mut self, mut open: OpenOp, planned: Planned, theirs: Transaction) {
        assert!(!self.view.is_merging(), "merge.still: nothing is written any more");
        let Planned { entries, mut transaction, shards, outcome } = planned;
        let entry = entries.last().expect("a write has an entry");
        let (object, version) = (entry.object.clone(), entry.version);
        let user_version = entry.user_version;
        if let [clone, _] = &entries[..] {
            self.recovery.note_clone(&clone.object);
        }
        let is_copied = entries.iter().any(|entry| self.recovery.is_on_its_way(&entry.object));
        assert!(!is_copied, "recovery.still: {object} is written while it is being copied");
        self.backend.cancel_loads(&object);
        let previous = self.meta.log().head();
        let trim_to = self.meta.log().trim_target(
            self.view.config.log_entries_max,
            self.view.config.log_entries_min,
            self.view.config.log_bytes_max,
            self.writes.committed_to,
        );
        let replicate = Replicate {
            version,
            previous,
            entries,
            transaction: theirs,
            trim_to,
            committed_to: self.writes.committed_to,
            lowest_open: open.op.lowest_open,
            objects: self.meta.info().objects,
            bytes: self.meta.info().bytes,
            undo: Vec::new(),
        };
        self.writes.counters.write_ops += 1;
        let data_bytes = transaction.data_bytes() as u64;
        self.writes.counters.write_bytes += data_bytes;
        let of_shard = |ShardWrite { transaction, undo }| {
            Arc::new(Replicate { transaction, undo, entries: replicate.entries.clone(), ..replicate })
        };
        let shards: Vec<Arc<Replicate>> = shards.into_iter().map(of_shard).collect();
        let own = self.view.me.shard.position().and_then(|position| shards.get(position));
        if let Some(own) = own {
            transaction = own.transaction.clone();
        }
        self.take_entries(own.map_or(&replicate, Arc::as_ref));
        let log_only: Vec<PeerId> =
            self.view.backfill_targets().filter(|osd| !self.recovery.has_passed(*osd, &object)).collect();
        if open.session != SessionId::OWN {
            self.writes.in_flight_requests.insert(open.op.request, version);
        }
        open.stamps.begun = open.stamps.begun.max(open.since);
        open.stamps.prepared = self.out.now;
        let object = object.head_of_name();
        self.writes.objects.open(&object).in_flight += 1;
        let write = InFlight {
            open,
            object,
            replicate: Arc::new(replicate),
            shards,
            log_only,
            hops: if data_bytes >= self.view.config.relay_bytes_min { self.plan_hops() } else { Vec::new() },
            outcome,
            user_version,
            sent_at: self.out.now,
        };
        if write.hops.is_empty() {
            for osd in self.view.members() {
                write.send(self.view, osd, self.out);
            }
        } else {
            write.send_through_relays(self.view, self.out);
        }
        self.writes.in_flight.push_back(write);
        self.meta.commit(self.out, transaction, Pending::Logged(version), Vec::new());
    }

    /// Log, PG info and memory of requests after a write: the same on every member.
    fn take_entries(&mut self, write: &Replicate) {
        self.backend.add_undo(&write.undo, self.meta);
        for entry in &write.entries {
            if entry.kind == LogEntryKind::Delete {
                self.note_deleted(&entry.object);
            }
            self.recovery.note_entry(entry, self.meta.changes());
            self.note_given_up(entry);
            self.meta.append(entry, write.lowest_open);
        }

        self.backend.raise_commit_floor(self.view, self.meta, write.committed_to);
        let outcomes = self.meta.trim_log(write.trim_to);
        if !planted(Bug::TrimmedAnswersForgotten) {
            self.meta.remember(&outcomes, self.view);
        }
        self.meta.edit_info().objects = write.objects;
        self.meta.edit_info().bytes = write.bytes;
        self.meta.refresh_log_bounds();
    }

    /// A member gets a write. It takes them in order; a repeat is answered again once it is on disk.
    pub(crate) fn handle_replicate(&mut self, from: PeerId, write: Replicate) {
        if !self.peering.is_activated_replica() {
            return;
        }
        if write.version <= self.meta.log().head() {
            if write.version <= self.writes.own_committed || planted(Bug::RepeatedWriteAnsweredAtOnce) {
                let version = self.writes.own_committed.max(write.version);
                self.out.send(self.view, from, PgBody::Replicated { version });
            }
            return;
        }
        if write.previous != self.meta.log().head() && !planted(Bug::GapTaken) {
            self.out.send(self.view, from, PgBody::ReplicateGap { have: self.meta.log().head() });
            return self.hold_early_write(write);
        }
        self.commit_write(from, write);
        while let Some(next) = self.writes.relay.take_next(self.meta.log().head()) {
            self.commit_write(from, next);
        }
    }

    /// Commits the write that follows this member's log, and then acknowledges it to the primary.
    fn commit_write(&mut self, from: PeerId, write: Replicate) {
        self.take_entries(&write);
        let body = PgBody::Replicated { version: write.version };
        if planted(Bug::MemberAnswersBeforeCommit) {
            self.out.send(self.view, from, body.clone());
        }
        let then = vec![self.view.after_commit(from, body)];
        self.meta.commit(self.out, write.transaction, Pending::Logged(write.version), then);
    }

    /// The log here is on disk up to this version.
    pub(crate) fn note_own_commit(&mut self, version: LogVersion) {
        let before = self.writes.own_committed;
        self.writes.own_committed = before.max(version);
        let first = self.writes.in_flight.partition_point(|write| write.replicate.version <= before);
        for write in self.writes.in_flight.range_mut(first..).take_while(|write| write.replicate.version <= version) {
            write.open.stamps.stored = self.out.now;
        }
        self.answer_committed();
    }

    pub(crate) fn handle_replicated(&mut self, from: PeerId, version: LogVersion) {
        if let Some(peer) = self.peers.get_mut(&from).filter(|peer| peer.activated) {
            peer.committed = peer.committed.max(version.min(self.meta.log().head()));
            peer.info.last_update = peer.info.last_update.max(peer.committed);
        }
        self.plant_commits_of_room(from, version);
        self.answer_committed();
    }

    /// Acknowledges, in version order, the writes that every member has committed.
    fn answer_committed(&mut self) {
        if !self.peering.stage().is_serving() {
            return;
        }
        let committed = self.writes.committed_by_all(self.view, self.meta, self.peers);
        self.writes.committed_to = self.writes.committed_to.max(committed);
        let mut touched = SmallVec::<ObjectId, 4>::new();
        while let Some(write) = self.writes.in_flight.pop_front_if(|write| write.replicate.version <= committed) {
            if write.open.session != SessionId::OWN {
                self.writes.in_flight_requests.remove(&write.open.op.request);
            }
            if let Some(queue) = self.writes.objects.get_mut(&write.object) {
                queue.in_flight -= 1;
            }
            let (version, user_version) = (write.replicate.version, write.user_version);
            let outcome = write.outcome.map(|results| OpSuccess { version, user_version, results });
            self.out.reply(self.view, write.open, outcome);
            touched.push(write.object);
        }
        for object in touched {
            self.pump(&object);
        }
        if std::mem::take(&mut self.writes.waits_for_commit) {
            self.pump_all();
        }
        self.release_reads();
    }

    /// A member has received a write before its predecessor.
    pub(crate) fn handle_gap(&mut self, from: PeerId, have: LogVersion) {
        if !self.is_behind_relay(from, have) {
            self.resend_writes(from, have);
            self.bypass_relay(from);
        }
    }

    /// A member lacks what comes after this version.
    pub(crate) fn resend_writes(&mut self, to: PeerId, have: LogVersion) {
        if !self.peering.stage().is_serving() || !self.view.members().any(|osd| osd == to) {
            return;
        }
        let now = self.out.now;
        for write in self.writes.in_flight.iter_mut().filter(|write| write.replicate.version > have) {
            write.sent_at = now;
        }
        for write in self.writes.in_flight.iter().filter(|write| write.replicate.version > have) {
            write.send(self.view, to, self.out);
        }
    }

    /// Resends the oldest write if its acknowledgement is overdue. The receiver reports what else it lacks.
    pub(crate) fn resend_oldest_write(&mut self, sent_by: Time) {
        let Some(oldest) = self.writes.in_flight.front().filter(|write| write.sent_at <= sent_by) else { return };
        let version = oldest.replicate.version;
        let relayed: Vec<PeerId> = self.writes.relay.open_hops(oldest, self.peers).map(|hop| hop.to).collect();
        let lacks = |osd: &PeerId| self.peers.get(osd).is_some_and(|peer| peer.committed < version);
        for osd in self.view.write_members().into_iter().filter(lacks).filter(|osd| !relayed.contains(osd)) {
            oldest.send(self.view, osd, self.out);
        }
        if let Some(oldest) = self.writes.in_flight.front_mut() {
            oldest.sent_at = self.out.now;
        }
        if !relayed.is_empty() {
            self.stop_relaying();
        }
    }
}
