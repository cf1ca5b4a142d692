//! One pool: where objects and listings come from.

use std::sync::Arc;

use map::PublishedMap;
use types::{ObjectName, PoolId, SnapshotId};
use wire::SnapshotContext as WireContext;

use crate::{Cluster, Object, SnapshotContext, StripeLayout, Striper, submit::Submitter};

/// A pool, with the namespace in which its objects are named, and which snapshots its objects are read at and preserve.
///
/// ```
/// # testing::run(async |pool| {
/// let blue = pool.namespace("blue");
/// blue.object("x").write_full("of the blue ones").await?;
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
}

impl Pool {
    pub(crate) fn new(cluster: Cluster, id: PoolId, name: &str) -> Self {
        let (snapshot, context) = (SnapshotId::HEAD, Arc::default());
        let (namespace, locator) = (Arc::default(), Arc::default());
        Self::of(View { cluster, id, name: name.into(), namespace, locator, snapshot, context })
    }

    fn of(view: View) -> Self {
        Self { view: Arc::new(view) }
    }

    /// Its number.
    pub fn id(&self) -> PoolId {
        self.view.id
    }

    /// The name by which it was opened.
    pub fn name(&self) -> &str {
        &self.view.name
    }

    /// The cluster that it is of.
    pub fn cluster(&self) -> &Cluster {
        &self.view.cluster
    }

    /// The same pool with another namespace; the empty one is the default.
    #[must_use]
    pub fn namespace(&self, namespace: impl AsRef<[u8]>) -> Self {
        Self::of(View { namespace: namespace.as_ref().into(), ..View::clone(&self.view) })
    }

    /// The same pool where objects are placed by this key instead of by their names, so that those of one key lie together. The
    /// key is a part of an object's name: who reads it must say the same. The empty one is none.
    #[must_use]
    pub fn locator_key(&self, key: impl AsRef<[u8]>) -> Self {
        Self::of(View { locator: key.as_ref().into(), ..View::clone(&self.view) })
    }

    /// The same pool as it was at a snapshot: its objects, and objects striped over them, are listed and read, not written.
    #[must_use]
    pub fn at(&self, snapshot: SnapshotId) -> Self {
        Self::of(View { snapshot, ..View::clone(&self.view) })
    }

    /// The same pool where writes preserve the snapshots of a context; for pools of self-managed snapshots.
    #[must_use]
    pub fn with_snapshot_context(&self, context: &SnapshotContext) -> Self {
        Self::of(View { context: Arc::new(context.to_wire()), ..View::clone(&self.view) })
    }

    /// An object of the namespace, placed by its name, or by the pool's locator key.
    pub fn object(&self, name: impl AsRef<[u8]>) -> Object {
        let (namespace, key) = (self.view.namespace.to_vec(), self.view.locator.to_vec());
        Object::new(self.clone(), ObjectName { namespace, key, name: name.as_ref().to_vec() })
    }

    /// An object by its full name, locator key and namespace included.
    pub fn object_named(&self, name: ObjectName) -> Object {
        Object::new(self.clone(), name)
    }

    /// Objects larger than one object, in this pool and namespace.
    pub fn striper(&self, layout: StripeLayout) -> Striper<Self> {
        Striper::new(self.clone(), layout)
    }

    pub(crate) fn namespace_bytes(&self) -> &[u8] {
        &self.view.namespace
    }

    /// The snapshot that is read; `None` for live objects.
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

    pub(crate) fn submitter(&self) -> &Submitter {
        self.view.cluster.submitter()
    }

    pub(crate) fn map(&self) -> Arc<PublishedMap> {
        self.view.cluster.map()
    }
}
