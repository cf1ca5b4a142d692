//! The readable content of an image at one point: the live image or a snapshot, with its chain of parents.

use std::{
    ops::Range,
    sync::{
        Arc,
        atomic::{AtomicU8, Ordering},
    },
};

use bytes::{Bytes, BytesMut};
use client::{
    Cluster, Error, ErrorCode, Object, OpBuilder, OpSuccess, Pool, Result, SnapshotId, SubOpResult,
    classes::rbd::{Header, Parent, Pending},
};
use futures::{
    FutureExt,
    future::{BoxFuture, Either, select},
};

use crate::{
    layout::{Layout, in_memory, intersect},
    location::{Location, if_exists, unexpected_reply},
    object_map::ObjectMap,
    tasks::for_each,
};

/// Ancestors of a clone.
pub(crate) const ANCESTORS_MAX: usize = 32;
/// After this many reads in a row from the parent, the next read asks the clone and the parent at once.
const INHERITED_READS_MIN: u8 = 3;
/// A larger read takes longer to transfer than the round trip that asking at once would save.
const SPECULATIVE_BYTES_MAX: u64 = 256 << 10;

#[derive(Debug)]
pub(crate) struct View {
    pub location: Location,
    /// The data pool, reading at `at`.
    data: Pool,
    /// A snapshot, or `HEAD`.
    pub at: SnapshotId,
    pub layout: Layout,
    pub size: u64,
    pub overlap: u64,
    pub parent: Option<Arc<View>>,
    /// When the image was created. It has lost nothing before then.
    created_ms: u64,
    /// How many of the last reads in a row have found no object of the clone, up to [`INHERITED_READS_MIN`].
    inherited_reads: AtomicU8,
}

impl View {
    pub fn new(
        location: &Location,
        header: &Header,
        data: &Pool,
        parent: Option<Arc<Self>>,
        at: SnapshotId,
    ) -> Result<Self> {
        // Until a rollback is finished, the live image is read from the snapshot. This makes the rollback atomic.
        let at = match header.pending {
            Some(Pending::Rollback(snapshot)) if at == SnapshotId::HEAD => snapshot,
            _ => at,
        };
        let (size, overlap) = match at {
            SnapshotId::HEAD => (header.size, header.overlap),
            _ => header.snapshot(at).map(|snapshot| (snapshot.size, snapshot.overlap))?,
        };
        let layout = Layout { order: header.order };
        Ok(Self {
            location: location.clone(),
            data: data.at(at),
            at,
            layout,
            size,
            overlap,
            parent,
            created_ms: header.created_ms,
            inherited_reads: AtomicU8::new(0),
        })
    }

    /// Loads a parent snapshot and its ancestors. `depth` is 1 for a direct parent.
    pub fn of_parent<'a>(cluster: &'a Cluster, link: &'a Parent, depth: usize) -> BoxFuture<'a, Result<Arc<Self>>> {
        async move {
            if depth > ANCESTORS_MAX {
                let message = format!("a clone has at most {ANCESTORS_MAX} ancestors; flatten one of them first");
                return Err(Error::coded(ErrorCode::TooLarge, message));
            }
            let location = Location::find(cluster, &link.image).await?;
            let (header, _) = location.read().await?;
            let parent = match header.live_parent() {
                Some(link) => Some(Self::of_parent(cluster, link, depth + 1).await?),
                None => None,
            };
            Self::new(&location, &header, &location.data_pool(&header).await?, parent, link.snapshot).map(Arc::new)
        }
        .boxed()
    }

    /// The pools of the headers and the data, including the ancestors'.
    pub fn pools(&self) -> impl Iterator<Item = types::PoolId> {
        std::iter::successors(Some(self), |view| view.parent.as_deref())
            .flat_map(|view| [view.location.pool.id(), view.data.id()])
    }

    pub fn ancestors(&self) -> usize {
        self.parent.as_ref().map_or(0, |parent| 1 + parent.ancestors())
    }

