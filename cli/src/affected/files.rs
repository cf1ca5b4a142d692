//! The affected files, found by a walk through each volume and its snapshots.

use std::fmt;

use client::{Error, Result};
use filesystem::{Credentials, Errno, FileKind, FileSystem, InodeId, MountOptions, OBJECT_BYTES, PreloadedSnapshot};
use futures::{StreamExt, stream};
use map::fs::{FsMap, Volume};
use serde::Serialize;
use tracing::{Dispatch, instrument::WithSubscriber};
use types::ObjectName;

use super::{Damage, REQUESTS_AT_ONCE, Search};

/// The time for preloading a snapshot, as a multiple of the timeout of one request.
const PRELOAD_TIMEOUTS: u32 = 6;

/// A file, or the root of a volume whose metadata may be affected.
#[derive(Debug, Serialize)]
pub(super) struct AffectedFile {
    file_system: String,
    path: String,
    #[serde(flatten)]
    damage: Damage,
}

impl fmt::Display for AffectedFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "file {}:{}: {}", self.file_system, self.path.escape_debug(), self.damage.describe())
    }
}

/// A file or directory that was removed during the walk has no content.
fn unless_removed<T: Default>(result: filesystem::Result<T>) -> Result<T> {
    match result {
        Err(Errno::ESTALE | Errno::ENOENT) => Ok(T::default()),
        other => other.map_err(|errno| Error::internal(errno.to_string())),
    }
}

pub(super) async fn find(search: &Search) -> Vec<AffectedFile> {
    let Some(map) = search.gaps.note("the file systems", FsMap::of(&search.causes.map)) else { return Vec::new() };
    let volumes = map.volumes.values().filter(|volume| !volume.is_removed);
    stream::iter(volumes).map(|volume| in_volume(search, volume)).buffered(REQUESTS_AT_ONCE).concat().await
}

async fn in_volume(search: &Search, volume: &Volume) -> Vec<AffectedFile> {
    let mut found = Vec::new();
    if search.causes.touch(volume.metadata_pool, &volume.namespace()) {
        found.push(AffectedFile {
            file_system: volume.file_system.clone(),
            path: volume.path(),
            damage: Damage::METADATA,
        });
    }
    found.extend(with_damaged_data(search, volume).await);
    found
}

pub(super) async fn with_damaged_data(search: &Search, volume: &Volume) -> Vec<AffectedFile> {
    let mut found = Vec::new();
    let subject = format!("volume {}:{}", volume.file_system, volume.path());
    let mut options = MountOptions::default();
    (options.path, options.read_only) = (volume.path(), true);
    if search.causes.touch(volume.data_pool, &volume.namespace())
        && let Some(mount) =
            search.attempt(&subject, FileSystem::mount(&search.cluster, &volume.file_system, options)).await
    {
        found.extend(walk(search, volume, &mount).await);
        search.attempt(&subject, async { unless_removed(mount.unmount().await) }).await;
    }
    found.sort_by(|one, other| one.path.cmp(&other.path));
    found
}

async fn walk(search: &Search, volume: &Volume, mount: &FileSystem) -> Vec<AffectedFile> {
    let (root, caller) = (volume.path().trim_end_matches('/').to_owned(), Credentials::new(0, 0, Vec::new()));
    let snapshots = InodeId { snapshot: InodeId::SNAPSHOT_DIRECTORY, ..mount.root() };
    // Directories, each with the position at which its listing continues.
    let mut open = vec![(format!("{root}/.snap"), snapshots, 0), (root, mount.root(), 0)];
    let mut found = Vec::new();
    let mut preloaded = Vec::new();
    while let Some((directory, id, position)) = open.pop() {
        // The walk finishes one snapshot before it enters the next.
        if id.ino == snapshots.ino && position == 0 && id != snapshots && id != mount.root() {
            preloaded.clear();
            preloaded.extend(preload(search, mount, id).await);
        }
        let list = async { unless_removed(mount.read_dir(id, position, &caller).await) };
        let entries =
            search.attempt(format!("directory {}:{directory}/", volume.file_system), list).await.unwrap_or_default();
        open.extend(entries.last().map(|last| (directory.clone(), id, last.next)));
        let mut files = Vec::new();
        for entry in entries
            .into_iter()
            .filter(|entry| entry.name != b"." && entry.name != b".." && entry.id.is_in_volume_of(id))
        {
            let path = format!("{directory}/{}", String::from_utf8_lossy(&entry.name));
            match entry.kind {
                FileKind::Directory => open.push((path, entry.id, 0)),
                FileKind::File => files.push((path, entry.id)),
                _ => {}
            }
        }
        let examined = stream::iter(files).map(|(path, id)| examine(search, volume, mount, path, id));
        found.extend(examined.buffer_unordered(REQUESTS_AT_ONCE).collect::<Vec<_>>().await.into_iter().flatten());
    }
    found
}

/// Saves the requests for each file of a snapshot. After a failure, the walk names the parts that it cannot read.
async fn preload(search: &Search, mount: &FileSystem, root: InodeId) -> Option<PreloadedSnapshot> {
    let loading = tokio::time::timeout(search.timeout.saturating_mul(PRELOAD_TIMEOUTS), mount.preload(root));
    let loaded = loading.await.unwrap_or(Err(Errno::ETIMEDOUT));
    loaded.inspect_err(|errno| tracing::debug!(%errno, root.snapshot, "cannot preload a snapshot")).ok()
}

async fn examine(
    search: &Search,
    volume: &Volume,
    mount: &FileSystem,
    path: String,
    id: InodeId,
) -> Option<AffectedFile> {
    let layout = async { unless_removed(tokio::try_join!(mount.getattr(id), mount.data_objects(id)).map(Some)) };
    let subject = format!("file {}:{path}", volume.file_system);
    let (attributes, objects) = search.attempt(&subject, layout).await??;
    let (namespace, mut damage) = (volume.namespace(), Damage::default());
    for (offset, name) in objects.take_while(|(offset, _)| *offset < attributes.size) {
        let name = ObjectName { namespace: namespace.as_str().into(), ..ObjectName::new(name) };
        let probe = async { unless_removed(is_unreadable(mount, id, offset).await) };
        if search.causes.contain(volume.data_pool, &name)
            || (search.causes.is_recreated(volume.data_pool, &name)
                && search.attempt(&subject, probe).await.unwrap_or(true))
        {
            damage.ranges.push(offset..attributes.size.min(offset + OBJECT_BYTES));
        }
    }
    (!damage.ranges.is_empty()).then(|| AffectedFile { file_system: volume.file_system.clone(), path, damage })
}

async fn is_unreadable(mount: &FileSystem, id: InodeId, offset: u64) -> filesystem::Result<bool> {
    let file = mount.open(id, 0, &Credentials::root()).await?;
    // The library would log each lost object, with the advice to run this command.
    let read = mount.read(file, offset, 1).with_subscriber(Dispatch::none()).await;
    mount.close(file).await?;
    if read == Err(Errno::EIO) { Ok(true) } else { read.map(|_| false) }
}
