//! The file `sizes.jsonl` has `[INODE, BYTES]` for each regular file, and `[INODE, ENTRIES]` for each directory. It
//! shows what another program has cut out of a volume's backup.

use std::collections::{HashMap, HashSet};

use backup_repository::{Node, NodeKind, TreeBuilder};
use client::Result;
use futures::TryStreamExt;

use super::FILES;
use crate::{
    contents::{Contents, was_cut},
    lines::LineWriter,
    restore::subtree,
};

pub(super) const SIZES: &str = "sizes.jsonl";

/// Records a directory and its regular files, and returns the entries.
pub(super) async fn record(sizes: &mut LineWriter<'_>, directory: &Node, entries: TreeBuilder) -> Result<TreeBuilder> {
    sizes.add(&[directory.inode, entries.count() as u64]).await?;
    let mut recorded = TreeBuilder::default();
    // In a fixed order, so that the next backup has the same lines.
    for entry in entries.into_sorted() {
        let entry = entry?;
        if entry.kind() == NodeKind::File {
            sizes.add(&[entry.inode, entry.size]).await?;
        }
        recorded.push(entry)?;
    }
    Ok(recorded)
}

/// Whether an xattr's name or a link's target has lost the bytes that were not UTF-8.
fn has_replaced_bytes(node: &Node) -> bool {
    let mut texts = node.extended_attributes.iter().map(|xattr| xattr.name()).chain([node.link_target()]);
    texts.any(|text| str::from_utf8(text).is_ok_and(|text| text.contains(char::REPLACEMENT_CHARACTER)))
}

/// Notes every loss of a rewritten backup, and returns the inode numbers of the files that may not be whole.
pub(crate) async fn find_cut_files(contents: &Contents<'_>) -> Result<HashSet<u64>> {
    let mut cut = HashSet::new();
    if !contents.needs_check() {
        return Ok(cut);
    }
    let mut sizes = HashMap::new();
    let mut chunks = contents.lines::<(u64, u64)>(SIZES).await?;
    while let Some(chunk) = chunks.try_next().await? {
        sizes.extend(chunk);
    }
    let mut waiting = vec![(String::new(), contents.entry(FILES)?.clone())];
    while let Some((path, directory)) = waiting.pop() {
        let entries = contents.repository.tree(subtree(&directory)?).await?.into_nodes();
        let count = entries.len() as u64;
        if let Some(expected) = sizes.get(&directory.inode).filter(|expected| **expected != count) {
            contents.note_loss(format!("the directory `{path}/` has {count} of its {expected} entries"));
        }
        for entry in entries {
            let path = format!("{path}/{}", entry.name);
            if has_replaced_bytes(&entry) {
                contents.note_loss(format!("`{path}` has lost bytes of an xattr's name or of its target"));
            }
            match (entry.kind(), sizes.get(&entry.inode)) {
                (NodeKind::Dir, _) => waiting.push((path, entry)),
                (NodeKind::File, expected) if expected != Some(&entry.size) => {
                    cut.insert(entry.inode);
                    contents.note_loss(match expected {
                        Some(expected) => format!("`{path}` {}", was_cut(entry.size, *expected)),
                        None => format!("`{path}` may have been cut: the backup has lost its size"),
                    });
                }
                _ => {}
            }
        }
    }
    Ok(cut)
}
