//! The copies of `ika.toml` in the further directories of a server, from which a lost cluster directory is recreated.
//!
//! Invariant: only the holder of the cluster directory's lock writes a copy.

use std::{
    fs::{self, File},
    path::{Path, PathBuf},
    time::{Duration, SystemTime},
};

use anyhow::{Context, Result, ensure};
use platform::hangs::{Operation, in_directory};
use types::ClusterId;

use super::{CLUSTER_FILE, ClusterFile, Folder, read_file, write_file};
use crate::{
    directory::labels::{BACKUPS_DIRECTORY, holds_osd, provide_backups_directory},
    system::files::write_private,
};

/// Present in a server whose roles the operator has never chosen, so that it may add one on demand.
pub(crate) const DEFAULT_ROLES: &str = "default-roles";
/// Empty files of the cluster directory that later starts of `ika server` depend on.
pub(crate) const MARKERS: [&str; 4] = [DEFAULT_ROLES, "minio-aliases", "restore-begun", "restore-finished"];
/// How long a change waits for a directory that hangs.
const WRITE_TIMEOUT: Duration = Duration::from_secs(10);

/// Which copies a write replaces.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Overwrite {
    /// The cluster directory may itself be an older copy, until its monitor has started.
    OlderRevisions,
    All,
}

impl Folder {
    /// Creates one of the [`MARKERS`] and copies it. The caller must not hold the lock. A failed copy is only logged;
    /// the agent repeats it.
    pub(crate) fn set_marker(&self, name: &str) -> Result<()> {
        ensure!(MARKERS.contains(&name), "invalid marker `{name}`: expected one of {}", MARKERS.join(", "));
        write_private(&self.path, name, "")?;
        if let Err(error) = self.repair_copies() {
            tracing::warn!("cannot update a copy of {name}: {error:#}");
        }
        Ok(())
    }

    /// Takes the lock and rewrites the copies, if one is outdated. The monitor must have started.
    pub(crate) fn repair_copies(&self) -> Result<()> {
        if self.has_outdated_copies()? { Self::open(&self.path)?.update_copies(Overwrite::All) } else { Ok(()) }
    }

    /// Whether a mounted directory lacks the present file or a marker. Needs no lock, and fails if a disk hangs
    /// and all other copies are current.
    pub(crate) fn has_outdated_copies(&self) -> Result<bool> {
        let text = fs::read(self.config_path()).context("read ika.toml")?;
        let mut result = Ok(false);
        for (osd, directory) in self.attached_directories() {
            let (osd, path) = (*osd, directory.clone());
            let (text, markers) = (text.clone(), markers_of(&self.path));
            let is_outdated = move || {
                let backups = path.join(BACKUPS_DIRECTORY);
                let has_file = || fs::read(backups.join(CLUSTER_FILE)).is_ok_and(|copy| copy == text);
                holds_osd(&path, osd) && !(has_file() && markers_of(&backups) == markers)
            };
            match in_directory(directory, is_outdated) {
                Ok(true) => return Ok(true),
                outcome => result = result.and(outcome),
            }
        }
        Ok(result?)
    }

    /// Writes all copies at once, so that a failed disk keeps none from the others.
    pub(crate) fn update_copies(&self, overwrite: Overwrite) -> Result<()> {
        let mut writes = Vec::new();
        for (osd, directory) in self.attached_directories() {
            let text = fs::read(self.config_path()).context("read ika.toml")?;
            let write = {
                let osd = *osd;
                let directory = directory.clone();
                let markers = markers_of(&self.path);
                let revision = self.revision();
                move || {
                    let is_newer = || {
                        SavedCopy::read(&directory)
                            .is_ok_and(|copy| copy.file.local.mode.further().revision >= revision)
                    };
                    // A directory that is not mounted must not get the file, which has the cluster key.
                    if !holds_osd(&directory, osd) || (overwrite == Overwrite::OlderRevisions && is_newer()) {
                        return Ok(());
                    }
                    write_copy(&provide_backups_directory(&directory)?, &markers, &text)
                }
            };
            writes.push(Operation::begin(directory, WRITE_TIMEOUT, write));
        }
        let outcomes: Vec<Result<()>> = writes.into_iter().map(|write| write?.finish()?).collect();
        outcomes.into_iter().collect()
    }
}

fn markers_of(directory: &Path) -> Vec<&'static str> {
    MARKERS.into_iter().filter(|name| directory.join(name).exists()).collect()
}

/// The next write of `ika.toml` in the same directory makes the change durable.
fn set_markers(directory: &Path, markers: &[&str]) -> Result<()> {
    for name in MARKERS {
        let path = directory.join(name);
        let changed = match (markers.contains(&name), path.exists()) {
            (true, false) => File::create(&path).map(drop),
            (false, true) => fs::remove_file(&path),
            _ => Ok(()),
        };
        changed.with_context(|| format!("update {}", path.display()))?;
    }
    Ok(())
}

fn write_copy(backups: &Path, markers: &[&str], text: &[u8]) -> Result<()> {
    set_markers(backups, markers)?;
    write_private(backups, CLUSTER_FILE, text)
}

/// A copy of a lost cluster directory's file.
#[derive(Debug)]
pub(crate) struct SavedCopy {
    backups: PathBuf,
    file: ClusterFile,
    modified: SystemTime,
}

impl SavedCopy {
    /// The newest copy among these directories. Fails only if none is readable.
    pub fn newest<'d>(directories: impl Iterator<Item = &'d Path>) -> Result<Self> {
        // Release 4 counts no revisions.
        let age = |copy: &Result<Self>| {
            copy.as_ref().ok().map(|copy| (copy.file.local.mode.further().revision, copy.modified))
        };
        directories.map(Self::read).max_by_key(age).context("no directory of the server is left")?
    }

    fn read(directory: &Path) -> Result<Self> {
        let backups = directory.join(BACKUPS_DIRECTORY);
        let missing = || format!("{} has no copy of {CLUSTER_FILE}", backups.display());
        let file = read_file(&backups)?.with_context(missing)?;
        let modified =
            fs::metadata(backups.join(CLUSTER_FILE)).and_then(|file| file.modified()).with_context(missing)?;
        Ok(Self { backups, file, modified })
    }

    /// The cluster directory as this copy describes it, at the path where it was last used. It must not be changed.
    pub fn preview(&self) -> Folder {
        let path = self.file.local.mode.further().attached.as_ref().map_or(&self.backups, |attached| &attached.to);
        Folder { path: path.clone(), file: self.file.clone(), _lock: None }
    }

    /// The directory that has the copy.
    pub fn directory(&self) -> &Path {
        &self.backups
    }

    pub fn cluster(&self) -> ClusterId {
        self.file.config.cluster
    }

    /// Makes `directory` the cluster directory. It has neither keys nor a monitor yet.
    pub fn restore(&self, directory: &Path) -> Result<()> {
        set_markers(directory, &markers_of(&self.backups))?;
        write_file(directory, &self.file)
    }
}
