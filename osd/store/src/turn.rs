//! The transactions that a caller has decided in one turn, given to a store so that few threads are woken
//! (docs/internals/tuning.md#batched-submission).
//!
//! Handed over one by one, the first would wake the journal's thread for a group of its own, and the first to end would wake the
//! caller for one answer.
//!
//! Invariant: the last of a turn wakes the caller when it ends, and so does any that fails. They end in order, so none stays unheard.

use types::{Result, Transaction};

use crate::object_store::{CommitCallback, ObjectStore};

/// Bytes of data up to which transactions go together. More keep the device busy for so long that the first shall not wait for the last.
const TOGETHER_BYTES_MAX: usize = 512 << 10;

/// What the caller does when it has given the store its turn.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Then {
    /// Other work.
    GoOn,
    /// Nothing, until something ends or comes.
    Wait,
}

/// Whether the end of a transaction is a reason to wake its caller.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Wake {
    /// It is.
    Now,
    /// Another one is sure to follow.
    WithTheLast,
}

/// Submits all of a turn, in order, and leaves it empty. `hear` gets the end of each with its tag, as a [`CommitCallback`] would.
pub fn submit_turn<Tag: Send + 'static>(
    store: &dyn ObjectStore,
    turn: &mut Vec<(Tag, Transaction)>,
    then: Then,
    hear: impl FnOnce(Tag, Result<()>, Wake) + Clone + Send + 'static,
) {
    let count = turn.len();
    if count == 0 {
        return;
    }
    let bytes: usize = turn.iter().map(|(_, transaction)| transaction.data_bytes()).sum();
    let go_together = bytes <= TOGETHER_BYTES_MAX;
    let all = (1..).zip(turn.drain(..)).map(|(number, (tag, transaction))| {
        let (hear, is_followed) = (hear.clone(), go_together && number < count);
        let done: CommitCallback = Box::new(move |result| {
            let wake = if is_followed && result.is_ok() { Wake::WithTheLast } else { Wake::Now };
            hear(tag, result, wake);
        });
        (transaction, done)
    });
    if go_together {
        store.submit_together(all.collect(), then);
    } else {
        all.for_each(|(transaction, done)| store.submit(transaction, done));
    }
}
