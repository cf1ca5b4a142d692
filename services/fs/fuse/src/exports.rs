//! File handles, which `open_by_handle_at` and the kernel's NFS server use.
//!
//! A handle consists of a node id and a generation. The kernel resolves one that it has not cached by a lookup of `.`,
//! and then compares the generations. It connects a directory to the root by lookups of `..`, and finds each name in a
//! listing of the parent.
//!
//! Invariants
//! 1. A live inode has the same handle in every mount of the same directory.
//! 2. A handle from a mount of another directory is stale, because the generation depends on the mount's root. This is
//!    what confines files, which record no parent. A file that has been moved out of the mount keeps its handle.
//! 3. No lookup returns a directory outside the mount.
//! 4. The node id of an inode in a snapshot lasts as long as the mount. In a later mount it may stand for another
//!    snapshot, whose generations differ.

use filesystem::{DirEntry, Errno, FileKind, FileSystem, InodeId, Result};

use crate::nodes::{Nodes, ROOT};

/// The ancestors of a directory that are visited. Only a damaged volume has a cycle.
const DEPTH_MAX: usize = 1 << 16;

/// The kernel requires the generation zero of the root.
pub(crate) fn generation(fs: &FileSystem, id: InodeId) -> u32 {
    if id == fs.root() { 0 } else { fs.generation(id) }
}

/// Checks the node of a handle, which can be any number. Returns that node, or its parent.
pub(crate) async fn resolve(fs: &FileSystem, nodes: &Nodes, node: u64, wants_parent: bool) -> Result<u64> {
    let id = nodes.inode(node)?;
    if (id == fs.root()) != (node == ROOT) {
        return Err(Errno::ESTALE);
    }
    if !fs.peek_for_kernel(id).await?.is_directory() {
        return if wants_parent { Err(Errno::ENOTDIR) } else { Ok(node) };
    }
    let parent = parent_of(fs, nodes, node).await?;
    let mut ancestor = parent;
    for _ in 0..DEPTH_MAX {
        if ancestor == ROOT {
            return Ok(if wants_parent { parent } else { node });
        }
        ancestor = parent_of(fs, nodes, ancestor).await?;
    }
    Err(Errno::ELOOP)
}

/// Fails with `ESTALE` at the top of the file system, unless that is the mount's root.
async fn parent_of(fs: &FileSystem, nodes: &Nodes, node: u64) -> Result<u64> {
    let parent = fs.parent(nodes.inode(node)?).await?;
    // The top directory has the inode number that the kernel reserves for the mount's root.
    if parent == InodeId::live(ROOT) && parent != fs.root() { Err(Errno::ESTALE) } else { nodes.parent(node, parent) }
}

/// Whether the kernel opens a directory to find the name of an inode. The opens of programs and of its NFS server have
/// `O_DIRECTORY` or the kernel's `O_LARGEFILE`.
pub(crate) fn is_name_search(flags: i32) -> bool {
    flags == libc::O_RDONLY
}

/// The entry of `.snap`, which only such a search may see. It has the position of `.`, which a search ignores.
pub(crate) fn hidden_entry(directory: InodeId) -> Option<DirEntry> {
    let id = InodeId { snapshot: InodeId::SNAPSHOT_DIRECTORY, ..directory };
    let entry = DirEntry { name: b".snap".to_vec(), id, kind: FileKind::Directory, next: 1 };
    (directory.snapshot == InodeId::LIVE).then_some(entry)
}
