//! A file volume is the directory `files`, with all attributes of its entries.

mod chunks;
mod links;
mod restore;
mod save;
mod sizes;

use backup_repository::{NodeKind, Timestamp};
use client::{Cluster, Error, Pool, Result, mds::FsMap};
use filesystem::{FileKind, FileSystem, MountOptions, VolumeAdmin};
pub(crate) use restore::restore;
pub(crate) use save::save;
use serde::{Deserialize, Serialize};
pub(crate) use sizes::find_cut_files;

use crate::Source;

pub(crate) const FILES: &str = "files";
const PROPERTIES: &str = "volume.json";
/// The files of one directory that are processed at once.
const FILES_AT_ONCE: usize = 32;
/// Sibling directories are processed at once, up to this many and until they have this many entries.
const DIRECTORIES_AT_ONCE: usize = 16;
const ENTRIES_AT_ONCE: u64 = 4096;

const KINDS: [(FileKind, NodeKind); 7] = [
    (FileKind::File, NodeKind::File),
    (FileKind::Directory, NodeKind::Dir),
    (FileKind::Symlink, NodeKind::Symlink),
    (FileKind::Fifo, NodeKind::Fifo),
    (FileKind::Socket, NodeKind::Socket),
    (FileKind::CharDevice, NodeKind::CharDev),
    (FileKind::BlockDevice, NodeKind::Dev),
];

#[derive(Serialize, Deserialize)]
struct Properties {
    /// 2 if the backup is incomplete.
    version: u32,
    /// Zero is no limit.
    quota_bytes: u64,
}

/// A warning for each root volume among the sources whose file system has subvolumes that are not among them.
pub async fn omitted_subvolumes(cluster: &Cluster, sources: &[Source]) -> Result<Vec<String>> {
    let mut warnings = Vec::new();
    for source in sources {
        let Source::Volume(file_system, None) = source else { continue };
        let map = FsMap::of(cluster.refresh_map().await?.map())?;
        let volumes = map.volumes_of(file_system).filter(|volume| !volume.is_removed && volume.subvolume.is_some());
        let subvolumes = volumes.map(|volume| Source::Volume(file_system.clone(), volume.subvolume.clone()));
        let omitted: Vec<String> = subvolumes.filter(|it| !sources.contains(it)).map(String::from).collect();
        if !omitted.is_empty() {
            warnings.push(format!("{source} does not include its subvolumes; also back up {}", omitted.join(" ")));
        }
    }
    Ok(warnings)
}

fn stored_time(filesystem::Timestamp { seconds, nanoseconds }: filesystem::Timestamp) -> Timestamp {
    Timestamp { seconds, nanoseconds }
}

/// A volume as the file system map describes it.
pub(crate) struct Volume(client::mds::Volume);

impl Volume {
    pub async fn find(cluster: &Cluster, file_system: &str, subvolume: Option<&str>) -> Result<Self> {
        let map = FsMap::of(cluster.refresh_map().await?.map())?;
        let volume = match subvolume {
            Some(name) => map.subvolume(file_system, name)?,
            None => map.resolve(file_system, "/")?.0,
        };
        Ok(Self(volume.clone()))
    }

    /// Never reused within a cluster.
    pub fn id(&self) -> u64 {
        self.0.id.0
    }

    pub async fn admin(&self, cluster: &Cluster) -> Result<VolumeAdmin> {
        VolumeAdmin::open(cluster, &self.0.file_system, self.0.subvolume.as_deref()).await
    }

    /// The volume's namespace in its metadata pool.
    pub async fn metadata_pool(&self, cluster: &Cluster) -> Result<Pool> {
        let name = cluster.map().pools.get(&self.0.metadata_pool).map(|pool| pool.name.clone());
        let name = name.ok_or_else(|| Error::not_found("the volume's metadata pool does not exist"))?;
        Ok(cluster.pool(&name).await?.namespace(self.0.namespace()))
    }

    pub async fn is_empty(&self, cluster: &Cluster) -> Result<bool> {
        let mount = self.mount(cluster, true).await?;
        let outcome = self.shows_nothing(&mount).await;
        mount.unmount().await?;
        outcome
    }

    async fn shows_nothing(&self, mount: &FileSystem) -> Result<bool> {
        let entries = list(mount, mount.root()).await?;
        // The root volume also shows the directory of the subvolumes.
        Ok(entries.iter().all(|entry| self.0.subvolume.is_none() && entry.name == b"volumes"))
    }

    async fn mount(&self, cluster: &Cluster, read_only: bool) -> Result<FileSystem> {
        let mut options = MountOptions::default();
        (options.path, options.read_only, options.cache_bytes) = (self.0.path(), read_only, Some(32 << 20));
        FileSystem::mount(cluster, &self.0.file_system, options).await
    }
}

/// The entries of a directory, without `.` and `..`.
async fn list(mount: &FileSystem, directory: filesystem::InodeId) -> Result<Vec<filesystem::DirEntry>> {
    let (mut entries, mut position) = (Vec::new(), 0);
    loop {
        let page = mount.read_dir(directory, position, &filesystem::Credentials::root()).await?;
        let Some(last) = page.last() else { return Ok(entries) };
        position = last.next;
        entries.extend(page.into_iter().filter(|entry| !matches!(&entry.name[..], b"." | b"..")));
    }
}
