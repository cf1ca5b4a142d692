//! The file system map as extensions of the cluster map.
//!
//! The extension `fs` holds the file systems and the daemons. Volumes are spread over the extensions `fs.volumes.N`,
//! because an increment carries the whole value of each extension that it changes. A value is one byte with the oldest
//! format that a reader must know, followed by a protobuf message.
//!
//! Since release 5, the extension `fs.nowsync` lists the volumes whose mounts defer metadata. Older programs ignore it.
//! Since release 6, the extension `fs.formatted` says which volumes have been formatted.

use std::collections::BTreeMap;

use bytes::Bytes;
use prost::Message;
use types::{ClientId, Epoch, Error, PoolId, Result};

use super::{FileSystemEntry, FsMap, MdsEntry, Volume, VolumeId};
use crate::{Change, ClusterMap, EXTENSION_VALUE_BYTES_MAX};

const HEAD: &str = "fs";
const SHARD_PREFIX: &str = "fs.volumes.";
const DEFERRING: &str = "fs.nowsync";
const FORMATTED: &str = "fs.formatted";
const SHARDS: u64 = 32;
const FORMAT: u8 = 1;
/// Room per volume for the name of an owner and a barrier, so that a failover never exceeds the size of an extension.
const OWNER_BYTES_MAX: usize = 80;

#[derive(Clone, PartialEq, Message)]
struct Head {
    #[prost(uint64, tag = "1")]
    volume_next: u64,
    #[prost(message, repeated, tag = "2")]
    file_systems: Vec<StoredFileSystem>,
    #[prost(message, repeated, tag = "3")]
    daemons: Vec<StoredDaemon>,
}

#[derive(Clone, PartialEq, Message)]
struct StoredFileSystem {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(uint64, tag = "2")]
    root: u64,
    #[prost(uint64, tag = "3")]
    metadata_pool: u64,
    #[prost(uint64, repeated, tag = "4")]
    data_pools: Vec<u64>,
    #[prost(uint32, tag = "5")]
    max_mds: u32,
    #[prost(uint32, tag = "6")]
    standby_count_wanted: u32,
    #[prost(uint64, tag = "7")]
    created_ms: u64,
}

#[derive(Clone, PartialEq, Message)]
struct StoredDaemon {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(string, tag = "2")]
    address: String,
    #[prost(uint64, tag = "3")]
    client: u64,
}

#[derive(Clone, PartialEq, Message)]
struct Shard {
    #[prost(message, repeated, tag = "1")]
    volumes: Vec<StoredVolume>,
}

#[derive(Clone, PartialEq, Message)]
struct StoredVolume {
    #[prost(uint64, tag = "1")]
    id: u64,
    #[prost(string, tag = "2")]
    file_system: String,
    #[prost(string, optional, tag = "3")]
    subvolume: Option<String>,
    #[prost(uint64, tag = "4")]
    metadata_pool: u64,
    #[prost(uint64, tag = "5")]
    data_pool: u64,
    #[prost(fixed64, optional, tag = "6")]
    quota_bytes: Option<u64>,
    #[prost(uint32, tag = "7")]
    uid: u32,
    #[prost(uint32, tag = "8")]
    gid: u32,
    #[prost(uint32, tag = "9")]
    mode: u32,
    #[prost(uint64, tag = "10")]
    created_ms: u64,
    #[prost(bool, tag = "11")]
    is_removed: bool,
    #[prost(string, optional, tag = "12")]
    owner: Option<String>,
    #[prost(uint32, tag = "13")]
    barrier: u32,
}

#[derive(Clone, PartialEq, Message)]
struct Deferring {
    #[prost(uint64, repeated, tag = "1")]
    volumes: Vec<u64>,
}

/// The volumes with an id below `below` are formatted, apart from `except`.
#[derive(Clone, PartialEq, Message)]
struct Formatted {
    #[prost(uint64, tag = "1")]
    below: u64,
    /// Ascending.
    #[prost(uint64, repeated, tag = "2")]
    except: Vec<u64>,
}

