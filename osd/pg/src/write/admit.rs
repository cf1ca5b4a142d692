//! An operation arrives: is it for us, has it been done already, may its object be used?

use types::{
    Cursor, Error, ErrorKind, ObjectId, Release, Result, SnapshotId, StoreRead, StoreReadResult, limits,
    simulation::{Bug, planted},
};
use wire::{ClientOp, OpFailure, OpSuccess, OpTarget, RequestOutcome, SubOp, SubOpResult};

use super::{
    ActiveRead, CallOutcomes, ClassCalls, CopyStage, Loaded, OpenOp, WriteHandler,
    calls::{may_skip_log, writes},
    load::reads_of,
};
use crate::{
    Action, SessionId,
    copy::check_copy,
    fence::{check_blocklist, is_blocklisted},
    outbox::{FollowUp, Pending},
    peering::Stage,
    recovery::{RecoveryGate, is_damaged},
    snapshots::{Candidates, check_snapshots, is_trim, rollback_of, trim::TrimProgress},
};

impl WriteHandler<'_> {
    /// Numbers an operation, unless it is misdirected or a stale duplicate.
    pub(crate) fn accept(&mut self, session: SessionId, op: Box<ClientOp>) -> Option<OpenOp> {
        // An operation sent by a map of an earlier interval could overtake one that the client sent before it. A client
        // sends everything again when the sets have changed, but it does not know of members that were restarted.
        if !self.view.is_primary() || op.epoch < self.view.clients_since && !planted(Bug::OldTargetAccepted) {
            self.out.act(Action::ShareMap { session, have: op.epoch });
            return None;
        }
        if self.meta.is_given_up(&op) {
            return None;
        }
        let open = OpenOp::new(self.writes.arrival_next, self.out.now, session, op);
        self.writes.arrival_next += 1;
        Some(open)
    }

    /// Starts an operation, or queues it until the PG is active.
    pub(crate) fn enqueue(&mut self, open: OpenOp) {
        if self.peering.stage() == Stage::Active {
            self.begin_op(open);
            return;
        }
        if let Some(known) = self.writes.waiting.iter_mut().find(|known| known.op.request == open.op.request) {
            known.session = open.session;
        } else {
            // Bounded by the permits of sessions. A bound here would refuse one operation and take the next of the same
            // client, and so break their order.
            self.writes.waiting.push_back(open);
        }
    }

    /// Handles the open operations when an interval ends. A primary that still has the object keeps them.
    /// Other clients get the new map and resend.
    pub(crate) fn place_open_ops(&mut self, open_ops: Vec<OpenOp>) {
        let range = self.view.range();
        let leads = self.view.is_primary();
        for open in open_ops {
            let is_here = match &open.op.target {
                OpTarget::Object { hash, .. } => range.contains_hash(*hash),
                OpTarget::Pg => true,
            };
            if leads && is_here {
                self.writes.waiting.push_back(open);
                continue;
            }
            self.out.act(Action::ShareMap { session: open.session, have: open.op.epoch });
        }
    }

    /// The PG can serve: what waited for that goes on.
    pub(crate) fn admit_waiting(&mut self) {
        if self.peering.stage() != Stage::Active {
            return;
        }
        for open in std::mem::take(&mut self.writes.waiting) {
            self.begin_op(OpenOp { since: self.out.now, ..open });
        }
    }

    /// Begins an internal operation on an object. It gets no reply, and is not retried after the
    /// interval's end.
    pub(crate) fn begin_own(&mut self, object: &ObjectId, op: Box<ClientOp>) {
        let open = OpenOp::new(self.writes.arrival_next, self.out.now, SessionId::OWN, op);
        self.writes.arrival_next += 1;
        self.writes.objects.open(object).waiting.push_back(open);
        self.pump(object);
    }

    fn begin_op(&mut self, mut open: OpenOp) {
        let (name, hash) = match &open.op.target {
            OpTarget::Object { name, hash } => (name.clone(), *hash),
            OpTarget::Pg => {
                match open.op.ops.as_slice() {
                    [SubOp::MarkUnfoundLost(fate)] => self.give_up_unfound(open.clone(), *fate),
                    _ => self.begin_list(open),
                }
                return;
            }
        };
        if let Err(error) = check_op(&open.op) {
            self.out.reply(self.view, open, Err(OpFailure { error, step: None }));
            return;
        }
        let object = ObjectId::head(self.view.pg.pool, hash, name);
        // A notify acknowledgement does not wait in the object's queue.
        if open.op.ops.iter().all(|step| matches!(step, SubOp::NotifyAcknowledge { .. })) {
            self.watch_handler().handle_acknowledgement(open);
            return;
        }
        if self.is_repeat(&mut open, &object) {
            return;
        }
        // A machine that has returned to a snapshot of its memory may have replied to this attempt already, and no log
        // would show that. The client sends a retry if it still waits (decision 0825).
        if open.op.epoch < self.view.interval.since && !open.has_run && may_skip_log(&open.op) {
            let message = "the write was sent before the current interval of its placement group".to_owned();
            let error = Error { kind: ErrorKind::RefreshMap, message };
            self.out.reply(self.view, open, Err(OpFailure { error, step: None }));
            return;
        }
        // A snapshot that was removed never comes back, so this need not be remembered either. What was done before it was
        // removed has been done.
        if let Err(error) = self.view.check_not_removed(&open.op)
            && !open.has_run
        {
            self.out.reply(self.view, open, Err(OpFailure { error, step: None }));
            return;
        }
        let queue = self.writes.objects.open(&object);
        if queue.goes_ahead(&open.op) {
            queue.ahead.push_back(open)
        } else {
            queue.waiting.push_back(open)
        }
        self.pump(&object);
    }

    /// docs/internals/invariants.md#at-most-once-writes: a repeat is attached to the first attempt while that has no
    /// answer, and gets its answer afterwards. If that answer may have been dropped, the repeat is refused.
    pub(super) fn is_repeat(&mut self, open: &mut OpenOp, object: &ObjectId) -> bool {
        let request = open.op.request;
        open.has_run = false;
        if let Some(queue) = self.writes.objects.get_mut(object)
            && let Some(known) =
                queue.waiting.iter_mut().chain(&mut queue.ahead).find(|known| known.op.request == request)
        {
            known.session = open.session;
            return true;
        }
        if let Some(read) = self.writes.reads.values_mut().find(|read| read.open.op.request == request) {
            read.open.session = open.session;
            return true;
        }
        if let Some(known) = self.watches.find_open(request) {
            known.session = open.session;
            return true;
        }
        if planted(Bug::RequestsForgotten) {
            return false;
        }
        if let Some(version) = self.writes.in_flight_requests.get(&request) {
            let write = self.writes.in_flight.iter_mut().find(|write| write.replicate.version == *version);
            write.expect("a request in flight belongs to a write in flight").open.session = open.session;
            return true;
        }
        let Some(known) = self.meta.known_outcome(request) else {
            let is_forgotten = self.meta.remembered().may_have_forgotten(&open.op) && writes(&open.op);
            if is_forgotten {
                self.out.reply(self.view, open.clone(), Err(OpFailure::forgotten()));
            }
            return is_forgotten;
        };
        open.has_run = true;
        // Decision 0062: an answer promises the copies of a write, not its log entry alone. It waits in the object's queue.
        let has_copies = self.availability().is_writable(object)
            && !self.recovery.settling().contains(object)
            && !self.view.interval.is_read_only();
        if known.failure.is_none() && !has_copies && !planted(Bug::RepeatAnsweredByLog) {
            return false;
        }
        self.out.reply(self.view, open.clone(), answer_again(known, open.op.ops.len()));
        true
    }

    /// Begins what can begin on the object, in order.
    pub(crate) fn pump(&mut self, object: &ObjectId) {
        if object.is_clone() {
            return self.pump(&object.head_of_name());
        }
        while self.begin_next(object) {}
        self.writes.objects.close_if_idle(object);
    }

    /// Everything that waits for something other than its object: space, a flag of the map.
    pub(crate) fn pump_all(&mut self) {
        let objects: Vec<ObjectId> = self.writes.objects.iter().map(|(object, _)| object.clone()).collect();
        for object in objects {
            self.pump(&object);
        }
    }

    /// Begins the operation in front, if it can begin. Says whether there may be a next one.
    fn begin_next(&mut self, object: &ObjectId) -> bool {
        if self.peering.stage() != Stage::Active || self.view.map.flags.contains(map::ClusterFlags::PAUSE) {
            return false;
        }
        let Some(queue) = self.writes.objects.get(object) else { return false };
        if queue.loading {
            return false;
        }
        if !queue.ahead.is_empty() {
            return self.begin_read(object);
        }
        let Some(front) = queue.waiting.front() else { return false };
        if !writes(&front.op) {
            return self.begin_read(object);
        }
        // The log of a group that is about to be merged stays as it is.
        if self.view.is_merging() {
            return false;
        }
        if self.view.interval.is_read_only() {
            return self.promote_unblocked(object);
        }
        self.begin_write(object)
    }

    fn begin_write(&mut self, object: &ObjectId) -> bool {
        let Some(queue) = self.writes.objects.get(object) else { return false };
        let Some(front) = queue.waiting.front() else { return false };
        if is_trim(&front.op.ops) && !self.availability().is_clean() {
            let needs_space = self.availability().trims_for_space();
            if !needs_space || !self.unwritable(object, &front.op).is_empty() {
                self.out.follow_up(FollowUp::Trim(if needs_space {
                    TrimProgress::Skipped
                } else {
                    TrimProgress::Postponed
                }));
                return self.pop_waiting(object).is_some();
            }
        }
        if queue.reads > 0 {
            return false;
        }
        let unwritable = self.unwritable(object, &front.op);
        if !unwritable.is_empty() {
            self.recovery.prioritize(unwritable);
            return false;
        }
        let Some(front) = queue.waiting.front() else { return false };
        // The source that is being read belongs to the first write, so that write must stay first until it arrives.
        if matches!(queue.copy, CopyStage::Awaited) {
            return false;
        }
        let is_own = front.session == SessionId::OWN;
        // A repeat may have waited here until the memory of its first answer was gone, since its client said that it has it.
        if !is_own && self.meta.remembered().has_answer(front.op.request) {
            return self.pop_waiting(object).is_some();
        }
        if let Some(known) = self.meta.known_outcome(front.op.request).filter(|_| !is_own) {
            if self.recovery.settling().contains(object) {
                return false;
            }
            let Some(open) = self.pop_waiting(object) else { return false };
            let answer = answer_again(known, open.op.ops.len());
            self.out.reply(self.view, open, answer);
            return true;
        }
        if front.has_run && self.view.map.daemons_support(Release::SEVENTH) {
            let Some(open) = self.pop_waiting(object) else { return false };
            self.out.reply(self.view, open, Err(OpFailure::forgotten()));
            return true;
        }
        if !is_own && let Err(error) = check_blocklist(&self.view.map, front.op.request.client) {
            let Some(open) = self.pop_waiting(object) else { return false };
            self.out.reply(self.view, open, Err(OpFailure { error, step: None }));
            return true;
        }
        if !self.scrub.admits(object, self.view, self.out.now) {
            return false;
        }
        if self.is_full()
            && let Some(has_changed) = self.hold_for_space(object)
        {
            return has_changed;
        }
        if let Some(state) = self.stand_in_for_missing(object) {
            return self.run_write(object, Loaded { state, ..Loaded::default() });
        }
        if self.find_candidates(object) || self.find_copy(object) {
            return false;
        }
        let Some(queue) = self.writes.objects.get(object) else { return false };
        let Some(front) = queue.waiting.front() else { return false };
        let none = Candidates::new();
        let mut asked = reads_of(object, &front.op, queue.state.is_some(), queue.candidates.as_ref().unwrap_or(&none));
        let is_absent = queue.state.as_ref().is_none_or(|state| state.existing.is_none());
        if is_absent && self.view.has_snapshots(&front.op) {
            asked.push((None, newer_clones(object, self.view.context_of(&front.op, 0).sequence)));
        }
        let calls = ClassCalls::of(object, self.view.me.shard, &front.op, queue.state.as_ref());
        if !asked.is_empty() || calls.is_some() {
            let reads = asked.iter().map(|(_, read)| read.clone()).collect();
            if let Some(queue) = self.writes.objects.get_mut(object) {
                queue.loading = true;
                queue.asked = asked;
                if let Some(front) = queue.waiting.front_mut() {
                    front.stamps.begun = self.out.now;
                }
            }
            self.backend.load(object, reads, calls, Pending::WriteLoad(object.clone()), self.out);
            return false;
        }
        let state = queue.state.clone().unwrap_or_default();
        let candidates = queue.candidates.clone().unwrap_or_default();
        let copy = queue.copy.clone();
        self.run_write(object, Loaded { state, candidates, copy, ..Loaded::default() })
    }

    /// Runs the first write in the queue, unless the backend must read more first. Returns whether it ran.
    fn run_write(&mut self, object: &ObjectId, loaded: Loaded) -> bool {
        let Some(queue) = self.writes.objects.get_mut(object) else { return false };
        let Some(front) = queue.waiting.front() else { return false };
        if let Some(result) = loaded.calls.unlogged_result(&front.op) {
            let Some(open) = self.pop_waiting(object) else { return false };
            self.out.reply(self.view, open, Ok(result));
            return true;
        }
        let Some(loaded) = self.backend.prepare_write(object, &front.op, loaded, self.out) else {
            queue.loading = true;
            return false;
        };
        let Some(open) = self.pop_waiting(object) else { return false };
        self.execute_write(open, object, loaded);
        true
    }

    /// What must be recovered, or have arrived, before the write in front may begin.
    fn unwritable(&self, object: &ObjectId, op: &ClientOp) -> Vec<ObjectId> {
        if rollback_of(&op.ops).is_some() || is_trim(&op.ops) {
            return self.availability().unwritable_of_name(object);
        }
        if self.availability().is_writable(object) || self.skips_recovery(object, op) {
            Vec::new()
        } else {
            vec![object.clone()]
        }
    }

    fn begin_read(&mut self, object: &ObjectId) -> bool {
        let Some(queue) = self.writes.objects.get(object) else { return false };
        if queue.in_flight > 0 && !planted(Bug::ReadDuringWrite) {
            return false;
        }
        let Some(front) = queue.ahead.front().or(queue.waiting.front()) else { return false };
        if let Some(unreadable) = self.recovery.unreadable().blocking_reads_of(object) {
            self.recovery.prioritize([unreadable.clone()]);
            return false;
        }
        let looks_at_clones =
            front.op.snapshot != SnapshotId::HEAD || matches!(front.op.ops[..], [SubOp::ListSnapshots { .. }]);
        if looks_at_clones {
            let missing = self.meta.missing_of_name(object);
            if !missing.is_empty() {
                self.recovery.prioritize(missing);
                return false;
            }
        } else if self.meta.missing().contains(object) && !planted(Bug::MissingObjectRead) {
            self.recovery.prioritize([object.clone()]);
            return false;
        }
        let Some(queue) = self.writes.objects.get_mut(object) else { return false };
        let Some(mut open) = queue.ahead.pop_front().or_else(|| queue.waiting.pop_front()) else { return false };
        queue.reads += 1;
        open.stamps.begun = self.out.now;
        let arrival = open.arrival;
        let (object, source, listed) = (object.clone(), object.clone(), Vec::new());
        self.writes.reads.insert(arrival, ActiveRead { open, object, source, listed, referral: None, outcome: None });
        if looks_at_clones {
            self.find_snapshot(arrival);
        } else {
            self.load_read(arrival);
        }
        true
    }

    /// Asks for what a read wants of the object that it has found.
    pub(super) fn load_read(&mut self, arrival: u64) {
        let Some(read) = self.writes.reads.get(&arrival) else { return };
        if let Some(referral) = self.plan_referral(&read.open.op, &read.source)
            && let Some(read) = self.writes.reads.get_mut(&arrival)
        {
            read.referral = Some(referral);
        }
        self.load_results(arrival);
    }

    /// Requests what the read's operation, or its referral, needs.
    pub(super) fn load_results(&mut self, arrival: u64) {
        let Some(read) = self.writes.reads.get(&arrival) else { return };
        let reads = reads_of(&read.source, read.op(), false, &Candidates::new());
        let reads = reads.into_iter().map(|(_, read)| read).collect();
        let calls = ClassCalls::of(&read.source, self.view.me.shard, &read.open.op, None);
        let source = read.source.clone();
        self.backend.load(&source, reads, calls, Pending::ReadLoad(arrival), self.out);
    }

    pub(super) fn pop_waiting(&mut self, object: &ObjectId) -> Option<OpenOp> {
        let queue = self.writes.objects.get_mut(object)?;
        queue.candidates = None;
        queue.copy = CopyStage::Unasked;
        queue.waiting.pop_front()
    }

    /// The store has answered what a write must look at.
    pub(crate) fn continue_write(
        &mut self,
        object: &ObjectId,
        results: Vec<Result<StoreReadResult>>,
        outcomes: CallOutcomes,
    ) {
        let Some(queue) = self.writes.objects.get_mut(object) else { return };
        queue.loading = false;
        let asked = std::mem::take(&mut queue.asked);
        // A copy is replaced when nothing is on its way to it: the write before this one wakes it.
        let is_awaited = queue.in_flight > 0;
        if let Some(damaged) = damaged_object(&asked, &results)
            && (is_awaited || RecoveryGate::repair(self, &damaged, &results))
        {
            return;
        }
        let Some(queue) = self.writes.objects.get(object) else { return };
        let (candidates, copy) = (queue.candidates.clone().unwrap_or_default(), queue.copy.clone());
        let loaded = Loaded::new(&asked, results, queue.state.clone(), outcomes);
        self.resume_write(object, loaded.map(|loaded| Loaded { candidates, copy, ..loaded }));
    }

    /// What the first write in the queue has read is void. It starts again when its object is available.
    pub(crate) fn restart_write(&mut self, object: &ObjectId) {
        if let Some(queue) = self.writes.objects.get_mut(object) {
            queue.loading = false;
        }
        self.pump(object);
    }

    /// The first write in the queue has what it asked for.
    pub(crate) fn resume_write(&mut self, object: &ObjectId, loaded: Result<Loaded>) {
        let Some(queue) = self.writes.objects.get_mut(object) else { return };
        queue.loading = false;
        let Some(queue) = self.writes.objects.get(object) else { return };
        // The write starts again if backfill has begun to copy the object meanwhile, or if the PG is about to be
        // merged. A write whose client was blocklisted meanwhile also starts again, and is then refused.
        let may_run = |front: &OpenOp| {
            self.unwritable(object, &front.op).is_empty()
                && (front.session == SessionId::OWN || !is_blocklisted(&self.view.map, front.op.request.client))
        };
        let is_writable = !self.view.is_merging() && queue.waiting.front().is_some_and(may_run);
        match loaded {
            _ if !is_writable => {}
            Ok(loaded) => drop(self.run_write(object, loaded)),
            // What the store cannot read is the same at a repeat; nothing took effect.
            Err(error) => {
                let Some(open) = self.pop_waiting(object) else { return };
                if is_trim(&open.op.ops) {
                    tracing::warn!(pg = %self.view.pg, %object, %error, "cannot read a clone that is to be trimmed");
                    self.out.follow_up(FollowUp::Trim(TrimProgress::Dequeued));
                }
                self.out.reply(self.view, open, Err(OpFailure { error, step: None }));
            }
        }
        self.pump(object);
    }

    pub(crate) fn handle_session_closed(&mut self, session: SessionId) {
        // The session's reads are dropped. Its writes stay, because the client resends them on another session.
        self.watches.lose_watchers(session);
        self.writes.waiting.retain(|open| open.session != session || writes(&open.op));
    }
}

