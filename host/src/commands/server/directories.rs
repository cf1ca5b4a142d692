//! Checks and records the directories on the command line of a server. One is the cluster directory.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    io::ErrorKind,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};

use anyhow::{Context, Result, bail, ensure};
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

/// The advice for a directory that hangs, after "omit it and".
pub(super) const WITHOUT_DIRECTORY: &str = "add --degraded, or --accept-loss to give it up";

/// What the cluster directory holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum MainState {
    /// Nothing yet, like all other directories.
    New,
    /// A cluster.
    Present,
    /// Nothing, or only an OSD. The directory takes the place of a lost cluster directory.
    Lost,
}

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
        let mut usable = Vec::new();
        let mut unusable = Vec::new();
        for path in paths {
            match check_writable(&path) {
                Ok(()) => usable.push(path),
                Err(error) if path.join("ika.toml").exists() => return Err(error),
                Err(error) => unusable.push(error.to_string()),
            }
        }
        let (clusters, others): (Vec<_>, Vec<_>) = usable.into_iter().partition(|path| path.join("ika.toml").exists());
        let mut others: Vec<_> =
            others.into_iter().map(|path| Ok((path.clone(), label_of(&path)?))).collect::<Result<_>>()?;
        match (clusters.as_slice(), others.iter().find(|(_, label)| label.is_some())) {
            ([main], _) => Ok(Self { main: main.clone(), state: MainState::Present, others, unusable }),
            ([first, second, ..], _) => {
                bail!(
                    "both {} and {} hold a cluster: expected one{}",
                    first.display(),
                    second.display(),
                    advise_on_two(first, second).unwrap_or_default()
                )
            }
            ([], Some(_)) if options.accept_loss => {
                let empty = others.iter().position(|(_, label)| label.is_none());
                Ok(Self { main: others.remove(empty.unwrap_or(0)).0, state: MainState::Lost, others, unusable })
            }
            ([], _) if !unusable.is_empty() => bail!("{}", unusable[0]),
            ([], Some((path, _))) => bail!(
                "{} belongs to a server whose first directory, with ika.toml, is missing; mount it and name it too. If \
                 it is lost, start with --accept-loss",
                path.display()
            ),
            ([], None) => Ok(Self { main: others.remove(0).0, state: MainState::New, others, unusable }),
        }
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
        check_mounted(&self.main)?;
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

    /// Refuses directories of other clusters and of removed OSDs, and a start that lacks a directory.
    pub fn check_against(&self, folder: &Folder, options: &ServerOptions) -> Result<()> {
        let tolerates_missing = options.degraded || options.accept_loss;
        if let Some(cause) = self.unusable.first().filter(|_| !tolerates_missing) {
            bail!("{cause}; --degraded starts the server without that directory");
        }
        // The mount point of a dead disk may stand in for it in a degraded start.
        let mut new = self.others.iter().filter(|(_, label)| label.is_none() && !options.degraded);
        new.try_for_each(|(path, _)| check_mounted(path))?;
        let mut missing = folder.directories().clone();
        let mut seen = BTreeMap::new();
        for (path, label) in &self.others {
            let (shown, Some(label)) = (path.display(), label) else { continue };
            ensure!(label.cluster == folder.config().cluster, "{shown} belongs to another cluster, {}", label.cluster);
            if let Some(other) = seen.insert(label.osd_uuid, path) {
                bail!("{shown} and {} hold the same OSD: one is a copy", other.display());
            }
            if missing.remove(&label.osd_uuid).is_none() && data_directory(path, label.osd_uuid).exists() {
                bail!(
                    "{shown} holds an OSD that this server does not have; omit the directory, or empty it. If {} is an \
                     older copy, empty that instead, and start with --accept-loss",
                    self.main.display()
                );
            }
        }
        let id_of = |uuid: &Uuid| folder.added_osds().iter().find(|osd| osd.uuid == *uuid).and_then(|osd| osd.id);
        missing.retain(|uuid, _| id_of(uuid).is_none_or(|id| !folder.lost_osds().contains(&id)));
        let Some((uuid, path)) = missing.first_key_value().filter(|_| !tolerates_missing) else { return Ok(()) };
        let id = id_of(uuid);
        bail!(
            "the directory of {}, last seen at {}, is missing or empty; mount it and name it on the command line. If \
             it is lost, start with --accept-loss; --degraded starts without it for now",
            id.map_or_else(|| "a new OSD".to_owned(), |id| format!("osd.{id}")),
            path.display()
        )
    }

    /// Keeps a degraded start from creating an OSD on the mount point of a missing disk. That OSD would fill the file
    /// system below, and disappear when the disk is mounted again.
    pub fn omit_mount_points(&mut self, folder: &Folder, options: &ServerOptions) -> Result<()> {
        if !options.degraded {
            return Ok(());
        }
        let given: BTreeSet<Uuid> = self.labelled()?.into_iter().map(|(_, osd)| osd).collect();
        let is_lost = |osd: &AddedOsd| options.accept_loss || osd.id.is_some_and(|id| folder.lost_osds().contains(&id));
        let awaited = folder.added_osds().iter().filter(|osd| !given.contains(&osd.uuid) && !is_lost(osd));
        self.omit_unmounted(&awaited.filter_map(|osd| folder.directories().get(&osd.uuid)).collect::<Vec<_>>());
        Ok(())
    }

    /// `awaited` are the last paths of the missing directories that may return.
    fn omit_unmounted(&mut self, awaited: &[&PathBuf]) {
        let Self { main, others, unusable, .. } = self;
        others.retain(|(path, label)| {
            let checked = match label {
                Some(_) => Ok(()),
                None if awaited.contains(&path) => check_mounted(path).and_then(|()| check_own_disk(path, main)),
                None => check_mounted(path),
            };
            checked.map_err(|error| unusable.push(format!("{error:#}"))).is_ok()
        });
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

/// Refuses an empty directory on the root file system or on that of the cluster directory.
fn check_own_disk(path: &Path, main: &Path) -> Result<()> {
    let device = |path: &Path| {
        let found = fs::metadata(existing_ancestor(path)?);
        found.map(|found| found.dev()).with_context(|| format!("inspect {}", path.display()))
    };
    let is_shared = [device(Path::new("/"))?, device(main)?].contains(&device(path)?);
    ensure!(
        !is_shared,
        "{} is empty and has no disk of its own, so it gets an OSD only with --accept-loss",
        path.display()
    );
    Ok(())
}

/// Refuses a directory whose disk hangs. A flush reaches the disk even if all metadata is cached.
pub(super) fn check_responding(options: &ServerOptions) -> Result<()> {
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
            Err(error) => bail!("{error}; to start without it, omit it and {WITHOUT_DIRECTORY}"),
        }
    }
    Ok(())
}

/// Names the outdated one of two cluster directories of one server, as after `--accept-loss`.
fn advise_on_two(first: &Path, second: &Path) -> Option<String> {
    let mut folders = [Folder::snapshot(first).ok()?, Folder::snapshot(second).ok()?];
    folders.sort_by_key(Folder::revision);
    let [older, newer] = folders;
    (older.config().cluster == newer.config().cluster && older.revision() < newer.revision()).then(|| {
        let [older, newer] = [older.path(), newer.path()].map(Path::display);
        format!("; {older} is the former first directory and out of date, so omit it, and keep {newer}")
    })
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
    fn the_mount_point_of_a_missing_disk_gets_no_osd() {
        let root = tempfile::tempdir().unwrap();
        let [main, awaited, new] = ["main", "awaited", "new"].map(|name| root.path().join(name));
        let others = vec![(awaited.clone(), None), (new.clone(), None)];
        let mut directories = Directories { main, state: MainState::Present, others, unusable: Vec::new() };
        directories.omit_unmounted(&[&awaited]);
        assert_eq!(directories.others, [(new, None)]);
        assert!(directories.unusable[0].contains("awaited is empty"), "{:?}", directories.unusable);
    }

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
