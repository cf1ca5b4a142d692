//! A mounted file system: its volumes, its open files, and the directories that the client makes up.

use std::{
    collections::BTreeMap,
    fmt,
    ops::RangeInclusive,
    sync::{
        Arc, Mutex, MutexGuard, OnceLock, PoisonError,
        atomic::{AtomicBool, Ordering},
        mpsc,
    },
    thread,
    time::Duration,
};

use client::Cluster;
use mds_state::{
    Credentials, Errno, FileKind, INO_BITS, Inode, NAME_BYTES_MAX, ROOT, SNAPSHOT_DIRECTORY_NAME, Timestamp,
    check_name,
    protocol::{Identity, Operation, Outcome, SnapshotInfo},
};
use types::Error;

use crate::{
    Handle, InodeId, PreloadedSnapshot, Result, StatFs,
    backend::Backend,
    cluster::ClusterBackend,
    kernel::KernelCache,
    volume::{Source, Volume},
};

/// The root directory of the root volume.
pub(crate) const TOP: InodeId = InodeId::live(ROOT);
/// `/volumes`, which exists only in the client. The MDS never uses this inode number.
pub(crate) const SUBVOLUMES: InodeId = InodeId::live(2);
/// Invalidations that wait for the hook. The kernel also notices a changed modification time, so more are dropped.
const INVALIDATIONS_MAX: usize = 16_384;
/// The free inodes that `statfs` reports. There is no limit but space.
const FREE_FILES: u64 = 1 << 31;

/// The default and the limits of [`MountOptions::cache_bytes`]. The most stays within the leases of one session.
const CACHE_BYTES: u64 = 128 << 20;
const CACHE_BYTES_RANGE: RangeInclusive<u64> = 1 << 20..=768 << 20;

/// What to mount, and how.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct MountOptions {
    /// The directory that becomes the root, such as `/projects` or `/volumes/NAME`. Empty means `/`.
    pub path: String,
    /// Every change fails with `EROFS`.
    pub read_only: bool,
    /// Decides whether a new session may be used.
    pub admission: Option<crate::Admission>,
    /// Names the sessions, in at most 255 bytes. If they crash or [retire](FileSystem::retire), their locks are kept
    /// for a mount of the same entity and name. Needs release 4.
    pub session_name: String,
    /// Ends the sessions of this entity that have this name, and lets this mount take their locks for 100 seconds.
    pub predecessor: String,
    /// How long the locks of a named session wait for a successor: 100 to 300 seconds. Zero releases them.
    pub lock_retention: Duration,
    /// Creations, removals, attribute changes and the `close` of a new file may return before they are durable, and with
    /// release 5 also renames and xattrs. Other clients still see them at once. See [`FileSystem::sync_directory`].
    /// Needs release 4.
    pub defers_metadata: bool,
    /// The memory for the cached metadata and data of each volume: 1 to 768 MiB, and 128 MiB by default.
    pub cache_bytes: Option<u64>,
    /// A second name for each directory's `.snap`. It hides the entries that have this name.
    pub snapshot_directory: Option<String>,
}

/// What the volumes of a mount know about the program that uses them.
#[derive(Default)]
pub(crate) struct FrontEnd {
    pub admission: Option<crate::Admission>,
    pub identity: Identity,
    defers_metadata: bool,
    /// The mounted volume, if it has the setting `nowsync`.
    deferring_volume: Option<u64>,
    inherits_deferral: AtomicBool,
    cache_bytes: Option<u64>,
    pub kernel: OnceLock<Arc<dyn KernelCache>>,
    invalidations: OnceLock<mpsc::SyncSender<InodeId>>,
}

impl FrontEnd {
    /// For a session that opens no files.
    pub fn named(name: &str) -> Self {
        Self { identity: Identity { name: name.to_owned(), ..Identity::default() }, ..Self::default() }
    }

    /// Whether changes of the volume are deferred now.
    pub fn defers(&self, volume: u64) -> bool {
        self.defers_metadata || (self.may_defer(volume) && self.inherits_deferral.load(Ordering::SeqCst))
    }

    /// Whether changes of the volume can be deferred at any time in the life of the mount.
    pub fn may_defer(&self, volume: u64) -> bool {
        self.defers_metadata || self.deferring_volume == Some(volume)
    }

    pub fn cache_bytes(&self) -> u64 {
        self.cache_bytes.unwrap_or(CACHE_BYTES)
    }

    /// Queues a call of the hook of [`FileSystem::set_invalidator`].
    pub fn report_lost_lease(&self, id: InodeId) {
        if self.invalidations.get().is_some_and(|queue| queue.try_send(id).is_err()) {
            tracing::warn!(?id, "the invalidation hook is too slow; dropped a call");
        }
    }
}

