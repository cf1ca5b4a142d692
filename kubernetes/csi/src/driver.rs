//! The identity of a driver, its Identity service, and its access to the cluster.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use client::{Cluster, Config, Options};
use tonic::Code;

use crate::{
    fault::{Fault, Result},
    messages::{CapabilitiesResponse, GetPluginInfoResponse, ProbeResponse},
    rpc::{PROBE, encode, unknown_method},
};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);

/// Returns the current configuration. Every operation calls it, so a changed Secret takes effect without a restart.
pub type ConfigSource = Arc<dyn Fn() -> client::Result<Config> + Send + Sync>;

/// Opens a connection whose operations fail after `timeout`.
pub(crate) async fn connect(source: &ConfigSource, timeout: Option<Duration>) -> Result<Cluster> {
    // A missing keyring must not become `NotFound`, which would say that the volume is gone.
    let failed = |cause: String| Fault::new(Code::Unavailable, format!("cannot connect to the cluster: {cause}"));
    let config = source().map_err(|error| failed(error.message))?;
    let connecting = Cluster::connect_with(&config, Options { timeout, ..Options::default() });
    let connected = tokio::time::timeout(CONNECT_TIMEOUT, connecting).await;
    let connected = connected.map_err(|_| failed(format!("no monitor has replied in {CONNECT_TIMEOUT:?}")))?;
    connected.map_err(|error| failed(error.message))
}

/// What a driver's volumes are.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// Block images, used raw or with ext4 or XFS.
    Block,
    /// Subvolumes of a file system, which many nodes can mount at once.
    File,
}

impl Kind {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Block => "block",
            Self::File => "file",
        }
    }
}

/// The kind and name of a driver.
#[derive(Debug, Clone)]
pub struct Driver {
    pub(crate) kind: Kind,
    name: String,
}

impl Driver {
    /// The default name is `block.csi.ika.io` or `file.csi.ika.io`.
    pub fn new(kind: Kind, name: Option<String>) -> Result<Self> {
        let name = name.unwrap_or_else(|| format!("{}.csi.ika.io", kind.name()));
        let is_alphanumeric = |letter: char| letter.is_ascii_alphanumeric();
        if name.len() > 63
            || !name.starts_with(is_alphanumeric)
            || !name.ends_with(is_alphanumeric)
            || !name.chars().all(|letter| is_alphanumeric(letter) || "-.".contains(letter))
        {
            return Err(Fault::invalid(format!(
                "invalid driver name `{name}`: expected a domain name of up to 63 characters"
            )));
        }
        Ok(Self { kind, name })
    }

    /// The name by which StorageClasses refer to the driver.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Serves the Identity service. A probe does not contact the cluster: a restart would not end an outage.
    pub(crate) fn identify(&self, method: &str) -> Result<Bytes> {
        match method {
            "/csi.v1.Identity/GetPluginInfo" => {
                let vendor_version = env!("CARGO_PKG_VERSION").to_owned();
                encode(Ok(GetPluginInfoResponse { name: self.name.clone(), vendor_version }))
            }
            "/csi.v1.Identity/GetPluginCapabilities" => encode(Ok(CapabilitiesResponse::of_plugin())),
            PROBE => encode(Ok(ProbeResponse { ready: Some(true) })),
            _ => Err(unknown_method(method)),
        }
    }
}
