//! Operations in flight, as their client sees them.
//!
//! Owns: the operations that callers wait for, their order, their targets, their repeats; the ids of writes that
//! callers gave up while a copy may be under way. Does not know: sessions beyond "it broke", what steps mean.
//!
//! An operation keeps its request id, so a retry asks for the first result
//! (docs/internals/invariants.md#at-most-once-writes); `forgotten.rs` has the one exception.
//! It is sent again when its interval changes, when its session
//! breaks, when it is refused for now, and after long silence. So that operations on one object take effect in the
//! order submitted, they leave in that order, and whatever was sent behind a repeated operation is repeated behind it.
//! This relies on a primary that, having refused an operation for its epoch, refuses everything of the same or a lower
//! epoch.
//!
//! Invariants
//! 1. Each operation that is not given up has exactly one handle and stands in exactly one lane.
//! 2. What is `Sent` went to the primary of its placement group by the newest map, with an epoch not above it.
//! 3. When an operation leaves, everything before it in its lane has left; and whatever behind it had left before leaves again.
//! 4. Sequences only grow; an id below `lowest_open` is never sent again.
//! 5. `deadline()` is not after the time at which any operation is to be looked at again.
//! 6. A lane is among the `blocked` ones exactly when an operation of it is `Waiting`.
//! 7. A write does not leave while an earlier read of its lane is, or may become, a direct read: the primary could not
//!    keep the two in order.
//!
//! A write that its caller gives up after it was sent is never sent again, but its id stays open until its answer
//! came, its interval ended (the next primary refuses its epoch), its pool is gone, or `abandoned_keep` has passed:
//! while a copy is under way, nobody may forget that it took effect. After a crash nothing of this survives: the
//! next process is another client.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use map::PublishedMap;
use types::{
    BootNonce, ClientId, Epoch, Error, ErrorCode, ErrorKind, OsdId, RequestId, Time,
    simulation::{Bug, planted},
};
use wire::{ClientOp, ClientReply, OpFailure, OpFlags, OpSuccess, OpTarget};

use crate::{
    Action, Budget, Checks, Event, Settings, Submission, Target,
    budget::Usage,
    check_operation,
    direct::{DirectReads, referral_of},
    open::OpenOperations,
    operation::{Lane, Operation, Stage},
    settings::doubled,
    target::{Interval, Placements},
};

mod forgotten;
mod referrals;
mod slow_links;
#[cfg(test)]
mod tests;
mod waits;

/// The operations of one client.
#[derive(Debug)]
pub struct Table {
    client: ClientId,
    settings: Settings,
    placements: Placements,
    /// Those given up included; these stand in no lane.
    operations: OpenOperations,
    /// Lanes in which something has yet to leave. In all others an operation comes and goes without a look at its neighbours.
    blocked: BTreeSet<Lane>,
    /// OSDs whose sessions broke lately; bounded by the map's OSDs.
    peers: BTreeMap<OsdId, Peer>,
    /// The earliest time at which an operation was to be looked at when the table last looked at all, or since. Most are over
    /// long before theirs, so an index of these times costs more than it saves.
    next_look: Option<Time>,
    /// Counts the operations that are not given up.
    usage: Usage,
    /// How often something was sent.
    sendings: u64,
    /// The epoch for which `WantMap` was asked already.
    map_asked: Option<Epoch>,
    direct: DirectReads,
}

/// An OSD whose session broke and which has not answered since.
#[derive(Debug)]
struct Peer {
    nonce: BootNonce,
    failures: u32,
    ready_at: Time,
}

/// Whether an operation may leave.
enum Readiness {
    Ready {
        to: OsdId,
        interval: Arc<Interval>,
        target: OpTarget,
    },
    /// Not before this time.
    At(Time),
    /// Only a map changes it.
    NeedsMap,
    Failed(Error),
}

impl Table {
    /// An empty table of a client to whom the monitors gave this number.
    pub fn new(client: ClientId, settings: Settings) -> Self {
        Self {
            client,
            settings,
            placements: Placements::default(),
            operations: OpenOperations::new(),
            blocked: BTreeSet::new(),
            peers: BTreeMap::new(),
            next_look: None,
            usage: Usage::default(),
            sendings: 0,
            map_asked: None,
            direct: DirectReads::default(),
        }
    }

