//! The calls of a front end whose kernel caches names, attributes and pages (decision 0320). Not a stable interface.

use std::{any::Any, num::NonZeroU64, ops::Range, sync::Arc, time::Duration};

use bytes::Bytes;
use futures::{FutureExt, future::BoxFuture};
pub use mds_state::Inode;
use mds_state::{Credentials, Errno, FileKind, protocol::IO_BYTES_MAX};
use sha2::{Digest, Sha256};
use types::Time;

use crate::{
    Attr, FileSystem, Handle, InodeId, Result,
    mount::SUBVOLUMES,
    volume::{Resizing, VALIDITY, Volume},
};

/// The longest write that the kernel sends in one request.
pub const WRITE_BYTES_MAX: u32 = 1 << 20;
/// Ends the name of the file that SQLite shares between the users of a database in WAL mode.
const WAL_INDEX_SUFFIX: &[u8] = b"-shm";

/// Invalidates the kernel's caches. An invalidation goes on when its future is dropped.
pub trait KernelCache: Send + Sync + 'static {
    /// The size of a page.
    fn page_bytes(&self) -> u64;
    /// Returns false if the kernel does not have the inode. Waits for no request.
    fn drop_attributes(&self, id: InodeId) -> BoxFuture<'static, bool>;
    /// Waits for each locked page, and writes each dirty page back.
    fn drop_pages(&self, id: InodeId, range: Range<u64>) -> BoxFuture<'static, ()>;
    /// Sets the size of a regular file if the kernel's is smaller. May then wait for the lock of the last page.
    fn raise_size(&self, id: InodeId, size: NonZeroU64) -> BoxFuture<'static, ()>;
    /// Waits for the directory's lock.
    fn expire_names(&self, directory: InodeId, names: Vec<Vec<u8>>) -> BoxFuture<'static, ()>;
    /// Waits until the threads that have received a size, a page or a name of the inode, or that carry a notice about
    /// it, have acted or are blocked. Waits for no request.
    fn await_replies(&self, _: InodeId) -> BoxFuture<'static, ()> {
        std::future::ready(()).boxed()
    }
    /// Like [`Self::await_replies`], but also waits while such a thread is blocked by a locked page.
    fn await_attributes(&self, id: InodeId) -> BoxFuture<'static, ()> {
        self.await_replies(id)
    }
    /// Waits until every thread that may use the file has acted or is blocked, and its requests have arrived. This is
    /// expensive, and waits for no request.
    fn await_all_threads(&self, id: InodeId) -> BoxFuture<'static, ()> {
        self.await_replies(id)
    }
    /// Waits until the requests that programs are waiting for have arrived, but not for their replies.
    fn await_requests(&self, _: InodeId) -> BoxFuture<'static, ()> {
        std::future::ready(()).boxed()
    }
    /// Whether the kernel writes copies of dirty pages back, for which [`Self::drop_pages`] does not wait.
    fn copies_dirty_pages(&self) -> bool {
        false
    }
    /// Whether [`Self::prune`] has an effect.
    fn can_prune(&self) -> bool {
        false
    }
    /// Makes the kernel forget those of the inodes that it does not use. Returns at once.
    fn prune(&self, _: Vec<InodeId>) {}
}

/// A truncation or an allocation that the kernel has requested.
pub struct Truncation(Option<Resizing>);

impl Truncation {
    /// Returns the reply after which the kernel has a size of at most `size`. Drop the reply after it has been sent.
    pub fn finish(self, reply: Bytes, size: u64) -> Bytes {
        match self.0 {
            Some(resizing) => resizing.finish(reply, size),
            None => reply,
        }
    }
}

/// Stands for a size or a name that a reply gives the kernel. Drop it after that reply has been sent.
#[derive(Debug, Clone, Default)]
pub struct SentSize {
    _kept: Option<Arc<dyn Any + Send + Sync>>,
}

