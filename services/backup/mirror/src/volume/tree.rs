//! The names and attributes of a whole volume, in memory, and how the inodes of two volumes correspond.

use std::collections::{BTreeMap, HashMap, HashSet};

use client::{Error, Result};
use filesystem::{Attr, Credentials, FileKind, FileSystem, InodeId};
use futures::{StreamExt, TryStreamExt, stream};

/// Inodes of a mirrored volume. A sync needs about 1.5 KiB of memory for each.
const INODES_MAX: usize = 10_000_000;
/// Half of what a session allows.
const REQUESTS_AT_ONCE: usize = 32;
/// The directory of the subvolumes, which a mount adds to the root volume.
const SUBVOLUMES_NAME: &[u8] = b"volumes";

pub(super) struct Node {
    pub attr: Attr,
    /// The inode number of each name in a directory.
    pub entries: BTreeMap<Vec<u8>, u64>,
}

pub(super) struct Tree {
    pub nodes: HashMap<u64, Node>,
    /// Each after its parent, so the root is the first.
    pub directories: Vec<u64>,
}

/// The MDS increases the ctime with every change of an inode, its entries or its data.
pub(super) fn is_same_version(one: &Attr, other: &Attr) -> bool {
    (one.ctime, one.mtime, one.size) == (other.ctime, other.mtime, other.size)
}

fn is_copy(one: &Attr, other: &Attr) -> bool {
    let kept = |attr: &Attr| (attr.kind, attr.mode, attr.uid, attr.gid, attr.rdev, attr.size, attr.mtime, attr.atime);
    kept(one) == kept(other)
}

async fn list(mount: &FileSystem, directory: InodeId) -> Result<BTreeMap<Vec<u8>, u64>> {
    let (mut entries, mut position) = (BTreeMap::new(), 0);
    loop {
        let page = mount.read_dir(directory, position, &Credentials::root()).await?;
        let Some(last) = page.last() else { return Ok(entries) };
        position = last.next;
        let named = page.into_iter().filter(|entry| !matches!(&entry.name[..], b"." | b".."));
        entries.extend(named.map(|entry| (entry.name, entry.id.ino)));
    }
}

impl Tree {
    pub async fn scan(mount: &FileSystem, root: InodeId, is_root_volume: bool) -> Result<Self> {
        let mut tree = Self { nodes: HashMap::new(), directories: Vec::new() };
        let read = async |ino: u64| {
            let attr = mount.getattr(InodeId { ino, ..root }).await?;
            let mut entries =
                if attr.kind == FileKind::Directory { list(mount, attr.id).await? } else { BTreeMap::new() };
            if is_root_volume && attr.id == root {
                entries.remove(SUBVOLUMES_NAME);
            }
            Ok::<_, Error>(Node { attr, entries })
        };
        let mut level = vec![root.ino];
        while !level.is_empty() {
            let mut nodes = stream::iter(std::mem::take(&mut level)).map(read).buffer_unordered(REQUESTS_AT_ONCE);
            while let Some(node) = nodes.try_next().await? {
                if tree.nodes.len() + level.len() > INODES_MAX {
                    return Err(Error::full(format!("a mirror supports at most {INODES_MAX} files")));
                }
                level.extend(node.entries.values());
                tree.directories.extend((node.attr.kind == FileKind::Directory).then_some(node.attr.id.ino));
                tree.nodes.insert(node.attr.id.ino, node);
            }
            level.retain(|ino| !tree.nodes.contains_key(ino));
        }
        Ok(tree)
    }

    pub fn root(&self) -> &Node {
        &self.nodes[&self.directories[0]]
    }

    pub fn attr(&self, ino: u64) -> &Attr {
        &self.nodes[&ino].attr
    }

    /// The inode of a name, if the tree has the directory and the name.
    pub fn child(&self, directory: u64, name: &[u8]) -> Option<u64> {
        self.nodes.get(&directory)?.entries.get(name).copied()
    }

    /// Whether nothing has changed between two states of one volume.
    pub fn is_same_version(&self, other: &Self) -> bool {
        let is_same = |(ino, node): (&u64, &Node)| {
            let twin = other.nodes.get(ino);
            twin.is_some_and(|twin| is_same_version(&node.attr, &twin.attr) && node.entries == twin.entries)
        };
        self.nodes.len() == other.nodes.len() && self.nodes.iter().all(is_same)
    }

    /// The inodes of `other` that have the paths and the types of this tree's inodes.
    pub fn match_paths(&self, other: &Self) -> HashMap<u64, u64> {
        let mut matches = HashMap::from([(self.directories[0], other.directories[0])]);
        self.extend_matches(other, &mut matches, |own, twin| own.kind == twin.kind);
        matches
    }

    /// Adds the unmatched inodes that have the same name in matched directories, if `accepts` agrees.
    pub fn extend_matches(
        &self,
        other: &Self,
        matches: &mut HashMap<u64, u64>,
        accepts: impl Fn(&Attr, &Attr) -> bool,
    ) {
        let mut used: HashSet<u64> = matches.values().copied().collect();
        for directory in &self.directories {
            let Some(&parent) = matches.get(directory) else { continue };
            for (name, ino) in &self.nodes[directory].entries {
                let twin = other.child(parent, name).filter(|twin| accepts(self.attr(*ino), other.attr(*twin)));
                if let Some(twin) = twin.filter(|twin| !matches.contains_key(ino) && used.insert(*twin)) {
                    matches.insert(*ino, twin);
                }
            }
        }
    }

    /// Matches the directories of an interrupted copy, and its complete files. It created the inodes above `floor`.
    pub fn adopt(&self, other: &Self, matches: &mut HashMap<u64, u64>, floor: u64) {
        // A file gets its times last.
        self.extend_matches(other, matches, |own, twin| match own.kind {
            FileKind::Directory => twin.kind == own.kind,
            _ => twin.id.ino > floor && is_copy(own, twin),
        });
    }

    /// Whether `other` has the same names, links and attributes.
    pub fn is_copied_to(&self, other: &Self) -> bool {
        let matches = self.match_paths(other);
        self.nodes.iter().all(|(ino, node)| {
            let Some(twin) = matches.get(ino).map(|twin| &other.nodes[twin]) else { return false };
            let entries = node.entries.iter().map(|(name, child)| (name, matches.get(child)));
            is_copy(&node.attr, &twin.attr) && entries.eq(twin.entries.iter().map(|(name, child)| (name, Some(child))))
        })
    }
}
