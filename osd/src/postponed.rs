//! The transactions of one turn of the worker. The store gets them together, when the turn's messages are on their way.
//!
//! Invariant: the store gets them in the order in which they were decided, and before any read that they could change the answer of.

use osd_pg::Ticket;
use osd_state::Owner;
use store::{ObjectStore, Then, Wake, submit_turn};
use types::{StoreRead, Transaction};

use crate::completions::{Completion, Completions};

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
        let completions = completions.clone();
        submit_turn(store, &mut self.waiting, then, move |whose, result, wake| {
            let completion = Completion::Commit { whose: Some(whose), result };
            match wake {
                Wake::Now => completions.push(completion),
                Wake::WithTheLast => completions.push_quietly(completion),
            }
        });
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
    fn the_worker_is_woken_and_hears_of_all_in_order() {
        for (count, bytes) in [(1, 1), (3, 1), (3, 1 << 20)] {
            let (mut postponed, completions) = (Postponed::default(), Completions::default());
            let tickets: Vec<Ticket> = (0..count).map(Ticket).collect();
            for ticket in &tickets {
                let write = StoreOp::Write { object: object("a"), offset: 0, data: vec![7; bytes].into() };
                postponed.push(Owner::Osd, *ticket, Transaction::of(vec![write]));
            }
            postponed.submit(&MemoryStore::new(), &completions, Then::Wait);
            assert!(pin!(completions.arrived()).poll(&mut Context::from_waker(Waker::noop())).is_ready());
            let mut taken = std::collections::VecDeque::new();
            completions.take(&mut taken);
            let heard = taken.into_iter().map(|completion| match completion {
                Completion::Commit { whose: Some((_, ticket)), result: Ok(()) } => ticket,
                other => panic!("{other:?}"),
            });
            assert_eq!(heard.collect::<Vec<_>>(), tickets);
        }
    }
}