    /// Handles [`Event::Submit`] under the id of the table's client or of one of its children.
    pub fn submit_as(&mut self, now: Time, client: ClientId, submission: Box<Submission>, actions: &mut Vec<Action>) {
        self.handle_submit(now, client, submission, actions);
        if self.settings.checks == Checks::On {
            self.assert_invariants();
        }
    }

    /// Hears one event and says what shall be done.
    pub fn handle(&mut self, now: Time, event: Event, actions: &mut Vec<Action>) {
        match event {
            Event::Submit(submission) => self.handle_submit(now, self.client, submission, actions),
            Event::Cancel { handle } => self.handle_cancel(now, handle, actions),
            Event::NewMap(map) => self.handle_new_map(now, map, actions),
            Event::Reply { from, reply } => self.handle_reply(now, from, *reply, actions),
            Event::SessionReset(osd) => self.handle_session_reset(now, osd, actions),
            Event::Tick => self.handle_tick(now, actions),
        }
        if self.settings.checks == Checks::On {
            self.assert_invariants();
        }
    }

    /// When the table wants `Event::Tick`, if at all. It may turn out that nothing was to be done.
    pub fn deadline(&self) -> Option<Time> {
        self.next_look
    }

    /// How many callers wait.
    pub fn len(&self) -> usize {
        self.operations.count_in_lanes()
    }

    /// Whether no caller waits.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Whether an operation with so many payload bytes would be taken now. One alone always is.
    pub fn has_room(&self, bytes: usize) -> bool {
        self.has_room_in(Budget::Own, bytes)
    }

    /// Whether a budget has room for an operation with so many payload bytes.
    pub fn has_room_in(&self, budget: Budget, bytes: usize) -> bool {
        self.usage.has_room(budget, bytes, &self.settings)
    }

    /// The epoch of the newest map heard of.
    pub fn epoch(&self) -> Epoch {
        self.placements.epoch()
    }

    fn handle_submit(&mut self, now: Time, client: ClientId, submission: Box<Submission>, actions: &mut Vec<Action>) {
        let handle = submission.handle;
        let refuse = |error: Error| Action::Complete { handle, outcome: Err(OpFailure { error, step: None }) };
        let budget = Budget::of(client, &submission.ops);
        let bytes = match self.check_submission(budget, &submission) {
            Ok(bytes) => bytes,
            Err(error) => return actions.push(refuse(error)),
        };
        let sequence = self.operations.next_sequence();
        let lane = Lane::of(submission.pool, &submission.target, sequence);
        let warn_at = now + self.settings.warn_after;
        let operation = Operation {
            lane,
            client,
            is_write: Operation::writes(&submission.ops),
            submission,
            bytes,
            submitted: now,
            stage: Stage::Waiting { not_before: now, wants: Epoch::ZERO },
            interval: None,
            first_sent: None,
            is_retried: false,
            silences: 0,
            refusals: 0,
            warnings: 0,
            warn_at,
            wake: warn_at,
        };
        self.usage.add(budget, bytes);
        self.operations.insert(operation);
        let first = if self.blocked.contains(&lane) { self.operations.first_of(lane) } else { Some(sequence) };
        self.pump_from(now, lane, first, actions);
    }

    fn check_submission(&self, budget: Budget, submission: &Submission) -> types::Result<usize> {
        let bytes = check_operation(&submission.target, &submission.ops)?;
        if let Target::Pg(pg) = submission.target
            && pg.pool != submission.pool
        {
            return Err(Error::invalid(format!("placement group {pg} does not belong to pool {}", submission.pool)));
        }
        if self.placements.map().is_some() && !self.placements.has_pool(submission.pool) {
            return Err(no_pool(submission));
        }
        if !self.has_room_in(budget, bytes) {
            return Err(Error::retry("too many operations or bytes are in flight; wait for some to complete"));
        }
        Ok(bytes)
    }

