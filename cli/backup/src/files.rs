//! `ika backup files`

use std::sync::Arc;

use backup::Catalog;
use backup_repository::{Node, NodeKind, Repository};
use client::Result;
use serde_json::json;

use crate::{arguments::Place, backups::remark, invocation::Invocation, text::time};

/// Prints each entry at once, because a backup may have millions.
pub(crate) async fn list(
    call: &Invocation<'_>,
    place: &Place,
    repository: &Arc<Repository>,
    text: &str,
    path: &str,
) -> Result<()> {
    let catalog = Catalog::read(repository).await?;
    let own = if place.is_location() { None } else { Some(call.cluster().await?.map().cluster.to_string()) };
    let (backup, _) = catalog.select_for(text, own.as_deref())?;
    repository.load_index().await?;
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