/// A mounted file system. Clones share the mount, and any of its futures may be dropped.
///
/// Calls wait while no MDS or OSD is available. Changes of metadata are durable when their call returns; written data
/// is durable after [`flush`](Self::flush), [`fsync`](Self::fsync) or [`close`](Self::close). Call
/// [`unmount`](Self::unmount) at the end: dropping the last clone discards buffered data, like a crash.
#[derive(Clone)]
pub struct FileSystem {
    pub(crate) mount: Arc<Mount>,
    root: InodeId,
}

impl fmt::Debug for FileSystem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FileSystem").field("root", &self.root).finish_non_exhaustive()
    }
}

pub(crate) struct Mount {
    pub backend: Arc<dyn Backend>,
    is_read_only: bool,
    snapshot_directory: Option<String>,
    pub front_end: Arc<FrontEnd>,
    tables: Mutex<Tables>,
}

#[derive(Default)]
pub(crate) struct Tables {
    /// By the upper bits of their inode numbers.
    pub volumes: BTreeMap<u64, Arc<Volume>>,
    pub files: BTreeMap<Handle, Arc<OpenFile>>,
    is_unmounted: bool,
}

pub(crate) struct OpenFile {
    pub volume: Arc<Volume>,
    pub id: InodeId,
    pub source: Source,
    pub flags: i32,
    pub caller: Credentials,
}

impl Mount {
    /// Whether a name in a live directory stands for its snapshot directory.
    pub fn names_snapshots(&self, name: &[u8]) -> bool {
        name == SNAPSHOT_DIRECTORY_NAME || self.snapshot_directory.as_ref().is_some_and(|own| own.as_bytes() == name)
    }

    pub fn tables(&self) -> MutexGuard<'_, Tables> {
        self.tables.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Mount {
    fn drop(&mut self) {
        for volume in self.tables().volumes.values() {
            volume.fail(Errno::ENOTCONN, Error::closed("the file system is not mounted"));
        }
    }
}

/// The root directory of a subvolume.
pub(crate) fn subvolume_root(id: u64) -> Result<InodeId> {
    if id >> (u64::BITS - INO_BITS) == 0 { Ok(InodeId::live(id << INO_BITS | ROOT)) } else { Err(Errno::ERANGE) }
}

impl FileSystem {
    /// Mounts a file system. Each volume in use gets a child id of `cluster`. Waits until the volume has an active MDS.
    ///
    /// # Errors
    /// `NotFound` if the file system or the path does not exist; `Denied` without a capability for the path's volume.
    pub async fn mount(cluster: &Cluster, name: &str, options: MountOptions) -> client::Result<Self> {
        let (backend, map) = ClusterBackend::open(cluster, name, options.session_name == crate::MIRROR_SESSION).await?;
        if options.defers_metadata && !cluster.map().daemons_support(types::Release::FOURTH) {
            return Err(Error::invalid("deferred metadata needs `require_osd_release` 4"));
        }
        let path = format!("/{}", options.path.trim_start_matches('/'));
        let (volume, rest) = map.resolve(name, &path)?;
        let subvolume = volume.subvolume.as_ref().map(|_| volume.id.0);
        let mounted = Self::mount_on(backend, subvolume, MountOptions { path: rest.to_owned(), ..options }).await;
        mounted.map_err(|error| error.context(format_args!("mount `{path}` of file system `{name}`")))
    }

    /// Mounts a path of one volume of any backend.
    #[doc(hidden)]
    pub async fn mount_on(
        backend: Arc<dyn Backend>,
        subvolume: Option<u64>,
        options: MountOptions,
    ) -> client::Result<Self> {
        let MountOptions { session_name: name, predecessor, defers_metadata, cache_bytes, snapshot_directory, .. } =
            options;
        let is_invalid = |name: &&str| check_name(name.as_bytes()).is_err() || matches!(*name, "." | "..");
        if let Some(invalid) = snapshot_directory.as_deref().filter(is_invalid) {
            return Err(Error::invalid(format!("invalid snapshot directory `{invalid}`: expected a file name")));
        }
        if let Some(bytes) = cache_bytes.filter(|bytes| !CACHE_BYTES_RANGE.contains(bytes)) {
            return Err(Error::invalid(format!("invalid cache size `{bytes}`: expected 1 MiB to 768 MiB")));
        }
        if let Some(long) = [&name, &predecessor].into_iter().find(|name| name.len() > NAME_BYTES_MAX) {
            return Err(Error::invalid(format!(
                "invalid session name `{long}`: expected at most {NAME_BYTES_MAX} bytes"
            )));
        }
        let retention_ms = u64::try_from(options.lock_retention.as_millis()).unwrap_or(u64::MAX);
        let volume = subvolume.unwrap_or_else(|| backend.root_volume());
        let front_end = FrontEnd {
            deferring_volume: backend.defers_metadata(volume)?.then_some(volume),
            identity: Identity { name, predecessor, retention_ms },
            defers_metadata,
            cache_bytes,
            ..FrontEnd::default()
        };
        let front_end = FrontEnd { admission: options.admission, ..front_end };
        let (front_end, tables) = (Arc::new(front_end), Mutex::default());
        let mount = Arc::new(Mount { backend, is_read_only: options.read_only, snapshot_directory, front_end, tables });
        let whole = Self { mount, root: subvolume.map_or(Ok(TOP), subvolume_root)? };
        whole.volume(whole.root)?.await_session().await?;
        let errno =
            match whole.walk(whole.root, format!("/{}", options.path).as_bytes(), true, &Credentials::root()).await {
                Ok(root) if root.kind == FileKind::Directory => return Ok(Self { root: root.id, ..whole }),
                Ok(_) => Errno::ENOTDIR,
                Err(errno) => errno,
            };
        whole.unmount().await?;
        Err(errno.into())
    }

