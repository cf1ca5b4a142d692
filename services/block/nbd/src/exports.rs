//! Finds exports by name, and shares one open image among the connections to it.
//!
//! If the writes of clients that have gone still wait after `ORPHAN_TIMEOUT`, the server fences them and releases the
//! image. If the server itself is frozen or cut off, the next writer fences it, because it is a registered gateway.

use std::{
    collections::BTreeMap,
    future::poll_fn,
    pin::pin,
    sync::{Arc, Mutex, MutexGuard, PoisonError, Weak},
    task::Poll,
    time::Duration,
};

use block::{Image, ImageSpec, Images, OpenOptions};
use client::{Cluster, Error, ErrorCode, ErrorKind, Result};
use tokio::sync::watch;

use crate::{
    freeze::{FREEZE_MAX, FreezeGuard},
    listener::Probe,
    request_health::RequestHealth,
};

/// Time for the unacknowledged writes of clients that have gone to finish. They may be waiting for space.
const ORPHAN_TIMEOUT: Duration = Duration::from_secs(5);

/// An open image. It is closed when its last connection and request have ended.
#[derive(Debug)]
pub(crate) struct Export {
    pub image: Image,
    pub health: Arc<RequestHealth>,
    pub guard: FreezeGuard,
    /// The socket of a mapped device.
    pub device: Option<Probe>,

    /// Held until the image is closed; see [`Exports::wait_until_closed`].
    open_token: watch::Receiver<()>,
}

impl Export {
    /// The export of a mapped device with this socket. It belongs to no [`Exports`].
    pub fn of_device(image: Image, socket: Probe) -> Self {
        // The kernel gives up only by closing the socket, so no freeze makes its requests outdated.
        let (health, guard) = (RequestHealth::start(&image), FreezeGuard::new(&image, Duration::MAX));
        Self { health, guard, device: Some(socket), image, open_token: watch::channel(()).1 }
    }

    /// Runs a change. `None` if the kernel has given the change up by closing the socket of the device.
    pub async fn unless_unmapped<T>(&self, change: impl Future<Output = T>) -> Option<T> {
        let mut change = pin!(change);
        poll_fn(|context| match self.device.as_ref().and_then(Probe::error) {
            Some(_) => Poll::Ready(None),
            None => change.as_mut().poll(context).map(Some),
        })
        .await
    }

    /// Whether an error means that the server was fenced as a silent gateway. A client that still waits may then repeat
    /// its requests on a new connection. It must not do so after a broken lock or a return to an earlier state.
    pub fn is_superseded(&self, error: &Error) -> bool {
        let image = &self.image;
        error.code() == Some(ErrorCode::Blocklisted)
            && self.device.is_none()
            && !(image.is_lock_owner() || image.has_lost_lock() || image.cluster().has_other_history())
    }
}

impl Drop for Export {
    fn drop(&mut self) {
        let (image, token) = (self.image.clone(), self.open_token.clone());
        // There is no runtime only while the process exits; the lock then expires with its watch.
        let Ok(runtime) = tokio::runtime::Handle::try_current() else { return };
        runtime.spawn(async move {
            let is_stuck = tokio::time::timeout(ORPHAN_TIMEOUT, image.flush()).await.is_err();
            if let Err(error) = if is_stuck { image.abort().await } else { image.close().await } {
                tracing::warn!(image = %image.spec(), %error, "failed to close the image");
            }
            drop(token);
        });
    }
}

/// The writable exports, by pool and image id.
type Writable = BTreeMap<(String, String), Weak<Export>>;

/// The exports of one server.
#[derive(Debug)]
pub(crate) struct Exports {
    cluster: Cluster,
    is_read_only: bool,
    writable: Mutex<Writable>,
    open_tokens: watch::Sender<()>,
}

impl Exports {
    pub fn new(cluster: Cluster, is_read_only: bool) -> Self {
        Self { cluster, is_read_only, writable: Mutex::default(), open_tokens: watch::Sender::new(()) }
    }

    /// The server's connection, or a new one if the cluster no longer knows it.
    async fn cluster(&self) -> Result<Cluster> {
        if self.cluster.has_other_history() { self.cluster.connect_again().await } else { Ok(self.cluster.clone()) }
    }

