//! A backup repository in restic's format, version 2, on a directory or an S3 service (decision 0420).
//!
//! ```text
//! config          the format's version and the repository's id
//! keys/ID         the master key, encrypted with a passphrase
//! data/XX/ID      packs: blobs of file data or of trees, each compressed and encrypted by itself
//! index/ID        which pack has which blob
//! snapshots/ID    manifests: the root tree of one backup
//! locks/ID        the programs that use the repository
//! damage/ID       the packs that were found damaged; restic ignores this directory
//! ```
//!
//! Owns: the format, its locks, pruning and verification. Does not know: the cluster, or what the files stand for.
//!
//! Invariants
//! 1. A pack is durable before an index names it, and all indexes are durable before the manifest is written.
//! 2. A blob is returned only if its MAC and its SHA-256 are right.
//! 3. A prune deletes only packs that were in no index when it began, and only if no backup lacks a blob.
//! 4. A blob that is recorded as damaged counts as missing, except for a read that has no other copy.
//! 5. A read of a pack fails with `Damaged` only if the data is at fault. A failure of the remote is `Retry`.
//!
//! A crash leaves a lock, and packs or indexes that no backup needs. A later prune removes them.

mod backend;
mod cache;
mod chunker;
mod damage;
#[doc(hidden)]
pub mod generated;
mod healed;
mod id;
mod index;
mod keys;
mod large_tree;
mod lock;
mod manifest;
mod pack;
mod prune;
mod read_ahead;
mod reader;
mod released;
mod repository;
mod retention;
mod scratch;
#[cfg(test)]
mod tests;
mod timestamp;
mod tree;
mod unfinished;
#[doc(hidden)]
pub mod untrusted;
mod verify;
mod writer;

pub use backend::{Backend, Directory, S3, S3Settings};
pub use chunker::Chunker;
pub use id::Id;
pub use large_tree::{PagedTree, TreeBuilder};
pub use lock::{Lock, LockKind, finish_unlocking};
pub use manifest::{Manifest, ManifestSettings, Manifests};
pub use pack::BlobKind;
pub use prune::{PruneSettings, Pruned};
pub use repository::Repository;
pub use retention::ObjectLock;
pub use timestamp::Timestamp;
pub use tree::{Name, Node, NodeKind, Tree, Xattr};
pub use verify::{Routine, Verified};
pub use writer::Writer;
