//! The changes that were submitted and are not records yet.
//!
//! Invariants
//! 1. Changes are prepared one at a time, in the order of their submission.
//! 2. Each submitted change is prepared or refused, waits in the queue, or is the one that a thread prepares now.

use std::collections::VecDeque;

use types::{Error, ObjectId};

use super::{CHANGE_COUNTERS, Change, counter_of};
use crate::{disk::prefetch::Prefetch, object_store::CommitCallback};

/// The most prefetches that wait. Beyond them, a transaction's metadata is fetched when the transaction is prepared.
const PREFETCHES_MAX: usize = 1024;

/// A change that waits to be prepared, because that needs the disk.
pub(crate) struct Submission {
    pub change: Change,
    pub done: CommitCallback,
}

/// A position in the order of submissions: the number of changes up to it.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Ticket(u64);

pub(crate) struct Intake {
    is_closing: bool,
    /// Whether the first refused transaction stops the store, because those behind it build on it.
    stops_at_refusal: bool,
    queue: VecDeque<Submission>,
    is_preparing: bool,
    submitted_count: u64,
    /// Includes the refused changes.
    prepared_count: u64,
    /// For the objects that share a counter, the last change that had to wait.
    queued_at: Box<[Ticket; CHANGE_COUNTERS]>,
    prefetches: VecDeque<Prefetch>,
}

impl Intake {
    pub fn new() -> Self {
        Self {
            is_closing: false,
            stops_at_refusal: false,
            queue: VecDeque::new(),
            is_preparing: false,
            submitted_count: 0,
            prepared_count: 0,
            queued_at: Box::new([Ticket(0); CHANGE_COUNTERS]),
            prefetches: VecDeque::new(),
        }
    }

    /// Begins an orderly end, in which no new change is taken.
    pub fn close(&mut self) {
        self.is_closing = true;
    }

    pub fn refusal(&self) -> Option<Error> {
        self.is_closing.then(|| Error::closed("the store is closing"))
    }

    pub fn stop_at_refusal(&mut self) {
        self.stops_at_refusal = true;
    }

    pub fn stops_at_refusal(&self) -> bool {
        self.stops_at_refusal
    }

    /// Whether nothing waits to be prepared, so that reads see all that was submitted.
    pub fn is_prepared(&self) -> bool {
        self.queue.is_empty() && !self.is_preparing
    }

    /// Counts a change that was prepared or refused during its submission.
    pub fn note_prepared_at_once(&mut self) {
        assert!(self.is_prepared(), "no change passes an earlier one");
        self.submitted_count += 1;
        self.prepared_count += 1;
    }

    /// The ticket that the next queued change gets.
    pub fn next_ticket(&self) -> Ticket {
        Ticket(self.submitted_count + 1)
    }

    pub fn queue(&mut self, submission: Submission) {
        let ticket = self.next_ticket();
        if let Change::Objects(transaction) = &submission.change {
            for op in &transaction.ops {
                self.queued_at[counter_of(op.object())] = ticket;
            }
        }
        self.submitted_count += 1;
        self.queue.push_back(submission);
    }

    /// Whether [`Self::begin_preparing`] would return a change.
    pub fn has_work(&self) -> bool {
        !self.queue.is_empty() && !self.is_preparing
    }

    pub fn is_preparing(&self) -> bool {
        self.is_preparing
    }

    /// Takes the oldest change, unless another thread is preparing one. The caller must call [`Self::end_preparing`].
    pub fn begin_preparing(&mut self) -> Option<Submission> {
        if !self.has_work() {
            return None;
        }
        self.is_preparing = true;
        self.queue.pop_front()
    }

    pub fn end_preparing(&mut self) {
        assert!(std::mem::take(&mut self.is_preparing), "a change was being prepared");
        self.prepared_count += 1;
        assert_eq!(self.prepared_count + self.queue.len() as u64, self.submitted_count, "each change is counted once");
    }

    /// The last submitted change that a read of this object, or of any object, must see.
    pub fn ticket_for(&self, object: Option<&ObjectId>) -> Ticket {
        object.map_or(Ticket(self.submitted_count), |object| self.queued_at[counter_of(object)])
    }

    pub fn has_prepared(&self, ticket: Ticket) -> bool {
        self.prepared_count >= ticket.0
    }

    /// The object data of the queued changes.
    pub fn queued_bytes(&self) -> usize {
        self.queue.iter().map(|submission| submission.change.data_bytes()).sum()
    }

    /// Empties the queue of a store that has stopped. The caller refuses the changes through their callbacks.
    pub fn abandon(&mut self) -> impl Iterator<Item = CommitCallback> + use<> {
        self.prepared_count += self.queue.len() as u64;
        std::mem::take(&mut self.queue).into_iter().map(|submission| submission.done)
    }

    /// Returns `false` if too many prefetches wait.
    pub fn queue_prefetch(&mut self, prefetch: Prefetch) -> bool {
        let has_room = self.prefetches.len() < PREFETCHES_MAX;
        if has_room {
            self.prefetches.push_back(prefetch);
        }
        has_room
    }

    pub fn has_prefetches(&self) -> bool {
        !self.prefetches.is_empty()
    }

    pub fn take_prefetch(&mut self) -> Option<Prefetch> {
        self.prefetches.pop_front()
    }

    #[cfg(test)]
    pub fn queued_count(&self) -> usize {
        self.queue.len()
    }
}
