//! An open image: opening, properties, I/O and closing. The other methods are in `image/`.

mod administration;
mod locks;
mod snapshots;

use std::{
    fmt,
    ops::Range,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use bytes::Bytes;
use client::{Cluster, Error, ErrorCode, ErrorKind, Result, SnapshotId, classes::rbd::Snapshot};
use types::ClientId;

use crate::{
    Defaults, DiffExtent, DiffOptions, ImageSpec, Images,
    layout::intersect,
    location::Location,
    session::Session,
    tasks::Uncancellable,
    throttle::Direction,
    writer::{Content, Writer},
};

/// Bytes in one read or write. Discards and writes of zeroes have no limit.
pub const REQUEST_BYTES_MAX: usize = 1 << 30;

/// How to open an image. The default is the live image, for reading and writing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OpenOptions {
    /// Refuse every change.
    pub read_only: bool,
    /// Open this snapshot, read-only.
    pub snapshot: Option<String>,
    /// How long this client may be silent before another writer may fence it and take the lock: 1 s to 1 h.
    /// The default is 10 s. Snapshots, resizes and removals wait three times as long.
    pub watch_timeout: Duration,
    /// Allow changes even while the image is [write-protected](Image::set_write_protected).
    pub override_write_protection: bool,
}

impl Default for OpenOptions {
    fn default() -> Self {
        Self {
            read_only: false,
            snapshot: None,
            watch_timeout: Duration::from_secs(10),
            override_write_protection: false,
        }
    }
}

impl OpenOptions {
    /// The live image, read-only.
    pub fn read_only() -> Self {
        Self { read_only: true, ..Self::default() }
    }

    /// A snapshot.
    pub fn at_snapshot(name: impl Into<String>) -> Self {
        Self { snapshot: Some(name.into()), ..Self::read_only() }
    }
}

/// An open image or snapshot. Clones of the handle share it, and any number of requests may be in flight.
///
/// The first change takes the image's exclusive lock, which is handed over when another client asks for it. If
/// another client breaks the lock, every call fails with [`ErrorCode::Blocklisted`] and the image must be opened again.
///
/// Concurrent requests take effect in any order. A dropped change may still take effect until the next
/// [`flush`](Self::flush) returns. A range past the end fails with [`ErrorCode::TooLarge`].
#[derive(Clone)]
pub struct Image {
    pub(crate) session: Arc<Session>,
    opened: Arc<Opened>,
    _closer: Arc<Closer>,
}

impl fmt::Debug for Image {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Image").field("spec", self.spec()).field("client", &self.client_id()).finish_non_exhaustive()
    }
}

struct Opened {
    spec: ImageSpec,
    /// A snapshot, or `HEAD`.
    at: SnapshotId,
    /// The size of the opened snapshot, which never changes.
    snapshot_size: Option<u64>,
    read_only: bool,
    /// The session belongs to the handle that this one was derived from.
    is_view: bool,
}

/// What a change needs. The number counts against the bandwidth limits.
#[derive(Clone, Copy)]
enum Cost {
    Bytes(u64),
    /// The cache orders the change behind earlier cached writes.
    Cached(u64),
    /// The change also needs the exclusive lock on a shared image.
    Exclusive(u64),
}

/// Closes the session when its last handle is dropped.
struct Closer(Arc<Session>);

impl Drop for Closer {
    fn drop(&mut self) {
        self.0.runtime.spawn(Arc::clone(&self.0).close());
    }
}

impl Image {
    /// Opens an image with a client id of its own. A snapshot in `spec` overrides the one in `options`.
    pub async fn open(cluster: &Cluster, spec: &ImageSpec, options: &OpenOptions) -> Result<Self> {
        let snapshot = spec.snapshot.clone().or_else(|| options.snapshot.clone());
        let images = Images::new(cluster, &spec.pool, &spec.namespace).await?;
        images.open(&spec.image, &OpenOptions { snapshot, ..options.clone() }).await
    }

