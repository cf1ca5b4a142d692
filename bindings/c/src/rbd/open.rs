//! The image handle: opening, closing and update notifications.

use std::{
    collections::BTreeMap,
    ffi::c_int,
    sync::{
        Arc, Mutex, OnceLock,
        atomic::{AtomicBool, Ordering},
    },
};

use block::{Image, OpenOptions};
use tokio::task::AbortHandle;

use super::{
    aio::{Events, RbdAio},
    progress::Reporter,
};
use crate::{
    callbacks::lock,
    completion::Attachment,
    connection::Connection,
    errno::{Errno, Result},
    executor::{Admission, unique_number},
    pointers::{Handle, Opaque, Out, Text},
    rados::ioctx::Io,
    uses::Uses,
};

/// `rbd_image_t`.
pub(super) type Rbd = Handle<OpenImage>;
/// `rbd_update_callback_t`.
type UpdateCallback = Option<extern "C" fn(Opaque)>;

pub(super) struct OpenImage {
    pub connection: Arc<Connection>,
    /// Identifies the handle's asynchronous requests to a flush.
    pub number: u64,
    /// Snapshots, locks and metadata are managed through the live image, whichever snapshot is selected.
    pub live: Image,
    /// The option `rbd_discard_on_zeroed_write_same`, as it was when the image was opened.
    pub discards_zero_patterns: bool,
    selected: Mutex<Image>,
    pub events: OnceLock<Arc<Events>>,
    /// The asynchronous requests until their callbacks have returned, and the running callback of a watch.
    pub uses: Uses,
    watches: Mutex<BTreeMap<u64, UpdateWatch>>,
}

/// Dropping the watch stops the callbacks that have not begun.
struct UpdateWatch {
    task: AbortHandle,
    is_active: Arc<AtomicBool>,
    /// The callback that is running.
    uses: Uses,
}

impl Drop for UpdateWatch {
    fn drop(&mut self) {
        self.is_active.store(false, Ordering::SeqCst);
        self.task.abort();
    }
}

impl OpenImage {
    /// The live image or the snapshot that the handle reads.
    pub fn selected(&self) -> Image {
        lock(&self.selected).clone()
    }

    pub async fn select(&self, snapshot: Option<&str>) -> client::Result<()> {
        let image = match snapshot.filter(|name| !name.is_empty()) {
            Some(name) => self.live.at_snapshot(name).await?,
            None => self.live.clone(),
        };
        self.switch_to(image).await
    }

    /// Ceph: a handle that reads a snapshot gives up the lock.
    pub async fn switch_to(&self, image: Image) -> client::Result<()> {
        if image.snapshot_id().is_some() && self.live.is_lock_owner() {
            self.connection.executor.flush(self.number).await;
            self.live.lock_release().await?;
        }
        *lock(&self.selected) = image;
        Ok(())
    }

    /// Waits for the requests that are in flight now and for their callbacks, and then closes the image. A caller on the
    /// callback thread cannot wait for callbacks, so those keep the handle allocated.
    fn close(self: Arc<Self>) -> impl Future<Output = client::Result<()>> + Send + use<> {
        lock(&self.watches).clear();
        let executor = &self.connection.executor;
        let flushed = executor.flush(self.number);
        let called_back = (!executor.callbacks.is_current_thread()).then(|| self.uses.earlier_ended());
        async move {
            flushed.await;
            let Some(called_back) = called_back else { return self.live.close().await };
            called_back.await;
            let closed = self.live.close().await;
            // The callbacks may have started further requests.
            self.uses.all_ended().await;
            closed
        }
    }
}

impl Rbd {
    /// Waits for the asynchronous requests in flight. Ceph does so before a diff, a resize or a rollback.
    pub(super) fn settled(self) -> Result<Arc<OpenImage>> {
        let image = self.get()?;
        image.connection.block_on(image.connection.executor.flush(image.number))?;
        Ok(image)
    }

    /// Runs a blocking call.
    pub(super) fn run<T>(self, call: impl AsyncFnOnce(&OpenImage) -> client::Result<T>) -> Result<T> {
        let image = self.get()?;
        image.connection.run(call(&image))
    }

