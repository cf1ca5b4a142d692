//! Serves one block volume as an NBD device, and formats it on first use.

use std::{thread, time::Duration};

use block::{DiffOptions, Image, OpenOptions};
use nbd::kernel::{DeviceServer, Mapping};
use tokio::sync::{oneshot, watch};
use tokio_util::sync::CancellationToken;
use tonic::Code;
use types::ClientId;

use super::protocol::Staging;
use crate::{
    ConfigSource, Kind,
    backend::images::{close, is_shared, spec},
    catalog::Catalog,
    driver::connect,
    fault::{Fault, Result},
    fencing::{Clients, check_attachment, register},
    ids::VolumeId,
    programs,
};

/// How long the kernel holds a device's requests while no mounter runs.
const REATTACH_TIMEOUT: Duration = Duration::from_secs(24 * 3600);
/// The metadata key of an image that is being formatted. Its value is the image id, which a clone does not share.
const FORMATTING_KEY: &str = "ika_csi_formatting";

pub(super) struct Device {
    image: Image,
    mapping: Mapping,
    suspend: CancellationToken,
    /// How the serving thread ended.
    outcome: watch::Receiver<Option<Result<()>>>,
}

/// The device that shows a volume on this host.
pub(super) fn mapping(volume: &VolumeId) -> Result<Option<Mapping>> {
    Ok(Mapping::list()?.into_iter().find(|mapping| mapping.spec() == spec(volume)))
}

fn client_of(image: &Image) -> u64 {
    image.header_object().pool().cluster().client_id().0
}

/// Becomes a writer of a shared disk, in place of the client of a mounter that crashed with writes in flight.
async fn join_writers(image: &Image, catalog: &Catalog, staging: &Staging) -> Result<Clients> {
    if staging.is_recovery {
        return Err(Fault::precondition("the journal of a shared image is not replayed; mount it writable once"));
    }
    let clients = Clients::of(catalog, &staging.token);
    for earlier in clients.list().await? {
        image.fence_shared_writer(ClientId(earlier)).await?;
        clients.remove(earlier).await?;
    }
    register(catalog, staging, client_of(image)).await.map(|()| clients)
}

/// Also returns the list in which the image's client is registered, if any.
async fn attach(
    config: &ConfigSource,
    volume: &VolumeId,
    staging: &Staging,
) -> Result<(Image, DeviceServer, Option<Clients>)> {
    let cluster = connect(config, None).await?;
    let catalog = Catalog::open(&cluster, Kind::Block, &volume.location).await?;
    let read_only = check_attachment(&catalog, staging).await?.read_only && !staging.is_recovery;
    let mut clients = None;
    let image = Image::open(&cluster, &spec(volume), &OpenOptions { read_only, ..OpenOptions::default() }).await?;
    let attached = async {
        if !read_only && is_shared(&image) {
            clients = Some(join_writers(&image, &catalog, staging).await?);
        } else if !read_only {
            image.lock_acquire().await?;
            // A detachment that began before this point may not have seen the lock.
            check_attachment(&catalog, staging).await?;
        }
        // `NotFound` would say that the volume is gone, but here it means a missing kernel module.
        let server = DeviceServer::attach(image.clone(), REATTACH_TIMEOUT).await;
        server.map_err(|error| Fault::precondition(error.message))
    };
    let attached = attached.await;
    match attached {
        Ok(server) => Ok((image, server, clients)),
        Err(fault) => close(image, Err(fault)).await,
    }
}

