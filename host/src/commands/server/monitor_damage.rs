//! Replaces a server's only monitor if its store is damaged (decision 0624).
//!
//! The damaged directory is kept as `damaged-mon.ID-N`. After a crash, the next start finds no monitor, and rebuilds it.

use std::{fs, path::PathBuf};

use anyhow::{Context, Result, ensure};

use super::{ServerOptions, loss::rebuild_monitor};
use crate::{
    daemons::launch::Launcher,
    directory::{folder::Folder, labels::BACKUP_FILE},
    startup::sequence::start_monitors,
    system::files::sync_directory,
};

const DAMAGED_PREFIX: &str = "damaged-";

/// Whether a monitor has exited because of its store's content. A retired monitor must not be rebuilt.
fn names_damage(cause: &str) -> bool {
    let is_refused = cause.contains("cannot run as the same member") && cause.contains("/store");
    // A shortened MANIFEST hides whole tables, which only the gap in the Raft log shows.
    is_refused
        || ["cannot read the monitor store", "cannot start the consensus"].iter().any(|text| cause.contains(text))
}

/// Call after the start of the monitor. Fails unless the operator has accepted the loss of a damaged store.
pub(super) async fn replace_if_damaged(
    folder: &mut Folder,
    launcher: &mut Launcher<'_>,
    options: &ServerOptions,
) -> Result<()> {
    // A monitor with peers joins them again.
    if folder.config().monitors.len() > 1 {
        return Ok(());
    }
    let damaged = launcher.report.failed.pop_if(|failure| names_damage(&failure.cause));
    let Some(failure) = damaged else { return Ok(()) };
    ensure!(options.accept_loss, "{failure}. On this server, --accept-loss rebuilds the monitor from its backup");
    let mut names =
        (1..u32::MAX).map(|number| folder.data_path(&format!("{DAMAGED_PREFIX}{}-{number}", failure.subject)));
    let kept = names.find(|path| !path.exists()).context("no name is free for the damaged monitor")?;
    fs::rename(folder.data_path(&failure.subject), &kept).with_context(|| format!("move {} aside", failure.subject))?;
    sync_directory(folder.path())?;
    launcher.say(&format!("the store of {} is damaged, and is kept in {}", failure.subject, kept.display()));
    rebuild_monitor(folder, launcher).await?;
    let osds = folder.osd_count();
    Box::pin(start_monitors(folder, launcher, osds)).await.map(drop)
}

/// The backups that damaged monitors have kept beside their stores.
pub(super) fn backups_of_damaged(folder: &Folder) -> Result<Vec<PathBuf>> {
    let entries = fs::read_dir(folder.path()).and_then(Iterator::collect::<std::io::Result<Vec<_>>>);
    let entries = entries.with_context(|| format!("list {}", folder.path().display()))?;
    let damaged = entries.iter().filter(|entry| entry.file_name().to_string_lossy().starts_with(DAMAGED_PREFIX));
    Ok(damaged.map(|entry| entry.path().join(BACKUP_FILE)).filter(|file| file.exists()).collect())
}