impl SentSize {
    pub(crate) fn new(kept: Arc<impl Any + Send + Sync>) -> Self {
        Self { _kept: Some(kept) }
    }
}

/// What the client of one volume holds in memory.
#[derive(Debug, Clone, Copy, Default)]
#[non_exhaustive]
pub struct CacheUsage {
    /// The inodes that have a lease or an open file.
    pub inodes: usize,
    /// The inodes that have a full record of the kernel's caches.
    pub mirrors: usize,
    /// The memory of the cached file data.
    pub data_bytes: u64,
}

/// How a read or a write relates to the page cache.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Route {
    /// It bypasses the page cache.
    Direct,
    /// A read fills locked pages. A write is already in its pages, which may be locked.
    Cached,
    /// It writes dirty mapped pages.
    WriteBack,
}

#[doc(hidden)]
impl FileSystem {
    /// Makes each lease wait for the kernel's invalidation before it is returned. Fails with `EBUSY` the second time.
    pub fn attach_kernel(&self, kernel: Arc<dyn KernelCache>) -> Result<()> {
        self.mount.front_end.kernel.set(kernel).map_err(|_| Errno::EBUSY)?;
        self.remember(self.root(), FileKind::Directory);
        Ok(())
    }

    /// The volume of an inode that leases apply to, if that volume is in use.
    fn leasing(&self, id: InodeId) -> Option<Arc<Volume>> {
        self.mount
            .tables()
            .volumes
            .get(&id.prefix())
            .filter(|_| id.snapshot == InodeId::LIVE && id != SUBVOLUMES)
            .cloned()
    }

    /// Counts what the client of the mounted volume caches.
    pub fn cache_usage(&self) -> CacheUsage {
        self.leasing(self.root()).map(|volume| volume.cache_usage()).unwrap_or_default()
    }

    /// Counts one reference of the kernel to an inode.
    pub fn remember(&self, id: InodeId, kind: FileKind) {
        if let Some(volume) = self.leasing(id) {
            volume.remember(id.number(), kind);
        }
    }

    /// Drops references of the kernel.
    pub fn forget(&self, id: InodeId, count: u64) {
        if let Some(volume) = self.leasing(id) {
            volume.forget(id.number(), count);
        }
    }

    /// Whether the kernel has references to the inode.
    pub fn is_referenced(&self, id: InodeId) -> bool {
        self.leasing(id).is_some_and(|volume| volume.is_referenced(id.number()))
    }

    /// Records the name under which the kernel references an inode.
    pub fn note_name(&self, id: InodeId, name: &[u8]) {
        if name.ends_with(WAL_INDEX_SUFFIX)
            && let Some(volume) = self.leasing(id)
        {
            volume.note_wal_index(id.number());
        }
    }

    /// Returns the attributes that a reply about a referenced inode has to carry, with a size that agrees with the
    /// kernel's pages.
    pub fn sent_attributes(&self, attr: Attr) -> (Attr, SentSize) {
        let volume = self.leasing(attr.id).filter(|_| attr.kind == FileKind::File);
        let Some(volume) = volume else { return (attr, SentSize::default()) };
        let (size, sent) = volume.choose_sent_size(attr.id.number(), attr.size);
        (Attr { size, ..attr }, sent)
    }

    /// Records that a reply makes the kernel raise the size of a file to at least `size`.
    pub fn note_growth(&self, id: InodeId, size: u64) -> SentSize {
        self.leasing(id).map(|volume| volume.note_growth(id.number(), size)).unwrap_or_default()
    }

    /// Records that a file is opened for reads through the page cache.
    pub fn note_cached_reader(&self, id: InodeId) {
        if let Some(volume) = self.leasing(id) {
            volume.note_cached_reader(id.number());
        }
    }

    /// Records that a reply carries names of a directory.
    pub fn note_names(&self, id: InodeId) -> SentSize {
        self.leasing(id).map(|volume| volume.note_unsent(id.number())).unwrap_or_default()
    }