impl Device {
    /// Maps the volume, or resumes its device. If the attachment has been revoked, the device's requests fail.
    pub async fn start(config: ConfigSource, staging: Staging) -> Result<Self> {
        let volume = VolumeId::parse(&staging.volume)?;
        let ((ready, is_ready), (ended, outcome)) = (oneshot::channel(), watch::channel(None));
        let suspend = CancellationToken::new();
        let (suspended, served) = (suspend.clone().cancelled_owned(), volume.clone());
        // The kernel exempts the serving thread from waiting for write-back, so all of the image's I/O runs there.
        let serve = move || {
            let runtime = match tokio::runtime::Builder::new_current_thread().enable_all().build() {
                Ok(runtime) => runtime,
                Err(error) => return drop(ready.send(Err(Fault::io("start a runtime")(error)))),
            };
            runtime.block_on(async {
                let (image, server, clients) = match attach(&config, &served, &staging).await {
                    Ok(attached) => attached,
                    Err(fault) => return drop(ready.send(Err(fault))),
                };
                let client = client_of(&image);
                drop(ready.send(Ok((image, server.mapping().clone()))));
                ended.send_replace(Some(match (server.run(suspended).await, clients) {
                    (Ok(()), Some(clients)) => clients.remove(client).await,
                    (outcome, _) => outcome.map_err(Fault::from),
                }));
            });
        };
        thread::Builder::new().name("nbd".to_owned()).spawn(serve).map_err(Fault::io("start a thread"))?;
        match is_ready.await.map_err(|_| thread_failed())? {
            Ok((image, mapping)) => Ok(Self { image, mapping, suspend, outcome }),
            Err(fault) => {
                if fault.code == Code::NotFound
                    && let Some(stale) = mapping(&volume)?
                {
                    tokio::task::spawn_blocking(move || stale.unmap(true)).await??;
                }
                Err(fault)
            }
        }
    }

    fn is_fenced(&self) -> bool {
        self.image.header_object().pool().cluster().is_blocklisted()
    }

    /// Fails if the device can no longer serve requests.
    pub fn check(&self) -> Result<()> {
        if self.is_fenced() {
            return Err(Fault::precondition("this node was fenced; stop the volume's workloads on it"));
        }
        if self.outcome.has_changed().is_err() {
            return Err(Fault::precondition("the device was unmapped; stop the volume's workloads on this node"));
        }
        Ok(())
    }

    /// Creates `file_system` if the image has no data. An empty name stands for a raw device.
    ///
    /// The decision uses the object map and not `blkid`, which finds nothing on a device that it cannot read.
    pub async fn prepare(&self, file_system: &str) -> Result<()> {
        self.check()?;
        let image = &self.image;
        if self.mapping.is_read_only() {
            return Ok(());
        }
        let mut is_marked = image.metadata_get(FORMATTING_KEY).await?.as_deref() == Some(image.id());
        if !file_system.is_empty() {
            let options = DiffOptions { whole_object: true, ..DiffOptions::default() };
            if is_marked || image.diff(0..image.size(), &options).await?.is_empty() {
                image.metadata_set(FORMATTING_KEY, image.id()).await?;
                is_marked = true;
                programs::format(file_system, &self.mapping.device()).await?;
                tracing::info!(volume = %image.spec(), file_system, "formatted a volume");
            }
        }
        if is_marked {
            image.metadata_remove(FORMATTING_KEY).await?;
        }
        Ok(())
    }

    /// Writes back the kernel's data, removes the device and releases the image's lock.
    pub async fn stop(&self) -> Result<()> {
        let is_fenced = self.is_fenced();
        // Another volume may have the device number by now if the thread has ended.
        let current = Mapping::list()?.into_iter().find(|found| found.spec() == self.mapping.spec());
        if let Some(mapping) = current {
            let force = self.check().is_err();
            tokio::task::spawn_blocking(move || mapping.unmap(force)).await??;
        }
        match self.suspend().await {
            // The image cannot be closed in order, and its lock is already broken.
            Err(_) if is_fenced => Ok(()),
            Err(error) => {
                tracing::warn!(volume = %self.image.spec(), %error, "the lock stays until the volume is detached");
                Ok(())
            }
            Ok(()) => Ok(()),
        }
    }

    /// Finishes the requests in flight and releases the image's lock. The device, if any, waits for the next mounter.
    pub async fn suspend(&self) -> Result<()> {
        self.suspend.cancel();
        let mut outcome = self.outcome.clone();
        let ended = outcome.wait_for(Option::is_some).await.ok().and_then(|ended| ended.clone());
        ended.unwrap_or_else(|| Err(thread_failed()))
    }
}

fn thread_failed() -> Fault {
    Fault::new(Code::Internal, "the thread that serves the device ended abnormally")
}
