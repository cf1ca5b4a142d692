//! The backend over a real cluster.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
};

use bytes::Bytes;
use client::{
    Cluster, ClusterClock, CommandArguments, Object, OpBuilder, Pool, SnapshotContext, SnapshotId,
    mds::{FsMap, MdsEntry, Volume, VolumeId},
};
use futures::{FutureExt, StreamExt, future::BoxFuture, stream};
use mds_state::{
    Ino, OBJECT_BYTES, Timestamp, format,
    protocol::{ClientMessage, Context},
};
use replies::pool::Df;
use telemetry::clock::{boot_clock_now, wall_clock_now};
use types::{Error, ErrorKind, Release, Result, Time};

use crate::{
    backend::{Attachment, Backend, Connection, DataOperation, Subvolume},
    timestamp,
};

/// What tells apart the subvolumes that have had the same id: the highest two of its 24 bits in an inode number.
const ALIAS_BITS: [u64; 3] = [1 << 22, 2 << 22, 3 << 22];

/// The mount's connection to the cluster.
struct Parent {
    cluster: Cluster,
    /// The earlier connections, which were replaced because the cluster had returned to an earlier state.
    replaced: u64,
}

pub(crate) struct ClusterBackend {
    parent: Mutex<Parent>,
    clock: ClusterClock,
    name: String,
    root: VolumeId,
    /// An MDS has taken a child id for the id of its parent.
    avoids_child_ids: Arc<AtomicBool>,
    /// The id and the path of the volume for which this client has first used each [`Subvolume::id`].
    used: Mutex<BTreeMap<u64, (VolumeId, String)>>,
    /// Whether the client is a mirror's sync.
    is_mirror: bool,
}

impl ClusterBackend {
    /// Returns the backend with the newest file system map.
    pub async fn open(cluster: &Cluster, name: &str, is_mirror: bool) -> Result<(Arc<Self>, FsMap)> {
        let map = FsMap::of(cluster.refresh_map().await?.map())?;
        let root = map.file_system(name)?.root;
        let clock = cluster.clock().await.unwrap_or_else(|error| {
            tracing::warn!(%error, "cannot read the cluster time; files get the time of this host");
            ClusterClock::local()
        });
        let (avoids_child_ids, used) = Default::default();
        let parent = Mutex::new(Parent { cluster: cluster.clone(), replaced: 0 });
        let backend = Self { parent, clock, name: name.to_owned(), root, avoids_child_ids, used, is_mirror };
        Ok((Arc::new(backend), map))
    }

    fn parent(&self) -> MutexGuard<'_, Parent> {
        self.parent.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The mount's connection, or a new one if the cluster no longer knows it.
    async fn cluster(&self) -> Result<Cluster> {
        let cluster = self.parent().cluster.clone();
        if !cluster.has_other_history() {
            return Ok(cluster);
        }
        let (cluster, mut parent) = (cluster.connect_again().await?, self.parent());
        if parent.cluster.has_other_history() {
            *parent = Parent { cluster, replaced: parent.replaced + 1 };
        }
        Ok(parent.cluster.clone())
    }

    fn used(&self) -> MutexGuard<'_, BTreeMap<u64, (VolumeId, String)>> {
        self.used.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Uses the number for this volume, unless it stands for another one. Monitors that have returned to an earlier
    /// state give the id of a subvolume to the next new one, which the handles of the lost one must not reach.
    fn reserve(&self, number: u64, volume: &Volume) -> bool {
        let identity = (volume.id, volume.path());
        *self.used().entry(number).or_insert_with(|| identity.clone()) == identity
    }

    /// The volume's id, or an alias if this client has used that id for a lost subvolume.
    fn number_of(&self, volume: &Volume) -> u64 {
        let id = volume.id.0;
        let is_taken = self.used().get(&id).is_some_and(|(used, path)| *used != volume.id || *path != volume.path());
        let aliases = ALIAS_BITS.into_iter().filter(|_| is_taken);
        aliases.map(|bits| id ^ bits).find(|alias| self.reserve(*alias, volume)).unwrap_or(id)
    }

    /// A handle without timeouts: a write that timed out could still take effect after its lease was returned.
    async fn new_client(&self) -> Result<Cluster> {
        let cluster = self.cluster().await?;
        if self.avoids_child_ids.load(Ordering::Relaxed) || !cluster.map().daemons_support(Release::FOURTH) {
            return cluster.connect_without_timeout().await;
        }
        let (parent, id) = (cluster.with_timeouts(None, None), cluster.client_id().root());
        if parent.refresh_map().await?.map().is_blocklisted(id) {
            return Err(Error::denied(format!("{id} is blocklisted, and with it all its volumes")));
        }
        parent.child().await
    }
}

impl Backend for ClusterBackend {
    fn now(&self) -> Time {
        boot_clock_now()
    }

    fn wall(&self) -> Timestamp {
        timestamp(wall_clock_now()).corrected(self.clock.now())
    }

    fn root_volume(&self) -> u64 {
        self.root.0
    }