    /// Must precede a change of the size, during which the kernel holds back the dirty pages.
    pub fn start_truncation(&self, id: InodeId) -> Truncation {
        Truncation(self.leasing(id).map(|volume| volume.start_resize(id.number(), true)))
    }

    /// Must precede an allocation that may extend the file.
    pub fn start_allocation(&self, id: InodeId) -> Truncation {
        Truncation(self.leasing(id).map(|volume| volume.start_resize(id.number(), false)))
    }

    /// Whether another client has changed the inode within the last second.
    pub fn is_changing_elsewhere(&self, id: InodeId) -> bool {
        self.leasing(id).is_some_and(|volume| volume.is_changing_elsewhere(id.number()))
    }

    /// Whether a crash of this process would lose nothing that was written through the handle.
    pub fn is_stored(&self, handle: Handle) -> bool {
        self.file(handle).is_ok_and(|file| file.volume.is_stored(file.id.number(), handle))
    }

    /// Makes everything durable that was written through this mount. Unlike [`Self::sync`], it leaves the errors of
    /// files and directories to their own syncs.
    pub async fn sync_for_kernel(&self) -> Result<()> {
        let volumes: Vec<_> = self.mount.tables().volumes.values().cloned().collect();
        futures::future::join_all(volumes.iter().map(Volume::sync_for_kernel)).await.into_iter().collect()
    }

    /// Syncs for an unmount, which cannot report an error, and therefore waits for a full pool.
    pub async fn sync_for_unmount(&self) -> Result<()> {
        let volumes: Vec<_> = self.mount.tables().volumes.values().cloned().collect();
        for volume in volumes {
            volume.await_refused_data().await;
        }
        self.sync_for_kernel().await
    }

    /// Counts a reference to a file that an earlier process had open, and drops its pages as after a lost session.
    pub fn inherit_pages(&self, id: InodeId) {
        if let Some(volume) = self.volume(id).ok().filter(|_| id.snapshot == InodeId::LIVE) {
            volume.inherit_pages(id.number());
        }
    }

    /// Makes the next `fsync` of a file report that an earlier process has lost written data.
    pub fn inherit_write_error(&self, id: InodeId) {
        if let Some(volume) = self.leasing(id) {
            volume.note_lost_writes(id.number());
        }
    }

    /// Whether the kernel may have pages of the file that are still valid.
    pub fn has_cached_pages(&self, id: InodeId) -> bool {
        self.leasing(id).is_none_or(|volume| volume.has_cached_pages(id.number()))
    }

    /// Looks up a name and counts a reference. The file can then be opened even if another client removes it.
    pub async fn lookup_for_kernel(&self, parent: InodeId, name: &[u8], caller: &Credentials) -> Result<Attr> {
        self.lookup_and_keep_size(parent, name, caller).await.map(|(attr, _)| attr)
    }

    /// Acts as [`Self::lookup_for_kernel`], and keeps the size as [`Self::getattr_and_keep_size`] does.
    pub async fn lookup_and_keep_size(
        &self,
        parent: InodeId,
        name: &[u8],
        caller: &Credentials,
    ) -> Result<(Attr, SentSize)> {
        let arrived = self.now(parent);
        loop {
            let attr = self.lookup(parent, name, caller).await?;
            if let Some(kept) = self.count_reference(attr, arrived).await? {
                return Ok(kept);
            }
        }
    }

    /// Acts as [`Self::lookup_and_keep_size`] for an inode that a file handle names. Fails with `ESTALE` if it has no
    /// name left. Does not check that the inode is below the mount's root.
    pub async fn find_and_keep_size(&self, id: InodeId) -> Result<(Attr, SentSize)> {
        let arrived = self.now(id);
        let attr = self.getattr(id).await?;
        if attr.nlink == 0 {
            return Err(Errno::ESTALE);
        }
        self.count_reference(attr, arrived).await?.ok_or(Errno::ESTALE)
    }

