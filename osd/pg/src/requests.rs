//! Answers that outlive the trimming of their log entries (docs/internals/invariants.md#at-most-once-writes), so that a
//! repeated request is answered and not carried out again.
//!
//! Invariants
//! 1. At most `max` answers are kept. Beyond that, a client with more than a third of them loses its own oldest one.
//!    Otherwise the one with the oldest version goes.
//! 2. An answer goes earlier only when its client said that it has it (`lowest_open`).
//! 3. From gate 7 on, an answer that its client has not confirmed leaves a gap (`forgotten.rs`).

mod forgotten;

use std::collections::{BTreeMap, BTreeSet};

use types::{ClientId, LogVersion, RequestId};
use wire::{ClientOp, RequestOutcome};

use self::forgotten::{Gap, Gaps};
use crate::stored::Changes;

/// Clients whose `lowest_open` is known at once. Ids are given in order and never again, so those dropped beyond it are the
/// oldest; without the figure a client's stale operation is still caught while the log or the table remembers it.
const CLIENTS_KNOWN_MAX: usize = 10_000;

/// How a PG bounds its answers.
#[derive(Debug, Clone, Copy)]
pub struct Bound {
    /// The most answers, and the most gaps.
    pub max: usize,
    /// Whether a dropped answer leaves a gap.
    pub records_gaps: bool,
}

/// The table.
#[derive(Debug, Clone, Default)]
pub struct RememberedRequests {
    outcomes: BTreeMap<RequestId, RequestOutcome>,
    /// Two groups that were merged may both have given a version.
    by_version: BTreeSet<(LogVersion, RequestId)>,
    gaps: Gaps,
    /// The oldest request that each client still waits for, as reported in this interval. Not stored.
    lowest_open: BTreeMap<ClientId, u64>,
}

impl RememberedRequests {
    /// From what was stored.
    pub fn new(mut outcomes: Vec<RequestOutcome>) -> Self {
        let gaps = Gaps::new(outcomes.iter().filter_map(Gap::decode));
        outcomes.retain(|outcome| Gap::decode(outcome).is_none());
        let by_version = outcomes.iter().map(|outcome| (outcome.version, outcome.request)).collect();
        Self {
            outcomes: outcomes.into_iter().map(|outcome| (outcome.request, outcome)).collect(),
            by_version,
            gaps,
            lowest_open: BTreeMap::new(),
        }
    }

    /// Whether the operation is a late copy, from a session of the past, of one whose answer the client has: the memory
    /// of it may be gone, so it must not be carried out. Notes what the client says of its requests.
    pub fn is_given_up(&mut self, op: &ClientOp) -> bool {
        // The reads of a copy-from change nothing, and have no client sequence numbers.
        if op.request.client.is_osd() {
            return false;
        }
        if self.has_answer(op.request) {
            return true;
        }
        self.note_lowest_open(op.request.client, op.lowest_open);
        false
    }

    /// Whether the client said that it waits for this request no longer.
    pub fn has_answer(&self, request: RequestId) -> bool {
        self.lowest_open.get(&request.client.root()).is_some_and(|lowest_open| request.sequence < *lowest_open)
    }

    /// Notes from which request on a client waits for answers.
    pub fn note_lowest_open(&mut self, client: ClientId, lowest_open: u64) {
        // A client and its children number their requests in one sequence.
        let known = self.lowest_open.entry(client.root()).or_default();
        *known = lowest_open.max(*known);
        if self.lowest_open.len() > CLIENTS_KNOWN_MAX {
            self.lowest_open.pop_first();
        }
    }

    /// Forgets what clients have reported.
    pub fn end_interval(&mut self) {
        self.lowest_open.clear();
    }

    /// The answer to this request.
    pub fn get(&self, request: RequestId) -> Option<&RequestOutcome> {
        self.outcomes.get(&request)
    }

    /// Whether a write without an answer here or in the log may have run all the same.
    #[inline]
    pub fn may_have_forgotten(&self, op: &ClientOp) -> bool {
        self.gaps.cover(op)
    }

    /// Whether the request is within the gap of its own client.
    pub fn is_in_gap(&self, request: RequestId) -> bool {
        self.gaps.contain(request)
    }

    /// All answers, by request, and then the gaps.
    pub fn to_vec(&self) -> Vec<RequestOutcome> {
        self.outcomes.values().cloned().chain(self.gaps.encode()).collect()
    }

    /// Notes all of it, for a copy that has nothing on disk yet.
    pub fn put_all(&self, changes: &mut Changes) {
        for outcome in self.outcomes.values() {
            changes.put_request(outcome);
        }
        self.gaps.encode().for_each(|gap| changes.put_request(&gap));
    }

    /// Remembers an answer, or the gap that it stands for, and keeps the table within its bound.
    pub fn insert(&mut self, outcome: RequestOutcome, bound: Bound, changes: &mut Changes) {
        if let Some(gap) = Gap::decode(&outcome) {
            return self.gaps.add(gap, bound.max, changes);
        }
        if self.outcomes.get(&outcome.request) == Some(&outcome) {
            return;
        }
        self.remove(outcome.request, changes);
        changes.put_request(&outcome);
        self.by_version.insert((outcome.version, outcome.request));
        let client = outcome.request.client;
        self.outcomes.insert(outcome.request, outcome);
        while self.outcomes.len() > bound.max {
            let Some((version, request)) = self.least_needed(client, bound.max) else { break };
            self.remove(request, changes);
            if bound.records_gaps {
                self.gaps.add(Gap::of_result(request, version), bound.max, changes);
            }
        }
    }

    /// The answer that makes room for a new one of `client`. While one request of a client waits, the client confirms
    /// none of its later ones, and those must not displace the answers that a client without a network still needs.
    fn least_needed(&self, client: ClientId, max: usize) -> Option<(LogVersion, RequestId)> {
        let bound = |sequence| RequestId { client, sequence };
        let own = self.outcomes.range(bound(0)..bound(u64::MAX));
        match own.clone().nth(max / 3) {
            Some(_) => own.map(|(request, outcome)| (outcome.version, *request)).next(),
            None => self.by_version.first().copied(),
        }
    }

    /// Forgets what the client says it has the answers of.
    pub fn forget_below(&mut self, client: ClientId, lowest_open: u64, changes: &mut Changes) {
        let bound = |sequence| RequestId { client, sequence };
        let done: Vec<RequestId> =
            self.outcomes.range(bound(0)..bound(lowest_open)).map(|(request, _)| *request).collect();
        for request in done {
            self.remove(request, changes);
        }
        self.gaps.close_below(client, lowest_open, changes);
    }

    fn remove(&mut self, request: RequestId, changes: &mut Changes) {
        if let Some(outcome) = self.outcomes.remove(&request) {
            self.by_version.remove(&(outcome.version, request));
            changes.remove_request(request);
        }
    }

    /// Panics when an invariant does not hold.
    pub fn assert_invariants(&self, max: usize) {
        assert!(self.outcomes.len() <= max, "requests.bounded: {} remembered of {max}", self.outcomes.len());
        assert_eq!(self.outcomes.len(), self.by_version.len(), "requests.indexed");
        self.gaps.assert_invariants(max);
    }
}

#[cfg(test)]
mod tests;
