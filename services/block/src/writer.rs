//! Changes of data objects under the image's lock: object map marks, copy-up, writes and discards.
//!
//! Under the shared lock, the cached object map lacks the marks of other clients, and no object is marked absent.
//!
//! None of these futures may be dropped, because the permit must outlive every operation in flight. Callers run them
//! in a task of their own or as an [`Uncancellable`](crate::tasks::Uncancellable).

use std::{collections::BTreeSet, fmt, ops::Range, sync::Arc};

use bytes::Bytes;
use client::{
    ErrorKind, OpBuilder, Result, SnapshotId,
    classes::rbd::{Change, MapChange, Mark},
};
use futures::future::join;
use tokio::sync::{OwnedRwLockReadGuard, OwnedRwLockWriteGuard};

use crate::{
    DiffOptions,
    layout::{Layout, in_memory, intersect, nonzero_runs, subtract},
    location::{call, if_exists},
    object_map::{ALL_OBJECTS, ObjectMap},
    outcomes::shows,
    ownership::Permit,
    session::{InFlight, Session, State},
    tasks::{Reporter, for_each, locked},
};

/// A copy-up skips zeroes in this many equal blocks per object, which keeps it within the limit of sub-operations.
const COPY_UP_BLOCKS: u64 = 64;
/// Ranges that one operation zeroes.
const ZEROED_RANGES_MAX: usize = 32;

/// The right to change data objects, and the state that is valid meanwhile.
pub(crate) struct Writer {
    pub state: Arc<State>,
    _shared: Option<OwnedRwLockReadGuard<()>>,
    _exclusive: Option<OwnedRwLockWriteGuard<()>>,
    permit: Permit,
    /// Makes a flush wait for this writer.
    _in_flight: Option<InFlight>,
}

impl fmt::Debug for Writer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Writer").finish_non_exhaustive()
    }
}

/// The new content of a range.
pub(crate) enum Content {
    Data(Bytes),
    Zeroes,
}

impl Writer {
    /// A writer that runs beside other writers. First finishes an interrupted resize or rollback.
    pub async fn shared(permit: Permit) -> Result<Self> {
        let guard = Arc::clone(&permit.session().quiesce).read_owned().await;
        let state = permit.session().state();
        if state.header.pending.is_none() {
            return Ok(Self { state, _shared: Some(guard), _exclusive: None, permit, _in_flight: None });
        }
        drop(guard);
        Box::pin(Self::exclusive(permit, &Reporter::SILENT)).await
    }

    /// A writer that waits for all other writers and holds new ones back. First finishes an interrupted resize or
    /// rollback.
    pub async fn exclusive(permit: Permit, reporter: &Reporter) -> Result<Self> {
        let guard = Arc::clone(&permit.session().quiesce).write_owned().await;
        let state = permit.session().refresh().await?;
        let mut writer = Self { state, _shared: None, _exclusive: Some(guard), permit, _in_flight: None };
        writer.finish_pending(reporter).await?;
        Ok(writer)
    }

    pub fn for_change(self, in_flight: InFlight) -> Self {
        Self { _in_flight: Some(in_flight), ..self }
    }

    pub fn session(&self) -> &Arc<Session> {
        self.permit.session()
    }

    /// Whether other clients may be writing too.
    pub fn is_shared(&self) -> bool {
        self.permit.is_shared()
    }

    pub fn layout(&self) -> Layout {
        self.state.head.layout
    }

    /// Changes the header. Needs an exclusive writer.
    pub async fn commit(&mut self, change: &Change) -> Result<()> {
        let session = Arc::clone(self.session());
        let outcome = session.check_write(session.location.change(change).await);
        if outcome.is_err() && session.check_open().is_err() {
            return outcome;
        }
        // Writing on with the old size or snapshot context would corrupt the image.
        self.state = session.refresh().await.inspect_err(|error| session.abandon(error))?;
        // An OSD of an earlier release runs a forgotten change again, and refuses it because of its first attempt.
        if outcome.is_err() && shows(&self.state.header, change, None)? { Ok(()) } else { outcome }
    }

