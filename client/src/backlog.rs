//! Operations for which the table has no room yet: as many as callers choose to wait.
//!
//! Invariant: `deadlines` has exactly those of `waiting` that have one, and `queues` has no empty queue.

use std::collections::{BTreeMap, BTreeSet};

use client_ops::{Budget, Submission};
use types::{ClientId, Time};

/// An operation on its way into the table.
#[derive(Debug)]
pub(crate) struct Queued {
    pub client: ClientId,
    pub submission: Box<Submission>,
    pub payload_bytes: usize,
}

impl Queued {
    pub fn budget(&self) -> Budget {
        Budget::of(self.client, &self.submission.ops)
    }
}

/// By handle, which is the order in which they came.
#[derive(Debug, Default)]
pub(crate) struct Backlog {
    waiting: BTreeMap<u64, Queued>,
    queues: BTreeMap<Budget, BTreeSet<u64>>,
    deadlines: BTreeSet<(Time, u64)>,
}

impl Backlog {
    pub fn has_queue(&self, budget: Budget) -> bool {
        self.queues.contains_key(&budget)
    }

    pub fn push(&mut self, queued: Queued) {
        let handle = queued.submission.handle;
        self.deadlines.extend(queued.submission.deadline.map(|deadline| (deadline, handle)));
        self.queues.entry(queued.budget()).or_default().insert(handle);
        self.waiting.insert(handle, queued);
    }

    pub fn remove(&mut self, handle: u64) -> Option<Queued> {
        let queued = self.waiting.remove(&handle)?;
        if let Some(deadline) = queued.submission.deadline {
            self.deadlines.remove(&(deadline, handle));
        }
        let queue = self.queues.get_mut(&queued.budget()).expect("a waiting operation is in its budget's queue");
        queue.remove(&handle);
        if queue.is_empty() {
            self.queues.remove(&queued.budget());
        }
        Some(queued)
    }

    /// The first operation of a budget that has room for it. Small operations never overtake, or they would starve a
    /// large one.
    pub fn pop_if(&mut self, has_room: impl Fn(Budget, usize) -> bool) -> Option<Queued> {
        if self.waiting.is_empty() {
            return None;
        }
        let mut firsts = self.queues.iter().filter_map(|(budget, queue)| Some((*budget, *queue.first()?)));
        let (_, handle) = firsts.find(|(budget, handle)| has_room(*budget, self.waiting[handle].payload_bytes))?;
        self.remove(handle)
    }

    /// When the next caller stops waiting.
    pub fn deadline(&self) -> Option<Time> {
        self.deadlines.first().map(|(deadline, _)| *deadline)
    }

    /// One whose caller has waited long enough.
    pub fn pop_late(&mut self, now: Time) -> Option<Queued> {
        let (_, handle) = self.deadlines.first().filter(|(deadline, _)| *deadline <= now)?;
        self.remove(*handle)
    }
}
