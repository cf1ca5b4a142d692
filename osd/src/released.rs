//! Released forms of entry points. Each forwards to the form that takes [`RunSettings`].

use std::{convert::Infallible, net::SocketAddr, path::PathBuf};

use anyhow::Result;
use net::Credential;

use crate::{DeviceSettings, OsdSettings, RunSettings};

/// Runs an OSD that authenticates with the cluster key.
#[deprecated(note = "use `RunSettings::run`")]
pub async fn run(
    settings: OsdSettings,
    device: DeviceSettings,
    serving: impl FnOnce(SocketAddr),
    shutdown: impl Future<Output = ()>,
) -> Result<()> {
    RunSettings::from(settings).run(device, serving, shutdown).await
}

/// Runs an OSD that authenticates with `credential`, and not with `settings.key`.
#[deprecated(note = "use `RunSettings::run`")]
pub async fn run_with_credential(
    settings: OsdSettings,
    credential: Credential,
    device: DeviceSettings,
    serving: impl FnOnce(SocketAddr),
    shutdown: impl Future<Output = ()>,
) -> Result<()> {
    RunSettings { credential, ..settings.into() }.run(device, serving, shutdown).await
}

/// Runs an OSD that authenticates with `credential`, and whose listeners take the first free ones of `ports`.
#[deprecated(note = "use `RunSettings::ports` and `RunSettings::run`")]
pub async fn run_on_ports(
    settings: OsdSettings,
    credential: Credential,
    device: DeviceSettings,
    ports: Vec<u16>,
    serving: impl FnOnce(SocketAddr),
    shutdown: impl Future<Output = ()>,
) -> Result<()> {
    RunSettings { credential, ports, ..settings.into() }.run(device, serving, shutdown).await
}

/// Watches the file system of `path`, and raises the health check `HOST_DISK_FULL` while it is full.
#[deprecated(note = "use `RunSettings::watch_system_disk`")]
pub fn watch_system_disk(
    settings: &OsdSettings,
    credential: Credential,
    path: PathBuf,
) -> impl Future<Output = Infallible> + use<> {
    RunSettings { credential, ..settings.clone().into() }.watch_system_disk(path)
}
