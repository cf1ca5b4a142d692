//! Lists the files or objects of a backup.

use std::sync::Arc;

use backup_repository::{Name, Node, Repository};
use client::{Error, Result};

use crate::{Backup, Source, bucket, contents::Contents, restore::subtree, volume};

/// Calls `visit` with the path and the node of each entry at or below `path`. The repository's index must be loaded.
///
/// The entries of a bucket are its current objects; `path` is a key, or a prefix that is empty or ends with `/`. The
/// entries of a volume are its files and directories. Other backups have a few files.
pub async fn list_files(
    repository: &Arc<Repository>,
    backup: &Backup,
    path: &str,
    visit: &mut dyn FnMut(&str, &Node) -> Result<()>,
) -> Result<()> {
    let contents = Contents::open(repository, backup).await?;
    let root = match backup.source {
        Source::Bucket(_) => return bucket::visit_objects(&contents, path, async |key, node| visit(key, node)).await,
        Source::Volume(..) => subtree(contents.entry(volume::FILES)?)?,
        _ => backup.manifest.tree,
    };
    let nodes = nodes_along(repository, root, path).await?;
    let parents: String = nodes.iter().rev().skip(1).rev().map(|node| format!("/{}", shown(&node.name))).collect();
    let first = match nodes.last() {
        Some(node) => vec![node.clone()],
        None => repository.tree(root).await?.into_nodes(),
    };
    let mut stack = vec![(parents, first.into_iter())];
    while let Some((parent, entries)) = stack.last_mut() {
        let Some(node) = entries.next() else {
            stack.pop();
            continue;
        };
        let path = format!("{parent}/{}", shown(&node.name));
        visit(&path, &node)?;
        if let Some(tree) = node.subtree {
            stack.push((path, repository.tree(tree).await?.into_nodes().into_iter()));
        }
    }
    Ok(())
}

fn shown(name: &Name) -> String {
    String::from_utf8_lossy(&name.0).into_owned()
}

/// The node of each component of a path below the tree `root`. Empty for the root itself.
pub(crate) async fn nodes_along(repository: &Repository, root: backup_repository::Id, path: &str) -> Result<Vec<Node>> {
    let missing = || not_in_backup(path);
    let mut nodes: Vec<Node> = Vec::new();
    for name in path.split('/').filter(|name| !matches!(*name, "" | ".")) {
        let tree = nodes.last().map_or(Some(root), |parent| parent.subtree).ok_or_else(missing)?;
        nodes.push(repository.tree(tree).await?.find(name.as_bytes()).ok_or_else(missing)?.clone());
    }
    Ok(nodes)
}

pub(crate) fn not_in_backup(path: &str) -> Error {
    Error::not_found(format!("the backup has no `{}`; `ika backup files` lists its contents", path.escape_debug()))
}
