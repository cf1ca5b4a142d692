//! Lists and restores the current objects of one key or prefix.
//!
//! A restored object has its saved metadata, tags and ACL, but a new version id and time.

use backup_repository::Node;
use client::{Error, ErrorKind, Result};

use super::{
    OBJECTS,
    keys::{split, unescape},
    restore::Target,
};
use crate::{
    contents::{Contents, DOCUMENT_VERSION},
    listing::not_in_backup,
    restore::subtree,
};

/// Whether `path` is the key, or a prefix of it that is empty or ends with `/`.
pub(super) fn selects(path: &str, key: &str) -> bool {
    key == path || ((path.is_empty() || path.ends_with('/')) && key.starts_with(path))
}

/// Calls `visit` with the key and the file of each current object that `path` selects. Fails if a path selects none.
pub(crate) async fn visit_objects(
    contents: &Contents<'_>,
    path: &str,
    mut visit: impl AsyncFnMut(&str, &Node) -> Result<()>,
) -> Result<()> {
    let repository = contents.repository;
    let missing = || Error::not_found(format!("{}, and a prefix ends with `/`", not_in_backup(path).message));
    let mut tree = repository.tree(subtree(contents.entry(OBJECTS)?)?).await?;
    for name in split(path).0 {
        let id = tree.find(name.as_bytes()).and_then(|node| node.subtree).ok_or_else(missing)?;
        tree = repository.tree(id).await?;
    }
    let parent = path.trim_end_matches(|character| character != '/');
    let mut stack = vec![(parent.to_owned(), tree.into_nodes().into_iter())];
    let mut is_found = path.is_empty();
    while let Some((prefix, entries)) = stack.last_mut() {
        let Some(node) = entries.next() else {
            stack.pop();
            continue;
        };
        let key = format!("{prefix}{}", unescape(&node.name.0));
        match node.subtree {
            Some(id) if parent == path => stack.push((key + "/", repository.tree(id).await?.into_nodes().into_iter())),
            None if selects(path, &key) => {
                is_found = true;
                visit(&key, &node).await?;
            }
            _ => {}
        }
    }
    if is_found { Ok(()) } else { Err(missing()) }
}

impl Target<'_> {
    /// Writes the objects as a client would, so the bucket keeps its settings and its versions. `version` is that of
    /// the backup's properties.
    pub(super) async fn put_part(&self, path: &str, version: u32) -> Result<()> {
        let restorer = self.restorer;
        let check = async |key: &str, node: &Node| {
            restorer.meter.expect(node.size);
            if restorer.options.force {
                return Ok(());
            }
            match self.bucket.client.raw_download(self.bucket.request("HEAD", key)).await {
                Err(error) if error.kind == ErrorKind::NotFound => Ok(()),
                // An object under a customer key refuses a request without that key.
                Err(error) if error.kind != ErrorKind::Invalid => Err(error),
                _ => Err(Error::exists(format!("`{}` exists; add --force to replace it", key.escape_debug()))),
            }
        };
        visit_objects(restorer.contents, path, check).await?;
        if version == DOCUMENT_VERSION {
            Box::pin(self.put_legacy_objects(None)).await
        } else {
            Box::pin(self.put_versions()).await
        }
    }
}
