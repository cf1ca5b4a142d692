//! The operations that the lock owner runs besides I/O: snapshot creation, resize, rollback, flatten and sparsify.

use std::sync::Arc;

use client::{
    Error, OpBuilder, Result, SnapshotId,
    classes::rbd::{Change, Pending, SharingChange},
};
use futures::{FutureExt, future::BoxFuture};
use platform::random_number;
use serde::{Deserialize, Serialize};

use crate::{
    features,
    object_map::{ALL_OBJECTS, ObjectMap},
    ownership::Permit,
    session::{Session, State},
    tasks::{Progress, Reporter, locked},
    writer::Writer,
};

/// Every task is idempotent, because a requester runs it again if the owner disappears.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Task {
    Snapshot(String),
    Resize { size: u64, allow_shrink: bool },
    Rollback(String),
    Flatten,
    Sparsify(u64),
    WriteProtect(bool),
    Features { names: Vec<String>, enabled: bool },
}

/// One request for a task.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Job {
    pub task: Task,
    /// A random number that stays the same across retries.
    pub token: u64,
    pub overrides_protection: bool,
}

impl Session {
    pub fn job(&self, task: Task) -> Result<Job> {
        let overrides_protection = self.overrides_protection || matches!(task, Task::WriteProtect(_));
        Ok(Job { task, token: random_number()?, overrides_protection })
    }

    /// Takes the lock and runs a task. If this future is dropped, the task stops after the objects in flight.
    pub async fn run_here(self: &Arc<Self>, job: Job, progress: Progress<'_>) -> Result<()> {
        let permit = self.permit().await?;
        let (reporter, mut reports) = Reporter::new();
        let running = self.runtime.spawn(job.run(permit, reporter));
        while reports.changed().await.is_ok() {
            let (done, total) = *reports.borrow_and_update();
            progress(done, total);
        }
        running.await.map_err(|error| Error::internal(format!("the operation failed: {error}")))?
    }
}

impl Job {
    /// The future must not be dropped.
    pub fn run(self, permit: Permit, reporter: Reporter) -> BoxFuture<'static, Result<()>> {
        async move {
            let session = Arc::clone(permit.session());
            // The monitors are asked before I/O is held back.
            let snapshot_id = match &self.task {
                Task::Snapshot(name) => self.allocate_snapshot(&*session.refresh().await?, name).await?,
                _ => None,
            };
            session.fence_silent_gateways().await?;
            let mut writer = Writer::exclusive(permit, &reporter).await?;
            writer.state.header.check_protection(self.overrides_protection)?;
            // The writer is dropped before each announcement: a dead watcher must not stall this client's I/O.
            match self.task.clone() {
                Task::Snapshot(name) => self.create_snapshot(&mut writer, name, snapshot_id).await?,
                Task::Resize { size, allow_shrink } => writer.resize(size, allow_shrink, &reporter).await?,
                Task::WriteProtect(protected) => writer.commit(&Change::WriteProtect(protected)).await?,
                Task::Features { names, enabled } => writer.update_features(&names, enabled).await?,
                Task::Rollback(name) => writer.start(&Change::BeginRollback(name), &reporter).await?,
                Task::Flatten => return flatten(&session, writer, &reporter).await,
                Task::Sparsify(granule) => return sparsify(&session, writer, granule, &reporter).await,
            }
            drop(writer);
            session.location.announce().await;
            Ok(())
        }
        .boxed()
    }

    /// Allocates a snapshot id, unless an earlier attempt of this job has created the snapshot.
    async fn allocate_snapshot(&self, state: &State, name: &str) -> Result<Option<SnapshotId>> {
        if state.header.snapshots.iter().any(|snapshot| snapshot.token == self.token) {
            return Ok(None);
        }
        state.header.check_protection(self.overrides_protection)?;
        state.header.check_new_snapshot(name)?;
        state.data.self_managed_snapshots().create().await.map(Some)
    }

    async fn create_snapshot(&self, writer: &mut Writer, name: String, id: Option<SnapshotId>) -> Result<()> {
        let id = match id {
            // A concurrent snapshot with a higher id was committed first.
            Some(id) if id.0 <= writer.state.header.sequence => self.allocate_snapshot(&writer.state, &name).await?,
            id => id,
        };
        let Some(id) = id else { return Ok(()) };
        writer.commit(&Change::AddSnapshot { id, name, token: self.token }).await?;
        locked(&writer.session().object_map).forget_snapshots(id.0);
        Ok(())
    }
}

