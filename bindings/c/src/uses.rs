//! The calls and callbacks that still use a handle.
//!
//! All handles of a cluster share one callback thread. A function that waited for that whole thread would deadlock with
//! an unrelated callback that needs a lock of the caller, so it waits for the uses of its own handle.

use std::{collections::BTreeSet, sync::Arc};

use tokio::sync::watch;

#[derive(Default)]
struct Open {
    next: u64,
    numbers: BTreeSet<u64>,
}

#[derive(Clone, Default)]
pub(crate) struct Uses(Arc<watch::Sender<Open>>);

/// Lasts until it is dropped.
pub(crate) struct Use {
    uses: Uses,
    number: u64,
}

impl Drop for Use {
    fn drop(&mut self) {
        self.uses.0.send_if_modified(|open| open.numbers.remove(&self.number));
    }
}

impl Uses {
    pub fn begin(&self) -> Use {
        let mut number = 0;
        self.0.send_if_modified(|open| {
            number = open.next;
            open.next += 1;
            open.numbers.insert(number);
            false
        });
        Use { uses: self.clone(), number }
    }

    /// Resolves when the uses that have begun by now have ended.
    pub fn earlier_ended(&self) -> impl Future<Output = ()> + Send + use<> {
        let (uses, next) = (self.clone(), self.0.borrow().next);
        async move { uses.until(|oldest| oldest.is_none_or(|oldest| oldest >= next)).await }
    }

    pub async fn all_ended(&self) {
        self.until(|oldest| oldest.is_none()).await;
    }

    async fn until(&self, is_over: impl Fn(Option<u64>) -> bool) {
        drop(self.0.subscribe().wait_for(|open| is_over(open.numbers.first().copied())).await);
    }
}
