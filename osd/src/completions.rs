//! Commits and reads that have ended: from the store's threads to the worker, many with one wake-up.
//!
//! The queue holds at most one entry for each of them in flight, and the permits of sessions bound those; and what an
//! operator asks, who is answered before he asks again.

use std::{
    collections::VecDeque,
    fmt,
    sync::{Arc, Mutex, PoisonError},
};

use osd_pg::Ticket;
use osd_state::{Osd, Owner};
use tokio::sync::Notify;
use types::{Result, StoreReadResult};

/// What ended, and how.
#[derive(Debug)]
pub(crate) enum Completion {
    /// Changes are durable, or not. Nobody waits for those of the OSD's own values.
    Commit { whose: Option<(Owner, Ticket)>, result: Result<()> },
    /// Everything that was asked has an answer.
    Read { owner: Owner, ticket: Ticket, results: Vec<Result<StoreReadResult>> },
    /// Nothing ended: an operator looks at the machine, one at a time.
    Look(Look),
}

/// What is done with the machine when its thread comes by.
pub(crate) struct Look(pub Box<dyn FnOnce(&Osd) + Send>);

impl fmt::Debug for Look {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Look")
    }
}

/// The queue, shared with the store's threads.
#[derive(Debug, Clone, Default)]
pub(crate) struct Completions {
    shared: Arc<Shared>,
}

#[derive(Debug, Default)]
struct Shared {
    ended: Mutex<VecDeque<Completion>>,
    arrived: Notify,
}

impl Completions {
    /// Adds one. Called by the store, also while it holds up others: no waiting here.
    pub fn push(&self, completion: Completion) {
        self.push_quietly(completion);
        self.shared.arrived.notify_one();
    }

    /// The same without waking the worker: for one that another is sure to follow.
    pub fn push_quietly(&self, completion: Completion) {
        self.shared.ended.lock().unwrap_or_else(PoisonError::into_inner).push_back(completion);
    }

    /// Moves all that ended to the end of `taken`, in order. Both queues keep their memory.
    pub fn take(&self, taken: &mut VecDeque<Completion>) {
        taken.append(&mut self.shared.ended.lock().unwrap_or_else(PoisonError::into_inner));
    }

    /// Whether nothing ended since the last `take`.
    pub fn is_empty(&self) -> bool {
        self.shared.ended.lock().unwrap_or_else(PoisonError::into_inner).is_empty()
    }

    /// Waits until something ended since the last `take`.
    pub async fn arrived(&self) {
        self.shared.arrived.notified().await;
    }
}