impl Writer {
    async fn resize(&mut self, size: u64, allow_shrink: bool, reporter: &Reporter) -> Result<()> {
        let current = self.state.header.size;
        if size < current && !allow_shrink {
            return Err(Error::invalid(format!(
                "shrinking the image from {current} to {size} bytes discards data and must be allowed explicitly"
            )));
        }
        self.start(&Change::Resize(size), reporter).await
    }

    async fn update_features(&self, names: &[String], enabled: bool) -> Result<()> {
        let (session, disabled) =
            (self.session(), features::update(self.state.disabled_features.clone(), names, enabled)?);
        session.check_write(session.location.change_sharing(&SharingChange::Disable(disabled)).await)?;
        session.refresh().await.map(drop)
    }

    /// Commits a change that may leave pending work, and does that work.
    async fn start(&mut self, change: &Change, reporter: &Reporter) -> Result<()> {
        self.commit(change).await?;
        if self.state.header.pending.is_some() {
            // Other readers must switch to the new view before the data objects change.
            self.session().location.announce().await;
        }
        self.finish_pending(reporter).await
    }

    pub async fn finish_pending(&mut self, reporter: &Reporter) -> Result<()> {
        match self.state.header.pending {
            None => return Ok(()),
            Some(Pending::Trim { size, overlap }) => self.trim(size, overlap, reporter).await?,
            Some(Pending::Rollback(snapshot)) => self.roll_back(snapshot, reporter).await?,
        }
        self.commit(&Change::FinishPending).await?;
        // Other readers must return to the live objects before those are written again.
        self.session().location.announce().await;
        Ok(())
    }

    async fn trim(&self, old_size: u64, old_overlap: u64, reporter: &Reporter) -> Result<()> {
        let size = self.state.header.size;
        // A later flatten only copies up below the new overlap, so the snapshots get the rest of their data now.
        let preserved = if self.state.header.snapshots.is_empty() { 0 } else { old_overlap };
        let objects = self.objects_with_data(&(size..old_size), preserved).await?;
        let trim = |index| async move {
            let start = self.layout().start(index);
            if start.max(size) < preserved {
                self.copy_up(index, preserved).await?;
            }
            if start >= size {
                self.remove(index).await
            } else {
                self.shrink(index, |operation| operation.truncate(size - start)).await
            }
        };
        reporter.for_each(objects, trim).await
    }

    async fn roll_back(&self, snapshot: SnapshotId, reporter: &Reporter) -> Result<()> {
        let map = &ObjectMap::read(&self.session().location.map(), &ALL_OBJECTS).await?;
        let roll_back = |index| async move {
            self.mark_changed(index, OpBuilder::new()).await?;
            self.apply(index, OpBuilder::new().rollback(snapshot)).await?;
            if map.may_exist(index, snapshot) { Ok(()) } else { self.mark_removed(index).await }
        };
        reporter.for_each(map.differing(&ALL_OBJECTS, snapshot, SnapshotId::HEAD), roll_back).await
    }
}

/// Takes a permit for each object, so that I/O, snapshots and lock handovers continue meanwhile.
async fn flatten(session: &Arc<Session>, writer: Writer, reporter: &Reporter) -> Result<()> {
    let objects = writer.inherited_objects(0..writer.state.header.overlap).await?;
    drop(writer);
    let copy_up = |index| async move {
        let writer = Writer::shared(session.write_permit().await?).await?;
        let object = session.object_locks.of(index);
        let _exclusive = object.lock.write().await;
        writer.copy_up(index, writer.state.header.overlap).await
    };
    reporter.for_each(objects.into_iter().collect(), copy_up).await?;

    let mut writer = Writer::exclusive(session.permit().await?, reporter).await?;
    writer.commit(&Change::Flattened).await?;
    let parent = writer.state.header.parent.clone();
    drop(writer);
    session.location.announce().await;
    if let Some(parent) = parent {
        session.location.detach_from(&parent).await?;
        session.location.change(&Change::ForgetParent).await?;
    }
    session.refresh().await.map(drop)
}

async fn sparsify(session: &Arc<Session>, writer: Writer, granule: u64, reporter: &Reporter) -> Result<()> {
    let object_size = writer.layout().object_size();
    if !granule.is_power_of_two() || !(4096..=object_size).contains(&granule) {
        return Err(Error::invalid(format!(
            "invalid sparse size {granule}: expected a power of two from 4096 to the object size, {object_size}"
        )));
    }
    let objects = writer.objects_with_data(&(0..writer.state.header.size), 0).await?;
    drop(writer);
    let sparsify = |index| async move { Writer::shared(session.permit().await?).await?.sparsify(index, granule).await };
    reporter.for_each(objects, sparsify).await
}
