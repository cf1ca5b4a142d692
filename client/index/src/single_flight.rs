//! Lets one task of a handle change a leaf's structure, while the other tasks that need the change wait (decision 0600).

use std::{
    collections::{BTreeMap, btree_map::Entry},
    sync::{Mutex, MutexGuard, PoisonError},
};

use client::classes::index::LeafId;
use tokio::sync::watch;
use types::{Error, ErrorKind, Result};

/// A channel closes when its change has ended, and then holds the error for the waiting tasks.
type Running = BTreeMap<LeafId, watch::Receiver<Option<Error>>>;

#[derive(Debug, Default)]
pub(crate) struct SingleFlight(Mutex<Running>);

/// The right to change a leaf. Dropping it wakes the waiting tasks.
struct Flight<'a> {
    table: &'a SingleFlight,
    leaf: LeafId,
    failure: watch::Sender<Option<Error>>,
}

impl Drop for Flight<'_> {
    fn drop(&mut self) {
        self.table.lock().remove(&self.leaf);
    }
}

impl SingleFlight {
    /// Runs `change` and returns `true`, or waits for the running change of the leaf and returns `false`. That change
    /// may be of another kind, or may have been cancelled.
    pub async fn run(&self, leaf: LeafId, change: impl Future<Output = Result<()>>) -> Result<bool> {
        match self.begin(leaf) {
            Ok(flight) => {
                let result = change.await;
                // A waiting deletion may succeed on a full cluster.
                flight.failure.send_replace(result.clone().err().filter(|error| error.kind != ErrorKind::Full));
                result.map(|()| true)
            }
            Err(mut failure) => {
                while failure.changed().await.is_ok() {}
                failure.borrow().clone().map_or(Ok(false), Err)
            }
        }
    }

    fn begin(&self, leaf: LeafId) -> Result<Flight<'_>, watch::Receiver<Option<Error>>> {
        match self.lock().entry(leaf) {
            Entry::Occupied(running) => Err(running.get().clone()),
            Entry::Vacant(entry) => {
                let (failure, receiver) = watch::channel(None);
                entry.insert(receiver);
                Ok(Flight { table: self, leaf, failure })
            }
        }
    }

    fn lock(&self) -> MutexGuard<'_, Running> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