    pub async fn write(&self, range: Range<u64>, content: Content) -> Result<()> {
        let objects = self.layout().objects(&range);
        if objects.end - objects.start == 1 {
            return self.write_object(objects.start, &range, &content).await;
        }
        for_each(objects, |index| self.write_object(index, &range, &content)).await.map(drop)
    }

    async fn write_object(&self, index: u64, range: &Range<u64>, content: &Content) -> Result<()> {
        let within = self.layout().within(index, range);
        let write = |operation: OpBuilder| match content {
            Content::Zeroes => operation.write_same(within.clone(), Bytes::from_static(&[0])),
            Content::Data(data) => {
                let part = self.layout().clip(index, range);
                let part = in_memory(part.start - range.start)..in_memory(part.end - range.start);
                operation.write_at(within.start, data.slice(part))
            }
        };
        let object = self.session().object_locks.of(index);
        // A partial write must not create an object that inherits data, or one that is lost while the write waits.
        let (replaces, if_existing) = (self.covers(index, range), || OpBuilder::new().assert_exists());
        {
            let _shared = object.lock.read().await;
            if self.is_writable(index) {
                let guard = if self.inherits(index) || !replaces { if_existing() } else { OpBuilder::new() };
                if self.store(index, write(guard)).await? {
                    return Ok(());
                }
            }
        }
        loop {
            let exclusive = object.lock.write().await;
            // Boxed, to keep the future of the common case small.
            let prepare = Box::pin(async {
                if !replaces && self.exists(index).await? {
                    return self.mark_changed(index, OpBuilder::new()).await.map(|()| (None, if_existing()));
                }
                if !replaces && self.inherits(index) {
                    let copy = self.prepare_first_write(index).await?;
                    let guard = if copy.is_some() { if_existing() } else { OpBuilder::new() };
                    return Ok((copy, guard));
                }
                self.prepare(index, replaces).await.map(|()| (None, OpBuilder::new()))
            });
            let is_written = match prepare.await? {
                // The write needs an existing object, so it has no effect if it overtakes the copy or the copy fails.
                (Some(copy), guard) => {
                    let both = join(self.store_copy(index, copy), self.store(index, write(guard)));
                    let (copied, is_written) = Box::pin(both).await;
                    copied.and(is_written)?
                }
                (None, guard) => {
                    let _shared = exclusive.downgrade();
                    self.store(index, write(guard)).await?
                }
            };
            if is_written {
                return Ok(());
            }
        }
    }

    /// Returns the image offset of the first mismatch, or else writes. `range` lies within one object.
    pub async fn compare_and_write(&self, range: Range<u64>, expected: Bytes, data: Bytes) -> Result<Option<u64>> {
        let index = self.layout().objects(&range).start;
        let object = self.session().object_locks.of(index);
        let _exclusive = object.lock.write().await;
        let range = &range;
        let stored = self.session().with_view(SnapshotId::HEAD, |view| async move { view.read(range.clone()).await });
        if let Some(mismatch) = stored.await?.iter().zip(&expected).position(|(stored, expected)| stored != expected) {
            return Ok(Some(range.start + mismatch as u64));
        }
        self.prepare(index, false).await?;
        self.store(index, OpBuilder::new().write_at(self.layout().within(index, range).start, data)).await?;
        Ok(None)
    }

    pub async fn discard(&self, range: Range<u64>) -> Result<()> {
        let objects = self.objects_with_data(&range, self.state.header.overlap).await?;
        for_each(objects, |index| self.discard_object(index, &range)).await.map(drop)
    }

    async fn discard_object(&self, index: u64, range: &Range<u64>) -> Result<()> {
        let object = self.session().object_locks.of(index);
        let _exclusive = object.lock.write().await;
        if self.covers(index, range) {
            return self.clear(index).await;
        }
        if self.inherits(index) {
            self.copy_up(index, self.state.header.overlap).await?;
        }
        self.shrink(index, |operation| operation.zero(self.layout().within(index, range))).await
    }

