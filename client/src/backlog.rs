//! Operations for which the table has no room yet: as many as callers choose to wait.
//!
//! Invariant: `deadlines` has exactly those of `waiting` that have one.

use std::collections::{BTreeMap, BTreeSet};

use client_ops::Submission;
use types::Time;

/// By handle, which is the order in which they came.
#[derive(Debug, Default)]
pub(crate) struct Backlog {
    /// With their payload bytes.
    waiting: BTreeMap<u64, (Box<Submission>, usize)>,
    deadlines: BTreeSet<(Time, u64)>,
}

impl Backlog {
    pub fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    pub fn push(&mut self, submission: Box<Submission>, bytes: usize) {
        self.deadlines.extend(submission.deadline.map(|deadline| (deadline, submission.handle)));
        self.waiting.insert(submission.handle, (submission, bytes));
    }

    pub fn remove(&mut self, handle: u64) -> Option<Box<Submission>> {
        let (submission, _) = self.waiting.remove(&handle)?;
        if let Some(deadline) = submission.deadline {
            self.deadlines.remove(&(deadline, handle));
        }
        Some(submission)
    }

    /// The first, if there is room for its bytes. None overtakes it, or small ones would keep a large one out for ever.
    pub fn pop_if(&mut self, has_room: impl FnOnce(usize) -> bool) -> Option<Box<Submission>> {
        let (handle, _) = self.waiting.first_key_value().filter(|(_, (_, bytes))| has_room(*bytes))?;
        self.remove(*handle)
    }

    /// When the next caller stops waiting.
    pub fn deadline(&self) -> Option<Time> {
        self.deadlines.first().map(|(deadline, _)| *deadline)
    }

    /// One whose caller has waited long enough.
    pub fn pop_late(&mut self, now: Time) -> Option<Box<Submission>> {
        let (_, handle) = self.deadlines.first().filter(|(deadline, _)| *deadline <= now)?;
        self.remove(*handle)
    }
}