    /// Returns `None` if the inode has been purged since its attributes were read.
    async fn count_reference(&self, attr: Attr, arrived: Time) -> Result<Option<(Attr, SentSize)>> {
        let Some(volume) = self.leasing(attr.id) else { return Ok(Some((attr, SentSize::default()))) };
        volume.await_pages(attr.id.number()).await;
        let kept = self.keep_size(attr, arrived).await?;
        match volume.pin(attr.id.number(), attr.kind).await {
            Err(Errno::ESTALE) => Ok(None),
            pinned => pinned.map(|()| Some(kept)),
        }
    }

    /// The generation in the file handle of an inode whose attributes this mount has read: a hash of the cluster id,
    /// the volume, the mount's root and the inode. Only mounts of the same directory agree on it, and a party that lacks
    /// the cluster id cannot compute it. Programs store handles, so the hash must stay the same in later releases.
    pub fn generation(&self, id: InodeId) -> u32 {
        let (backend, root) = (&self.mount.backend, self.root());
        let volume = if id.prefix() == 0 { backend.root_volume() } else { id.prefix() };
        hash_generation(&backend.identity(volume), root, id)
    }

    /// Acts as [`Self::getattr_for_kernel`]. If a file is open for reading, it also keeps the lease for the reply. The
    /// caller must then not wait for anything before it drops the result.
    pub async fn getattr_and_keep_size(&self, id: InodeId) -> Result<(Attr, SentSize)> {
        let arrived = self.now(id);
        self.keep_size(self.getattr_for_kernel(id).await?, arrived).await
    }

    /// The time by the clock of an inode's volume. A volume that is not in use yet has no earlier events.
    fn now(&self, id: InodeId) -> Time {
        self.leasing(id).map_or(Time::ZERO, |volume| volume.now())
    }

    async fn keep_size(&self, attr: Attr, arrived: Time) -> Result<(Attr, SentSize)> {
        let kept = match self.leasing(attr.id).filter(|_| attr.kind == FileKind::File) {
            Some(volume) => volume.keep_size(attr.id.number(), arrived).await?,
            None => None,
        };
        Ok(match kept {
            Some((inode, lease)) => (Attr::of(attr.id, &inode), SentSize::new(Arc::new(lease))),
            None => (attr, SentSize::default()),
        })
    }

    /// Returns the attributes, once the kernel has no page that contradicts them.
    pub async fn getattr_for_kernel(&self, id: InodeId) -> Result<Attr> {
        let attr = self.getattr(id).await?;
        if let Some(volume) = self.leasing(id) {
            volume.await_pages(id.number()).await;
        }
        Ok(attr)
    }

    /// The attributes of a listed entry, if the cache has them and the entry still exists. Counts a reference.
    pub fn listed_attributes(&self, parent: InodeId, name: &[u8], id: InodeId) -> Option<Attr> {
        let volume = self.leasing(id).filter(|_| id == parent.sibling(id.number()))?;
        volume.remember_listed(parent.number(), name, id.number()).map(|inode| Attr::of(id, &inode))
    }

    /// Returns how long the kernel may cache these attributes, and records that it does.
    pub fn cache_attributes(&self, attr: &Attr) -> Duration {
        self.leasing(attr.id).map_or(validity_without_lease(attr.id), |volume| volume.cache_attributes(attr))
    }

    /// Returns how long the kernel may cache the attributes in the reply to a change, and records that it does.
    pub fn cache_changed_attributes(&self, attr: &Attr) -> Duration {
        self.leasing(attr.id).map_or(Duration::ZERO, |volume| volume.cache_changed_attributes(attr))
    }