    pub(crate) async fn open_at(
        location: &Location,
        spec: ImageSpec,
        options: &OpenOptions,
        defaults: &Defaults,
    ) -> Result<Self> {
        let (location, session_options, defaults) = (location.clone(), options.clone(), defaults.clone());
        // If the caller gives up, the image is opened and closed in the background, so that no watch stays behind.
        let open = async move {
            let (session, read_only) = (
                Session::open(&location, &spec.to_string(), &session_options, &defaults).await?,
                session_options.read_only,
            );
            let opened = Opened { spec, at: SnapshotId::HEAD, snapshot_size: None, read_only, is_view: false };
            Ok::<_, Error>(Self { _closer: Arc::new(Closer(Arc::clone(&session))), session, opened: Arc::new(opened) })
        };
        let image = Uncancellable::new(&tokio::runtime::Handle::current(), open).await?;
        let Some(name) = &options.snapshot else { return Ok(image) };
        match image.snapshot_of(name) {
            Ok(opened) => Ok(Self { opened: Arc::new(opened), ..image }),
            Err(error) => image.close().await.and(Err(error)),
        }
    }

    /// A read-only view of a snapshot that shares this handle's client and watch. Closing the view does nothing.
    pub async fn at_snapshot(&self, name: &str) -> Result<Self> {
        self.session.check_open()?;
        self.session.refresh().await?;
        Ok(Self { opened: Arc::new(Opened { is_view: true, ..self.snapshot_of(name)? }), ..self.clone() })
    }

    /// [`at_snapshot`](Self::at_snapshot) by the snapshot's id, which a rename does not change.
    pub async fn at_snapshot_id(&self, id: u64) -> Result<Self> {
        self.session.check_open()?;
        let opened = self.describe(self.session.refresh().await?.header.snapshot(SnapshotId(id))?);
        Ok(Self { opened: Arc::new(Opened { is_view: true, ..opened }), ..self.clone() })
    }

    fn snapshot_of(&self, name: &str) -> Result<Opened> {
        Ok(self.describe(self.session.state().header.snapshot_named(name)?))
    }

    fn describe(&self, snapshot: &Snapshot) -> Opened {
        let spec = ImageSpec { snapshot: Some(snapshot.name.clone()), ..self.opened.spec.clone() };
        Opened { spec, at: snapshot.id, snapshot_size: Some(snapshot.size), read_only: true, is_view: false }
    }

    /// The id of the opened snapshot. `None` for the live image.
    pub fn snapshot_id(&self) -> Option<u64> {
        (self.opened.at != SnapshotId::HEAD).then_some(self.opened.at.0)
    }

    /// False once the handle is closed or fenced, or the image is removed.
    pub fn is_usable(&self) -> bool {
        self.session.check_open().is_ok() && !self.session.location.cluster().is_blocklisted()
    }

    /// The name under which the image was opened.
    pub fn spec(&self) -> &ImageSpec {
        &self.opened.spec
    }

    /// The image id, which stays the same across renames.
    pub fn id(&self) -> &str {
        &self.session.location.image.id
    }

    /// The connection of this handle, for commands. It has the [`Self::client_id`].
    pub fn cluster(&self) -> &Cluster {
        self.session.location.cluster()
    }

    /// The client id that this handle watches and locks the image with.
    pub fn client_id(&self) -> ClientId {
        self.session.location.cluster().client_id()
    }

    /// The number of operations that this handle's client has sent to OSDs, not counting retries.
    pub fn operation_count(&self) -> u64 {
        self.session.location.cluster().operation_count()
    }

    /// Whether changes fail with [`ErrorCode::ReadOnly`].
    pub fn is_read_only(&self) -> bool {
        self.opened.read_only || (self.is_write_protected() && !self.session.overrides_protection)
    }

    /// The size in bytes. The cached value follows resizes by other clients.
    pub fn size(&self) -> u64 {
        self.opened.snapshot_size.unwrap_or_else(|| self.session.states.borrow().header.size)
    }

