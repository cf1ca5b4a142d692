//! The layout of the further directories of a server, each of which holds one OSD:
//!
//! ```text
//! DIR/ika-directory.toml   the label: the cluster and the OSD's UUID; written before `ika.toml` records the OSD
//! DIR/osd-UUID/            the OSD's data directory; `osd.N` in the cluster directory is a link to it
//! DIR/mon.b/, DIR/mon.c/   a monitor, in two of the directories
//! DIR/backups/             monitor backups, and a copy of `ika.toml`
//! DIR/standby/             logs, and the files of restarted daemons, while the cluster directory is out of service
//! ```
//!
//! Labels identify the directories, so their order and their mount points may change.

use std::{
    fs,
    os::unix::fs::DirBuilderExt,
    path::{Path, PathBuf},
};

use anyhow::{Context, Result, ensure};
use platform::durable::Replacement;
use serde::{Deserialize, Serialize};
use types::{ClusterId, OsdId, Uuid};

use super::folder::Folder;
use crate::system::files::sync_directory;

pub(crate) const LABEL_FILE: &str = "ika-directory.toml";
pub(crate) const BACKUPS_DIRECTORY: &str = "backups";
pub(crate) const STANDBY_DIRECTORY: &str = "standby";
pub(crate) const BACKUP_FILE: &str = "monitors";

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DirectoryLabel {
    pub cluster: ClusterId,
    pub osd_uuid: Uuid,
}

impl DirectoryLabel {
    pub fn read(directory: &Path) -> Result<Option<Self>> {
        let path = directory.join(LABEL_FILE);
        if !path.exists() {
            return Ok(None);
        }
        toml::from_str(&client::read_text_file(&path)?).map(Some).with_context(|| format!("invalid {}", path.display()))
    }
}

pub(crate) fn data_directory(directory: &Path, osd: Uuid) -> PathBuf {
    directory.join(format!("osd-{osd}"))
}

/// Whether a directory is mounted and has the label of this OSD.
pub(crate) fn holds_osd(directory: &Path, osd: Uuid) -> bool {
    DirectoryLabel::read(directory).is_ok_and(|label| label.is_some_and(|label| label.osd_uuid == osd))
}

/// Points `osd.N` at the OSD's own directory, if it has one.
pub(crate) fn link_directory(folder: &Folder, osd: OsdId) -> Result<()> {
    let recorded = folder.added_osd(osd).and_then(|record| folder.directories().get_key_value(&record.uuid));
    let Some((uuid, directory)) = recorded else { return Ok(()) };
    ensure!(folder.detached_directory(osd).is_none(), "its directory {} was not given", directory.display());
    let is_mounted = DirectoryLabel::read(directory)?.is_some_and(|label| label.osd_uuid == *uuid);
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

/// Creates the directory for backups in `directory`, and returns its path.
pub(crate) fn provide_backups_directory(directory: &Path) -> Result<PathBuf> {
    let backups = directory.join(BACKUPS_DIRECTORY);
    let created = fs::DirBuilder::new().recursive(true).mode(0o700).create(&backups);
    created.with_context(|| format!("create directory {}", backups.display()))?;
    sync_directory(directory).map(|()| backups)
}
