//! Recognizes a directory remote in a data directory of the cluster, on one of its mounts, or on a mapped image.

use std::{
    fs, io,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use backup_repository::Repository;
use client::{Cluster, CommandArguments, Error, ErrorKind, Result, mds::FsMap};
use filesystem::{Credentials, Errno, FileSystem, MountOptions};
use platform::storage::{Disk, probe};
use replies::fs::NfsExport;

use super::{
    is_stored_in,
    mounts::{self, Served},
};

/// A mount waits for ever while its file system has no MDS.
const MOUNT_TIMEOUT: Duration = Duration::from_secs(30);

/// What this host knows about a directory.
struct Surroundings {
    /// Names the part of the cluster that has the directory, if the host alone can tell.
    place: Option<String>,
    served: Option<Served>,
    /// The ika file systems below a loop device or another stacked file system.
    file_systems: Vec<String>,
}

/// Names the part of the cluster that has the repository, such as `in the file system home`.
pub(super) async fn find(cluster: &Cluster, repository: &Arc<Repository>) -> Result<Option<String>> {
    let (location, id) = (repository.location(), cluster.map().cluster.to_string());
    let examined = tokio::task::spawn_blocking(move || examine(Path::new(&location), &id)).await;
    let examined = examined.map_err(io::Error::other).and_then(|outcome| outcome);
    let Surroundings { place, served, file_systems } =
        examined.map_err(|error| Error::closed(format!("examine {}: {error}", repository.location())))?;
    if place.is_some() {
        return Ok(place);
    }
    let name = match served {
        Some(served) => file_system_with(cluster, repository, served).await?,
        None => {
            // The repository's files cannot be seen there, so the name decides.
            let map = FsMap::of(cluster.map().map())?;
            file_systems.into_iter().find(|name| map.file_system(name).is_ok())
        }
    };
    Ok(name.map(|name| format!("in the file system {name}")))
}

fn examine(location: &Path, cluster: &str) -> io::Result<Surroundings> {
    let path = location.canonicalize()?;
    let directory = path.ancestors().find(|directory| is_data_directory(directory, cluster));
    let mut place = directory.map(|directory| format!("in the data directory {}", directory.display()));
    let table = platform::mount_table::read().unwrap_or_default();
    let mut file_systems = Vec::new();
    for disk in probe(&path)?.disks {
        match disk {
            Disk::Named(device) if is_mapped_image(Path::new("/sys/block"), &device, cluster) => {
                place.get_or_insert(format!("on {device}, an image"));
            }
            Disk::Unidentified(number) => file_systems.extend(mounts::file_system_of(&table, number)),
            _ => {}
        }
    }
    Ok(Surroundings { place, served: mounts::served(&table, &path), file_systems })
}

/// Whether a host of the cluster keeps its daemons or an OSD's data in the directory. A client's `ika.toml` has no
/// daemon beside it.
fn is_data_directory(directory: &Path, cluster: &str) -> bool {
    let names_cluster = |file: &str| match fs::read_to_string(directory.join(file)) {
        Ok(text) => text.contains(cluster),
        Err(error) => error.kind() == io::ErrorKind::PermissionDenied && directory.join(file).exists(),
    };
    let is_daemon = |name: &str| name.starts_with("osd.") || name.starts_with("mon.");
    let has_daemon = || {
        let mut entries = fs::read_dir(directory).into_iter().flatten().flatten();
        entries.any(|entry| entry.file_name().to_str().is_some_and(is_daemon) && entry.path().is_dir())
    };
    names_cluster("ika-directory.toml") || (names_cluster("ika.toml") && has_daemon())
}

/// `ika image map` puts `"key":"CLUSTER.IMAGE_ID"` into the backend identifier of its device.
fn is_mapped_image(devices: &Path, device: &str, cluster: &str) -> bool {
    let backend = fs::read_to_string(devices.join(device.trim_start_matches("/dev/")).join("backend"));
    backend.is_ok_and(|text| text.starts_with("ika-image-") && text.contains(&format!("\"key\":\"{cluster}.")))
}

/// The file system of this cluster that has the repository at the served path.
async fn file_system_with(cluster: &Cluster, repository: &Arc<Repository>, served: Served) -> Result<Option<String>> {
    let candidates = match served {
        Served::Fuse(name, path) => vec![(name, path)],
        Served::Nfs(path) => exported_as(cluster, &path).await?,
    };
    for (name, path) in candidates {
        let looked = tokio::time::timeout(MOUNT_TIMEOUT, Box::pin(is_at(cluster, repository, &name, &path))).await;
        match looked.map_err(|_| Error::retry(format!("the file system {name} does not reply")))? {
            Ok(true) => return Ok(Some(name)),
            Err(error) if error.kind != ErrorKind::NotFound => return Err(error),
            _ => {}
        }
    }
    Ok(None)
}

/// The file systems and paths that the cluster's exports show at a path of their pseudo file system.
async fn exported_as(cluster: &Cluster, path: &Path) -> Result<Vec<(String, PathBuf)>> {
    let mut found = Vec::new();
    for id in cluster.command_as::<Vec<String>>("nfs cluster ls", CommandArguments::new()).await? {
        let arguments = [("cluster_id".to_owned(), id), ("detailed".to_owned(), "true".to_owned())];
        for export in cluster.command_as::<Vec<NfsExport>>("nfs export ls", arguments.into()).await? {
            let below = path.strip_prefix(&export.pseudo).ok();
            found.extend(below.map(|below| (export.fsal.fs_name, Path::new(&export.path).join(below))));
        }
    }
    Ok(found)
}

async fn is_at(cluster: &Cluster, repository: &Arc<Repository>, file_system: &str, path: &Path) -> Result<bool> {
    let mut options = MountOptions::default();
    (options.path, options.read_only) = (path.to_string_lossy().trim_end_matches('/').to_owned(), true);
    let mount = FileSystem::mount(cluster, file_system, options).await?;
    let has_file = async |file: &str| {
        let mut id = mount.root();
        for name in file.split('/') {
            id = match mount.lookup(id, name.as_bytes(), &Credentials::root()).await {
                Err(Errno::ENOENT | Errno::ENOTDIR) => return Ok(false),
                found => found?.id,
            };
        }
        Ok(true)
    };
    let outcome = is_stored_in(repository, has_file).await;
    mount.unmount().await?;
    outcome
}

#[cfg(test)]
mod tests {
    use backup_repository::Directory;
    use mds::MdsSettings;

    use super::*;
    use crate::own_storage_warning;

    #[test]
    fn only_a_device_with_an_image_of_this_cluster_is_its_own() {
        let devices = tempfile::tempdir().unwrap();
        for (device, cluster) in [("nbd0", "own"), ("nbd1", "other")] {
            fs::create_dir(devices.path().join(device)).unwrap();
            let backend = format!(r#"ika-image-1 {{"key":"{cluster}.1f","read_only":false}}"#);
            fs::write(devices.path().join(device).join("backend"), backend).unwrap();
        }
        let found = ["/dev/nbd0", "/dev/nbd1", "/dev/sda"].map(|it| is_mapped_image(devices.path(), it, "own"));
        assert_eq!(found, [true, false, false]);
    }

    #[tokio::test]
    async fn a_repository_in_a_data_directory_of_this_cluster_does_not_count() -> Result<()> {
        let (_daemons, pool) = testing::Cluster::with_pool("demo").await?;
        let own = pool.cluster().map().cluster.to_string();
        for (file, cluster, daemon, is_inside) in [
            ("ika.toml", own.as_str(), "osd.0", true),
            ("ika-directory.toml", &own, "osd-1f", true),
            ("ika.toml", &own, "photos", false),
            ("ika.toml", "another", "osd.0", false),
        ] {
            let directory = tempfile::tempdir().unwrap();
            fs::create_dir(directory.path().join(daemon)).unwrap();
            fs::write(directory.path().join(file), format!("cluster = \"{cluster}\"\n")).unwrap();
            let backend = Arc::new(Directory::new(directory.path().join("backups")));
            let warning = own_storage_warning(pool.cluster(), &Repository::create(backend, "secret").await?).await;
            assert_eq!(
                warning.is_some_and(|text| text.contains("in the data directory")),
                is_inside,
                "{file} {daemon}"
            );
        }
        Ok(())
    }

    /// A directory whose new files also appear in a mount, if it has one.
    struct Through(Directory, Option<FileSystem>);

    impl std::fmt::Display for Through {
        fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
            self.0.fmt(f)
        }
    }

    #[async_trait::async_trait]
    impl backup_repository::Backend for Through {
        async fn prepare(&self) -> Result<()> {
            self.0.prepare().await
        }

        async fn put(&self, path: &str, bytes: bytes::Bytes) -> Result<()> {
            if let Some((mount, (directory, name))) = self.1.as_ref().zip(path.split_once('/')) {
                let root = Credentials::root();
                let parent = mount.lookup(mount.root(), directory.as_bytes(), &root).await?.id;
                let (_, file) = mount.create(parent, name.as_bytes(), 0o600, 0, nix::libc::O_WRONLY, &root).await?;
                mount.close(file).await?;
            }
            self.0.put(path, bytes).await
        }

        async fn put_new(&self, path: &str, bytes: bytes::Bytes) -> Result<()> {
            self.put(path, bytes).await
        }

        async fn get(&self, path: &str, range: Option<std::ops::Range<u64>>) -> Result<bytes::Bytes> {
            self.0.get(path, range).await
        }

        async fn list(&self, directory: &str) -> Result<Vec<(String, u64)>> {
            self.0.list(directory).await
        }

        async fn remove(&self, path: &str) -> Result<()> {
            self.0.remove(path).await
        }
    }

    #[tokio::test]
    async fn a_repository_behind_a_mount_or_an_export_is_told_from_a_copy() -> Result<()> {
        let daemons = testing::Cluster::start(testing::Settings { osds: 1, pg_num: 1, ..Default::default() }).await?;
        let settings = MdsSettings::new(daemons.config().clone(), "a", "127.0.0.1:0".parse().unwrap());
        tokio::spawn(mds::run(settings, drop, std::future::pending()));
        let (cluster, directory) = (daemons.connect().await?, tempfile::tempdir().unwrap());
        for line in [
            "fs volume create home",
            "fs subvolume create home ada",
            "nfs export create cephfs main /files home /volumes/ada",
        ] {
            cluster.command_line(&line.split(' ').collect::<Vec<_>>(), "").await?;
        }
        let mut options = MountOptions::default();
        "/volumes/ada".clone_into(&mut options.path);
        let mount = FileSystem::mount(&cluster, "home", options).await?;
        for name in ["keys", "locks"] {
            mount.mkdir(mount.root(), name.as_bytes(), 0o700, 0, &Credentials::root()).await?;
        }
        let backend = |mount| Arc::new(Through(Directory::new(directory.path()), mount));
        let inside = Repository::create(backend(Some(mount)), "secret").await?;
        let copy = Repository::open(backend(None), "secret").await?;
        let fuse = |name: &str, path: &str| Served::Fuse(name.to_owned(), path.into());
        for (repository, served, is_own) in [
            (&inside, fuse("home", "/volumes/ada/"), true),
            (&inside, Served::Nfs("/files".into()), true),
            (&copy, fuse("home", "/volumes/ada"), false),
            (&inside, fuse("home", "/elsewhere"), false),
            (&inside, fuse("other", "/volumes/ada"), false),
            (&inside, Served::Nfs("/export".into()), false),
        ] {
            assert_eq!(file_system_with(&cluster, repository, served.clone()).await?.is_some(), is_own, "{served:?}");
        }
        Ok(())
    }
}
