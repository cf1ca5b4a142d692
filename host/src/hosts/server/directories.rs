//! The directories of a server. One is the cluster directory, and each of the others holds one OSD:
//!
//! ```text
//! DIR/ika-directory.toml   the label: the cluster and the OSD's UUID; written before `ika.toml` records the OSD
//! DIR/osd-UUID/            the OSD's data directory; `osd.N` in the cluster directory is a link to it
//! DIR/backups/             monitor backups, and a copy of `ika.toml`
//! ```
//!
//! Labels identify the directories, so their order and their mount points may change.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};

use anyhow::{Context, Result, bail, ensure};
use nix::unistd::{AccessFlags, Uid, access};
use platform::durable::Replacement;
use serde::{Deserialize, Serialize};
use types::{ClusterId, OsdId, Uuid};

use super::{ServerOptions, mounts::check_mounted};
use crate::{
    AddedOsd, Folder, Medium,
    added_osds::{GROWING, GROWING_BYTES_MIN, OSDS_MAX},
    folder::{find_foreign_entry, sync_directory, write_private},
    hosts::backups,
    launch::Launcher,
    shape::check_room,
};

const LABEL_FILE: &str = "ika-directory.toml";

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct Label {
    cluster: ClusterId,
    osd_uuid: Uuid,
}

impl Label {
    fn read(directory: &Path) -> Result<Option<Self>> {
        let path = directory.join(LABEL_FILE);
        if !path.exists() {
            return Ok(None);
        }
        toml::from_str(&client::read_text_file(&path)?).map(Some).with_context(|| format!("invalid {}", path.display()))
    }
}

fn data_directory(directory: &Path, osd: Uuid) -> PathBuf {
    directory.join(format!("osd-{osd}"))
}

/// Whether a directory is mounted and has the label of this OSD.
pub(crate) fn holds_osd(directory: &Path, osd: Uuid) -> bool {
    Label::read(directory).is_ok_and(|label| label.is_some_and(|label| label.osd_uuid == osd))
}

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
    others: Vec<(PathBuf, Option<Label>)>,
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

    /// The directories that have an OSD of their own, with the OSD's UUID.
    pub fn labelled(&self) -> Result<Vec<(&Path, Uuid)>> {
        let others = self.others.iter().map(|(path, label)| (path.as_path(), *label));
        let all = [(self.main.as_path(), Label::read(&self.main)?)].into_iter().chain(others);
        Ok(all.filter_map(|(path, label)| Some((path, label?.osd_uuid))).collect())
    }

    /// Refuses to replace a lost cluster directory while one of the server's OSDs runs, or with a directory of another
    /// cluster.
    pub fn check_replacement(&self, cluster: ClusterId) -> Result<()> {
        check_mounted(&self.main)?;
        for (path, osd) in self.labelled()? {
            let shown = path.display();
            let is_own = Label::read(path)?.is_some_and(|label| label.cluster == cluster);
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
        let Some(Label { osd_uuid, .. }) = Label::read(&self.main)? else { return Ok(()) };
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
                    let label = Label { cluster: folder.config().cluster, osd_uuid: new_osd()?.uuid };
                    fs::create_dir_all(path).with_context(|| format!("create directory {}", path.display()))?;
                    write_private(path, LABEL_FILE, toml::to_string(&label)?)?;
                    label.osd_uuid
                }
            };
            folder.put_directory(AddedOsd { uuid, ..new_osd()? }, path)?;
            backups::provide_directory(path)?;
            given.insert(uuid);
        }
        let numbered = folder.added_osds().iter().filter(|osd| given.contains(&osd.uuid));
        let osds: Vec<OsdId> = numbered.filter_map(|osd| osd.id).collect();
        folder.attach_directories(given)?;
        osds.into_iter().try_for_each(|osd| link_directory(folder, osd))?;
        let mut file_systems = BTreeMap::new();
        for path in self.all() {
            let device = fs::metadata(path).with_context(|| format!("inspect {}", path.display()))?.dev();
            if let Some(other) = file_systems.insert(device, path) {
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
fn resolve(path: &Path) -> Result<PathBuf> {
    let absolute = std::path::absolute(path).with_context(|| format!("invalid directory `{}`", path.display()))?;
    let existing = absolute.ancestors().find(|ancestor| ancestor.exists()).context("a file system has a root")?;
    ensure!(existing.is_dir(), "invalid directory {}: {} is a file", path.display(), existing.display());
    let resolved = existing.canonicalize().with_context(|| format!("resolve {}", existing.display()))?;
    Ok(resolved.components().chain(absolute.strip_prefix(existing)?.components()).collect())
}

/// Checks that this user can write to a directory, or create it.
fn check_writable(path: &Path) -> Result<()> {
    let existing = path.ancestors().find(|ancestor| ancestor.exists()).context("a file system has a root")?;
    if let Err(error) = access(existing, AccessFlags::R_OK | AccessFlags::W_OK | AccessFlags::X_OK) {
        bail!("{} is not writable by user {}: {}", existing.display(), Uid::effective(), error.desc());
    }
    Ok(())
}

/// The label of a directory without `ika.toml`. Refuses one with other content.
fn label_of(path: &Path) -> Result<Option<Label>> {
    let label = Label::read(path)?;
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

/// Points `osd.N` at the OSD's own directory, if it has one.
pub(crate) fn link_directory(folder: &Folder, osd: OsdId) -> Result<()> {
    let recorded = folder.added_osd(osd).and_then(|record| folder.directories().get_key_value(&record.uuid));
    let Some((uuid, directory)) = recorded else { return Ok(()) };
    ensure!(folder.detached_directory(osd).is_none(), "its directory {} was not given", directory.display());
    let is_mounted = Label::read(directory)?.is_some_and(|label| label.osd_uuid == *uuid);
    ensure!(is_mounted, "its directory {} is missing or empty", directory.display());
    let (link, target) = (folder.osd_path(osd), data_directory(directory, *uuid));
    if fs::read_link(&link).is_ok_and(|linked| linked == target) && target.exists() {
        return Ok(());
    }
    let new = folder.path().join("osd-link.new");
    fs::create_dir_all(&target)
        .and_then(|()| Replacement::of(&link).through(new).link(&target))
        .with_context(|| format!("link {} to {}", link.display(), target.display()))?;
    sync_directory(directory)
}
