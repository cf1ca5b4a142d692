//! Ends an open image whose latest writes the cluster has lost, as after a return to a snapshot of its machine.
//!
//! Writes do not change the cluster map, so the map may not show such a return. A file system on the image would go on
//! from a state that the image does not have. A return always breaks the sessions with the OSDs or restarts the OSDs. After
//! either event, the client therefore compares the versions of the objects that it wrote last.
//!
//! A write that was in flight during the return takes effect, but is not acknowledged. The return goes unnoticed if all
//! compared objects have been overwritten with higher versions since. A missing object proves nothing on a shared image.

use std::{collections::VecDeque, sync::Mutex, time::Duration};

use client::{Epoch, Error, OpBuilder, Result};
use futures::{StreamExt, stream::FuturesUnordered};
use platform::pause;
use telemetry::clock::boot_clock_now;
use types::Time;

use crate::{
    location::{if_exists, loss_of},
    tasks::locked,
    writer::Writer,
};

/// Objects whose versions are remembered. The writes in flight during a return rarely replace all of them.
const OBJECTS_MAX: usize = 8;
/// How long a comparison waits, so that a PG that is down does not stop the writes to the other PGs.
const COMPARISON_TIMEOUT: Duration = Duration::from_secs(2);

/// How soon the objects that gave no reply are compared again, unless a write to one of them or a new map comes first.
const RETRY_AFTER: Duration = Duration::from_secs(30);

/// The epoch of the cluster map and the number of broken sessions. At least one of them changes with a return.
type Incarnation = (Epoch, u64);

/// The latest acknowledged writes under the current lock.
#[derive(Debug, Default)]
pub(crate) struct RecentWrites {
    state: Mutex<State>,
    comparing: tokio::sync::Mutex<()>,
}

#[derive(Debug, Default)]
struct State {
    /// The index and the version of each object, oldest first.
    versions: VecDeque<(u64, u64)>,
    /// The entries that the last comparison could not check. Later writes to other objects do not evict them.
    unchecked: Vec<(u64, u64)>,
    compared: Option<(Incarnation, Time)>,
}

impl State {
    fn entries(&self) -> impl Iterator<Item = &(u64, u64)> {
        self.unchecked.iter().chain(self.versions.iter().filter(|entry| !self.unchecked.contains(entry)))
    }

    fn forget(&mut self, index: u64) {
        self.versions.retain(|(known, _)| *known != index);
        self.unchecked.retain(|(known, _)| *known != index);
    }

    fn note(&mut self, index: u64, version: u64) {
        self.forget(index);
        if self.versions.len() == OBJECTS_MAX {
            self.versions.pop_front();
        }
        self.versions.push_back((index, version));
    }

    /// Whether a comparison must precede a change of this object.
    fn needs_comparison(&mut self, incarnation: Incarnation, now: impl Fn() -> Time, index: u64) -> bool {
        if self.entries().next().is_none() {
            self.compared = Some((incarnation, Time::ZERO));
        }
        let Some((_, at)) = self.compared.filter(|(compared, _)| *compared == incarnation) else { return true };
        self.unchecked.iter().any(|(known, _)| *known == index || now().since(at) >= RETRY_AFTER)
    }

    fn finish_comparison(&mut self, incarnation: Incarnation, now: Time, mut unchecked: Vec<(u64, u64)>) {
        unchecked.retain(|entry| self.entries().any(|known| known == entry));
        unchecked.truncate(OBJECTS_MAX);
        (self.unchecked, self.compared) = (unchecked, Some((incarnation, now)));
    }
}

impl RecentWrites {
    pub fn note(&self, index: u64, version: u64) {
        locked(&self.state).note(index, version);
    }

    /// Must precede an operation that may remove the object.
    pub fn forget(&self, index: u64) {
        locked(&self.state).forget(index);
    }

    /// Another owner of the lock may have removed the objects.
    pub fn clear(&self) {
        *locked(&self.state) = State::default();
    }

    fn needs_comparison(&self, incarnation: Incarnation, index: u64) -> bool {
        locked(&self.state).needs_comparison(incarnation, boot_clock_now, index)
    }
}