    /// Returns how long the kernel may cache a name or its absence, and records that it does.
    pub fn cache_name(&self, parent: InodeId, name: &[u8], id: Option<InodeId>) -> Duration {
        let cache = |volume: Arc<Volume>| volume.cache_name(parent.number(), name, id.map_or(0, InodeId::number));
        self.leasing(parent).map_or(validity_without_lease(parent), cache)
    }

    /// Must follow a rename, because the kernel gives the new name the remaining validity of the old one.
    pub async fn move_cached_names(&self, from: (InodeId, &[u8]), to: (InodeId, &[u8]), is_exchange: bool) {
        if let Some(volume) = self.leasing(from.0) {
            volume.move_cached_names((from.0.number(), from.1), (to.0.number(), to.1), is_exchange).await;
        }
    }

    /// Returns an inode with its current owner, mode and ACL, without disturbing the writers of other ranges.
    pub async fn peek_for_kernel(&self, id: InodeId) -> Result<Inode> {
        self.peek(id).await
    }

    /// Returns the mode without disturbing the writers of other ranges.
    pub async fn mode(&self, id: InodeId) -> Result<u32> {
        self.peek(id).await.map(|inode| inode.mode)
    }

    /// Removes the capabilities of a file before a change of its data. A truncation does so by itself.
    pub async fn remove_capabilities(&self, id: InodeId) -> Result<()> {
        self.writable(id)?.remove_capabilities(id.number()).await
    }

    /// Reads for the kernel, which has checked the handle's access mode. Drop the result after the reply has been sent.
    /// A read that fills pages fails with `EINTR` if the file has shrunk and the kernel would ignore that.
    pub async fn read_for_kernel(&self, handle: Handle, offset: u64, length: u32, route: Route) -> Result<Bytes> {
        let (file, end) = (self.file(handle)?, offset.saturating_add(IO_BYTES_MAX.min(length.into())));
        file.volume.read(file.id.number(), &file.source, offset..end, route).await
    }

    /// Writes for the kernel, at `offset` or at the end of the file. Does not sync, and leaves the set-id bits.
    pub async fn write_for_kernel(&self, handle: Handle, at: (u64, bool), data: &Bytes, route: Route) -> Result<()> {
        self.prepare_and_write(handle, at, data, route, async { Ok(()) }).await.map(drop)
    }

    /// Writes like [`Self::write_for_kernel`], and leaves the set-id bits to `prepare`. That runs once an invalidation
    /// knows of the locked pages, and not for a write-back. Drop the result after the reply has been sent.
    pub async fn prepare_and_write(
        &self,
        handle: Handle,
        (offset, appends): (u64, bool),
        data: &Bytes,
        route: Route,
        prepare: impl Future<Output = Result<()>>,
    ) -> Result<SentSize> {
        let file = self.writable_file(handle)?;
        if data.is_empty() {
            return Ok(SentSize::default());
        }
        if !appends && route != Route::WriteBack {
            self.check_overwrite(&file).await?;
        }
        file.volume.write_for_kernel(file.id.number(), handle, (offset, appends), data, route, prepare).await
    }
}

fn hash_generation(volume: &str, root: InodeId, id: InodeId) -> u32 {
    let numbers = [root.ino, root.snapshot, id.ino, id.snapshot].map(u64::to_le_bytes);
    let digest = Sha256::new().chain_update(volume).chain_update(numbers.as_flattened()).finalize();
    u32::from_le_bytes([digest[0], digest[1], digest[2], digest[3]])
}

/// The content of a snapshot never changes, but the snapshot can be removed.
fn validity_without_lease(id: InodeId) -> Duration {
    if matches!(id.snapshot, InodeId::LIVE | InodeId::SNAPSHOT_DIRECTORY) { Duration::ZERO } else { VALIDITY }
}

#[cfg(test)]
#[test]
fn stored_file_handles_keep_their_generation() {
    assert_eq!(hash_generation("volume", InodeId::live(1), InodeId { ino: 20, snapshot: 3 }), 0x9268_b220);
}
