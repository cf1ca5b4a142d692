//! The Controller service. It keeps no state of its own: the catalog has everything that a successor needs.

mod attachments;
mod listing;
mod snapshots;
mod volumes;

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use client::Cluster;

pub(crate) use self::attachments::{NODE_KEY, TOKEN_KEY};
use crate::{
    ConfigSource, Driver, Kind, Socket,
    backend::{self, Backend},
    catalog::Catalog,
    driver::connect,
    fault::{Fault, Result, require},
    locks::Locks,
    messages::{CapabilitiesResponse, ControllerRpc},
    rpc::{Handler, decode, encode},
};

/// After this time, a request to the cluster fails, and the orchestrator retries the call.
const OPERATION_TIMEOUT: Duration = Duration::from_secs(120);
/// The length of a Kubernetes name. CSI guarantees 128.
const NAME_BYTES_MAX: usize = 253;

const CAPABILITIES: [ControllerRpc; 9] = [
    ControllerRpc::CreateDeleteVolume,
    ControllerRpc::PublishUnpublishVolume,
    ControllerRpc::ListVolumes,
    ControllerRpc::CreateDeleteSnapshot,
    ControllerRpc::ListSnapshots,
    ControllerRpc::CloneVolume,
    ControllerRpc::PublishReadonly,
    ControllerRpc::ExpandVolume,
    ControllerRpc::SingleNodeMultiWriter,
];

/// Creates, deletes, expands, snapshots and attaches volumes.
pub struct Controller {
    driver: Driver,
    config: ConfigSource,
    locks: Locks,
}

/// The connection of one call.
struct Session {
    kind: Kind,
    cluster: Cluster,
    backend: Box<dyn Backend>,
}

impl Session {
    async fn catalog(&self, location: &str) -> Result<Catalog> {
        Catalog::open(&self.cluster, self.kind, location).await
    }
}

impl Controller {
    /// Does not connect to the cluster yet.
    pub fn new(driver: Driver, config: ConfigSource) -> Self {
        Self { driver, config, locks: Locks::default() }
    }

    /// Serves the Identity and Controller services until `shutdown` completes.
    pub async fn serve(self, socket: Socket, shutdown: impl Future<Output = ()>) -> Result<()> {
        socket.serve(Arc::new(self), shutdown).await
    }

    async fn session(&self) -> Result<Session> {
        let (kind, cluster) = (self.driver.kind, connect(&self.config, Some(OPERATION_TIMEOUT)).await?);
        Ok(Session { kind, backend: backend::of(kind, cluster.clone()), cluster })
    }
}

fn check_name(name: &str) -> Result<()> {
    if require("name", name)?.len() > NAME_BYTES_MAX {
        return Err(Fault::invalid(format!("the name has {} bytes; the limit is {NAME_BYTES_MAX}", name.len())));
    }
    Ok(())
}

#[async_trait::async_trait]
impl Handler for Controller {
    async fn handle(&self, method: &str, request: Bytes) -> Result<Bytes> {
        match method.strip_prefix("/csi.v1.Controller/").unwrap_or_default() {
            "ControllerGetCapabilities" => encode(Ok(CapabilitiesResponse::of(CAPABILITIES))),
            "CreateVolume" => encode(self.create_volume(decode(request)?).await),
            "DeleteVolume" => encode(self.delete_volume(decode(request)?).await),
            "ControllerExpandVolume" => encode(self.expand_volume(decode(request)?).await),
            "ValidateVolumeCapabilities" => encode(self.validate_capabilities(decode(request)?).await),
            "ListVolumes" => encode(self.list_volumes(decode(request)?).await),
            "CreateSnapshot" => encode(self.create_snapshot(decode(request)?).await),
            "DeleteSnapshot" => encode(self.delete_snapshot(decode(request)?).await),
            "ListSnapshots" => encode(self.list_snapshots(decode(request)?).await),
            "ControllerPublishVolume" => encode(self.attach(decode(request)?).await),
            "ControllerUnpublishVolume" => encode(self.detach(decode(request)?).await),
            _ => self.driver.identify(method),
        }
    }
}
