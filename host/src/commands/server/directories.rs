//! Observes and records the directories on the command line of a server. One is the cluster directory.

use std::{
    collections::BTreeSet,
    fs,
    io::ErrorKind,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};

use anyhow::{Context, Result, bail, ensure};
pub(super) use lifecycle::server::directories::MainState;
use lifecycle::server::{
    Refusal,
    directories::{Content, Directory, FurtherOsd, Main, Record, check_members, locate},
};
use nix::unistd::{AccessFlags, Uid, access};
use platform::hangs::Operation;
use types::{ClusterId, OsdId, Uuid};

use super::{ServerOptions, mounts::check_mounted};
use crate::{
    daemons::launch::Launcher,
    directory::{
        added_osds::{AddedOsd, GROWING, GROWING_BYTES_MIN, Medium, OSDS_MAX},
        folder::{Folder, find_foreign_entry},
        labels::{DirectoryLabel, LABEL_FILE, data_directory, link_directory, provide_backups_directory},
    },
    system::{
        devices::PROBE_TIMEOUT,
        files::{sync_directory, write_private},
        space::{by_file_system, check_room, existing_ancestor},
    },
};

/// The directories on the command line, as absolute paths without links.
#[derive(Debug)]
pub(super) struct Directories {
    /// The cluster directory.
    pub main: PathBuf,
    pub state: MainState,
    /// The other directories. One without a label is empty.
    others: Vec<(PathBuf, Option<DirectoryLabel>)>,
    /// Why further directories cannot be used, such as a file system that has turned read-only after an error.
    unusable: Vec<String>,
    /// All directories as the planner sees them, each with its path.
    seen: Vec<(PathBuf, Directory)>,
    main_index: usize,
}

impl Directories {
    /// Refuses directories that cannot belong to one server. Changes nothing.
    pub fn inspect(options: &ServerOptions) -> Result<Self> {
        let given = &options.directories;
        let count = given.len();
        ensure!((1..=OSDS_MAX as usize).contains(&count), "invalid number of directories {count}: expected 1 to 64");
        let paths: Vec<PathBuf> = given.iter().map(|path| resolve(path)).collect::<Result<_>>()?;
        for (index, path) in paths.iter().enumerate() {
            if let Some(other) = paths[..index].iter().find(|other| path.starts_with(other) || other.starts_with(path))
            {
                bail!("{} and {} overlap: expected separate directories", other.display(), path.display());
            }
        }
        let (mut seen, mut others, mut unusable) = (Vec::new(), Vec::new(), Vec::new());
        for path in paths {
            let (directory, label) = observe(&path)?;
            match &directory.content {
                Content::Unusable(cause) => unusable.push(cause.clone()),
                _ => others.push((path.clone(), label)),
            }
            seen.push((path, directory));
        }
        let observed: Vec<Directory> = seen.iter().map(|(_, directory)| directory.clone()).collect();
        let Main { index: main_index, state } = locate(&observed, options.flags())?;
        let main = seen[main_index].0.clone();
        others.retain(|(path, _)| *path != main);
        Ok(Self { main, state, others, unusable, seen, main_index })
    }

    pub fn observed(&self) -> Vec<Directory> {
        self.seen.iter().map(|(_, directory)| directory.clone()).collect()
    }

    pub fn all(&self) -> impl Iterator<Item = &Path> {
        [self.main.as_path()].into_iter().chain(self.others.iter().map(|(path, _)| path.as_path()))
    }

    /// The further directories that get a new OSD.
    pub fn empty(&self) -> impl Iterator<Item = &Path> {
        self.others.iter().filter(|(_, label)| label.is_none()).map(|(path, _)| path.as_path())
    }

    /// The directories that have an OSD of their own, with the OSD's UUID.
    pub fn labelled(&self) -> Result<Vec<(&Path, Uuid)>> {
        let others = self.others.iter().map(|(path, label)| (path.as_path(), *label));
        let all = [(self.main.as_path(), DirectoryLabel::read(&self.main)?)].into_iter().chain(others);
        Ok(all.filter_map(|(path, label)| Some((path, label?.osd_uuid))).collect())
    }