    pub fn object(&self, index: u64) -> Object {
        self.location.data_object(&self.data, index)
    }

    /// Runs a read of a data object. Returns `None` for a hole, and fails if the object was lost with its PG.
    pub async fn inspect(&self, index: u64, read: OpBuilder) -> Result<Option<OpSuccess>> {
        let object = self.object(index);
        let reply = if_exists(object.operate(read).await)?;
        if reply.is_none()
            && let Some(loss) = self.location.cluster().map().loss_of(self.data.id(), object.name())
            && self.created_ms <= loss.recreated_ms
            && Box::pin(ObjectMap::read(&self.location.map(), &(index..index + 1))).await?.may_exist(index, self.at)
        {
            return Err(loss.error(object.name()));
        }
        Ok(reply)
    }

    /// Reads exactly the bytes of `range`.
    pub async fn read(&self, range: Range<u64>) -> Result<Bytes> {
        let length = in_memory(range.end - range.start);
        let objects = self.layout.objects(&range);
        let parts = if objects.end - objects.start == 1 {
            let data = self.read_object(objects.start, &range).await?;
            if data.len() == length {
                return Ok(data);
            }
            vec![(objects.start, data)]
        } else {
            let range = &range;
            for_each(objects, |index| async move { Ok((index, self.read_object(index, range).await?)) }).await?
        };
        let mut bytes = BytesMut::zeroed(length);
        for (index, data) in parts {
            let start = in_memory(self.layout.clip(index, &range).start - range.start);
            bytes[start..start + data.len()].copy_from_slice(&data);
        }
        Ok(bytes.freeze())
    }

    /// Reads the part of `range` that lies in one object. The result may be short; the rest is zeroes.
    async fn read_object(&self, index: u64, range: &Range<u64>) -> Result<Bytes> {
        let own = self.read_own(index, self.layout.within(index, range));
        let inherited = intersect(&self.layout.clip(index, range), &(0..self.overlap));
        if self.parent.is_none() || inherited.is_empty() {
            return Ok(own.await?.unwrap_or_default());
        }
        let streak = self.inherited_reads.load(Ordering::Relaxed);
        let is_speculative = streak == INHERITED_READS_MIN && inherited.end - inherited.start <= SPECULATIVE_BYTES_MAX;
        let parent = self.read_parent(inherited);
        // A parent never changes, so the time of its read does not matter. The clone's reply alone decides.
        let (own, parent) = if is_speculative {
            match select(own.boxed(), parent).await {
                Either::Left((own, parent)) => (own?, parent),
                Either::Right((parent, own)) => (own.await?, std::future::ready(parent).boxed()),
            }
        } else {
            (own.await?, parent)
        };
        let streak = if own.is_some() { 0 } else { INHERITED_READS_MIN.min(streak + 1) };
        self.inherited_reads.store(streak, Ordering::Relaxed);
        match own {
            Some(data) => Ok(data),
            None => parent.await,
        }
    }

    /// Reads a range of an object, ignoring the parent. `None` if the object does not exist.
    pub async fn read_own(&self, index: u64, within: Range<u64>) -> Result<Option<Bytes>> {
        let length = within.end - within.start;
        let reply = self.inspect(index, OpBuilder::new().read(within)).await?;
        let data = reply.map(|mut reply| match reply.results.pop() {
            Some(SubOpResult::Data(data)) if data.len() as u64 <= length => Ok(data),
            _ => Err(unexpected_reply()),
        });
        data.transpose()
    }

    /// Reads a range of the parent. The result is empty if there is no parent.
    pub fn read_parent(&self, range: Range<u64>) -> BoxFuture<'_, Result<Bytes>> {
        async move {
            match &self.parent {
                Some(parent) if !range.is_empty() => parent.read(range).await,
                _ => Ok(Bytes::new()),
            }
        }
        .boxed()
    }
}
