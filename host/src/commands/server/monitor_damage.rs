//! Sets aside a server's only monitor if its store is damaged (decision 0624).
//!
//! The damaged directory is kept as `damaged-mon.ID-N`. After a crash, the next start finds no monitor, and rebuilds it.

use std::{fs, path::PathBuf};

use anyhow::{Context, Result};

use crate::{
    daemons::launch::{Failure, Launcher, Report},
    directory::{contents::DAMAGED_PREFIX, folder::Folder, labels::BACKUP_FILE},
    system::files::sync_directory,
};

/// Whether a monitor has exited because of its store's content. A retired monitor must not be rebuilt.
fn names_damage(cause: &str) -> bool {
    let is_refused = cause.contains("cannot run as the same member") && cause.contains("/store");
    // A shortened MANIFEST hides whole tables, which only the gap in the Raft log shows.
    is_refused
        || ["cannot read the monitor store", "cannot start the consensus"].iter().any(|text| cause.contains(text))
}

/// The failure of the monitor that has just been started, if its store is damaged.
pub(super) fn find<'r>(folder: &Folder, report: &'r Report) -> Option<&'r Failure> {
    // A monitor with peers joins them again.
    report.failed.last().filter(|failure| folder.config().monitors.len() <= 1 && names_damage(&failure.cause))
}

pub(super) fn set_aside(folder: &Folder, launcher: &mut Launcher<'_>) -> Result<()> {
    let failure = launcher.report.failed.pop().context("no monitor has failed")?;
    let mut names =
        (1..u32::MAX).map(|number| folder.data_path(&format!("{DAMAGED_PREFIX}{}-{number}", failure.subject)));
    let kept = names.find(|path| !path.exists()).context("no name is free for the damaged monitor")?;
    fs::rename(folder.data_path(&failure.subject), &kept).with_context(|| format!("move {} aside", failure.subject))?;
    sync_directory(folder.path())?;
    launcher.say(&format!("the store of {} is damaged, and is kept in {}", failure.subject, kept.display()));
    Ok(())
}

/// The backups that damaged monitors have kept beside their stores.
pub(super) fn backups_of_damaged(folder: &Folder) -> Result<Vec<PathBuf>> {
    let entries = fs::read_dir(folder.path()).and_then(Iterator::collect::<std::io::Result<Vec<_>>>);
    let entries = entries.with_context(|| format!("list {}", folder.path().display()))?;
    let damaged = entries.iter().filter(|entry| entry.file_name().to_string_lossy().starts_with(DAMAGED_PREFIX));
    Ok(damaged.map(|entry| entry.path().join(BACKUP_FILE)).filter(|file| file.exists()).collect())
}
