//! Backs up the monitors' state on every host that runs a monitor, and in every further directory of a server.
//!
//! ```text
//! DIR/backups/monitors       the newest backup, as from `ika mon backup`
//! DIR/backups/monitors.N     one backup of each of the last seven days; 1 is the newest
//! DIR/backups/ika.toml       the cluster directory's file, which a rebuild needs
//! ```
//!
//! In a further directory, the monitor itself keeps `monitors` current (decision 0521), and each change of `ika.toml`
//! is copied at once. The agent rotates the backups, and repeats a copy that has failed.

use std::{
    fs,
    io::ErrorKind,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context, Result};
use platform::{
    durable::{Replacement, sync_directory},
    hangs::in_directory,
};
use telemetry::clock::boot_clock_now;
use types::{Epoch, Uuid};

use super::{disk_uses::backups_behind, duties::Agent};
use crate::{
    daemons::keys::monitor_config,
    directory::{
        contents::NEXT_DAILY_BACKUP,
        folder::Folder,
        labels::{BACKUP_FILE, BACKUPS_DIRECTORY, holds_osd, provide_backups_directory},
    },
    system::{
        files::write_private,
        monitor_commands::{REPLY_TIMEOUT, connect},
    },
};

const CHECK_INTERVAL: Duration = Duration::from_secs(10);
const BACKUP_INTERVAL: Duration = Duration::from_secs(600);
const DAY: Duration = Duration::from_secs(86_400);
const DAILY_BACKUPS: u32 = 7;

/// Takes a backup periodically, and soon after `ika.toml` has changed. It never returns.
pub(super) async fn back_up_monitors(agent: &Agent) {
    let mut duty = agent.duty("back up the monitors", CHECK_INTERVAL);
    let mut last = None;
    loop {
        duty.tick().await;
        let once = async {
            let folder = Folder::snapshot(agent.directory())?;
            let text = fs::read(folder.config_path()).context("read ika.toml")?;
            let is_current = last.as_ref().is_some_and(|(due, saved)| boot_clock_now() < *due && *saved == text);
            let Some((monitor, _)) = folder.monitors().next().filter(|_| !is_current) else { return Ok(()) };
            let cluster = connect(&monitor_config(&folder, monitor), REPLY_TIMEOUT).await?;
            let backup = cluster.command("mon backup", Default::default(), Vec::new()).await?.output;
            last = Some((boot_clock_now() + BACKUP_INTERVAL, text.clone()));
            // One failed disk must neither block the agent nor keep the backup from the others.
            let write = move || {
                let own = store(folder.path(), &backup, &text);
                let behind = backups_behind(&folder);
                let current = folder.attached_directories().filter(|(_, directory)| !behind.contains(directory));
                let rotated: Vec<_> = current.map(|(osd, directory)| keep_daily_in(directory, *osd)).collect();
                rotated.into_iter().fold(own.and(folder.repair_copies()), Result::and)
            };
            tokio::task::spawn_blocking(write).await?
        };
        let outcome = once.await;
        duty.finish(outcome);
    }
}

fn store(directory: &Path, backup: &[u8], cluster_file: &[u8]) -> Result<()> {
    let backups = directory.join(BACKUPS_DIRECTORY);
    for (name, bytes) in [(BACKUP_FILE, backup), ("ika.toml", cluster_file)] {
        // An idle server's disk can sleep.
        if !fs::read(backups.join(name)).is_ok_and(|stored| stored == bytes) {
            write_private(&provide_backups_directory(directory)?, name, bytes)?;
        }
    }
    keep_daily(&backups)
}

/// Copies the newest backup in a cluster directory to a name that the agent never replaces, for monitors that begin at
/// `epoch` without its keys. Returns the copy, or `None` if there is no backup.
pub fn preserve_monitor_backup(directory: &Path, epoch: Epoch) -> Result<Option<PathBuf>> {
    let backups = directory.join(BACKUPS_DIRECTORY);
    let newest = backups.join(BACKUP_FILE);
    let bytes = match fs::read(&newest) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        bytes => bytes.with_context(|| format!("read {}", newest.display()))?,
    };
    let name = format!("{BACKUP_FILE}.before-epoch-{epoch}");
    write_private(&backups, &name, &bytes)?;
    Ok(Some(backups.join(name)))
}