    /// The size of a full data object in bytes.
    pub fn object_size(&self) -> u64 {
        self.session.states.borrow().head.layout.object_size()
    }

    /// Reads exactly `length` bytes.
    pub async fn read(&self, offset: u64, length: usize) -> Result<Bytes> {
        self.session.check_open()?;
        let length = request_length(length)?;
        self.check_range(offset, length).await?;
        self.throttle(Direction::Read, length).await?;
        self.session.drain_cache(offset..offset + length).await?;
        let read = || {
            self.session.with_view(self.opened.at, |view| async move {
                view.read(range_within(offset, length, view.size)?).await
            })
        };
        match read().await {
            // In a recreated PG, an object looks lost between its mark in the object map and its first write.
            Err(error)
                if error.kind == ErrorKind::Damaged
                    && self.session.location.cluster().map().lost_pgs().next().is_some() => {}
            outcome => return outcome,
        }
        let _without_writers = self.session.quiesce.write().await;
        read().await
    }

    /// Writes `data`, which is durable when this returns. A write is atomic only within one object.
    pub async fn write(&self, offset: u64, data: Bytes) -> Result<()> {
        let length = request_length(data.len())?;
        let write = |writer: Writer, range| async move { writer.write(range, Content::Data(data)).await };
        self.change(offset, length, Cost::Bytes(length), write).await
    }

    /// Writes `data`, which may be durable only after the next [`flush`](Self::flush). Reads of this handle see it.
    ///
    /// This is [`write`](Self::write) unless the pool has `rbd_allow_cache`, `rbd_cache` is set, and the handle has been
    /// flushed once. If a cached write fails, every later call fails and the image must be opened again.
    pub async fn write_cached(&self, offset: u64, data: Bytes) -> Result<()> {
        let length = request_length(data.len())?;
        let is_cached =
            self.session.has_flushed.load(Ordering::Relaxed) && length < self.session.states.borrow().cache_bytes_max;
        if !is_cached {
            return self.write(offset, data).await;
        }
        self.change(offset, length, Cost::Cached(length), |writer, range| writer.write_cached(range, data)).await
    }

    /// Frees a range. Every byte of the range then reads as zero.
    pub async fn discard(&self, offset: u64, length: u64) -> Result<()> {
        self.change(offset, length, Cost::Bytes(0), |writer, range| async move { writer.discard(range).await }).await
    }

    /// Makes a range read as zeroes, and either frees it or writes the zeroes.
    pub async fn write_zeroes(&self, offset: u64, length: u64, deallocate: bool) -> Result<()> {
        if deallocate {
            return self.discard(offset, length).await;
        }
        let write = |writer: Writer, range| async move { writer.write(range, Content::Zeroes).await };
        self.change(offset, length, Cost::Bytes(length), write).await
    }

    /// Atomically writes `data` if the range holds `expected`. Otherwise returns the image offset of the first
    /// mismatch. Both buffers have the same length, and the range lies within one object.
    pub async fn compare_and_write(&self, offset: u64, expected: Bytes, data: Bytes) -> Result<Option<u64>> {
        let (length, object_size) = (data.len() as u64, self.object_size());
        if expected.len() != data.len() || length == 0 || offset % object_size + length > object_size {
            return Err(Error::invalid(format!(
                "invalid compare-and-write of {} and {length} bytes at offset {offset}: expected two non-empty buffers \
                 of equal length within one object of {object_size} bytes",
                expected.len()
            )));
        }
        let write = |writer: Writer, range| async move { writer.compare_and_write(range, expected, data).await };
        self.change(offset, length, Cost::Exclusive(length), write).await
    }

    /// Waits for the changes that began before this call, including dropped and cached ones.
    pub async fn flush(&self) -> Result<()> {
        self.session.flush().await;
        self.session.has_flushed.store(true, Ordering::Relaxed);
        self.session.check_open()
    }

    /// A [`flush`](Self::flush) that waits only until the acknowledged writes are durable.
    pub async fn flush_cache(&self) -> Result<()> {
        self.session.has_flushed.store(true, Ordering::Relaxed);
        self.session.drain_cache(0..u64::MAX).await
    }