    fn handle_cancel(&mut self, now: Time, handle: u64, actions: &mut Vec<Action>) {
        let is_meant = |operation: &Operation| operation.submission.handle == handle && !operation.is_abandoned();
        let found = self.operations.iter().find(|(_, operation)| is_meant(operation));
        // It may have completed while the caller made up its mind.
        if let Some((sequence, _)) = found {
            self.give_up(now, sequence, actions);
        }
    }

    fn handle_new_map(&mut self, now: Time, map: Arc<PublishedMap>, actions: &mut Vec<Action>) {
        let have = self.placements.epoch();
        if self.placements.map().is_some() && map.epoch() <= have {
            return;
        }
        // An interval that began and ended between the two maps cannot be seen in the newer one.
        let skipped = self.placements.map().is_some() && map.epoch() != have.next();
        self.placements.replace(map);
        self.map_asked = None;
        let placements = &self.placements;
        self.peers.retain(|osd, peer| placements.nonce(*osd) == Some(peer.nonce));

        let mut lanes = BTreeSet::new();
        for sequence in self.operations.sequences(|_| true) {
            let operation = self.operations.get_mut(sequence).expect("collected above, removed only here");
            let submission = &operation.submission;
            if !self.placements.has_pool(submission.pool) {
                let error = no_pool(submission);
                lanes.insert(operation.lane);
                self.finish(sequence, Err(OpFailure { error, step: None }), actions);
                continue;
            }
            let moved = match self.placements.locate(submission.pool, &submission.target) {
                Ok((interval, _)) => operation.interval.as_ref() != Some(&interval),
                Err(_) => true,
            };
            match operation.stage {
                Stage::Abandoned { .. } => {
                    if moved {
                        self.forget(sequence);
                    }
                    continue;
                }
                Stage::Sent { .. } => {
                    if skipped || moved {
                        operation.stage = Stage::Waiting { not_before: now, wants: Epoch::ZERO };
                        operation.silences = 0;
                    }
                }
                Stage::Waiting { not_before, wants } => {
                    let heard = wants > Epoch::ZERO && wants <= self.placements.epoch();
                    let not_before = if heard { now } else { not_before };
                    let wants = if heard { Epoch::ZERO } else { wants };
                    operation.stage = Stage::Waiting { not_before, wants };
                }
            }
            lanes.insert(operation.lane);
        }
        for lane in lanes {
            self.pump_lane(now, lane, actions);
        }
    }

    fn handle_reply(&mut self, now: Time, from: OsdId, reply: ClientReply, actions: &mut Vec<Action>) {
        self.peers.remove(&from);
        let sequence = reply.request.sequence;

        // The reply of a shard, or one to a repeat or to what was given up long ago.
        let Some(operation) = self.operations.get_mut(sequence) else {
            return self.handle_shard_reply(now, reply, actions);
        };
        if reply.request.client != operation.client {
            return;
        }
        let refusal = match &reply.outcome {
            Err(failure) => refusal_of(failure.error.kind),
            // That result is the first attempt's, and a retry may still take effect. Only a logged result ends the write.
            Ok(success) if success.is_unlogged() && operation.is_retried => Some(Refusal::Later),
            Ok(_) => None,
        };
        let Some(refusal) = refusal else {
            if operation.is_abandoned() {
                return self.forget(sequence);
            }
            if let Some(unknown) = reply.outcome.as_ref().err().and_then(OpFailure::as_unknown_outcome) {
                return self.handle_forgotten(now, from, sequence, unknown, actions);
            }
            // Also from a former primary: what it answered was true before its interval ended.
            if !self.accept_result(from, sequence) {
                return;
            }
            let operation = self.operations.get(sequence).expect("found above, and none is removed here");
            let lane = operation.lane;
            match reply.outcome {
                Ok(success) if referral_of(&operation.submission, &success).is_some() => {
                    return self.handle_referral(now, sequence, success, actions);
                }
                outcome => self.finish(sequence, outcome, actions),
            }
            return self.pump_if_blocked(now, lane, actions);
        };
        // A refusal speaks of one sending only; of a former target's it is old news.
        let Stage::Sent { to, epoch, .. } = operation.stage else { return };
        if to != from {
            return;
        }
        operation.silences = 0;
        let have = self.placements.epoch();
        let pause = doubled(self.settings.pause_min, operation.refusals, self.settings.pause_max);
        operation.stage = match refusal {
            Refusal::Map if reply.epoch > have => {
                Stage::Waiting { not_before: now + self.settings.pause_max, wants: reply.epoch }
            }
            // It left before the map that we have by now.
            Refusal::Map if epoch < have => Stage::Waiting { not_before: now, wants: Epoch::ZERO },
            Refusal::Map | Refusal::Later => {
                operation.refusals = operation.refusals.saturating_add(1);
                Stage::Waiting { not_before: now + pause, wants: Epoch::ZERO }
            }
        };
        let lane = operation.lane;
        if refusal == Refusal::Map {
            self.ask_for_map(actions);
        }
        self.pump_lane(now, lane, actions);
    }