    /// Refuses to replace a lost cluster directory while one of the server's OSDs runs, or with a directory of another
    /// cluster.
    pub fn check_replacement(&self, cluster: ClusterId) -> Result<()> {
        for (path, osd) in self.labelled()? {
            let shown = path.display();
            let is_own = DirectoryLabel::read(path)?.is_some_and(|label| label.cluster == cluster);
            ensure!(is_own, "{shown} belongs to another cluster than the other directories");
            // A running OSD holds this lock.
            let block = fs::File::open(data_directory(path, osd).join("block"));
            let is_locked = block.is_ok_and(|block| matches!(block.try_lock(), Err(fs::TryLockError::WouldBlock)));
            ensure!(!is_locked, "the OSD in {shown} is running; stop the previous server and all its daemons first");
        }
        Ok(())
    }

    /// Turns the OSD of a further directory that has become the cluster directory into one of the cluster directory.
    /// The label goes last, so the next start completes an interrupted call.
    pub fn absorb_own_osd(&self, folder: &mut Folder) -> Result<()> {
        let Some(DirectoryLabel { osd_uuid, .. }) = DirectoryLabel::read(&self.main)? else { return Ok(()) };
        let data = data_directory(&self.main, osd_uuid);
        let id = folder.added_osds().iter().find(|osd| osd.uuid == osd_uuid).and_then(|osd| osd.id);
        if let Some(target) = id.filter(|_| data.exists()).map(|id| folder.osd_path(id)) {
            fs::rename(&data, &target).with_context(|| format!("move {} to {}", data.display(), target.display()))?;
            sync_directory(&self.main)?;
        }
        folder.forget_directory(osd_uuid)?;
        fs::remove_file(self.main.join(LABEL_FILE)).with_context(|| format!("remove {LABEL_FILE}"))
    }

    /// Refuses what a start would refuse because of the directories that `ika.toml` records.
    pub fn check_against(&self, folder: &Folder, options: &ServerOptions) -> Result<()> {
        let main = Main { index: self.main_index, state: self.state };
        Ok(check_members(&self.observed(), main, &record_of(folder), options.flags())?)
    }

    /// Leaves out the directories with these indexes, each for its reason.
    pub fn omit(&mut self, omitted: &[(usize, String)]) {
        for (index, cause) in omitted {
            self.others.retain(|(path, _)| *path != self.seen[*index].0);
            self.unusable.push(cause.clone());
        }
    }

    /// Ends the use of the directories that were not given, whose disks may hang.
    pub fn detach_others(&self, folder: &mut Folder) -> Result<()> {
        let given: BTreeSet<Uuid> = self.labelled()?.into_iter().map(|(_, osd)| osd).collect();
        let attached: BTreeSet<Uuid> = folder.attached_directories().map(|(osd, _)| *osd).collect();
        if attached.is_subset(&given) { Ok(()) } else { folder.attach_directories(&attached & &given) }
    }

    /// Records an OSD for each new directory, and the present paths of the others. No other directory is used afterwards.
    pub fn record(&self, folder: &mut Folder, launcher: &mut Launcher<'_>) -> Result<()> {
        let new_osd = || AddedOsd::new(Medium::SizeBytes(GROWING));
        if !folder.is_founded() && folder.osd_count() == 0 {
            folder.add_osds(vec![new_osd()?])?;
        }
        self.unusable.iter().for_each(|cause| launcher.say(&format!("warning: {cause}; starting without it")));
        let mut given = BTreeSet::new();
        for (path, label) in &self.others {
            let uuid = match label {
                Some(label) => label.osd_uuid,
                None => {
                    check_room(path, GROWING_BYTES_MIN)?;
                    let label = DirectoryLabel { cluster: folder.config().cluster, osd_uuid: new_osd()?.uuid };
                    fs::create_dir_all(path).with_context(|| format!("create directory {}", path.display()))?;
                    write_private(path, LABEL_FILE, toml::to_string(&label)?)?;
                    label.osd_uuid
                }
            };
            folder.put_directory(AddedOsd { uuid, ..new_osd()? }, path)?;
            provide_backups_directory(path)?;
            given.insert(uuid);
        }
        let numbered = folder.added_osds().iter().filter(|osd| given.contains(&osd.uuid));
        let osds: Vec<OsdId> = numbered.filter_map(|osd| osd.id).collect();
        folder.attach_directories(given)?;
        osds.into_iter().try_for_each(|osd| link_directory(folder, osd))?;
        for (_, sharers) in by_file_system(self.all())? {
            for (other, path) in sharers.iter().zip(&sharers[1..]) {
                launcher.say(&format!(
                    "warning: {} and {} are on one file system; they share its capacity and are not redundant",
                    other.display(),
                    path.display()
                ));
            }
        }
        Ok(())
    }
}