    /// Runs a blocking call that has no result.
    pub(super) fn change(self, call: impl AsyncFnOnce(&OpenImage) -> client::Result<()>) -> Result<c_int> {
        self.run(call).map(|()| 0)
    }

    /// Runs a long operation on the selected image or snapshot.
    pub(super) fn work(
        self,
        reporter: Reporter,
        operation: impl AsyncFnOnce(Image, block::Progress<'_>) -> client::Result<()>,
    ) -> Result<c_int> {
        let image = self.settled()?;
        reporter.run(&image.connection, async |progress| operation(image.selected(), progress).await).map(|()| 0)
    }
}

/// How an image is named, and whether it may be changed.
#[derive(Clone, Copy)]
enum Mode {
    Name { read_only: bool },
    Id { read_only: bool },
}

fn opening(
    io: Io,
    mode: Mode,
    name: Text,
    out: Out<Rbd>,
    snapshot: Text,
) -> Result<impl Future<Output = client::Result<()>> + Send + use<>> {
    let (io, out) = (io.get()?, out.required()?);
    let (pool, namespace, name) = (io.pool_name()?, io.namespace()?, name.text()?.to_owned());
    let (connection, snapshot) = (Arc::clone(&io.connection), snapshot.optional_text()?.map(str::to_owned));
    let is_off = |value: String| matches!(value.to_ascii_lowercase().as_str(), "false" | "no" | "off" | "0");
    let discards_zero_patterns = !io.client.settings().get("rbd_discard_on_zeroed_write_same").is_ok_and(is_off);
    Ok(async move {
        let images = connection.images(&pool, &namespace).await?;
        let (Mode::Name { read_only } | Mode::Id { read_only }) = mode;
        let options = OpenOptions { read_only, ..OpenOptions::default() };
        let live = match mode {
            Mode::Name { .. } => images.open(&name, &options).await?,
            Mode::Id { .. } => images.open_by_id(&name, &options).await?,
        };
        let (selected, (events, uses, watches)) = (Mutex::new(live.clone()), Default::default());
        let image = OpenImage {
            connection,
            number: unique_number(),
            live,
            discards_zero_patterns,
            selected,
            events,
            uses,
            watches,
        };
        if let Err(error) = image.select(snapshot.as_deref()).await {
            return image.live.close().await.and(Err(error));
        }
        out.set(Handle::new(image));
        Ok(())
    })
}

fn open(io: Io, mode: Mode, name: Text, out: Out<Rbd>, snapshot: Text) -> Result<c_int> {
    io.get()?.connection.run(opening(io, mode, name, out, snapshot)?).map(|()| 0)
}

fn start(
    connection: &Connection,
    (completion, attachment): (RbdAio, Attachment),
    call: impl Future<Output = client::Result<()>> + Send + 'static,
) -> Result<c_int> {
    let call = async move { call.await.map(|()| 0).map_err(Errno::from).into() };
    connection.start(Some((completion.get()?, attachment)), Admission::default(), call)
}

fn start_open(io: Io, mode: Mode, name: Text, out: Out<Rbd>, snapshot: Text, completion: RbdAio) -> Result<c_int> {
    let context = io.get()?;
    start(&context.connection, (completion, Attachment::new(&context, None)), opening(io, mode, name, out, snapshot)?)
}

export!(
    /// Opens an image, and selects `snapshot` unless that is NULL. Each handle is a client of its own.
    fn rbd_open(io: Io, name: Text, image: Out<Rbd>, snapshot: Text) -> c_int {
        open(io, Mode::Name { read_only: false }, name, image, snapshot)
    }

    /// Opens an image by its ID. The image may be in the trash.
    fn rbd_open_by_id(io: Io, id: Text, image: Out<Rbd>, snapshot: Text) -> c_int {
        open(io, Mode::Id { read_only: false }, id, image, snapshot)
    }

    /// Opens an image so that every change returns -EROFS.
    fn rbd_open_read_only(io: Io, name: Text, image: Out<Rbd>, snapshot: Text) -> c_int {
        open(io, Mode::Name { read_only: true }, name, image, snapshot)
    }

    /// Opens an image by its ID so that every change returns -EROFS.
    fn rbd_open_by_id_read_only(io: Io, id: Text, image: Out<Rbd>, snapshot: Text) -> c_int {
        open(io, Mode::Id { read_only: true }, id, image, snapshot)
    }

    /// Starts `rbd_open`. `image` is set when the call completes successfully.
    fn rbd_aio_open(io: Io, name: Text, image: Out<Rbd>, snapshot: Text, completion: RbdAio) -> c_int {
        start_open(io, Mode::Name { read_only: false }, name, image, snapshot, completion)
    }

    /// Starts `rbd_open_by_id`.
    fn rbd_aio_open_by_id(io: Io, id: Text, image: Out<Rbd>, snapshot: Text, completion: RbdAio) -> c_int {
        start_open(io, Mode::Id { read_only: false }, id, image, snapshot, completion)
    }

    /// Starts `rbd_open_read_only`.
    fn rbd_aio_open_read_only(io: Io, name: Text, image: Out<Rbd>, snapshot: Text, completion: RbdAio) -> c_int {
        start_open(io, Mode::Name { read_only: true }, name, image, snapshot, completion)
    }

    /// Starts `rbd_open_by_id_read_only`.
    fn rbd_aio_open_by_id_read_only(io: Io, id: Text, image: Out<Rbd>, snapshot: Text, completion: RbdAio) -> c_int {
        start_open(io, Mode::Id { read_only: true }, id, image, snapshot, completion)
    }

    /// Waits for the requests in flight and their callbacks, and releases the lock. The handle is released even if the
    /// call fails.
    fn rbd_close(image: Rbd) -> c_int {
        let image = image.release()?;
        image.connection.run(Arc::clone(&image).close()).map(|()| 0)
    }

    /// Starts `rbd_close`. The callbacks of earlier requests may use the handle until the call is complete. If the call
    /// cannot start because `completion` is NULL or in use, the handle stays valid.
    fn rbd_aio_close(image: Rbd, completion: RbdAio) -> c_int {
        if completion.get()?.state().task.is_some() {
            return Err(Errno(libc::EBUSY));
        }
        let image = image.release()?;
        start(&image.connection, (completion, Attachment::new(&image, None)), Arc::clone(&image).close())
    }

    /// Calls `callback` on the callback thread after any client changes the size, snapshots, lock or metadata.
    fn rbd_update_watch(image: Rbd, handle: Out<u64>, callback: UpdateCallback, argument: Opaque) -> c_int {
        let (image, handle, callback) = (image.get()?, handle.required()?, callback.ok_or(Errno::INVALID)?);
        let (live, executor) = (image.live.clone(), Arc::clone(&image.connection.executor));
        let (mut seen, is_active) = (live.revision(), Arc::new(AtomicBool::new(true)));
        let (uses, weak) = (Uses::default(), Arc::downgrade(&image));
        let shared = (Arc::clone(&is_active), uses.clone());
        let task = image.connection.spawn(async move {
            while let Ok(revision) = live.changed(seen).await {
                seen = revision;
                let ((is_active, uses), image) = (shared.clone(), weak.clone());
                let call_back = move || {
                    let Some(image) = image.upgrade() else { return };
                    let _running = (uses.begin(), image.uses.begin());
                    if is_active.load(Ordering::SeqCst) {
                        callback(argument);
                    }
                };
                executor.callbacks.run(call_back).await;
            }
        });
        let number = unique_number();
        lock(&image.watches).insert(number, UpdateWatch { task, is_active, uses });
        handle.set(number);
        Ok(0)
    }

    /// Removes an update watch, and waits for a callback that is running.
    fn rbd_update_unwatch(image: Rbd, handle: u64) -> c_int {
        let image = image.get()?;
        let uses = lock(&image.watches).remove(&handle).ok_or(Errno::NOT_FOUND)?.uses.clone();
        image.connection.executor.callbacks.await_uses(&uses);
        Ok(0)
    }
);