    fn handle_session_reset(&mut self, now: Time, osd: OsdId, actions: &mut Vec<Action>) {
        // Nothing is under way to an OSD that the map has down (invariant 2).
        let Some(nonce) = self.placements.nonce(osd) else { return };
        let peer = self.peers.entry(osd).or_insert(Peer { nonce, failures: 0, ready_at: now });
        peer.ready_at = now + doubled(self.settings.pause_min, peer.failures, self.settings.pause_max);
        peer.failures = peer.failures.saturating_add(1);
        let mut lanes = BTreeSet::new();
        for key in self.direct.lose_session(now, osd) {
            self.fail_direct_read(now, key);
            lanes.insert(key.0);
        }
        let went_there = |operation: &Operation| matches!(operation.stage, Stage::Sent { to, .. } if to == osd);
        for sequence in self.operations.sequences(went_there) {
            let operation = self.operations.get_mut(sequence).expect("found above, and none is removed here");
            operation.stage = Stage::Waiting { not_before: now, wants: Epoch::ZERO };
            operation.silences = 0;
            lanes.insert(operation.lane);
        }
        for lane in lanes {
            self.pump_lane(now, lane, actions);
        }
    }

    fn handle_tick(&mut self, now: Time, actions: &mut Vec<Action>) {
        for sequence in self.operations.sequences(|operation| operation.wake <= now) {
            self.look_at(now, sequence, actions);
        }
        self.next_look = self.operations.iter().map(|(_, operation)| operation.wake).min();
    }

    /// Does what is due about an operation, if it still is.
    fn look_at(&mut self, now: Time, sequence: u64, actions: &mut Vec<Action>) {
        let Some(operation) = self.operations.get_mut(sequence).filter(|operation| operation.wake <= now) else {
            return;
        };
        if operation.is_abandoned() {
            return self.forget(sequence);
        }
        if let Some(deadline) = operation.submission.deadline
            && deadline <= now
        {
            let error = timed_out(now, operation);
            let handle = operation.submission.handle;
            self.give_up(now, sequence, actions);
            return actions.push(Action::Complete { handle, outcome: Err(OpFailure { error, step: None }) });
        }
        let lane = operation.lane;
        let mut stuck = false;
        if operation.warn_at <= now {
            let waiting_ms = u64::try_from(now.since(operation.submitted).as_millis()).unwrap_or(u64::MAX);
            actions.push(Action::Warn { handle: operation.submission.handle, waiting_ms });
            operation.warnings = operation.warnings.saturating_add(1);
            operation.warn_at =
                now + doubled(self.settings.warn_after, operation.warnings, self.settings.warn_after * 64);
            stuck = true;
        }
        if operation.silence_end(&self.settings).is_some_and(|silence| silence <= now) {
            operation.silences = operation.silences.saturating_add(1);
            operation.stage = Stage::Waiting { not_before: now, wants: Epoch::ZERO };
            stuck = true;
        }
        if self.direct.expire(now, (lane, sequence)) {
            self.fail_direct_read(now, (lane, sequence));
        }
        if stuck {
            self.map_asked = None;
            self.ask_for_map(actions);
        }
        self.pump_lane(now, lane, actions);
    }