    /// Frees the aligned runs of zeroes in an object.
    pub async fn sparsify(&self, index: u64, granule: u64) -> Result<()> {
        let object = self.session().object_locks.of(index);
        let _exclusive = object.lock.write().await;
        let Some(data) = self.state.head.read_own(index, 0..self.layout().object_size()).await? else { return Ok(()) };
        let kept = nonzero_runs(&data, in_memory(granule));
        if kept.is_empty() {
            return if data.is_empty() && self.inherits(index) { Ok(()) } else { self.clear(index).await };
        }
        // Zeroing a hole would only make the object count as changed, and clone it for the newest snapshot.
        let allocated = self.state.head.allocation(index).await?.map(|found| found.data).unwrap_or_default();
        for zeroes in subtract(&allocated, &kept).chunks(ZEROED_RANGES_MAX) {
            self.shrink(index, |operation| zeroes.iter().cloned().fold(operation, OpBuilder::zero)).await?;
        }
        Ok(())
    }

    /// The objects of `range` that may exist or that may inherit data below `overlap`, in order.
    pub async fn objects_with_data(&self, range: &Range<u64>, overlap: u64) -> Result<Vec<u64>> {
        let objects = self.layout().objects(range);
        let own = if self.permit.is_shared() {
            ObjectMap::read(&self.session().location.map(), &objects).await?.existing(&objects, SnapshotId::HEAD)
        } else {
            locked(&self.session().object_map).existing(&objects, SnapshotId::HEAD)
        };
        let inherited = intersect(range, &(0..overlap));
        if inherited.is_empty() {
            return Ok(own);
        }
        let mut objects = BTreeSet::from_iter(own);
        objects.extend(self.inherited_objects(inherited).await?);
        Ok(objects.into_iter().collect())
    }

    /// The objects in which the parent may have data within `range`.
    pub async fn inherited_objects(&self, range: Range<u64>) -> Result<BTreeSet<u64>> {
        let (range, options) = (&range, &DiffOptions { whole_object: true, ..DiffOptions::default() });
        let extents = self.session().with_view(SnapshotId::HEAD, |view| async move {
            match &view.parent {
                Some(parent) => parent.allocated(range.clone(), options).await,
                None => Ok(Vec::new()),
            }
        });
        let extents = extents.await?.into_iter();
        Ok(extents.flat_map(|extent| self.layout().objects(&(extent.offset..extent.offset + extent.length))).collect())
    }

    // The methods below need the object's exclusive lock, or an exclusive writer.

    /// Makes an object ready for a write. `replaced` says that the write covers the whole object.
    async fn prepare(&self, index: u64, replaced: bool) -> Result<()> {
        if self.inherits(index) && (!replaced || self.is_needed_by_snapshots(index).await?) {
            self.copy_up(index, self.state.header.overlap).await?;
        }
        self.mark_changed(index, OpBuilder::new()).await
    }

    /// Marks an absent object of a clone for a partial write, while the parent is read. Returns the copy-up, if any.
    async fn prepare_first_write(&self, index: u64) -> Result<Option<OpBuilder>> {
        let copy = async {
            let copy = self.plan_copy(index, self.state.header.overlap).await?;
            // In generation 0, the mark of the write is also that of the copy-up.
            if copy.is_some() && self.state.header.sequence != 0 {
                self.mark(index, Mark::CopiedUp, OpBuilder::new()).await?;
            }
            Ok(copy)
        };
        let (marked, copy) = join(self.mark_changed(index, OpBuilder::new()), copy).await;
        marked.and(copy)
    }

