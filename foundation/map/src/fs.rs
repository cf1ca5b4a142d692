//! The file system map: file systems, their volumes, and the metadata server (MDS) that owns each volume.
//!
//! The file system map is stored in the extensions of the cluster map, so one epoch can blocklist an MDS and name its
//! successor.
//!
//! Invariants
//! 1. Volume ids are never reused, so a RADOS namespace belongs to one volume for the life of the cluster.
//! 2. The owner of a volume changes only in an epoch in which the previous owner is blocklisted.
//! 3. [`Volume::barrier`] is the epoch in which the present owner was named.

mod encoding;

use std::{collections::BTreeMap, net::SocketAddr};

pub use types::VolumeId;
use types::{ClientId, Epoch, Error, PoolId, Result};

/// Volumes of a cluster, including the root volumes.
pub const VOLUMES_MAX: usize = 4096;
/// File systems of a cluster.
pub const FILE_SYSTEMS_MAX: usize = 64;
/// Maximum length of the name of a file system or a subvolume.
pub const NAME_BYTES_MAX: usize = 128;
/// The directory of the root volume that stands for the subvolumes.
pub const SUBVOLUMES_DIRECTORY: &str = "/volumes";
/// Ceph's name for the group of the subvolumes that were created without one.
pub const DEFAULT_GROUP: &str = "_nogroup";
const GROUP_SEPARATOR: char = '+';

/// The name in the map of a group's subvolume (decision 0841).
pub fn subvolume_name(group: Option<&str>, name: &str) -> String {
    let group = group.filter(|group| !group.is_empty() && *group != DEFAULT_GROUP);
    group.map_or_else(|| name.to_owned(), |group| format!("{group}{GROUP_SEPARATOR}{name}"))
}

/// Splits a subvolume's name in the map into its group, if it has one, and its name within that group.
pub fn group_of(subvolume: &str) -> (Option<&str>, &str) {
    subvolume.split_once(GROUP_SEPARATOR).map_or((None, subvolume), |(group, name)| (Some(group), name))
}

/// A file system: a root volume and any number of subvolumes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FileSystemEntry {
    /// Unique within the cluster.
    pub name: String,
    /// The volume at `/`. Its id is also the id of the file system.
    pub root: VolumeId,
    /// Holds the indexes and journals. Clients have no access to it.
    pub metadata_pool: PoolId,
    /// The pools that volumes may use for file data; the first is the default.
    pub data_pools: Vec<PoolId>,
    /// The number of MDS among which the volumes are divided.
    pub max_mds: u32,
    /// Health warns when there are fewer standbys.
    pub standby_count_wanted: u32,
    /// Milliseconds since 1970.
    pub created_ms: u64,
}

/// The unit of ownership, quota, snapshots and access.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Volume {
    /// Never reused.
    pub id: VolumeId,
    /// The name of its file system.
    pub file_system: String,
    /// `None` for the root volume.
    pub subvolume: Option<String>,
    /// Holds the volume's index and journal, in [`Volume::namespace`].
    pub metadata_pool: PoolId,
    /// Holds the volume's file data, in [`Volume::namespace`].
    pub data_pool: PoolId,
    /// Zero means no limit.
    pub quota_bytes: u64,
    /// The initial owner of the root directory.
    pub uid: u32,
    /// The initial group of the root directory.
    pub gid: u32,
    /// The initial permission bits of the root directory.
    pub mode: u32,
    /// Milliseconds since 1970.
    pub created_ms: u64,
    /// The operator removed the volume. It leaves the map when its owner has deleted its objects.
    pub is_removed: bool,
    /// A key of [`FsMap::daemons`].
    pub owner: Option<String>,
    /// The epoch barrier that the owner must set before it reads the volume.
    pub barrier: Epoch,
}

impl Volume {
    /// The RADOS namespace of the volume, in both of its pools.
    pub fn namespace(&self) -> String {
        format!("fs.{}", self.id)
    }

    /// The path of the volume's root directory within its file system.
    pub fn path(&self) -> String {
        self.subvolume.as_ref().map_or_else(|| "/".to_owned(), |name| format!("{SUBVOLUMES_DIRECTORY}/{name}"))
    }
}

/// An MDS that owns at least one volume.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MdsEntry {
    /// The `a` of `mds.a`.
    pub name: String,
    /// Where it accepts file system clients.
    pub address: SocketAddr,
    /// The id under which it writes to the OSDs, and by which it is fenced.
    pub client: ClientId,
}

/// The decoded file system map.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FsMap {
    /// By name.
    pub file_systems: BTreeMap<String, FileSystemEntry>,
    /// The volumes of all file systems.
    pub volumes: BTreeMap<VolumeId, Volume>,
    /// The owners of volumes, by name. Standbys are not in the map.
    pub daemons: BTreeMap<String, MdsEntry>,
    /// The id of the next volume.
    pub volume_next: VolumeId,
}

impl Default for FsMap {
    fn default() -> Self {
        Self {
            file_systems: BTreeMap::new(),
            volumes: BTreeMap::new(),
            daemons: BTreeMap::new(),
            volume_next: VolumeId(1),
        }
    }
}

impl FsMap {
    /// The file system of this name.
    pub fn file_system(&self, name: &str) -> Result<&FileSystemEntry> {
        self.file_systems
            .get(name)
            .ok_or_else(|| Error::not_found(format!("file system `{name}` does not exist; `ika fs ls` lists them")))
    }

    /// The subvolume of this name, unless it is being removed.
    pub fn subvolume(&self, file_system: &str, name: &str) -> Result<&Volume> {
        self.file_system(file_system)?;
        self.volumes_of(file_system)
            .find(|volume| !volume.is_removed && volume.subvolume.as_deref() == Some(name))
            .ok_or_else(|| {
                Error::not_found(format!("subvolume `{name}` does not exist in file system `{file_system}`"))
            })
    }

    /// The volumes of a file system in order of creation, including those that are being removed.
    pub fn volumes_of<'m>(&'m self, file_system: &str) -> impl Iterator<Item = &'m Volume> + use<'m> {
        let name = file_system.to_owned();
        self.volumes.values().filter(move |volume| volume.file_system == name)
    }

    /// The volume that holds an absolute path, and the path within that volume. A path below `/volumes` must name an
    /// existing subvolume.
    pub fn resolve<'p>(&self, file_system: &str, path: &'p str) -> Result<(&Volume, &'p str)> {
        let root = self.file_system(file_system)?.root;
        let below = path.trim_start_matches('/').strip_prefix(&SUBVOLUMES_DIRECTORY[1..]);
        let below = below.filter(|rest| rest.starts_with('/')).map(|rest| rest.trim_start_matches('/'));
        let Some(below) = below.filter(|rest| !rest.is_empty()) else {
            let missing = || Error::damaged(format!("file system `{file_system}` has no root volume"));
            return Ok((self.volumes.get(&root).ok_or_else(missing)?, path));
        };
        let (name, rest) = below.find('/').map_or((below, "/"), |at| below.split_at(at));
        Ok((self.subvolume(file_system, name)?, rest))
    }

    /// The MDS that owns the volume, if one does.
    pub fn owner(&self, volume: &Volume) -> Option<&MdsEntry> {
        self.daemons.get(volume.owner.as_ref()?)
    }

    /// The file system that stores metadata or data in the pool.
    pub fn user_of(&self, pool: PoolId) -> Option<&FileSystemEntry> {
        self.file_systems.values().find(|entry| entry.metadata_pool == pool || entry.data_pools.contains(&pool))
    }
}

#[cfg(test)]
mod tests;