fn observe(path: &Path) -> Result<(Directory, Option<DirectoryLabel>)> {
    let name = path.display().to_string();
    let has_cluster = path.join("ika.toml").exists();
    if let Err(error) = check_writable(path) {
        let cause = error.to_string();
        let content = if has_cluster { Content::UnusableCluster(cause) } else { Content::Unusable(cause) };
        return Ok((Directory { name, content, unmounted: None, device: None }, None));
    }
    let label = if has_cluster { DirectoryLabel::read(path)? } else { label_of(path)? };
    let content = match label {
        _ if has_cluster => Content::Cluster {
            // A file that cannot be read is reported when the server opens it.
            version: Folder::snapshot(path).ok().map(|folder| (folder.config().cluster.to_string(), folder.revision())),
            osd: label.map(|label| label.osd_uuid.to_string()),
        },
        Some(DirectoryLabel { cluster, osd_uuid }) => Content::Osd {
            cluster: cluster.to_string(),
            uuid: osd_uuid.to_string(),
            has_data: data_directory(path, osd_uuid).exists(),
        },
        None => Content::Empty,
    };
    let unmounted = check_mounted(path).err().map(|error| error.to_string());
    Ok((Directory { name, content, unmounted, device: device_of(path) }, label))
}

/// The file system of a directory that need not exist yet.
pub(super) fn device_of(path: &Path) -> Option<u64> {
    fs::metadata(existing_ancestor(path).ok()?).ok().map(|found| found.dev())
}

/// What `ika.toml` says about the further directories. It reads no directory, so [`Record::own`] stays empty.
pub(super) fn record_of(folder: &Folder) -> Record {
    let further = |(uuid, path): (&Uuid, &PathBuf)| FurtherOsd {
        uuid: uuid.to_string(),
        id: folder.added_osds().iter().find(|osd| osd.uuid == *uuid).and_then(|osd| osd.id).map(|id| id.0),
        last_seen: path.display().to_string(),
    };
    Record {
        cluster: folder.config().cluster.to_string(),
        is_founded: folder.is_founded(),
        further: folder.directories().iter().map(further).collect(),
        lost: folder.lost_osds().iter().map(|osd| osd.0).collect(),
        ..Record::default()
    }
}

/// Refuses a directory whose disk hangs.
pub(super) fn check_responding(options: &ServerOptions) -> Result<()> {
    find_hung(options)?.map_or(Ok(()), |cause| Err(Refusal::Hung(cause).into()))
}

/// Describes the first directory whose disk hangs. A flush reaches the disk even if all metadata is cached.
pub(super) fn find_hung(options: &ServerOptions) -> Result<Option<String>> {
    let begin = |path: &PathBuf| {
        let directory = path.clone();
        Operation::begin(path, PROBE_TIMEOUT, move || sync_directory(&directory))
    };
    let paths = options.directories.iter().chain(&options.db_directories);
    let flushes: Vec<_> = paths.take(2 * OSDS_MAX as usize).map(begin).collect::<Result<_, _>>()?;
    for flush in flushes {
        match flush.finish() {
            Ok(Ok(())) => {}
            // The later checks decide about a directory that is new or has failed.
            Ok(Err(error)) => tracing::debug!("{error:#}"),
            Err(error) => return Ok(Some(error.to_string())),
        }
    }
    Ok(None)
}

