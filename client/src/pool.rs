//! One pool: where objects and listings come from.

use std::sync::Arc;

use map::PublishedMap;
use types::{ObjectName, PoolId, SnapshotId};
use wire::{OpFlags, SnapshotContext as WireContext};

use crate::{Cluster, Object, SnapshotContext, StripeLayout, Striper, submit::Submitter};

/// A handle to a pool. The handle also selects a namespace, a locator key, the snapshot to read, and the snapshot
/// context for writes.
///
/// ```
/// # testing::run(async |pool| {
/// let blue = pool.namespace("blue");
/// blue.object("x").write_full("in the blue namespace").await?;
/// assert!(pool.object("x").stat().await.is_err(), "another namespace, another object");
/// # Ok(())
/// # });
/// ```
#[derive(Debug, Clone)]
pub struct Pool {
    /// Behind one pointer: each object has a copy of its pool, and most objects live for one operation.
    view: Arc<View>,
}

/// A pool as one handle sees it.
#[derive(Debug, Clone)]
struct View {
    cluster: Cluster,
    id: PoolId,
    name: Arc<str>,
    namespace: Arc<[u8]>,
    locator: Arc<[u8]>,
    snapshot: SnapshotId,
    context: Arc<WireContext>,
    /// Added to the flags of every operation.
    flags: OpFlags,
}

impl Pool {
    pub(crate) fn new(cluster: Cluster, id: PoolId, name: &str) -> Self {
        let (snapshot, context) = (SnapshotId::HEAD, Arc::default());
        let (namespace, locator) = (Arc::default(), Arc::default());
        Self::of(View {
            cluster,
            id,
            name: name.into(),
            namespace,
            locator,
            snapshot,
            context,
            flags: OpFlags::default(),
        })
    }

    fn of(view: View) -> Self {
        Self { view: Arc::new(view) }
    }

    /// The pool ID.
    pub fn id(&self) -> PoolId {
        self.view.id
    }

    /// The name under which the pool was opened.
    pub fn name(&self) -> &str {
        &self.view.name
    }

    /// The connection that this handle uses.
    pub fn cluster(&self) -> &Cluster {
        &self.view.cluster
    }

    /// Returns a handle for another namespace. The default namespace is the empty one.
    #[must_use]
    pub fn namespace(&self, namespace: impl AsRef<[u8]>) -> Self {
        Self::of(View { namespace: namespace.as_ref().into(), ..View::clone(&self.view) })
    }

    /// Returns a handle that places objects by `key` instead of by name, so that objects with the same key share a
    /// placement group. The key is part of an object's identity: readers must use the same key. An empty key means
    /// none.
    #[must_use]
    pub fn locator_key(&self, key: impl AsRef<[u8]>) -> Self {
        Self::of(View { locator: key.as_ref().into(), ..View::clone(&self.view) })
    }

    /// Returns a read-only handle that lists and reads objects, plain or striped, as they were at a snapshot.
    #[must_use]
    pub fn at(&self, snapshot: SnapshotId) -> Self {
        Self::of(View { snapshot, ..View::clone(&self.view) })
    }

    /// Returns a handle whose writes preserve the snapshots in `context`. For pools with self-managed snapshots.
    #[must_use]
    pub fn with_snapshot_context(&self, context: &SnapshotContext) -> Self {
        Self::of(View { context: Arc::new(context.to_wire()), ..View::clone(&self.view) })
    }

    /// A handle whose every operation may use the deletion reserve; see [`OpBuilder::use_reserve`](crate::OpBuilder::use_reserve).
    #[must_use]
    pub fn using_reserve(&self) -> Self {
        Self::of(View { flags: self.view.flags.with(OpFlags::USE_RESERVE), ..View::clone(&self.view) })
    }

    /// Returns a handle whose writes may take effect twice instead of failing with an unknown outcome; see
    /// [`OpBuilder::repeat_if_forgotten`](crate::OpBuilder::repeat_if_forgotten).
    #[must_use]
    pub fn repeating_forgotten_writes(&self) -> Self {
        Self::of(View { flags: self.view.flags.with(OpFlags::REPEAT_FORGOTTEN), ..View::clone(&self.view) })
    }

    /// Returns a handle to an object, with this handle's namespace and locator key.
    pub fn object(&self, name: impl AsRef<[u8]>) -> Object {
        let (namespace, key) = (self.view.namespace.to_vec(), self.view.locator.to_vec());
        Object::new(self.clone(), ObjectName { namespace, key, name: name.as_ref().to_vec() })
    }

    /// Returns a handle to an object by its full name, which includes the namespace and the locator key.
    pub fn object_named(&self, name: ObjectName) -> Object {
        Object::new(self.clone(), name)
    }

    /// Returns a striper, which stores data larger than one object in this pool and namespace.
    pub fn striper(&self, layout: StripeLayout) -> Striper<Self> {
        Striper::new(self.clone(), layout)
    }

    pub(crate) fn namespace_bytes(&self) -> &[u8] {
        &self.view.namespace
    }

    /// The snapshot that this handle reads, or `None` if it reads the live objects.
    pub fn read_snapshot(&self) -> Option<SnapshotId> {
        (self.view.snapshot != SnapshotId::HEAD).then_some(self.view.snapshot)
    }

    /// Which snapshot is read; `HEAD` are the live objects.
    pub(crate) fn snapshot(&self) -> SnapshotId {
        self.view.snapshot
    }

    /// Which snapshots writes preserve.
    pub(crate) fn snapshot_context(&self) -> &Arc<WireContext> {
        &self.view.context
    }

    pub(crate) fn flags(&self) -> OpFlags {
        self.view.flags
    }

    pub(crate) fn submitter(&self) -> &Submitter {
        self.view.cluster.submitter()
    }

    pub(crate) fn map(&self) -> Arc<PublishedMap> {
        self.view.cluster.map()
    }
}
