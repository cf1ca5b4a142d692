//! Answers that outlive the trimming of their log entries (docs/internals/invariants.md#at-most-once-writes), so that a
//! repeated request is answered and not carried out again.
//!
//! Invariants
//! 1. At most `max` answers are kept; those of the oldest versions go first.
//! 2. An answer goes earlier only when its client said that it has it (`lowest_open`).

use std::collections::{BTreeMap, BTreeSet};

use types::{ClientId, LogVersion, RequestId};
use wire::{ClientOp, RequestOutcome};

use crate::stored::Changes;

/// Clients whose `lowest_open` is known at once. Ids are given in order and never again, so those dropped beyond it are the
/// oldest; without the figure a client's stale operation is still caught while the log or the table remembers it.
const CLIENTS_KNOWN_MAX: usize = 10_000;

/// The table.
#[derive(Debug, Clone, Default)]
pub struct RememberedRequests {
    outcomes: BTreeMap<RequestId, RequestOutcome>,
    /// Two groups that were merged may both have given a version.
    by_version: BTreeSet<(LogVersion, RequestId)>,
    /// The oldest request that each client still waits for, as reported in this interval. Not stored.
    lowest_open: BTreeMap<ClientId, u64>,
}

impl RememberedRequests {
    /// From what was stored.
    pub fn new(outcomes: Vec<RequestOutcome>) -> Self {
        let by_version = outcomes.iter().map(|outcome| (outcome.version, outcome.request)).collect();
        Self {
            outcomes: outcomes.into_iter().map(|outcome| (outcome.request, outcome)).collect(),
            by_version,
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

    /// All, by request.
    pub fn to_vec(&self) -> Vec<RequestOutcome> {
        self.outcomes.values().cloned().collect()
    }

    /// Notes all of it, for a copy that has nothing on disk yet.
    pub fn put_all(&self, changes: &mut Changes) {
        for outcome in self.outcomes.values() {
            changes.put_request(outcome);
        }
    }

    /// Remembers an answer; forgets the oldest ones beyond `max`.
    pub fn insert(&mut self, outcome: RequestOutcome, max: usize, changes: &mut Changes) {
        if self.outcomes.get(&outcome.request) == Some(&outcome) {
            return;
        }
        self.remove(outcome.request, changes);
        changes.put_request(&outcome);
        self.by_version.insert((outcome.version, outcome.request));
        self.outcomes.insert(outcome.request, outcome);
        while self.outcomes.len() > max {
            let Some((_, oldest)) = self.by_version.first() else { break };
            self.remove(*oldest, changes);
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
    }
}

#[cfg(test)]
mod tests {
    use types::Epoch;

    use super::*;

    fn outcome(client: u64, sequence: u64, number: u64) -> RequestOutcome {
        RequestOutcome {
            request: RequestId { client: ClientId(client), sequence },
            version: LogVersion::new(Epoch(1), number),
            user_version: number,
            failure: None,
            outputs: Vec::new(),
            failed_steps: Vec::new(),
        }
    }

    #[test]
    fn the_oldest_answers_go_when_there_are_too_many() {
        let (mut table, mut changes) = (RememberedRequests::default(), Changes::default());
        for number in 1..=5 {
            table.insert(outcome(1, number, number), 3, &mut changes);
            table.assert_invariants(3);
        }
        assert!(table.get(outcome(1, 2, 2).request).is_none());
        assert_eq!(table.get(outcome(1, 3, 3).request), Some(&outcome(1, 3, 3)));
    }

    #[test]
    fn a_client_that_has_its_answers_frees_only_its_own() {
        let (mut table, mut changes) = (RememberedRequests::default(), Changes::default());
        for number in 1..=4 {
            table.insert(outcome(number % 2, number, number), 10, &mut changes);
        }
        table.forget_below(ClientId(1), 3, &mut changes);
        let left: Vec<u64> = table.to_vec().iter().map(|outcome| outcome.version.number).collect();
        assert_eq!(left, [2, 4, 3]);
    }
}