    fn subvolumes(&self, refresh: bool) -> BoxFuture<'_, Result<Vec<Subvolume>>> {
        async move {
            let cluster = self.cluster().await?;
            let map = if refresh { cluster.refresh_map().await? } else { cluster.map() };
            let map = FsMap::of(map.map())?;
            let existing = map.volumes_of(&self.name).filter(|volume| !volume.is_removed);
            let mut subvolumes: Vec<Subvolume> = existing
                .filter_map(|volume| Some(Subvolume { name: volume.subvolume.clone()?, id: self.number_of(volume) }))
                .collect();
            subvolumes.sort_by_key(|subvolume| subvolume.id);
            Ok(subvolumes)
        }
        .boxed()
    }

    fn id_in_map(&self, volume: u64) -> u64 {
        self.used().get(&volume).map_or(volume, |(id, _)| id.0)
    }

    fn identity(&self, volume: u64) -> String {
        let cluster = self.parent().cluster.map().map().cluster;
        format!("{cluster} {} {}", self.root.0, self.used().get(&volume).map_or("", |(_, path)| path.as_str()))
    }

    fn defers_metadata(&self, volume: u64) -> Result<bool> {
        let map = self.parent().cluster.map();
        let entry = FsMap::of(map.map())?.volumes.remove(&VolumeId(volume));
        entry.map_or(Ok(false), |entry| entry.defers_metadata(map.map()))
    }

    fn reverts(&self) -> u64 {
        let parent = self.parent();
        parent.replaced + u64::from(parent.cluster.has_other_history())
    }

    fn attach(&self, number: u64) -> BoxFuture<'_, Result<Arc<dyn Attachment>>> {
        async move {
            let cluster = self.new_client().await?;
            let (map, volume) = (cluster.map(), VolumeId(self.id_in_map(number)));
            let entry = FsMap::of(map.map())?.volumes.remove(&volume);
            let is_meant = |entry: &Volume| entry.file_system == self.name && self.reserve(number, entry);
            let entry = entry.filter(is_meant).ok_or_else(|| gone(volume))?;
            let pool = map.map().pools.get(&entry.data_pool).ok_or_else(|| gone(volume))?;
            // Each write is idempotent, and its grant excludes other writers of those bytes until it has returned.
            let pool = cluster.pool(&pool.name).await?.namespace(entry.namespace()).repeating_forgotten_writes();
            let (avoids_child_ids, is_mirror) = (Arc::clone(&self.avoids_child_ids), self.is_mirror);
            Ok(Arc::new(VolumeAttachment { volume, pool, avoids_child_ids, is_mirror }) as Arc<dyn Attachment>)
        }
        .boxed()
    }
}

fn gone(volume: VolumeId) -> Error {
    Error::not_found(format!("file system volume {volume} no longer exists"))
}

fn owner_of(map: Result<FsMap>, volume: VolumeId) -> Result<Option<MdsEntry>> {
    let map = map?;
    let entry = map.volumes.get(&volume).filter(|entry| !entry.is_removed).ok_or_else(|| gone(volume))?;
    Ok(map.owner(entry).cloned())
}

struct VolumeAttachment {
    volume: VolumeId,
    /// The data pool, in the volume's namespace.
    pool: Pool,
    avoids_child_ids: Arc<AtomicBool>,
    is_mirror: bool,
}

impl VolumeAttachment {
    async fn open(&self) -> Result<Connection> {
        let (cluster, volume) = (self.pool.cluster().clone(), self.volume);
        let map = cluster.wait_for(|map| !matches!(owner_of(FsMap::of(map), volume), Ok(None))).await?;
        let owner = owner_of(FsMap::of(map.map()), volume)?.ok_or_else(|| gone(volume))?;
        let ticket = cluster.mds_ticket().await?;
        let (follower, client) = (cluster.clone(), owner.client);
        let mut replaced = Box::pin(async move {
            let is_owner = move |map| matches!(owner_of(map, volume), Ok(Some(owner)) if owner.client == client);
            drop(follower.wait_for(|map| !is_owner(FsMap::of(map))).await);
        });
        let (sender, receiver) = tokio::select! {
            // Whatever an MDS or a stranger at its address replies, another attempt may succeed.
            halves = cluster.connect_mds(&owner, ticket) => halves.map_err(|error| Error::retry(error.message))?,
            () = &mut replaced => return Err(Error::retry("the volume has another owner")),
        };
        let messages = stream::unfold(receiver, |mut receiver| async move {
            let message = format::decode(&receiver.next().await?);
            let message = message.inspect_err(|error| tracing::error!(%error, "cannot decode a message of the MDS"));
            Some((message.ok()?, receiver))
        });
        Ok(Connection {
            sender: Arc::new(move |message: &ClientMessage| sender.send(format::encode(message).into())),
            receiver: messages.take_until(replaced).boxed(),
        })
    }