    /// Makes a whole object read as zeroes.
    async fn clear(&self, index: u64) -> Result<()> {
        if !self.inherits(index) {
            return self.remove(index).await;
        }
        if self.is_needed_by_snapshots(index).await? {
            self.copy_up(index, self.state.header.overlap).await?;
        }
        // An absent object would show the parent's data again.
        self.mark_changed(index, freeing()).await?;
        self.apply(index, freeing().truncate(0)).await.map(drop)
    }

    pub async fn remove(&self, index: u64) -> Result<()> {
        if !self.may_exist(index) {
            return Ok(());
        }
        self.mark_changed(index, freeing()).await?;
        self.apply(index, freeing().remove()).await?;
        self.mark_removed(index).await
    }

    /// Frees part of an object, if the object exists.
    pub async fn shrink(&self, index: u64, free: impl FnOnce(OpBuilder) -> OpBuilder) -> Result<()> {
        if !self.may_exist(index) {
            return Ok(());
        }
        self.mark_changed(index, freeing()).await?;
        self.apply(index, free(freeing().assert_exists())).await.map(drop)
    }

    /// Creates an absent object with the parent's data below `overlap`, unless that data is all zeroes.
    pub async fn copy_up(&self, index: u64, overlap: u64) -> Result<()> {
        if self.exists(index).await? {
            return Ok(());
        }
        let Some(copy) = self.plan_copy(index, overlap).await? else { return Ok(()) };
        self.mark(index, Mark::CopiedUp, OpBuilder::new()).await?;
        self.store_copy(index, copy).await
    }

    /// Reads the parent, and returns the operation that creates the object. `None` if the data is all zeroes.
    async fn plan_copy(&self, index: u64, overlap: u64) -> Result<Option<OpBuilder>> {
        let session = self.session();
        let range = &self.layout().clip(index, &(0..overlap));
        let data = session.with_view(SnapshotId::HEAD, |view| async move { view.read_parent(range.clone()).await });
        let data = data.await?;
        let runs = nonzero_runs(&data, in_memory((self.layout().object_size() / COPY_UP_BLOCKS).max(4096)));
        if runs.is_empty() {
            return Ok(None);
        }
        Ok(Some(runs.into_iter().fold(OpBuilder::new().create_exclusive(), |copy, run| {
            copy.write_at(run.start, data.slice(in_memory(run.start)..in_memory(run.end)))
        })))
    }

    async fn store_copy(&self, index: u64, copy: OpBuilder) -> Result<()> {
        // Without a snapshot context, the object exists in all the clone's snapshots too.
        let (session, object) = (self.session(), self.state.head.object(index).at(SnapshotId::HEAD));
        match object.operate(copy).await {
            Err(failure) if failure.error.kind == ErrorKind::Exists => Ok(()),
            outcome => session.check_write(outcome.map(drop).map_err(Into::into)),
        }
    }

    pub async fn mark_changed(&self, index: u64, operation: OpBuilder) -> Result<()> {
        if self.is_writable(index) {
            return Ok(());
        }
        self.mark(index, Mark::Changed(self.state.header.sequence), operation).await
    }

    pub async fn mark_removed(&self, index: u64) -> Result<()> {
        if self.permit.is_shared() {
            return Ok(());
        }
        self.mark(index, Mark::Removed(self.state.header.sequence), freeing()).await
    }

    async fn mark(&self, object: u64, mark: Mark, operation: OpBuilder) -> Result<()> {
        let session = self.session();
        session
            .check_write(call(&session.location.map(), operation, "map_change", &MapChange { object, mark }).await)?;
        locked(&session.object_map).mark(object, mark);
        Ok(())
    }