impl Formatted {
    fn of(map: &ClusterMap) -> Result<Self> {
        map.extensions.get(FORMATTED).map_or_else(|| Ok(Self::default()), |value| decode(FORMATTED, value))
    }

    fn contains(&self, volume: VolumeId) -> bool {
        volume.0 < self.below && self.except.binary_search(&volume.0).is_err()
    }
}

fn decode<M: Message + Default>(name: &str, value: &[u8]) -> Result<M> {
    match value.split_first() {
        Some((&FORMAT, body)) => {
            M::decode(body).map_err(|error| Error::damaged(format!("the map extension `{name}` is damaged: {error}")))
        }
        _ => Err(Error::invalid(format!("the map extension `{name}` has an unknown format; upgrade this program"))),
    }
}

fn encode(message: &impl Message) -> Bytes {
    [&[FORMAT][..], &message.encode_to_vec()].concat().into()
}

fn deferring_volumes(map: &ClusterMap) -> Result<Vec<u64>> {
    map.extensions.get(DEFERRING).map_or(Ok(Vec::new()), |value| Ok(decode::<Deferring>(DEFERRING, value)?.volumes))
}

impl Volume {
    /// The setting `nowsync`: whether a mount of the volume defers changes of metadata, unless its options decide that.
    pub fn defers_metadata(&self, map: &ClusterMap) -> Result<bool> {
        Ok(deferring_volumes(map)?.contains(&self.id.0))
    }

    /// Whether the monitors know that an MDS has created the volume's journal and index.
    pub fn is_formatted(&self, map: &ClusterMap) -> Result<bool> {
        Ok(Formatted::of(map)?.contains(self.id))
    }
}

impl FsMap {
    /// The change that sets [`Volume::is_formatted`] for the selected volumes. `None` if it is set for all of them.
    pub fn mark_formatted(&self, map: &ClusterMap, is_selected: impl Fn(VolumeId) -> bool) -> Result<Option<Change>> {
        let known = Formatted::of(map)?;
        let unmarked = self.volumes.keys().copied().filter(|&id| !known.contains(id));
        let (selected, others): (Vec<VolumeId>, Vec<VolumeId>) = unmarked.partition(|&id| is_selected(id));
        let formatted = Formatted { below: self.volume_next.0, except: others.iter().map(|id| id.0).collect() };
        let change = || Change::Extension { name: FORMATTED.to_owned(), value: Some(encode(&formatted)) };
        Ok((!selected.is_empty()).then(change))
    }

    /// The change of [`Volume::defers_metadata`]. It also drops the settings of volumes that no longer exist.
    pub fn set_deferral(&self, map: &ClusterMap, volume: VolumeId, defers_metadata: bool) -> Result<Change> {
        let mut volumes = deferring_volumes(map)?;
        volumes.retain(|&id| id != volume.0 && self.volumes.contains_key(&VolumeId(id)));
        volumes.extend(defers_metadata.then_some(volume.0));
        volumes.sort_unstable();
        let value = (!volumes.is_empty()).then(|| encode(&Deferring { volumes }));
        Ok(Change::Extension { name: DEFERRING.to_owned(), value })
    }

