//! Keeps a handle's reads of a leaf together, so that its writes share commits.
//!
//! An OSD serves an object in the order of arrival, and a read waits for the commit of the writes before it. Reads and
//! writes that alternate thus take one commit for each write. So a write closes the group of the reads in flight, and
//! later reads are sent once that group has ended. They would have waited for it at the OSD too.

use std::{
    collections::{BTreeMap, btree_map::Entry},
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use client::classes::index::LeafId;
use tokio::sync::watch;

use crate::Transport;

/// The longest wait for a group. One of its reads may belong to a future that is not being polled.
const PATIENCE: Duration = Duration::from_millis(250);

#[derive(Debug, Default)]
struct Group {
    reads: usize,
    is_closed: bool,
    /// The channel closes when the group leaves the table.
    end: watch::Sender<()>,
}

#[derive(Debug, Default)]
pub(crate) struct ReadGroups(Mutex<BTreeMap<LeafId, Group>>);

/// A read in flight.
pub(crate) struct Member<'a> {
    table: &'a ReadGroups,
    leaf: LeafId,
    end: watch::Receiver<()>,
}

impl Drop for Member<'_> {
    fn drop(&mut self) {
        if let Entry::Occupied(mut group) = self.table.lock().entry(self.leaf)
            && self.end.has_changed().is_ok()
        {
            group.get_mut().reads -= 1;
            if group.get().reads == 0 {
                group.remove();
            }
        }
    }
}

impl ReadGroups {
    /// Notes that a write is being sent.
    pub fn close(&self, leaf: LeafId) {
        self.lock().entry(leaf).and_modify(|group| group.is_closed = true);
    }

    /// Waits until a read may be sent. Keep the result until its reply has arrived.
    pub async fn join<T: Transport>(&self, leaf: LeafId, transport: &T) -> Member<'_> {
        let closed = self.lock().get(&leaf).filter(|group| group.is_closed).map(|group| group.end.subscribe());
        if let Some(mut end) = closed {
            tokio::select! {
                biased;
                _ = end.changed() => {}
                _ = transport.back_off(PATIENCE) => {}
            }
            let mut groups = self.lock();
            if end.has_changed().is_ok() {
                groups.remove(&leaf);
            }
        }
        let mut groups = self.lock();
        let group = groups.entry(leaf).or_default();
        group.reads += 1;
        Member { table: self, leaf, end: group.end.subscribe() }
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<LeafId, Group>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