    /// Makes the changes that begin after this call wait for those that began before it, including dropped ones.
    pub fn order_changes(&self) {
        self.session.set_barrier();
    }

    /// Skips the part of the image from `offset` on in which no diff can report anything, and returns its end.
    pub async fn skip_unwritten(&self, offset: u64) -> Result<u64> {
        self.session.check_open()?;
        self.session.drain_cache(offset..u64::MAX).await?;
        self.session.with_view(self.opened.at, |view| async move { view.next_written(offset).await }).await
    }

    /// Lists the allocated or changed extents within `range`, which is clipped to the image.
    ///
    /// The extents are sorted and disjoint. They may include unchanged bytes, but never omit a completed change.
    pub async fn diff(&self, range: Range<u64>, options: &DiffOptions) -> Result<Vec<DiffExtent>> {
        self.diff_since(range, self.diff_base(options).await?, options).await
    }

    /// The id that `options.from_snapshot` has now.
    pub async fn diff_base(&self, options: &DiffOptions) -> Result<Option<u64>> {
        match &options.from_snapshot {
            Some(name) => Ok(self.at_snapshot(name).await?.snapshot_id()),
            None => Ok(None),
        }
    }

    /// [`diff`](Self::diff) since the snapshot with the id `base`, which replaces `options.from_snapshot`. A diff in
    /// several parts needs this, because snapshots can be renamed meanwhile.
    pub async fn diff_since(
        &self,
        range: Range<u64>,
        base: Option<u64>,
        options: &DiffOptions,
    ) -> Result<Vec<DiffExtent>> {
        self.session.check_open()?;
        self.session.drain_cache(range.clone()).await?;
        let (range, at) = (&range, self.opened.at);
        let from = match base.map(SnapshotId) {
            Some(from) => {
                let state = self.session.refresh().await?;
                let name = &state.header.snapshot(from)?.name;
                if from > at {
                    return Err(Error::invalid(format!("snapshot `{name}` is newer than `{}`", self.spec())));
                }
                Some(state.view(from)?)
            }
            None => None,
        };
        let from = from.as_deref();
        let extents = self.session.with_view(at, |view| async move {
            let range = intersect(range, &(0..view.size));
            let extents = match from {
                Some(from) => view.changed(range, from, options.whole_object).await?,
                None => view.allocated(range, options).await?,
            };
            // Freeing a snapshot merges its layer of the object map, which would have falsified the result.
            let snapshots = [Some(view.at), from.map(|from| from.at)];
            for snapshot in snapshots.into_iter().flatten() {
                if snapshot != SnapshotId::HEAD {
                    self.session.refresh().await?.header.snapshot(snapshot)?;
                }
            }
            Ok(extents)
        });
        extents.await
    }

    /// A number that increases with every change of the header: size, snapshots, lock or metadata.
    pub fn revision(&self) -> u64 {
        self.session.states.borrow().header.revision
    }

    /// Waits until the revision exceeds `seen`, and returns it. Fails once the image is closed, removed or fenced.
    pub async fn changed(&self, seen: u64) -> Result<u64> {
        let mut states = self.session.states.subscribe();
        let changed = async { drop(states.wait_for(|state| state.header.revision > seen).await) };
        tokio::select! {
            biased;
            error = self.session.end() => Err(error),
            () = changed => Ok(self.revision()),
        }
    }

    /// Waits for the changes in flight, then releases the lock and the watch. This closes all clones of the handle.
    ///
    /// Dropping the last handle closes the image in the background. If the process exits before that completes, the
    /// next writer waits for the watch timeout.
    pub async fn close(&self) -> Result<()> {
        if self.opened.is_view {
            return Ok(());
        }
        Uncancellable::new(&self.session.runtime, Arc::clone(&self.session).close()).await
    }