    /// Sends what may leave of the lane, in order, and sets when each operation in it is looked at again.
    fn pump_lane(&mut self, now: Time, lane: Lane, actions: &mut Vec<Action>) {
        self.pump_from(now, lane, self.operations.first_of(lane), actions);
    }

    /// An operation has gone from the lane, which may have held others back.
    fn pump_if_blocked(&mut self, now: Time, lane: Lane, actions: &mut Vec<Action>) {
        if self.blocked.contains(&lane) {
            self.pump_lane(now, lane, actions);
        }
    }

    /// As `pump_lane`, from its first operation on, or from a new one before which all have left.
    fn pump_from(&mut self, now: Time, lane: Lane, mut next: Option<u64>, actions: &mut Vec<Action>) {
        let mut blocked = false;
        let mut newest = 0;
        while let Some(sequence) = next {
            next = self.operations.behind(sequence);
            let operation = self.operations.get_mut(sequence).expect("lanes hold open operations");
            // What left before the last sending in front of it leaves again behind that one, as soon as everything in front
            // has left.
            let was_overtaken = operation.sending().is_some_and(|sending| sending < newest);
            if !blocked && was_overtaken && !planted(Bug::RepeatAlone) {
                operation.stage = Stage::Waiting { not_before: now, wants: Epoch::ZERO };
            }
            blocked |= operation.is_write && operation.sending().is_none() && self.direct.has_earlier((lane, sequence));
            let mut ready_at = None;
            if operation.sending().is_none() && (!blocked || planted(Bug::LaneOvertaken)) {
                match readiness(&mut self.placements, &self.peers, now, operation) {
                    Readiness::Ready { to, interval, target } => {
                        self.transmit(now, sequence, to, interval, target, actions);
                    }
                    Readiness::At(time) => {
                        blocked = true;
                        ready_at = Some(time);
                    }
                    Readiness::NeedsMap => blocked = true,
                    Readiness::Failed(error) => {
                        self.finish(sequence, Err(OpFailure { error, step: None }), actions);
                        continue;
                    }
                }
            }
            newest = self.set_wake(sequence, ready_at).unwrap_or(newest);
        }
        if blocked {
            self.blocked.insert(lane);
        } else {
            self.blocked.remove(&lane);
        }
    }

    fn transmit(
        &mut self,
        now: Time,
        sequence: u64,
        to: OsdId,
        interval: Arc<Interval>,
        target: OpTarget,
        actions: &mut Vec<Action>,
    ) {
        let direct_flags = self.direct_flags(now, sequence, &interval);
        let lowest_open = self.lowest_open();
        let epoch = self.placements.epoch();
        let operation = self.operations.get_mut(sequence).expect("lanes hold open operations");
        let retried_since = operation.first_sent.filter(|_| operation.is_write);
        let retry_flags = retried_since.map_or_else(OpFlags::default, |first| OpFlags::for_retry(first, epoch));
        operation.first_sent.get_or_insert(epoch);
        operation.is_retried = retried_since.is_some();
        let submission = &operation.submission;
        let op = ClientOp {
            request: RequestId {
                client: operation.client,
                sequence: sequence - u64::from(planted(Bug::RequestIdReused)) * (sequence % 2),
            },
            lowest_open,
            epoch,
            pg: interval.pg,
            target,
            snapshot: submission.snapshot,
            snapshot_context: submission.snapshot_context.clone(),
            // The bytes may have been wrong the first time: an OSD that checks them finds that, and fetches a good copy.
            flags: if operation.was_sent() {
                submission.flags.without(OpFlags::READER_CHECKS)
            } else {
                submission.flags
            }
            .with(direct_flags)
            .with(retry_flags),
            may_fail: submission.may_fail,
            modified_ms: submission.modified_ms,
            ops: submission.ops.clone(),
        };
        self.sendings += 1;
        operation.stage = Stage::Sent { to, epoch, at: now, sending: self.sendings };
        operation.interval = Some(interval);
        actions.push(Action::Send { to, op: Box::new(op) });
        if self.settings.checks == Checks::On {
            self.assert_left_in_order(sequence);
        }
    }