    /// Stores the marks again that the object map has lost, because the cluster has returned to an earlier state. This
    /// client would go on writing those objects without a mark, and other clients would read zeroes.
    pub async fn restore_marks(&self, recent: Range<u64>) -> Result<()> {
        let (session, generation) = (self.session(), self.state.header.sequence);
        let newest = self.state.header.snapshots.iter().rfind(|snapshot| !snapshot.is_garbage());
        let since = newest.map_or(SnapshotId(0), |snapshot| snapshot.id);
        let missing = |objects: Range<u64>| async move {
            let marked = locked(&session.object_map).differing(&objects, SnapshotId(generation), SnapshotId::HEAD);
            let stored = ObjectMap::read(&session.location.map(), &objects).await?;
            let is_missing = |index: &u64| {
                !stored.has_changed(*index, since)
                    || (self.is_writable(*index) && !stored.may_exist(*index, SnapshotId::HEAD))
            };
            Ok::<_, client::Error>(Vec::from_iter(marked.into_iter().filter(is_missing)))
        };
        // A return loses the latest marks first.
        if missing(recent).await?.is_empty() {
            return Ok(());
        }
        let restore = |index| async move {
            let object = session.object_locks.of(index);
            let _exclusive = object.lock.write().await;
            self.mark(index, Mark::Changed(generation), freeing()).await
        };
        let objects = missing(ALL_OBJECTS).await?;
        tracing::warn!(
            image = session.location.image.id,
            marks = objects.len(),
            "restoring lost marks of the object map"
        );
        for_each(objects, restore).await.map(drop)
    }

    /// Runs an operation on a data object with the snapshot context. Returns false if it needs an absent object.
    pub async fn apply(&self, index: u64, operation: OpBuilder) -> Result<bool> {
        self.check_recent_writes(index).await?;
        self.session().recent_writes.forget(index);
        Ok(self.operate(index, operation).await?.is_some())
    }

    /// Applies a write of data, and remembers the object's new version.
    async fn store(&self, index: u64, write: OpBuilder) -> Result<bool> {
        self.check_recent_writes(index).await?;
        let version = self.operate(index, write).await?;
        Ok(version.inspect(|version| self.session().recent_writes.note(index, *version)).is_some())
    }

    /// Returns the object's new version.
    async fn operate(&self, index: u64, operation: OpBuilder) -> Result<Option<u64>> {
        let session = self.session();
        // A sync that returns with a snapshot of its machine's memory still counts itself as the lock's owner.
        let is_of_a_sync = session.overrides_protection && self.state.header.write_protected;
        let operation = if is_of_a_sync { operation.order_with_snapshots() } else { operation };
        let outcome = session.location.data_object(&self.state.data, index).operate(operation).await;
        let version = session.check_write(if_exists(outcome))?.map(|reply| reply.user_version);
        self.check_recent_writes(index).await.map(|()| version)
    }

    /// Whether the clone's snapshots need the parent's data before an object is replaced. A lost object stays lost there.
    async fn is_needed_by_snapshots(&self, index: u64) -> Result<bool> {
        if self.state.header.snapshots.is_empty() {
            return Ok(false);
        }
        match self.exists(index).await {
            Err(error) if error.kind == ErrorKind::Damaged => Ok(false),
            exists => exists.map(|exists| !exists),
        }
    }

    /// Fails if the object was lost with its PG.
    async fn exists(&self, index: u64) -> Result<bool> {
        Ok(self.may_exist(index) && self.state.head.inspect(index, OpBuilder::new().stat()).await?.is_some())
    }

    fn is_writable(&self, index: u64) -> bool {
        locked(&self.session().object_map).is_writable(index, self.state.header.sequence)
    }

    fn may_exist(&self, index: u64) -> bool {
        self.permit.is_shared() || locked(&self.session().object_map).may_exist(index, SnapshotId::HEAD)
    }

    fn inherits(&self, index: u64) -> bool {
        self.layout().start(index) < self.state.header.overlap
    }

    /// Whether `range` includes every byte that the image has in the object.
    fn covers(&self, index: u64, range: &Range<u64>) -> bool {
        self.layout().clip(index, range) == self.layout().clip(index, &(0..self.state.header.size))
    }
}

/// Begins an operation that frees space, and so also runs on a full cluster.
fn freeing() -> OpBuilder {
    OpBuilder::new().use_reserve()
}
