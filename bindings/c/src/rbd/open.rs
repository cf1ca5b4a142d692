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
    connection::Connection,
    errno::{Errno, Result},
    executor::{Admission, unique_number},
    pointers::{Handle, Opaque, Out, Text},
    rados::ioctx::Io,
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
    selected: Mutex<Image>,
    pub events: OnceLock<Arc<Events>>,
    watches: Mutex<BTreeMap<u64, UpdateWatch>>,
}

/// Dropping the watch stops the callbacks that have not begun.
struct UpdateWatch {
    task: AbortHandle,
    is_active: Arc<AtomicBool>,
}

impl Drop for UpdateWatch {
    fn drop(&mut self) {
        self.is_active.store(false, Ordering::Relaxed);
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

    /// Waits for the requests that are in flight now, and then closes the image.
    fn close(&self) -> impl Future<Output = client::Result<()>> + Send + use<> {
        lock(&self.watches).clear();
        let (flushed, image) = (self.connection.executor.flush(self.number), self.live.clone());
        async move {
            flushed.await;
            image.close().await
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
    Ok(async move {
        let images = connection.images(&pool, &namespace).await?;
        let (Mode::Name { read_only } | Mode::Id { read_only }) = mode;
        let options = OpenOptions { read_only, ..OpenOptions::default() };
        let live = match mode {
            Mode::Name { .. } => images.open(&name, &options).await?,
            Mode::Id { .. } => images.open_by_id(&name, &options).await?,
        };
        let (selected, (events, watches)) = (Mutex::new(live.clone()), Default::default());
        let image = OpenImage { connection, number: unique_number(), live, selected, events, watches };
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
    completion: RbdAio,
    call: impl Future<Output = client::Result<()>> + Send + 'static,
) -> Result<c_int> {
    let call = async move { call.await.map(|()| 0).map_err(Errno::from).into() };
    connection.start(Some(completion.get()?), Admission::default(), call)
}

fn start_open(io: Io, mode: Mode, name: Text, out: Out<Rbd>, snapshot: Text, completion: RbdAio) -> Result<c_int> {
    start(&io.get()?.connection, completion, opening(io, mode, name, out, snapshot)?)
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
        let closed = image.connection.run(image.close());
        image.connection.executor.callbacks.flush();
        closed.map(|()| 0)
    }

    /// Starts `rbd_close`.
    fn rbd_aio_close(image: Rbd, completion: RbdAio) -> c_int {
        completion.get()?;
        let image = image.release()?;
        start(&image.connection, completion, image.close())
    }

    /// Calls `callback` on the callback thread after any client changes the size, snapshots, lock or metadata.
    fn rbd_update_watch(image: Rbd, handle: Out<u64>, callback: UpdateCallback, argument: Opaque) -> c_int {
        let (image, handle, callback) = (image.get()?, handle.required()?, callback.ok_or(Errno::INVALID)?);
        let (live, executor) = (image.live.clone(), Arc::clone(&image.connection.executor));
        let (mut seen, is_active) = (live.revision(), Arc::new(AtomicBool::new(true)));
        let shared = Arc::clone(&is_active);
        let task = image.connection.spawn(async move {
            while let Ok(revision) = live.changed(seen).await {
                seen = revision;
                let is_active = Arc::clone(&shared);
                let call_back = move || {
                    if is_active.load(Ordering::Relaxed) {
                        callback(argument);
                    }
                };
                executor.callbacks.run(call_back).await;
            }
        });
        let number = unique_number();
        lock(&image.watches).insert(number, UpdateWatch { task, is_active });
        handle.set(number);
        Ok(0)
    }

    /// Removes an update watch, and waits for a callback that is running.
    fn rbd_update_unwatch(image: Rbd, handle: u64) -> c_int {
        let image = image.get()?;
        lock(&image.watches).remove(&handle).ok_or(Errno::NOT_FOUND)?;
        image.connection.executor.callbacks.flush();
        Ok(0)
    }
);
