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

use crate::{
    location::{if_exists, loss_of},
    tasks::locked,
    writer::Writer,
};

/// Objects whose versions are remembered. The writes in flight during a return rarely replace all of them.
const OBJECTS_MAX: usize = 8;
/// How long a comparison waits, so that a PG that is down does not stop the writes to the other PGs.
const COMPARISON_TIMEOUT: Duration = Duration::from_secs(2);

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
    compared_in: Option<Incarnation>,
}

impl RecentWrites {
    pub fn note(&self, index: u64, version: u64) {
        let versions = &mut locked(&self.state).versions;
        versions.retain(|(known, _)| *known != index);
        if versions.len() == OBJECTS_MAX {
            versions.pop_front();
        }
        versions.push_back((index, version));
    }

    /// Must precede an operation that may remove the object.
    pub fn forget(&self, index: u64) {
        locked(&self.state).versions.retain(|(known, _)| *known != index);
    }

    /// Another owner of the lock may have removed the objects.
    pub fn clear(&self) {
        locked(&self.state).versions.clear();
    }

    fn needs_comparison(&self, now: Incarnation) -> bool {
        let mut state = locked(&self.state);
        if state.versions.is_empty() {
            state.compared_in = Some(now);
        }
        state.compared_in != Some(now)
    }
}

impl Writer {
    fn incarnation(&self) -> Incarnation {
        let cluster = self.session().location.cluster();
        (cluster.map().epoch(), cluster.broken_sessions())
    }

    /// Fails and ends the image if the cluster lacks a recent write. Call this before and after a change of an object.
    pub async fn check_recent_writes(&self, index: u64) -> Result<()> {
        if !self.session().recent_writes.needs_comparison(self.incarnation()) {
            return Ok(());
        }
        Box::pin(self.compare_recent_writes(index)).await
    }

    async fn compare_recent_writes(&self, index: u64) -> Result<()> {
        let (session, recent) = (self.session(), &self.session().recent_writes);
        // The timeout must not run during an outage, so this waits for the PG that the change needs anyway.
        self.stored_version(index).await;
        let _comparing = recent.comparing.lock().await;
        let now = self.incarnation();
        if !recent.needs_comparison(now) {
            return Ok(());
        }
        let written = locked(&recent.state).versions.clone();
        let compare = |(index, version): (u64, u64)| async move {
            let is_older = self.stored_version(index).await.is_some_and(|stored| stored < version);
            // This client may have removed the object meanwhile.
            is_older && locked(&recent.state).versions.contains(&(index, version))
        };
        let comparisons: FuturesUnordered<_> = written.into_iter().map(compare).collect();
        let has_lost = tokio::select! {
            has_lost = comparisons.any(std::future::ready) => has_lost,
            () = pause(COMPARISON_TIMEOUT) => false,
        };
        if has_lost {
            let error = Error::damaged(
                "the cluster has lost acknowledged writes of the image; it may have returned to an earlier state",
            );
            session.abandon(&error);
            return Err(error);
        }
        locked(&recent.state).compared_in = Some(now);
        Ok(())
    }

    /// Zero for an absent object. `None` if the reply proves nothing.
    async fn stored_version(&self, index: u64) -> Option<u64> {
        let object = self.session().location.data_object(&self.state.data, index);
        let reply = if_exists(object.operate(OpBuilder::new().stat()).await);
        // The reads of a recreated PG report their own losses.
        if loss_of(&object).is_some() {
            self.session().recent_writes.forget(index);
            return None;
        }
        match reply {
            Ok(Some(reply)) => Some(reply.user_version),
            Ok(None) => (!self.is_shared()).then_some(0),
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