/// The first answer, as far as it is remembered.
fn answer_again(known: RequestOutcome, steps: usize) -> Result<OpSuccess, OpFailure> {
    if let Some(failure) = known.failure {
        return Err(failure);
    }
    let mut results = vec![SubOpResult::Done; steps];
    let outputs = known.outputs.into_iter().map(|(step, output)| (step, SubOpResult::Data(output)));
    let failed = known.failed_steps.into_iter().map(|(step, kind)| {
        let message = "the sub-operation failed when the operation first ran".to_owned();
        (step, SubOpResult::Failed(Error { kind, message }))
    });
    for (step, answer) in outputs.chain(failed) {
        if let Some(result) = usize::try_from(step).ok().and_then(|step| results.get_mut(step)) {
            *result = answer;
        }
    }
    Ok(OpSuccess { version: known.version, user_version: known.user_version, results })
}

/// What is wrong with the operation itself, whatever the object is: the same at every repeat, so it need not be remembered.
fn check_op(op: &ClientOp) -> Result<(), Error> {
    check_snapshots(op)?;
    check_copy(&op.ops)?;
    if !op.may_fail.is_empty() {
        let first = (0..op.ops.len()).find(|step| op.may_fail.contains(*step)).unwrap_or(op.ops.len());
        if op.ops.iter().skip(first + 1).any(|step| matches!(step, SubOp::Call { .. })) {
            return Err(Error::invalid(
                "a class method cannot follow a sub-operation that may fail; send two operations",
            ));
        }
    }
    if op.ops.is_empty() {
        return Err(Error::invalid("an operation needs at least one sub-operation"));
    }
    if op.ops.iter().any(SubOp::is_of_pg) {
        return Err(Error::invalid("this sub-operation applies to a placement group, not to an object"));
    }
    let notifies = |step: &SubOp| matches!(step, SubOp::Notify { .. });
    if op.ops.len() > 1 && op.ops.iter().any(notifies) {
        return Err(Error::invalid("a notify must be the only sub-operation of its operation"));
    }
    let acknowledges = |step: &SubOp| matches!(step, SubOp::NotifyAcknowledge { .. });
    if op.ops.iter().any(acknowledges) && !op.ops.iter().all(acknowledges) {
        return Err(Error::invalid("notify acknowledgements cannot be combined with other sub-operations"));
    }
    Ok(())
}

/// Lists the clones of an absent object that are newer than a write's snapshots. Their writer knew of newer
/// snapshots, and no number is given twice.
fn newer_clones(object: &ObjectId, sequence: u64) -> StoreRead {
    let first = ObjectId { generation: 0, ..object.at_snapshot(SnapshotId(sequence.saturating_add(1))) };
    StoreRead::List {
        begin: Cursor::Before(first),
        end: Cursor::Before(object.clone()),
        objects_max: limits::SCAN_PAGE_OBJECTS,
    }
}

/// Which object it is that the store cannot read.
fn damaged_object(
    asked: &[(Option<usize>, StoreRead)],
    results: &[Result<StoreReadResult, Error>],
) -> Option<ObjectId> {
    let mut pairs = asked.iter().zip(results);
    let (_, read) = pairs.find(|(_, result)| is_damaged(std::slice::from_ref(result)))?.0;
    read.object().cloned()
}
