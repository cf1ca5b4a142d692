//! Reports a full system disk to the monitors. The host's own logs cannot, and its monitor is suspended by then.

use std::{convert::Infallible, path::PathBuf, time::Duration};

use net::{Identity, control::ControlClient};
use nix::sys::statvfs::statvfs;
use platform::aligned_interval;
use telemetry::clock::boot_clock_now;
use types::{EntityName, limits::MONITOR_FREE_BYTES_MIN};
use wire::ConditionReport;

use crate::{RunSettings, monitors::report_condition};

/// The monitors forget a report after 8 s.
const INTERVAL: Duration = Duration::from_secs(2);
/// Long enough to pass over a monitor that does not reply.
const REPLY_TIMEOUT: Duration = Duration::from_secs(10);

impl RunSettings {
    /// Watches the file system of `path`, and raises the health check `HOST_DISK_FULL` while it is full.
    pub fn watch_system_disk(&self, path: PathBuf) -> impl Future<Output = Infallible> + use<> {
        let (cluster, entity, nonce) = (self.cluster, EntityName::osd(self.id), self.nonce);
        let (credential, addresses) = (self.credential.clone(), self.monitors.clone());
        async move {
            let monitors = ControlClient::new(Identity { cluster, entity, nonce, credential }, addresses);
            let mut interval = aligned_interval(boot_clock_now(), INTERVAL);
            loop {
                interval.tick().await;
                let Some(free_bytes) = free_bytes_if_full(path.clone()).await else { continue };
                let report = ConditionReport::new("HOST_DISK_FULL", "", free_bytes.to_string());
                if let Err(error) = report_condition(&monitors, report, REPLY_TIMEOUT).await {
                    tracing::debug!(%error, "cannot report the full system disk");
                }
            }
        }
    }
}

/// A file system that is read-only, or small and not used up, is no cause for alarm. Containers have both kinds.
async fn free_bytes_if_full(path: PathBuf) -> Option<u64> {
    let usage = tokio::task::spawn_blocking(move || statvfs(&path)).await.ok()?.ok()?;
    let is_writable = !usage.flags().contains(nix::sys::statvfs::FsFlags::ST_RDONLY);
    let free_bytes = usage.blocks_available().saturating_mul(usage.fragment_size());
    let is_mostly_used = usage.blocks_available() < usage.blocks() / 10;
    (is_writable && is_mostly_used && free_bytes < MONITOR_FREE_BYTES_MIN).then_some(free_bytes)
}