    /// Writes all buffered data and ends the sessions. Later calls fail with `ENOTCONN`.
    pub async fn unmount(&self) -> Result<()> {
        let volumes = {
            let mut tables = self.mount.tables();
            tables.is_unmounted = true;
            tables.volumes.values().cloned().collect::<Vec<_>>()
        };
        futures::future::join_all(volumes.iter().map(Volume::close)).await.into_iter().collect()
    }

    /// Unmounts, and leaves the locks to a successor if the mount has a [name](MountOptions::session_name).
    pub async fn retire(&self) -> Result<()> {
        self.mount.tables().volumes.values().for_each(|volume| volume.keep_locks());
        self.unmount().await
    }

    /// Whether the mount has [`MountOptions::defers_metadata`], or has inherited the setting of its volume.
    #[doc(hidden)]
    pub fn defers_metadata(&self) -> bool {
        let front_end = &self.mount.front_end;
        front_end.defers_metadata || front_end.deferring_volume.is_some_and(|volume| front_end.defers(volume))
    }

    /// Whether the mounted volume had the setting `nowsync` when it was mounted.
    #[doc(hidden)]
    pub fn volume_defers_metadata(&self) -> bool {
        self.mount.front_end.deferring_volume.is_some()
    }

    /// Starts or stops to follow the mounted volume's setting `nowsync`. A front end may follow it only if `syncfs` and
    /// `umount` reach the front end. Stopping makes nothing durable.
    #[doc(hidden)]
    pub fn inherit_deferral(&self, inherits: bool) {
        self.mount.front_end.inherits_deferral.store(inherits, Ordering::SeqCst);
    }

    /// The root directory of the mount.
    pub fn root(&self) -> InodeId {
        self.root
    }

    /// Sets the function that is called after the lease on a regular file is lost, so that a front end can drop the
    /// file's pages from the kernel's cache. It runs on a thread of its own, and nothing waits for it. Only the first
    /// call has an effect.
    pub fn set_invalidator(&self, hook: impl Fn(InodeId) + Send + 'static) {
        let (sender, receiver) = mpsc::sync_channel(INVALIDATIONS_MAX);
        if self.mount.front_end.invalidations.set(sender).is_ok()
            && let Err(error) =
                thread::Builder::new().name("invalidate".into()).spawn(|| receiver.into_iter().for_each(hook))
        {
            tracing::error!(%error, "cannot start the thread that invalidates the kernel's cache");
        }
    }

    /// Makes everything durable that was written through this mount. Reports each failed write once, even if a handle
    /// has reported it too.
    pub async fn sync(&self) -> Result<()> {
        let volumes: Vec<_> = self.mount.tables().volumes.values().cloned().collect();
        futures::future::join_all(volumes.iter().map(Volume::sync_all)).await.into_iter().collect()
    }

    /// Makes the [deferred](MountOptions::defers_metadata) changes and the closed files of the directory's volume
    /// durable. Reports once that any of them was lost, and once more for each directory above a lost change.
    pub async fn sync_directory(&self, id: InodeId) -> Result<()> {
        if !self.mount.front_end.defers_metadata && !self.volume_defers_metadata() {
            return Ok(());
        }
        let mut result = self.volume(id)?.sync_deferred(Some(id.number())).await;
        if id == self.root {
            let volumes: Vec<_> = self.mount.tables().volumes.values().cloned().collect();
            for volume in volumes {
                result = result.and(volume.sync_deferred(None).await);
            }
        }
        result
    }

    /// Reports the capacity of the inode's volume: its quota if it has one, and else the space of the data pool.
    pub async fn statfs(&self, id: InodeId) -> Result<StatFs> {
        self.statfs_with_unused(id).await.map(|(space, _)| space)
    }