    /// Every id below this was answered or can have no copy under way.
    fn lowest_open(&self) -> u64 {
        if planted(Bug::RequestsGivenUpTooEarly) { self.operations.next_sequence() } else { self.operations.lowest() }
    }

    /// Takes an operation from its caller. What may be under way keeps its id open.
    fn give_up(&mut self, now: Time, sequence: u64, actions: &mut Vec<Action>) {
        let operation = self.operations.get_mut(sequence).expect("only open operations are given up");
        let lane = operation.lane;
        if !(operation.is_write && operation.was_sent()) {
            // Nobody remembers reads, and what never left needs no remembering.
            self.forget(sequence);
            return self.pump_if_blocked(now, lane, actions);
        }
        let until = now + self.settings.abandoned_keep;
        operation.stage = Stage::Abandoned { until };
        self.usage.remove(operation.budget(), operation.bytes);
        operation.submission.ops = Vec::new();
        self.operations.leave_lane(sequence);
        self.set_wake(sequence, None);
        let abandoned = self.operations.count() - self.len();
        if abandoned > self.settings.operations_max {
            // The bound wins over an id that is a minute old at worst; the oldest has the least chance of a copy.
            let oldest =
                self.operations.iter().filter(|(_, operation)| operation.is_abandoned()).map(|(id, _)| id).min();
            self.forget(oldest.expect("there are more than the bound"));
        }
        self.pump_if_blocked(now, lane, actions);
    }

    /// The operation is over: tells its caller, if it still has one.
    fn finish(&mut self, sequence: u64, outcome: Result<OpSuccess, OpFailure>, actions: &mut Vec<Action>) {
        let operation = self.take(sequence);
        if !operation.is_abandoned() {
            actions.push(Action::Complete { handle: operation.submission.handle, outcome });
        }
    }

    fn forget(&mut self, sequence: u64) {
        self.take(sequence);
    }

    /// Removes every trace of an operation.
    fn take(&mut self, sequence: u64) -> Operation {
        let operation = self.operations.remove(sequence).expect("only open operations are forgotten");
        self.direct.forget((operation.lane, sequence));
        if !operation.is_abandoned() {
            self.usage.remove(operation.budget(), operation.bytes);
        }
        if self.operations.count() == 0 {
            self.next_look = None;
        }
        operation
    }

    /// Notes the earliest time at which something is to be done about the operation. Answers which sending its last one was,
    /// while it is on its way.
    fn set_wake(&mut self, sequence: u64, ready_at: Option<Time>) -> Option<u64> {
        let operation = self.operations.get_mut(sequence).expect("only open operations wake");
        operation.wake = match operation.stage {
            Stage::Abandoned { until } => until,
            _ => {
                let shards = self.direct.deadline((operation.lane, sequence));
                let others = [operation.silence_end(&self.settings), ready_at, operation.submission.deadline, shards];
                others.into_iter().flatten().fold(operation.warn_at, Time::min)
            }
        };
        self.next_look = Some(self.next_look.map_or(operation.wake, |next| next.min(operation.wake)));
        operation.sending()
    }

    /// Once for each map, until an operation is stuck with it.
    fn ask_for_map(&mut self, actions: &mut Vec<Action>) {
        let have = self.placements.epoch();
        if self.map_asked != Some(have) {
            self.map_asked = Some(have);
            actions.push(Action::WantMap { have });
        }
    }

    fn assert_left_in_order(&self, sequence: u64) {
        let lane = self.operations.get(sequence).expect("it has just left").lane;
        for (earlier, &Operation { stage, .. }) in self.operations.lane(lane).take_while(|(one, _)| *one < sequence) {
            assert!(matches!(stage, Stage::Sent { .. }), "{sequence} left before {earlier}, which is {stage:?}");
        }
    }

