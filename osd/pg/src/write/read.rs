//! Reads: from the store, and out under a lease.
//!
//! The lease is asked for after the store has answered, just before the reply: whatever the store said is then still the
//! newest acknowledged content. A read that finds no lease keeps its answer; no write of its object begins before it left.

use std::time::Duration;

use types::{
    ObjectId, SnapshotId, StoreReadResult,
    simulation::{Bug, planted},
};
use wire::{OpFailure, OpSuccess, SubOp, SubOpResult};

use super::{CallOutcomes, Existing, Loaded, WriteHandler, plan, reads_of};
use crate::{
    recovery::{RecoveryGate, is_damaged},
    snapshots::{Candidates, holds},
};

impl WriteHandler<'_> {
    /// The store has answered a read.
    pub(crate) fn continue_read(
        &mut self,
        arrival: u64,
        results: Vec<types::Result<StoreReadResult>>,
        outcomes: CallOutcomes,
    ) {
        let Some(read) = self.writes.reads.get(&arrival) else { return };
        if is_damaged(&results) {
            let object = read.source.clone();
            if RecoveryGate::repair(self, &object, &results) {
                self.read_later(arrival);
                return;
            }
        }
        let Some(read) = self.writes.reads.get(&arrival) else { return };
        let reads = reads_of(&read.source, read.op(), false, &Candidates::new());
        let snapshot = read.open.op.snapshot;
        let mut watched = None;
        let mut outcome = Loaded::new(&reads, results, None, outcomes)
            .map_err(|error| OpFailure { error, step: None })
            .and_then(|mut loaded| {
                // What is there may have been written since the snapshot was made, or belong to other snapshots.
                let is_of_snapshot = |existing: &mut Existing| holds(&read.source, existing, snapshot);
                if snapshot != SnapshotId::HEAD
                    && !planted(Bug::SnapshotIgnored)
                    && loaded.state.existing.take_if(|there| !is_of_snapshot(there)).is_some()
                {
                    loaded.steps.clear();
                }
                let info = loaded.state.existing.as_ref().map(|existing| &existing.info);
                let version = info.map_or(types::LogVersion::ZERO, |info| info.version);
                let user_version = info.map_or(0, |info| info.user_version);
                let numbers = crate::write::Numbers { version, user_version };
                let results = plan(&read.source, read.op(), &loaded, numbers)?.results;
                watched = info.is_some_and(|info| !info.watchers.is_empty()).then_some(loaded.state);
                Ok(OpSuccess { version, user_version, results })
            });
        if read.referral.is_some() && outcome.as_ref().is_ok_and(|success| self.withdraw_referral(arrival, success)) {
            return;
        }
        if let Some((state, read)) = watched.and_then(|state| Some((state, self.writes.reads.get(&arrival)?))) {
            let (open, object) = (read.open.clone(), read.object.clone());
            if let Ok(success) = &mut outcome {
                self.view.hide_fenced_watchers(&mut success.results);
            }
            self.watch_handler().note_watchers(&object, &state);
            self.watch_handler().handle_watcher(&open, &object, &state);
        }
        if let Some(read) = self.writes.reads.get_mut(&arrival) {
            read.outcome = Some(outcome);
            read.open.stamps.prepared = self.out.now;
        }
        self.tell_watchers(arrival);
        // Others that have an answer wait for a lease, and leave when it comes.
        self.release_among([arrival]);
    }

    /// Sends a notify to the object's watchers. Its reply waits for their acknowledgements.
    fn tell_watchers(&mut self, arrival: u64) {
        let Some(read) = self.writes.reads.get(&arrival) else { return };
        let [SubOp::Notify { timeout_ms, payload }] = read.open.op.ops.as_slice() else { return };
        let Some(Ok(success)) = read.outcome.clone() else { return };
        let told = (Duration::from_millis(u64::from(*timeout_ms)), payload.clone());
        let Some(read) = self.writes.reads.remove(&arrival) else { return };
        self.end_read(&read.object);
        self.watch_handler().begin_notify(read.open, &read.object, told, success);
    }

    /// The read waits for a good copy, in its place among the operations on its object.
    pub(crate) fn read_later(&mut self, arrival: u64) {
        let Some(read) = self.writes.reads.remove(&arrival) else { return };
        let object = read.object;
        if let Some(queue) = self.writes.objects.get_mut(&object) {
            queue.reads -= 1;
            let waiting = if queue.goes_ahead(&read.open.op) { &mut queue.ahead } else { &mut queue.waiting };
            let at = waiting.iter().position(|waiting| waiting.arrival > arrival).unwrap_or(waiting.len());
            waiting.insert(at, read.open);
        }
        self.recovery.prioritize([read.source]);
        self.pump(&object);
    }

    /// Lets out what has an answer, if a lease allows it now.
    pub(crate) fn release_reads(&mut self) {
        // The usual case, after each acknowledgement of a write.
        if self.writes.reads.is_empty() && self.writes.lists.is_empty() && self.watches.is_empty() {
            return;
        }
        let answered = self.writes.reads.iter().filter(|(_, read)| read.outcome.is_some());
        self.release_among(answered.map(|(arrival, _)| *arrival).collect::<Vec<_>>());
    }

    /// The same for these reads, which have their answers or have left; and for notifications and listings.
    fn release_among(&mut self, arrivals: impl IntoIterator<Item = u64>) {
        if !self.read_lease().is_valid(self.out.now) {
            return;
        }
        for arrival in arrivals {
            let Some(read) = self.writes.reads.remove(&arrival) else { continue };
            self.count_direct_read(&read);
            let Some(outcome) = read.outcome else { continue };
            let data = outcome.iter().flat_map(|success| &success.results).filter_map(SubOpResult::bulk);
            self.writes.counters.read_ops += 1;
            self.writes.counters.read_bytes += data.map(|data| data.len() as u64).sum::<u64>();
            self.out.reply(self.view, read.open, outcome);
            self.end_read(&read.object);
        }
        self.watch_handler().release_notifies();
        self.release_lists();
    }

    /// A read of the object is over: what waits for that goes on.
    fn end_read(&mut self, object: &ObjectId) {
        if let Some(queue) = self.writes.objects.get_mut(object) {
            queue.reads -= 1;
        }
        self.pump(object);
    }
}