    /// Decodes the file system map. It is empty if the cluster never had a file system.
    pub fn of(map: &ClusterMap) -> Result<Self> {
        let Some(head) = map.extensions.get(HEAD) else { return Ok(Self::default()) };
        let head: Head = decode(HEAD, head)?;
        let mut decoded = Self { volume_next: VolumeId(head.volume_next), ..Self::default() };
        for stored in head.file_systems {
            let entry = FileSystemEntry {
                name: stored.name,
                root: VolumeId(stored.root),
                metadata_pool: PoolId(stored.metadata_pool),
                data_pools: stored.data_pools.into_iter().map(PoolId).collect(),
                max_mds: stored.max_mds,
                standby_count_wanted: stored.standby_count_wanted,
                created_ms: stored.created_ms,
            };
            decoded.file_systems.insert(entry.name.clone(), entry);
        }
        for StoredDaemon { name, address, client } in head.daemons {
            let address = address.parse().map_err(|_| Error::damaged(format!("invalid MDS address `{address}`")))?;
            decoded.daemons.insert(name.clone(), MdsEntry { name, address, client: ClientId(client) });
        }
        for (name, value) in map.extensions.iter().filter(|(name, _)| name.starts_with(SHARD_PREFIX)) {
            for stored in decode::<Shard>(name, value)?.volumes {
                let volume = Volume {
                    id: VolumeId(stored.id),
                    file_system: stored.file_system,
                    subvolume: stored.subvolume,
                    metadata_pool: PoolId(stored.metadata_pool),
                    data_pool: PoolId(stored.data_pool),
                    quota_bytes: stored.quota_bytes.unwrap_or(0),
                    uid: stored.uid,
                    gid: stored.gid,
                    mode: stored.mode,
                    created_ms: stored.created_ms,
                    is_removed: stored.is_removed,
                    owner: stored.owner,
                    barrier: Epoch(stored.barrier),
                };
                decoded.volumes.insert(volume.id, volume);
            }
        }
        Ok(decoded)
    }

    /// The changes that make `map` hold this file system map.
    ///
    /// # Errors
    /// `Full` if the volumes do not fit into the extensions.
    pub fn changes(&self, map: &ClusterMap) -> Result<Vec<Change>> {
        let mut values = BTreeMap::from([(HEAD.to_owned(), Some(encode(&self.head())))]);
        for index in 0..SHARDS {
            let volumes = self.volumes.values().filter(|volume| volume.id.0 % SHARDS == index);
            let shard = Shard { volumes: volumes.map(stored_volume).collect() };
            let largest = |volume: &StoredVolume| {
                StoredVolume { owner: None, barrier: 0, is_removed: false, ..volume.clone() }.encoded_len()
                    + OWNER_BYTES_MAX
            };
            if shard.volumes.iter().map(largest).sum::<usize>() >= EXTENSION_VALUE_BYTES_MAX {
                return Err(Error::full("the file system map is full; remove subvolumes or use shorter names"));
            }
            values.insert(format!("{SHARD_PREFIX}{index}"), (!shard.volumes.is_empty()).then(|| encode(&shard)));
        }
        let changed = values.into_iter().filter(|(name, value)| map.extensions.get(name) != value.as_ref());
        Ok(changed.map(|(name, value)| Change::Extension { name, value }).collect())
    }

    fn head(&self) -> Head {
        let file_system = |entry: &FileSystemEntry| StoredFileSystem {
            name: entry.name.clone(),
            root: entry.root.0,
            metadata_pool: entry.metadata_pool.0,
            data_pools: entry.data_pools.iter().map(|pool| pool.0).collect(),
            max_mds: entry.max_mds,
            standby_count_wanted: entry.standby_count_wanted,
            created_ms: entry.created_ms,
        };
        let daemon = |entry: &MdsEntry| StoredDaemon {
            name: entry.name.clone(),
            address: entry.address.to_string(),
            client: entry.client.0,
        };
        Head {
            volume_next: self.volume_next.0,
            file_systems: self.file_systems.values().map(file_system).collect(),
            daemons: self.daemons.values().map(daemon).collect(),
        }
    }
}

fn stored_volume(volume: &Volume) -> StoredVolume {
    StoredVolume {
        id: volume.id.0,
        file_system: volume.file_system.clone(),
        subvolume: volume.subvolume.clone(),
        metadata_pool: volume.metadata_pool.0,
        data_pool: volume.data_pool.0,
        // Always present and of fixed size, so that a resize always fits.
        quota_bytes: Some(volume.quota_bytes),
        uid: volume.uid,
        gid: volume.gid,
        mode: volume.mode,
        created_ms: volume.created_ms,
        is_removed: volume.is_removed,
        owner: volume.owner.clone(),
        barrier: volume.barrier.0,
    }
}
