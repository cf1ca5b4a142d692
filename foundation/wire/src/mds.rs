//! What a metadata server (MDS) reports to the monitors.

use std::net::SocketAddr;

use types::{ClientId, VolumeId};

/// Tells the monitors that an MDS is alive, and the state of the volumes that it owns.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MdsBeacon {
    /// The `a` of `mds.a`.
    pub name: String,
    /// Where it accepts file system clients.
    pub address: SocketAddr,
    /// The id under which it writes to the OSDs.
    pub client: ClientId,
    /// The last beacon of a clean shutdown: the monitors reassign the volumes at once.
    pub is_stopping: bool,
    /// One report per owned volume.
    pub volumes: Vec<VolumeReport>,
}

/// The state and statistics of one volume.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VolumeReport {
    /// The volume that the report describes.
    pub volume: VolumeId,
    /// Whether the volume is being served.
    pub state: VolumeState,
    /// Open client sessions.
    pub clients: u64,
    /// Files, directories and other inodes.
    pub inodes: u64,
    /// The sum of the file sizes, which the quota limits.
    pub used_bytes: u64,
    /// The number of snapshots.
    pub snapshots: u64,
    /// Client requests since this MDS opened the volume.
    pub requests: u64,
    /// The cause of [`VolumeState::Damaged`]. For an active volume, the first line names the clients that are late with
    /// a lease, and since release 6 a second line describes overdue writes and requests.
    pub message: String,
}

/// What the owner of a volume is doing with it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum VolumeState {
    /// Reading the journal.
    Replay,
    /// Waiting for the previous owner's clients to reclaim their leases and locks.
    Reconnect,
    /// Serving requests.
    Active,
    /// The metadata cannot be read.
    Damaged,
    /// Deleting the objects of a removed volume.
    Purging,
    /// All objects of a removed volume are deleted.
    Purged,
}

impl VolumeState {
    /// The state as `fs status` shows it.
    pub fn name(self) -> &'static str {
        match self {
            Self::Replay => "replay",
            Self::Reconnect => "reconnect",
            Self::Active => "active",
            Self::Damaged => "damaged",
            Self::Purging => "purging",
            Self::Purged => "purged",
        }
    }
}
