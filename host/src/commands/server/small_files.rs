//! Keeps a copy of the small files without which a server cannot start, and restores them (decision 0624).
//!
//! `DIR/backups/small-files` covers one directory. It has the same line of JSON twice, and counts only if both agree:
//!
//! ```text
//! {"RELATIVE PATH":{"modified":[SECONDS,NANOSECONDS],"text":"CONTENT"},...}
//! ```
//!
//! Invariant: a file that an operator or a program has rewritten is never replaced.

use std::{
    collections::BTreeMap,
    fs::{self, File, Metadata},
    io::{self, ErrorKind},
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context, Result};
use nix::unistd::Uid;
use platform::{durable::Replacement, hangs::in_directory};
use serde::{Deserialize, Serialize};

use crate::{
    agent::duties::Agent,
    directory::{
        contents::SMALL_FILES,
        folder::{CLUSTER_FILE, Folder},
        labels::{BACKUPS_DIRECTORY, LABEL_FILE, holds_osd, provide_backups_directory},
    },
    system::files::write_private,
};

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// A file that is younger may change again within one tick of its file system's clock.
const SETTLED_AFTER: Duration = Duration::from_secs(2);

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Saved {
    /// `None` until the file has settled.
    modified: Option<(i64, i64)>,
    text: String,
}

type Copies = BTreeMap<PathBuf, Saved>;

impl Saved {
    fn is_unmodified(&self, file: &Metadata) -> bool {
        self.modified == Some((file.mtime(), file.mtime_nsec()))
    }

    fn is_damaged(&self, path: &Path) -> io::Result<bool> {
        let file = match fs::metadata(path) {
            // A monitor whose creation was interrupted has no `store`, and must not get its predecessor's identity.
            Err(error) if error.kind() == ErrorKind::NotFound && path.ends_with("monitor.json") => {
                return Ok(path.with_file_name("store").exists());
            }
            // A directory that is gone or empty was removed on purpose, or is not mounted.
            Err(error) if error.kind() == ErrorKind::NotFound => {
                return Ok(fs::read_dir(path.with_file_name(".")).is_ok_and(|mut entries| entries.next().is_some()));
            }
            file => file?,
        };
        let (found, saved) = (fs::read(path), self.text.as_bytes());
        if self.is_unmodified(&file) {
            return Ok(!found.is_ok_and(|found| found == saved));
        }
        // An edit may remove the last lines, but does not end within a line.
        let found = found?;
        let next = saved.strip_prefix(&found[..]).and_then(<[u8]>::first);
        Ok(next.is_some_and(|next| *next != b'\n' && !found.ends_with(b"\n")))
    }
}

fn read_copies(directory: &Path) -> Option<Copies> {
    let path = directory.join(BACKUPS_DIRECTORY).join(SMALL_FILES);
    fs::metadata(&path).ok().filter(|file| file.uid() == Uid::effective().as_raw())?;
    let text = fs::read_to_string(path).ok()?;
    let (first, _) = text.split_once('\n').filter(|(first, second)| first == second)?;
    serde_json::from_str(first).ok()
}

/// Adds the covered files below `directory/relative`. It follows no link, and enters no other file system.
fn collect(directory: &Path, relative: &Path, found: &mut Vec<PathBuf>) -> io::Result<()> {
    let is_top = relative.as_os_str().is_empty();
    for entry in fs::read_dir(directory.join(relative))? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        let is_daemon = ["etc", "mon.", "osd.", "osd-"].iter().any(|prefix| name.starts_with(prefix));
        let is_covered = name.ends_with("keyring")
            || [LABEL_FILE, "monitor.json", "created", "growing"].contains(&name.as_str())
            || is_top && name == CLUSTER_FILE;
        let kind = entry.file_type()?;
        if kind.is_file() && is_covered {
            found.push(relative.join(name));
        } else if kind.is_dir()
            && (is_top && is_daemon || relative == Path::new("etc"))
            && entry.metadata()?.dev() == fs::metadata(directory)?.dev()
        {
            collect(directory, &relative.join(name), found)?;
        }
    }
    Ok(())
}

/// Reads only the files that were modified, so the copy adopts no damage. Returns whether a file has yet to settle.
fn update(directory: &Path) -> Result<bool> {
    let (before, mut copies, mut names) = (read_copies(directory).unwrap_or_default(), Copies::new(), Vec::new());
    collect(directory, Path::new(""), &mut names).with_context(|| format!("list {}", directory.display()))?;
    for name in names {
        let path = directory.join(&name);
        let read = || -> io::Result<Saved> {
            let file = fs::metadata(&path)?;
            if let Some(saved) = before.get(&name).filter(|saved| saved.is_unmodified(&file)) {
                return Ok(saved.clone());
            }
            let is_settled = file.modified()?.elapsed().unwrap_or_else(|future| future.duration()) >= SETTLED_AFTER;
            Ok(Saved {
                modified: is_settled.then(|| (file.mtime(), file.mtime_nsec())),
                text: fs::read_to_string(&path)?,
            })
        };
        let saved = read().with_context(|| format!("read {}", path.display()))?;
        copies.insert(name, saved);
    }
    if copies != before {
        let line = serde_json::to_string(&copies)?;
        write_private(&provide_backups_directory(directory)?, SMALL_FILES, format!("{line}\n{line}"))?;
    }
    Ok(copies.values().any(|saved| saved.modified.is_none()))
}

/// Keeps the copies in all directories current. It never returns.
pub(super) async fn keep_copies(agent: &Agent) {
    let mut duty = agent.duty("copy the small files", CHECK_INTERVAL);
    loop {
        duty.tick().await;
        let main = agent.directory().to_owned();
        let update_all = move || {
            let folder = Folder::snapshot(&main)?;
            let mut outcomes = vec![update(&main)];
            for (osd, directory) in folder.attached_directories() {
                let (osd, path) = (*osd, directory.clone());
                let updated = in_directory(directory, move || Ok(holds_osd(&path, osd) && update(&path)?));
                outcomes.push(updated.unwrap_or_else(|error| Err(error.into())));
            }
            outcomes.into_iter().collect::<Result<Vec<bool>>>()
        };
        let outcome = tokio::task::spawn_blocking(update_all).await.unwrap_or_else(|error| Err(error.into()));
        if duty.finish(outcome).is_some_and(|unsettled| unsettled.contains(&true)) {
            duty.repeat_within(SETTLED_AFTER);
        }
    }
}

/// Restores the damaged and missing files, unless a server runs in these directories. The later checks of the start
/// report what cannot be restored.
pub(super) fn restore(directories: &[PathBuf]) {
    let is_in_use = |directory: &PathBuf| {
        File::open(directory.join("agent.lock")).is_ok_and(|lock| lock.try_lock_shared().is_err())
    };
    if directories.iter().any(is_in_use) {
        return;
    }
    for directory in directories {
        for (name, saved) in read_copies(directory).unwrap_or_default() {
            // A directory loses its label when it becomes the cluster directory.
            if name == Path::new(LABEL_FILE) && directory.join(CLUSTER_FILE).exists() {
                continue;
            }
            let path = directory.join(name);
            let restore = || -> io::Result<()> {
                if saved.is_damaged(&path)? {
                    Replacement::of(&path).private().write(&saved.text)?;
                    tracing::warn!("restored the damaged or missing file {}; check its disk", path.display());
                }
                Ok(())
            };
            if let Err(error) = restore() {
                tracing::warn!("cannot check or restore {}: {error}", path.display());
            }
        }
    }
}