    /// Opens an export: read-only if it is a snapshot, or if the server or its key may not write.
    ///
    /// The name is resolved for every connection, because an open image can be renamed and its name reused.
    pub async fn open(&self, name: &str) -> Result<Arc<Export>> {
        if name.is_empty() {
            return Err(Error::not_found("there is no default export: expected POOL/IMAGE[@SNAPSHOT]"));
        }
        let spec: ImageSpec = name.parse()?;
        let options = OpenOptions { read_only: self.is_read_only, ..OpenOptions::default() };
        let cluster = self.cluster().await?;
        let mut image = Image::open(&cluster, &spec, &options).await?;
        if !image.is_read_only() && !image.has_write_permission().await? {
            image.close().await?;
            image = Image::open(&cluster, &spec, &OpenOptions::read_only()).await?;
        }
        let key = (spec.pool, image.id().to_owned());
        let (health, open_token) = (RequestHealth::start(&image), self.open_tokens.subscribe());
        let guard = FreezeGuard::new(&image, FREEZE_MAX);
        let export = Arc::new(Export { health, guard, device: None, image, open_token });
        if export.image.is_read_only() {
            return Ok(export);
        }
        if let Some(shared) = find_usable(&mut self.lock(), &key) {
            return Ok(shared);
        }
        export.image.register_gateway().await?;
        // Another connection may have opened the image meanwhile.
        let mut writable = self.lock();
        if let Some(shared) = find_usable(&mut writable, &key) {
            return Ok(shared);
        }
        writable.insert(key, Arc::downgrade(&export));
        Ok(export)
    }

    /// The names of all images in the pools and namespaces that the server's key may read.
    pub async fn list(&self) -> Result<Vec<String>> {
        let mut names = Vec::new();
        let cluster = self.cluster().await?;
        let map = cluster.refresh_map().await?;
        for pool in map.pools.values() {
            let Some(default) = visible(Images::new(&cluster, &pool.name, "").await)? else { continue };
            let namespaces = visible(default.namespace_list().await)?.unwrap_or_default();
            for namespace in std::iter::once(String::new()).chain(namespaces) {
                let listed = async { Images::new(&cluster, &pool.name, &namespace).await?.list().await };
                for entry in visible(listed.await)?.unwrap_or_default() {
                    let (pool, namespace) = (pool.name.clone(), namespace.clone());
                    names.push(ImageSpec { pool, namespace, image: entry.name, snapshot: None }.to_string());
                }
            }
        }
        Ok(names)
    }

    /// The names of the images that are open for writing.
    pub fn writable_names(&self) -> Vec<String> {
        self.lock().values().filter_map(Weak::upgrade).map(|export| export.image.spec().to_string()).collect()
    }

    /// Waits until every export has been dropped and has released its lock.
    pub async fn wait_until_closed(&self) {
        self.open_tokens.closed().await;
    }

    fn lock(&self) -> MutexGuard<'_, Writable> {
        self.writable.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn find_usable(writable: &mut Writable, key: &(String, String)) -> Option<Arc<Export>> {
    writable.retain(|_, export| export.upgrade().is_some_and(|export| export.image.is_usable()));
    writable.get(key).and_then(Weak::upgrade)
}

/// `None` for what the server's key may not read, or what was removed during the listing.
fn visible<T>(result: Result<T>) -> Result<Option<T>> {
    match result {
        Err(error) if matches!(error.kind, ErrorKind::Denied | ErrorKind::NotFound) => Ok(None),
        other => other.map(Some),
    }
}

#[cfg(test)]
#[tokio::test]
async fn a_server_that_stayed_up_serves_a_cluster_that_has_returned_to_an_earlier_state() {
    let mut memory =
        testing::Cluster::start(testing::Settings { osds: 1, pg_num: 1, ..Default::default() }).await.unwrap();
    memory.create_pool("vms").await.unwrap();
    let images = Images::new(&memory.connect().await.unwrap(), "vms", "").await.unwrap();
    images.create("disk", 1 << 20, &block::CreateOptions::default()).await.unwrap();
    let machine = memory.machine_snapshot().await;
    let cluster = memory.connect().await.unwrap();
    for verb in ["set", "unset"].into_iter().cycle().take(20) {
        cluster.command_line(&["osd", verb, "noout"], "").await.unwrap();
    }
    cluster.refresh_map().await.unwrap();
    let exports = Exports::new(cluster, false);
    let before = exports.open("vms/disk").await.unwrap();
    before.image.write(0, vec![1].into()).await.unwrap();

    memory.revert(&machine).await.unwrap();
    before.image.write(0, vec![2].into()).await.unwrap_err();
    assert_eq!(exports.list().await.unwrap(), ["vms/disk"]);
    let after = exports.open("vms/disk").await.unwrap();
    assert_eq!(after.image.read(0, 1).await.unwrap(), [0][..]);
    after.image.write(0, vec![3].into()).await.unwrap();
}