    /// Returns `None` if the operation needs an object that does not exist. A write begins with `guard`.
    async fn run(
        &self,
        barrier: u32,
        object: &Object,
        guard: OpBuilder,
        operation: &DataOperation,
    ) -> Result<Option<Bytes>> {
        let cluster = self.pool.cluster();
        if cluster.epoch_barrier().0 < barrier {
            cluster.set_epoch_barrier(client::Epoch(barrier)).await?;
        }
        // A sync that returns with a snapshot of its machine's memory still uses its grants.
        let guard = if self.is_mirror { guard.order_with_snapshots() } else { guard };
        match perform(object, guard, operation).await {
            Err(error) if error.kind == ErrorKind::NotFound && error.code().is_none() => Ok(None),
            result => result.map(Some),
        }
    }
}

async fn perform(object: &Object, guard: OpBuilder, operation: &DataOperation) -> Result<Bytes> {
    let preserving = |context: &Context| -> Result<OpBuilder> {
        let snapshots = context.snapshots.iter().map(|&id| SnapshotId(id));
        Ok(guard.full_try().snapshot_context(&SnapshotContext::new(SnapshotId(context.newest), snapshots)?))
    };
    let operation = match operation {
        DataOperation::Read(range, 0) => return object.read(range.clone()).await,
        DataOperation::Read(range, snapshot) => return object.at(SnapshotId(*snapshot)).read(range.clone()).await,
        DataOperation::Write(parts, context) => parts
            .iter()
            .fold(preserving(context)?, |operation, (offset, data)| operation.write_at(*offset, data.clone())),
        DataOperation::Zero(range, context) if *range == (0..OBJECT_BYTES) => preserving(context)?.remove(),
        DataOperation::Zero(range, context) => preserving(context)?.assert_exists().zero(range.clone()),
    };
    object.operate(operation).await.map(|_| Bytes::new()).map_err(|failure| failure.error)
}

impl Attachment for VolumeAttachment {
    fn client(&self) -> u64 {
        self.pool.cluster().client_id().0
    }

    fn has_release_4(&self) -> bool {
        self.pool.cluster().map().map().daemons_support(Release::FOURTH)
    }

    fn has_release_5(&self) -> bool {
        self.pool.cluster().map().map().daemons_support(Release::FIFTH)
    }

    fn has_release_7(&self) -> bool {
        self.pool.cluster().map().map().daemons_support(Release::SEVENTH)
    }

    fn give_up_child_ids(&self) -> bool {
        let id = self.pool.cluster().client_id();
        self.avoids_child_ids.fetch_or(id != id.root(), Ordering::Relaxed);
        id != id.root()
    }

    fn connect(&self) -> BoxFuture<'_, Result<Connection>> {
        self.open().boxed()
    }

    fn data(&self, barrier: u32, ino: Ino, index: u64, operation: DataOperation) -> BoxFuture<'_, Result<Bytes>> {
        async move {
            let object = self.pool.object(format::object_name(ino, index));
            Ok(self.run(barrier, &object, OpBuilder::new(), &operation).await?.unwrap_or_default())
        }
        .boxed()
    }

    fn stored_data(
        &self,
        barrier: u32,
        ino: Ino,
        index: u64,
        operation: DataOperation,
        created: Timestamp,
    ) -> BoxFuture<'_, Result<Bytes>> {
        async move {
            let object = self.pool.object(format::object_name(ino, index));
            // The map is consulted afterwards, because a write may wait for a PG that is then recreated.
            if let Some(data) = self.run(barrier, &object, OpBuilder::new().assert_exists(), &operation).await? {
                return Ok(data);
            }
            let loss = self.pool.cluster().map().loss_of(self.pool.id(), object.name());
            match loss.filter(|loss| created.milliseconds() <= loss.recreated_ms) {
                Some(loss) => Err(loss.error(object.name())),
                None if matches!(operation, DataOperation::Write(..)) => {
                    self.data(barrier, ino, index, operation).await
                }
                None => Ok(Bytes::new()),
            }
        }
        .boxed()
    }

    fn is_snapshot_removed(&self, data_snapshot: u64) -> BoxFuture<'_, Result<bool>> {
        async move {
            let map = self.pool.cluster().refresh_map().await?;
            let pool = map.pools.get(&self.pool.id()).ok_or_else(|| gone(self.volume))?;
            map.is_snapshot_removed(pool, SnapshotId(data_snapshot))
        }
        .boxed()
    }

    fn has_quota(&self) -> bool {
        let map = self.pool.cluster().map();
        map.map().pools.get(&self.pool.id()).is_some_and(|pool| pool.quota_bytes > 0 || pool.quota_objects > 0)
    }

    fn space(&self) -> BoxFuture<'_, Result<(u64, u64)>> {
        async move {
            let usage: Df = self.pool.cluster().command_as("df", CommandArguments::new()).await?;
            let stats = usage.pool(self.pool.id().0).ok_or_else(|| gone(self.volume))?;
            Ok((stats.stored, stats.writable_bytes()))
        }
        .boxed()
    }
}