    /// Panics when the table contradicts itself.
    pub fn assert_invariants(&self) {
        self.operations.assert_invariants();
        self.direct.assert_invariants(|(lane, sequence)| {
            self.operations.get(sequence).is_some_and(|operation| operation.lane == lane && !operation.is_write)
        });
        let all = || self.operations.iter().map(|(_, operation)| operation);
        for lane in all().map(|operation| operation.lane).collect::<BTreeSet<Lane>>() {
            let sendings = self.operations.lane(lane).map_while(|(_, operation)| operation.sending());
            assert!(sendings.is_sorted(), "whatever was sent behind a repeated operation is repeated behind it");
        }
        let waiting = all().filter(|operation| matches!(operation.stage, Stage::Waiting { .. }));
        assert_eq!(
            self.blocked,
            waiting.map(|operation| operation.lane).collect(),
            "a lane is blocked by what waits in it"
        );
        let mut usage = Usage::default();
        let mut handles = BTreeSet::new();
        for operation in all() {
            assert!(self.next_look.is_some_and(|next| next <= operation.wake), "none is looked at too late");
            if operation.is_abandoned() {
                assert!(operation.is_write && operation.was_sent(), "only writes under way stay open");
                continue;
            }
            assert!(usage.has_room(operation.budget(), operation.bytes, &self.settings), "the budgets hold");
            usage.add(operation.budget(), operation.bytes);
            assert!(handles.insert(operation.submission.handle), "a handle names one operation at a time");
            if let Stage::Sent { to, epoch, .. } = operation.stage {
                assert!(epoch <= self.placements.epoch(), "sent by a map that exists");
                let interval = operation.interval.as_ref().expect("what was sent has an interval");
                assert_eq!(interval.primary.map(|(osd, _)| osd), Some(to), "sent to the primary");
                assert_eq!(self.placements.nonce(to), interval.primary.map(|(_, nonce)| nonce), "of the newest map");
            }
        }
        assert_eq!(self.usage, usage, "each operation is counted once");
    }
}

/// Whether a waiting operation may leave now, and where to.
fn readiness(
    placements: &mut Placements,
    peers: &BTreeMap<OsdId, Peer>,
    now: Time,
    operation: &Operation,
) -> Readiness {
    if placements.paused() {
        return Readiness::NeedsMap;
    }
    if let Stage::Waiting { not_before, .. } = operation.stage
        && not_before > now
    {
        return Readiness::At(not_before);
    }
    let submission = &operation.submission;
    let (interval, target) = match placements.locate(submission.pool, &submission.target) {
        Ok(located) => located,
        Err(error) => return Readiness::Failed(error),
    };
    let Some((to, _)) = interval.primary else { return Readiness::NeedsMap };
    match peers.get(&to) {
        Some(peer) if peer.ready_at > now => Readiness::At(peer.ready_at),
        _ => Readiness::Ready { to, interval, target },
    }
}

/// Why an operation was not taken, when that may change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Refusal {
    /// One of the two maps is too old.
    Map,
    /// Not now.
    Later,
}

fn refusal_of(kind: ErrorKind) -> Option<Refusal> {
    match kind {
        ErrorKind::RefreshMap => Some(Refusal::Map),
        ErrorKind::Retry | ErrorKind::Closed => Some(Refusal::Later),
        _ => None,
    }
}

fn no_pool(submission: &Submission) -> Error {
    Error::coded(ErrorCode::NoPool, format!("pool {} does not exist", submission.pool))
}

fn timed_out(now: Time, operation: &Operation) -> Error {
    let seconds = now.since(operation.submitted).as_secs();
    let primary = operation.interval.as_ref().and_then(|interval| interval.primary);
    let from = primary.map_or_else(String::new, |(osd, _)| format!(" from osd.{osd}"));
    Error::coded(
        ErrorCode::TimedOut,
        match (operation.was_sent(), operation.is_write) {
            (true, true) => {
                format!("no reply{from} after {seconds} s; outcome unknown: the write may have taken effect")
            }
            (true, false) => format!("no reply{from} after {seconds} s; the read can be repeated"),
            (false, true) => format!("no OSD served the object's placement group for {seconds} s; nothing was written"),
            (false, false) => format!("no OSD served the object's placement group for {seconds} s"),
        },
    )
}