impl Writer {
    fn incarnation(&self) -> Incarnation {
        let cluster = self.session().location.cluster();
        (cluster.map().epoch(), cluster.broken_sessions())
    }

    /// Fails and ends the image if the cluster lacks a recent write. Call this before and after a change of an object.
    pub async fn check_recent_writes(&self, index: u64) -> Result<()> {
        if !self.session().recent_writes.needs_comparison(self.incarnation(), index) {
            return Ok(());
        }
        Box::pin(self.compare_recent_writes(index)).await
    }

    async fn compare_recent_writes(&self, index: u64) -> Result<()> {
        let (session, recent) = (self.session(), &self.session().recent_writes);
        // The timeout must not run during an outage, so this waits for the PG that the change needs anyway.
        self.is_lost(index, 0).await;
        let _comparing = recent.comparing.lock().await;
        let now = self.incarnation();
        if !recent.needs_comparison(now, index) {
            return Ok(());
        }
        let mut unchecked: Vec<(u64, u64)> = locked(&recent.state).entries().copied().collect();
        let compare = |entry: (u64, u64)| async move { (entry, self.is_lost(entry.0, entry.1).await) };
        let mut comparisons: FuturesUnordered<_> = unchecked.iter().copied().map(compare).collect();
        let find_loss = async {
            while let Some((entry, is_lost)) = comparisons.next().await {
                match is_lost {
                    // This client may have removed the object meanwhile.
                    Some(true) if locked(&recent.state).entries().any(|known| *known == entry) => return true,
                    Some(_) => unchecked.retain(|other| *other != entry),
                    None => {}
                }
            }
            false
        };
        let has_lost = tokio::select! {
            has_lost = find_loss => has_lost,
            () = pause(COMPARISON_TIMEOUT) => false,
        };
        if has_lost {
            let error = Error::damaged(
                "the cluster has lost acknowledged writes of the image; it may have returned to an earlier state",
            );
            session.abandon(&error);
            return Err(error);
        }
        locked(&recent.state).finish_comparison(now, boot_clock_now(), unchecked);
        Ok(())
    }

    /// Whether the object proves that its write with this version is lost. `None` if it cannot be read.
    async fn is_lost(&self, index: u64, version: u64) -> Option<bool> {
        let object = self.session().location.data_object(&self.state.data, index);
        let reply = if_exists(object.operate(OpBuilder::new().stat()).await);
        // The reads of a recreated PG report their own losses.
        if loss_of(&object).is_some() {
            self.session().recent_writes.forget(index);
            return Some(false);
        }
        match reply {
            Ok(Some(reply)) => Some(reply.user_version < version),
            Ok(None) => Some(!self.is_shared() && version > 0),
            Err(error) => {
                tracing::debug!(image = self.session().location.image.id, index, %error, "cannot compare an object");
                None
            }
        }
    }
}

#[cfg(test)]
#[test]
fn only_the_latest_objects_are_remembered() {
    let (recent, count) = (RecentWrites::default(), OBJECTS_MAX as u64);
    for index in (0..count).chain([0, count]) {
        recent.note(index, 1);
    }
    let kept = Vec::from_iter(locked(&recent.state).versions.iter().map(|(index, _)| *index));
    assert_eq!(kept, Vec::from_iter((2..count).chain([0, count])));
}

#[cfg(test)]
#[test]
fn an_object_that_gave_no_reply_is_remembered_and_compared_again() {
    let (mut state, incarnation) = (State::default(), (Epoch(1), 0));
    state.note(0, 7);
    assert!(state.needs_comparison(incarnation, || Time::ZERO, 1));
    state.finish_comparison(incarnation, Time::ZERO, vec![(0, 7)]);
    (1..100).for_each(|index| state.note(index, 1));
    assert_eq!(state.entries().next(), Some(&(0, 7)));
    let later = Time::ZERO + RETRY_AFTER;
    for (now, index, is_due) in [(Time::ZERO, 1, false), (Time::ZERO, 0, true), (later, 1, true)] {
        assert_eq!(state.needs_comparison(incarnation, || now, index), is_due, "object {index} at {now:?}");
    }
    state.finish_comparison(incarnation, later, Vec::new());
    assert!(!state.needs_comparison(incarnation, || later + RETRY_AFTER, 0));
}