fn keep_daily_in(directory: &Path, osd: Uuid) -> Result<()> {
    let path = directory.to_owned();
    // A directory that is not mounted must not get the files, which have all keys.
    let keep = move || if holds_osd(&path, osd) { keep_daily(&existing_backups(&path)?) } else { Ok(()) };
    in_directory(directory, keep)?
}

/// Flushes the disk only if the directory of the backups is missing.
fn existing_backups(directory: &Path) -> Result<PathBuf> {
    let backups = directory.join(BACKUPS_DIRECTORY);
    if backups.is_dir() { Ok(backups) } else { provide_backups_directory(directory) }
}

fn keep_daily(backups: &Path) -> Result<()> {
    rotate(backups).with_context(|| format!("rotate the backups in {}", backups.display()))
}

/// Keeps the newest backup as a daily one. Retention counts files, so a wrong clock drops at most one per jump.
fn rotate(backups: &Path) -> std::io::Result<()> {
    let (newest, daily) = (backups.join(BACKUP_FILE), |day: u32| backups.join(format!("{BACKUP_FILE}.{day}")));
    let now = fs::metadata(&newest)?.modified()?;
    if let Ok(then) = fs::metadata(daily(1)).and_then(|file| file.modified())
        && now.duration_since(then).unwrap_or_else(|earlier| earlier.duration()) < DAY
    {
        return Ok(());
    }
    // The copy comes first, so that a full disk costs no older backup. With the time of its original, a backup that
    // does not change is kept only once.
    let copy = backups.join(NEXT_DAILY_BACKUP);
    Replacement::of(&copy).private().write(fs::read(&newest)?)?;
    fs::File::open(&copy)?.set_modified(now)?;
    for day in (1..DAILY_BACKUPS).rev() {
        match fs::rename(daily(day), daily(day + 1)) {
            Err(error) if error.kind() != ErrorKind::NotFound => return Err(error),
            _ => {}
        }
    }
    fs::rename(copy, daily(1)).and_then(|()| sync_directory(backups))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_preserved_backup_outlasts_later_ones() {
        let directory = tempfile::tempdir().unwrap();
        assert_eq!(preserve_monitor_backup(directory.path(), Epoch(1040)).unwrap(), None);
        store(directory.path(), b"with keys", b"").unwrap();
        let kept = preserve_monitor_backup(directory.path(), Epoch(1040)).unwrap().unwrap();
        store(directory.path(), b"without keys", b"").unwrap();
        assert!(kept.ends_with("backups/monitors.before-epoch-1040"));
        assert_eq!(fs::read(kept).unwrap(), b"with keys");
    }

    #[test]
    fn neither_a_failed_copy_nor_an_unchanged_backup_displaces_daily_ones() {
        let directory = tempfile::tempdir().unwrap();
        let path = |name: &str| directory.path().join(name);
        let write = |name: &str, content: &str, days_ago: u32| {
            fs::write(path(name), content).unwrap();
            let file = fs::File::open(path(name)).unwrap();
            file.set_modified(file.metadata().unwrap().modified().unwrap() - days_ago * DAY).unwrap();
        };
        let dailies = || [1, 2, 3].map(|day| fs::read_to_string(path(&format!("monitors.{day}"))).unwrap_or_default());
        write("monitors.1", "old", 9);
        fs::create_dir(path("monitors")).unwrap();
        rotate(directory.path()).unwrap_err();
        assert_eq!(dailies(), ["old", "", ""]);

        fs::remove_dir(path("monitors")).unwrap();
        write("monitors", "new", 3);
        (0..2).for_each(|_| rotate(directory.path()).unwrap());
        assert_eq!(dailies(), ["new", "old", ""]);
    }

    #[test]
    fn one_backup_of_each_of_seven_days_is_kept() {
        let directory = tempfile::tempdir().unwrap();
        let path = |name: &str| directory.path().join("backups").join(name);
        for day in 0..9 {
            store(directory.path(), &[day, 0], b"").unwrap();
            store(directory.path(), &[day, 1], b"").unwrap();
            let daily = fs::File::open(path("monitors.1")).unwrap();
            daily.set_modified(daily.metadata().unwrap().modified().unwrap() - 2 * DAY).unwrap();
        }
        let content = ["monitors", "monitors.1", "monitors.7", "monitors.8"].map(|name| fs::read(path(name)).ok());
        assert_eq!(content, [Some(vec![8, 1]), Some(vec![8, 0]), Some(vec![2, 0]), None]);
    }
}
