//! Room on the monitor's disk: noticed before it runs out, and waited for when it has.
//!
//! A key/value store whose writes fail half-way has to be opened anew, and a consensus that could not write must not go on.
//! So a monitor steps aside while there still is some room, says why to whoever asks, and comes back by itself.
//!
//! Owns: when a monitor suspends and resumes. Does not know: who fills the disk.

use std::{net::SocketAddr, path::Path, sync::Arc, time::Duration};

use auth::EntityKey;
use net::{
    ClientAccess, EntityKeys, Identity,
    control::{ControlHandler, ControlPeer, ControlServer},
};
use platform::aligned_interval;
use telemetry::clock::boot_clock_now;
use tokio::sync::{mpsc, oneshot};
use types::{EntityName, Epoch, Error, Result, limits::MONITOR_FREE_BYTES_MIN};
use wire::{ControlReply, ControlRequest, MapShare};

/// A suspended monitor resumes here: far enough above [`MONITOR_FREE_BYTES_MIN`] that it does not flap.
const FREE_BYTES_AGAIN: u64 = 192 << 20;
/// How often the file system is asked.
const INTERVAL: Duration = Duration::from_secs(1);

/// Free bytes of the file system under a folder.
pub(crate) type FreeBytes = Arc<dyn Fn(&Path) -> Result<u64> + Send + Sync>;

/// What the kernel says.
pub(crate) fn free_bytes(folder: &Path) -> Result<u64> {
    let statistics = nix::sys::statvfs::statvfs(folder)
        .map_err(|error| Error::internal(format!("cannot get the free space of {}: {error}", folder.display())))?;
    Ok(statistics.blocks_available().saturating_mul(statistics.fragment_size()))
}

/// Resolves when the free space is on the other side of a bound.
async fn wait_until(folder: &Path, free: &FreeBytes, is_reached: impl Fn(u64) -> bool) {
    let mut ticks = aligned_interval(boot_clock_now(), INTERVAL);
    loop {
        ticks.tick().await;
        match free(folder) {
            Ok(bytes) if is_reached(bytes) => return,
            Ok(_) => {}
            Err(error) => tracing::warn!(%error, "cannot get the free disk space"),
        }
    }
}

/// Resolves when there is too little room to go on.
pub(crate) async fn runs_out(folder: &Path, free: &FreeBytes) {
    wait_until(folder, free, |bytes| bytes < MONITOR_FREE_BYTES_MIN).await;
}

/// Whether there is too little room now.
pub(crate) fn has_run_out(folder: &Path, free: &FreeBytes) -> bool {
    free(folder).is_ok_and(|bytes| bytes < MONITOR_FREE_BYTES_MIN)
}

/// Tells everybody who asks why this monitor does not take part, until there is room again.
pub(crate) async fn wait_for_room(
    folder: &Path,
    free: &FreeBytes,
    address: SocketAddr,
    identity: &Identity,
) -> Result<()> {
    let sentence = format!(
        "{} is suspended because the disk of {} is full; it resumes when {} MiB are free",
        identity.entity,
        folder.display(),
        FREE_BYTES_AGAIN >> 20
    );
    tracing::error!("{sentence}");
    let (stop, stopping) = oneshot::channel::<()>();
    // A dropped sender is a stop as well.
    let stopped = async move { drop(stopping.await) };
    let aside = Arc::new(Aside { sentence });
    let access = ClientAccess::EntityKeys(Arc::<Aside>::clone(&aside));
    let server = ControlServer::start(address, identity.clone(), access, aside, stopped)?;
    wait_until(folder, free, |bytes| bytes >= FREE_BYTES_AGAIN).await;
    drop(stop);
    server.stopped().await?;
    tracing::info!("disk space is available again; resuming");
    Ok(())
}

/// Refuses everything with the reason. Whoever asks goes on to the next monitor.
struct Aside {
    sentence: String,
}

/// Clients hear the reason before they could prove anything.
impl EntityKeys for Aside {
    fn key_of(&self, _: &EntityName) -> Result<Option<EntityKey>> {
        Err(Error::closed(self.sentence.clone()))
    }
}

#[async_trait::async_trait]
impl ControlHandler for Aside {
    async fn handle(&self, _: ControlPeer, _: ControlRequest) -> ControlReply {
        ControlReply::Failed(Error::closed(self.sentence.clone()))
    }

    async fn subscribe(&self, _: ControlPeer, _: Epoch) -> mpsc::Receiver<MapShare> {
        // The other end is dropped: the subscriber goes elsewhere.
        mpsc::channel(1).1
    }
}
