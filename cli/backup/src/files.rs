//! `ika backup files` and `ika backup get`

use std::{path::Path, sync::Arc};

use backup::{Backup, Catalog};
use backup_repository::{Node, NodeKind, Repository};
use client::{Error, Result};
use serde_json::json;

use crate::{
    arguments::Place,
    backups::remark,
    invocation::Invocation,
    text::{bytes, time},
};

/// Also loads the repository's index.
async fn select(call: &Invocation<'_>, place: &Place, repository: &Arc<Repository>, text: &str) -> Result<Backup> {
    let catalog = Catalog::read(repository).await?;
    let own = if place.is_location() { None } else { Some(call.cluster().await?.map().cluster.to_string()) };
    let (backup, _) = catalog.select_for(text, own.as_deref())?;
    repository.load_index().await?;
    Ok(backup.clone())
}

pub(crate) async fn get(
    call: &Invocation<'_>,
    place: &Place,
    repository: &Arc<Repository>,
    text: &str,
    path: &str,
    file: &Path,
) -> Result<()> {
    if file == Path::new("-") {
        return Err(Error::invalid("invalid file `-`: expected the name of a new file, not standard output"));
    }
    let backup = select(call, place, repository, text).await?;
    let size = Box::pin(backup::restore_local_file(repository, &backup, path, file)).await?;
    let (id, time) = (backup.id.short(), time(backup.manifest.time.milliseconds()));
    let text = || format!("Wrote {} ({}) from the backup {id} of {time}.", file.display(), bytes(size));
    call.console.show(text, || json!({ "backup": backup.id, "file": file.to_string_lossy(), "size": size }))
}

/// Prints each entry at once, because a backup may have millions.
pub(crate) async fn list(
    call: &Invocation<'_>,
    place: &Place,
    repository: &Arc<Repository>,
    text: &str,
    path: &str,
) -> Result<()> {
    let backup = &select(call, place, repository, text).await?;
    let is_json = call.console.format.is_json();
    let mut separator = "[";
    let mut print = |path: &str, node: &Node| {
        let line = if is_json {
            let entry = json!({ "path": path, "type": node.kind(), "size": node.size, "time": node.mtime });
            format!("{}\n{entry}", std::mem::replace(&mut separator, ","))
        } else {
            let slash = if node.kind() == NodeKind::Dir { "/" } else { "" };
            let path = path.replace(char::is_control, "?");
            format!("{} {:>14} {path}{slash}\n", time(node.mtime.milliseconds()), node.size)
        };
        call.console.raw(line.as_bytes())
    };
    Box::pin(backup::list_files(repository, backup, path, &mut print)).await?;
    if backup.is_incomplete() {
        remark(call, &format!("the backup {} is incomplete", backup.id.short()));
    }
    match separator {
        _ if !is_json => Ok(()),
        "[" => call.console.raw(b"[]\n"),
        _ => call.console.raw(b"\n]\n"),
    }
}
