//! Writes one file or object of a backup to a local file. It needs no cluster.
//!
//! The file gets its name only when it is complete. A crash leaves `FILE.PID.part`.

use std::{
    fs::{self, File},
    io::{self, ErrorKind},
    os::unix::fs::{FileExt, OpenOptionsExt},
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, UNIX_EPOCH},
};

use backup_repository::{Node, NodeKind, Repository};
use client::{Error, Result};
use futures::TryStreamExt;
use platform::durable::{rename_if_absent, sync_directory};

use crate::{Backup, check_rewritten, list_files};

/// Removes the file after a failure or an interrupt.
struct Unfinished(PathBuf);

impl Drop for Unfinished {
    fn drop(&mut self) {
        if let Err(error) = fs::remove_file(&self.0)
            && error.kind() != ErrorKind::NotFound
        {
            tracing::warn!(%error, "cannot remove {}", self.0.display());
        }
    }
}

async fn find_file(repository: &Arc<Repository>, backup: &Backup, path: &str) -> Result<Node> {
    let no_file = || Error::invalid(format!("invalid path `{}`: expected one file or object", path.escape_debug()));
    if path.is_empty() || path.ends_with('/') {
        return Err(no_file());
    }
    let mut found = None;
    let mut keep = |_: &str, node: &Node| {
        let is_only_file = found.replace(node.clone()).is_none() && node.kind() == NodeKind::File;
        if is_only_file { Ok(()) } else { Err(no_file()) }
    };
    Box::pin(list_files(repository, backup, path, &mut keep)).await?;
    found.ok_or_else(no_file)
}

/// Writes the file or object at `path` to the new file `target`, which only its owner can read, and returns its size.
/// The repository's index must be loaded.
#[doc(hidden)]
pub async fn restore_local_file(
    repository: &Arc<Repository>,
    backup: &Backup,
    path: &str,
    target: &Path,
) -> Result<u64> {
    let failed = |error: io::Error| match error.kind() {
        ErrorKind::AlreadyExists => {
            Error::exists(format!("{} exists: expected the name of a new file", target.display()))
        }
        _ => Error::invalid(format!("write {}: {error}", target.display())),
    };
    if fs::symlink_metadata(target).is_ok() {
        return Err(failed(ErrorKind::AlreadyExists.into()));
    }
    let node = find_file(repository, backup, path).await?;
    if backup.is_rewritten() {
        let checked = Box::pin(check_rewritten(repository, backup)).await;
        checked.map_err(|error| {
            error.context("the file may have been cut; `ika backup restore` restores what is whole")
        })?;
    }
    let part = target.with_added_extension(format!("{}.part", std::process::id()));
    let file = File::options().write(true).create_new(true).mode(0o600).open(&part).map_err(failed)?;
    let part = Unfinished(part);
    let mut chunks = repository.sole_content(&node, 0).await?;
    while let Some((offset, chunk)) = chunks.try_next().await? {
        file.write_all_at(&chunk, offset).map_err(failed)?;
    }
    let finish = || {
        file.set_len(node.size)?;
        file.set_modified(UNIX_EPOCH + Duration::from_millis(node.mtime.milliseconds()))?;
        file.sync_all()?;
        rename_if_absent(&part.0, target)?;
        sync_directory(&target.with_file_name("."))
    };
    finish().map_err(failed).map(|()| node.size)
}
