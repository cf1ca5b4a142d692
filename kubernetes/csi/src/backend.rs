//! The storage behind volumes: images or subvolumes. A backend does not know the catalog.
//!
//! Every fifth block clone in a chain is flattened. The copy of a file volume skips holes, and continues when the call
//! times out or the controller restarts.

mod copy;
pub(crate) mod images;
mod subvolumes;

use client::Cluster;
use filesystem::Admission;

use crate::{
    Kind,
    fault::{Fault, Result},
    ids::{SnapshotId, VolumeId},
    messages::Strings,
};

/// Parameters that Kubernetes adds for its own use.
const RESERVED_PREFIX: &str = "csi.storage.k8s.io/";

/// What a new volume is made of.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Blueprint<'a> {
    pub bytes: u64,
    pub parameters: &'a Strings,
    pub source: Option<&'a SnapshotId>,
    /// Whether the volume may go on sharing data with its source.
    pub may_share: bool,
    /// Whether several nodes may write to the image.
    pub shared_disk: bool,
    /// The parameters that name the claim.
    pub labels: &'a Strings,
    /// Ends a copy that another controller has taken over.
    pub admission: &'a Admission,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Usage {
    /// A client that has the volume open.
    pub client: Option<u64>,
    pub snapshots: Vec<String>,
}

#[async_trait::async_trait]
pub(crate) trait Backend: Send + Sync {
    /// The pools or file systems that can hold volumes.
    fn locations(&self) -> Result<Vec<String>>;

    async fn create(&self, volume: &VolumeId, blueprint: Blueprint<'_>) -> Result<()>;

    /// Never shrinks the volume.
    async fn grow(&self, volume: &VolumeId, bytes: u64) -> Result<()>;

    async fn usage(&self, volume: &VolumeId) -> Result<Usage>;

    /// Returns when these clients can no longer change the volume.
    async fn fence(&self, volume: &VolumeId, clients: &[u64]) -> Result<()>;

    /// Returns false if the volume must stay for its snapshots or clones. A missing volume counts as removed.
    async fn remove(&self, volume: &VolumeId) -> Result<bool>;

    /// Returns the volume's size at the snapshot.
    async fn create_snapshot(&self, snapshot: &SnapshotId) -> Result<u64>;

    /// A missing snapshot counts as removed.
    async fn remove_snapshot(&self, snapshot: &SnapshotId) -> Result<()>;
}

pub(crate) fn of(kind: Kind, cluster: Cluster) -> Box<dyn Backend> {
    match kind {
        Kind::Block => Box::new(images::ImageBackend(cluster)),
        Kind::File => Box::new(subvolumes::SubvolumeBackend(cluster)),
    }
}

/// The parameters of a StorageClass. The first one is required and names the volume's location.
pub(crate) fn parameter_names(kind: Kind) -> &'static [&'static str] {
    match kind {
        Kind::Block => &["pool", "dataPool", "objectSize"],
        Kind::File => &["fsName", "pool", "mode", "nowsync"],
    }
}

/// The names of the claim and of its volume, which the provisioner adds with `--extra-create-metadata`.
pub(crate) fn labels(given: &Strings) -> Strings {
    let keys = ["pvc/name", "pvc/namespace", "pv/name"].map(|key| format!("{RESERVED_PREFIX}{key}"));
    keys.into_iter().filter_map(|key| given.get(&key).map(|value| (key, value.clone()))).collect()
}

/// Drops the parameters of Kubernetes and the empty ones, and refuses unknown ones.
pub(crate) fn own_parameters(given: &Strings, known: &[&str]) -> Result<Strings> {
    let mut own: Strings = given.iter().map(|(name, value)| (name.clone(), value.trim().to_owned())).collect();
    own.retain(|name, value| !name.starts_with(RESERVED_PREFIX) && !value.is_empty());
    if let Some(name) = own.keys().find(|name| !known.contains(&name.as_str())) {
        let expected = if known.is_empty() { "none".to_owned() } else { known.join(", ") };
        return Err(Fault::invalid(format!("unknown parameter `{name}`: expected {expected}")));
    }
    Ok(own)
}