/// Resolves a directory that need not exist yet.
pub(super) fn resolve(path: &Path) -> Result<PathBuf> {
    let absolute = std::path::absolute(path).with_context(|| format!("invalid directory `{}`", path.display()))?;
    let existing = absolute.ancestors().find(|ancestor| ancestor.exists()).context("a file system has a root")?;
    ensure!(existing.is_dir(), "invalid directory {}: {} is a file", path.display(), existing.display());
    let resolved = existing.canonicalize().with_context(|| format!("resolve {}", existing.display()))?;
    Ok(resolved.components().chain(absolute.strip_prefix(existing)?.components()).collect())
}

/// Checks that this user can write to a directory, or create it.
pub(super) fn check_writable(path: &Path) -> Result<()> {
    // `Path::exists` is also false on a file system that has shut down, and for a link to a disk that is not mounted.
    if let Err(error) = fs::metadata(path)
        && !matches!(error.kind(), ErrorKind::NotFound | ErrorKind::PermissionDenied)
    {
        bail!("cannot access {}: {error}", path.display());
    }
    if let Some(link) = path.ancestors().take_while(|ancestor| !ancestor.exists()).find(|absent| absent.is_symlink()) {
        bail!("{} is a link to a directory that is missing or inaccessible", link.display());
    }
    let existing = path.ancestors().find(|ancestor| ancestor.exists()).context("a file system has a root")?;
    if let Err(error) = access(existing, AccessFlags::R_OK | AccessFlags::W_OK | AccessFlags::X_OK) {
        let user = Uid::effective();
        let advice = match fs::metadata(existing).ok().filter(|found| found.uid() != user.as_raw()) {
            Some(found) => {
                let remedy = if existing == path {
                    format!("run `chown {user}` on it")
                } else {
                    format!("create {} for that user", path.display())
                };
                let line = format!("the line `user: \"{}:{}\"`", found.uid(), found.gid());
                let variable = format!(" and the variable `IKA_RUN_AS={user}`, with which no daemon runs as root");
                format!("; {remedy}, or give a Compose service {line}{}", if found.uid() == 0 { &variable } else { "" })
            }
            None => String::new(),
        };
        bail!("{} is not writable by user {user}: {}{advice}", existing.display(), error.desc());
    }
    Ok(())
}

/// The label of a directory without `ika.toml`. Refuses one with other content.
fn label_of(path: &Path) -> Result<Option<DirectoryLabel>> {
    let label = DirectoryLabel::read(path)?;
    if label.is_some() || !path.exists() {
        return Ok(label);
    }
    if path.join(".minio.sys").exists() {
        bail!("{} holds MinIO's data; start ika in an empty directory, and run `ika s3 migrate minio`", path.display());
    }
    match find_foreign_entry(path)? {
        Some(name) => bail!("{} holds `{name}`: expected an empty directory, or one of an ika server", path.display()),
        None => Ok(None),
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn a_directory_that_cannot_be_reached_does_not_count_as_empty() {
        let root = tempfile::tempdir().unwrap();
        let [main, failing, dangling] = ["main", "failing", "dangling"].map(|name| root.path().join(name));
        fs::create_dir(&main).unwrap();
        fs::write(main.join("ika.toml"), "").unwrap();
        // ELOOP stands in for the EIO of a failed disk.
        symlink(&failing, &failing).unwrap();
        symlink(root.path().join("unmounted"), &dangling).unwrap();
        let options = ServerOptions::new(vec![main, failing, dangling.join("ika")], PathBuf::new());
        let Directories { others, unusable, .. } = Directories::inspect(&options).unwrap();
        assert!(others.is_empty(), "{others:?}");
        assert!(unusable[0].contains("cannot access") && unusable[1].contains("is a link"), "{unusable:?}");
    }
}