    /// Gives the image up without waiting for the changes in flight, by fencing this handle. Each of them then either
    /// fails or takes effect before the next writer's. If the fence fails, the next writer repeats it.
    pub async fn abort(&self) -> Result<()> {
        self.session.abandon(&Error::closed("the changes in flight were aborted"));
        self.session.location.cluster().blocklist(self.client_id()).await.map(drop)
    }

    /// Checks that this handle may change the data, the size and the snapshots. The lock owner checks again.
    async fn check_unprotected(&self) -> Result<()> {
        self.check_writable()?;
        if self.is_read_only() {
            Box::pin(self.session.refresh()).await?.header.check_protection(false)?;
        }
        Ok(())
    }

    fn check_writable(&self) -> Result<()> {
        self.session.check_open()?;
        if self.opened.read_only {
            return Err(Error::coded(ErrorCode::ReadOnly, format!("`{}` is open read-only", self.spec())));
        }
        Ok(())
    }

    /// Checks a range against the cached size, and against the stored size if that fails.
    async fn check_range(&self, offset: u64, length: u64) -> Result<()> {
        if range_within(offset, length, self.size()).is_err() {
            Box::pin(self.session.refresh()).await?;
        }
        range_within(offset, length, self.size()).map(drop)
    }

    /// Waits until the limits admit a request. A change of the limits applies to the requests that already wait.
    async fn throttle(&self, direction: Direction, bytes: u64) -> Result<()> {
        loop {
            let throttle = Arc::clone(&self.session.states.borrow().throttle);
            let Some(start) = throttle.reserve(direction, bytes) else { return Ok(()) };
            let mut states = self.session.states.subscribe();
            let replaced = async { drop(states.wait_for(|state| !Arc::ptr_eq(&state.throttle, &throttle)).await) };
            tokio::select! {
                () = tokio::time::sleep_until(start) => return Ok(()),
                error = self.session.end() => return Err(error),
                () = replaced => {}
            }
        }
    }

    /// Runs a change of a range under the lock.
    async fn change<T, F>(
        &self,
        offset: u64,
        length: u64,
        cost: Cost,
        work: impl FnOnce(Writer, Range<u64>) -> F + Send + 'static,
    ) -> Result<T>
    where
        T: Send + 'static,
        F: Future<Output = Result<T>> + Send,
    {
        let in_flight = self.session.begin_change();
        self.check_unprotected().await?;
        self.check_range(offset, length).await?;
        if let Some(barrier) = in_flight.barrier {
            Box::pin(self.session.flush_below(barrier)).await;
        }
        if !matches!(cost, Cost::Cached(_)) {
            self.session.drain_cache(offset..offset + length).await?;
        }
        // The permit comes before the throttle, so that a delayed write cannot follow those of the next lock owner.
        let (permit, bytes) = match cost {
            Cost::Bytes(bytes) | Cost::Cached(bytes) => (self.session.write_permit().await?, bytes),
            Cost::Exclusive(bytes) => (self.session.permit().await?, bytes),
        };
        self.throttle(Direction::Write, bytes).await?;
        self.session.fence_silent_gateways().await?;
        let change = async move {
            let writer = Writer::shared(permit).await?.for_change(in_flight);
            writer.state.header.check_protection(writer.session().overrides_protection)?;
            let range = range_within(offset, length, writer.state.header.size)?;
            work(writer, range).await
        };
        Uncancellable::new(&self.session.runtime, change).await
    }
}

fn request_length(length: usize) -> Result<u64> {
    if length > REQUEST_BYTES_MAX {
        let message = format!("the request has {length} bytes; the limit is {REQUEST_BYTES_MAX}");
        return Err(Error::coded(ErrorCode::TooLarge, message));
    }
    Ok(length as u64)
}

fn range_within(offset: u64, length: u64, size: u64) -> Result<Range<u64>> {
    offset.checked_add(length).filter(|end| *end <= size).map(|end| offset..end).ok_or_else(|| {
        let message =
            format!("{length} bytes at offset {offset} reach past the end of the image, which has {size} bytes");
        Error::coded(ErrorCode::TooLarge, message)
    })
}