    /// Also returns the unused bytes, for `f_bfree`. They exceed the free bytes if the pool has less than the quota.
    pub async fn statfs_with_unused(&self, id: InodeId) -> Result<(StatFs, u64)> {
        let volume = self.volume(id)?;
        let Outcome::Status(status) = volume.ask(0, Operation::Status).await?.outcome else { return Err(Errno::EIO) };
        let (stored, available) = volume.attachment().await?.space().await.map_err(|error| Errno::from(&error))?;
        let (total_bytes, unused) = match status.quota_bytes {
            0 => (stored.saturating_add(available), available),
            quota => (quota, quota.saturating_sub(status.bytes)),
        };
        let (free_bytes, files) = (unused.min(available), status.files + FREE_FILES);
        Ok((StatFs { total_bytes, free_bytes, files, free_files: FREE_FILES }, unused))
    }

    /// The client of the inode's volume. Its session starts with the first use, and anew after a refusal.
    pub(crate) fn volume(&self, id: InodeId) -> Result<Arc<Volume>> {
        let prefix = id.prefix();
        if prefix != self.root.prefix() && self.root != TOP && self.root != SUBVOLUMES {
            return Err(Errno::ESTALE);
        }
        let mut tables = self.mount.tables();
        if tables.is_unmounted {
            return Err(Errno::ENOTCONN);
        }
        if let Some(volume) = tables.volumes.get(&prefix).filter(|volume| volume.failure().is_none()) {
            return Ok(Arc::clone(volume));
        }
        tables.volumes.retain(|_, volume| volume.failure().is_none() || volume.has_write_errors());
        let (backend, root) = (&self.mount.backend, InodeId::live(id.sibling(ROOT).ino));
        let number = if prefix == 0 { backend.root_volume() } else { prefix };
        let volume = Volume::start(Arc::clone(backend), number, root, Arc::clone(&self.mount.front_end));
        if let Some(failed) = tables.volumes.insert(prefix, Arc::clone(&volume)) {
            volume.inherit_errors(&failed);
        }
        Ok(volume)
    }

    /// The volume of an inode that may be changed.
    pub(crate) fn writable(&self, id: InodeId) -> Result<Arc<Volume>> {
        if id.snapshot != InodeId::LIVE || id == SUBVOLUMES {
            return Err(Errno::EROFS);
        }
        self.check_mounted_writable()?;
        self.volume(id)
    }

    pub(crate) fn check_mounted_writable(&self) -> Result<()> {
        if self.mount.is_read_only { Err(Errno::EROFS) } else { Ok(()) }
    }

    pub(crate) fn file(&self, handle: Handle) -> Result<Arc<OpenFile>> {
        self.mount.tables().files.get(&handle).cloned().ok_or(Errno::EBADF)
    }

    pub(crate) async fn snapshots(&self, id: InodeId) -> Result<Vec<SnapshotInfo>> {
        match self.volume(id)?.ask(0, Operation::ListSnapshots).await?.outcome {
            Outcome::Snapshots(snapshots) => Ok(snapshots),
            _ => Err(Errno::EIO),
        }
    }

    /// The id in the data pool of the snapshot that the inode is in.
    pub(crate) async fn data_snapshot(&self, id: InodeId) -> Result<u64> {
        self.volume(id)?.data_snapshot(id.snapshot).await
    }

    /// Reads the inodes and directories of the snapshot that `id` is in, a thousand with each request and up to 192 MiB.
    /// While the result exists, listings, attributes and opens come from memory. They do not notice a removal of the
    /// snapshot, so check afterwards that it still exists.
    pub async fn preload(&self, id: InodeId) -> Result<PreloadedSnapshot> {
        self.volume(id)?.preload(id.snapshot, self.data_snapshot(id).await?).await
    }

    /// Returns an inode whose size, holes and times do not matter to the caller.
    pub(crate) async fn peek(&self, id: InodeId) -> Result<Inode> {
        match id.snapshot {
            InodeId::LIVE if id != SUBVOLUMES => self.volume(id)?.peek(id.number()).await,
            _ => self.inode(id).await,
        }
    }

    /// Returns any inode, including `/volumes` and the `.snap` directories.
    pub(crate) async fn inode(&self, id: InodeId) -> Result<Inode> {
        // The times are always the current time, so that no kernel or NFS client keeps a listing.
        let made_up = |mode, owner| {
            let inode = Inode::new(FileKind::Directory, mode, owner, self.mount.backend.wall());
            Inode { btime: Timestamp::default(), ..inode }
        };
        match id.snapshot {
            _ if id == SUBVOLUMES => Ok(made_up(0o555, (0, 0))),
            InodeId::SNAPSHOT_DIRECTORY => {
                let Inode { mode, uid, gid, access_acl, .. } = self.volume(id)?.inode(0, id.number()).await?;
                Ok(Inode { access_acl, ..made_up(mode, (uid, gid)) })
            }
            snapshot => self.volume(id)?.inode(snapshot, id.number()).await,
        }
    }
}
