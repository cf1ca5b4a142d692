//! The transactions of one turn of the shard. The store gets them together, when the turn's messages are on their way.
//!
//! Handed over one by one, the first would wake the journal's thread for a group of its own, and the first to end would wake the
//! shard for one answer (decision 0137).
//!
//! Invariants
//! 1. The store gets them in the order in which they were decided, and before any read that they could change the answer of.
//! 2. The last of a turn wakes the shard when it ends, and so does any that fails. They end in order, so none stays unheard.

use osd_pg::Ticket;
use osd_state::Owner;
use store::{CommitCallback, ObjectStore};
use types::{StoreRead, Transaction};

use crate::completions::{Completion, Completions};

/// Bytes of data up to which transactions go together. More keep the device busy for so long that the first shall not wait for the last.
const TOGETHER_BYTES_MAX: usize = 512 << 10;

/// What the shard does when it has given the store what waits for it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Then {
    GoOn,
    /// Nothing, until something ends or comes.
    Wait,
}

/// Bounded by the events of a turn.
#[derive(Default)]
pub(crate) struct Postponed {
    waiting: Vec<((Owner, Ticket), Transaction)>,
}

impl Postponed {
    pub fn push(&mut self, owner: Owner, ticket: Ticket, transaction: Transaction) {
        self.waiting.push(((owner, ticket), transaction));
    }

    pub fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    /// Whether the store could answer otherwise once it has them.
    pub fn concerns(&self, read: &StoreRead) -> bool {
        let mut ops = self.waiting.iter().flat_map(|(_, transaction)| &transaction.ops);
        ops.any(|op| read.object().is_none_or(|object| object == op.object()))
    }

    /// Gives the store all of them.
    pub fn submit(&mut self, store: &dyn ObjectStore, completions: &Completions, then: Then) {
        let count = self.waiting.len();
        let bytes: usize = self.waiting.iter().map(|(_, transaction)| transaction.data_bytes()).sum();
        let go_together = count > 1 && bytes <= TOGETHER_BYTES_MAX;
        let all = (1..).zip(self.waiting.drain(..)).map(|(number, (whose, transaction))| {
            let completions = completions.clone();
            let done: CommitCallback = Box::new(move |result| {
                let is_quiet = go_together && number < count && result.is_ok();
                let completion = Completion::Commit { whose: Some(whose), result };
                if is_quiet { completions.push_quietly(completion) } else { completions.push(completion) }
            });
            (transaction, done)
        });
        if go_together {
            store.submit_together(all.collect());
        } else if count == 1 && then == Then::Wait {
            all.for_each(|(transaction, done)| store.submit_last(transaction, done));
        } else {
            all.for_each(|(transaction, done)| store.submit(transaction, done));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{
        pin::pin,
        task::{Context, Waker},
    };

    use store::MemoryStore;
    use types::{Cursor, ObjectId, ObjectName, PoolId, StoreOp};

    use super::*;

    fn object(name: &str) -> ObjectId {
        ObjectId::head(PoolId(1), 7, ObjectName::new(name))
    }

    #[test]
    fn reads_are_concerned_by_changes_of_their_objects_and_listings_by_any() {
        let meta = |name| StoreRead::Meta { object: object(name) };
        let list = StoreRead::List { begin: Cursor::Start, end: Cursor::End, objects_max: 1 };
        let mut postponed = Postponed::default();
        assert!(!postponed.concerns(&list));
        let clone = StoreOp::Clone { source: object("source"), target: object("target") };
        postponed.push(Owner::Osd, Ticket(1), Transaction::of(vec![StoreOp::Remove { object: object("gone") }, clone]));
        assert!([list, meta("gone"), meta("target")].iter().all(|read| postponed.concerns(read)));
        assert!(![meta("source"), meta("other")].iter().any(|read| postponed.concerns(read)));
    }

    #[test]
    fn the_shard_is_woken_and_hears_of_all_in_order() {
        for (count, bytes) in [(1, 1), (3, 1), (3, TOGETHER_BYTES_MAX)] {
            let (mut postponed, completions) = (Postponed::default(), Completions::default());
            let tickets: Vec<Ticket> = (0..count).map(Ticket).collect();
            for ticket in &tickets {
                let write = StoreOp::Write { object: object("a"), offset: 0, data: vec![7; bytes].into() };
                postponed.push(Owner::Osd, *ticket, Transaction::of(vec![write]));
            }
            postponed.submit(&MemoryStore::new(), &completions, Then::Wait);
            assert!(pin!(completions.arrived()).poll(&mut Context::from_waker(Waker::noop())).is_ready());
            let heard = completions.take().into_iter().map(|completion| match completion {
                Completion::Commit { whose: Some((_, ticket)), result: Ok(()) } => ticket,
                other => panic!("{other:?}"),
            });
            assert_eq!(heard.collect::<Vec<_>>(), tickets);
        }
    }
}
