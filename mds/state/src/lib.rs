//! The metadata server (MDS) of one volume as a pure state machine, with its protocol and its stored formats
//! (docs/internals/file-system.md).
//!
//! Owns: the namespace and its POSIX rules, sessions, leases, locks, the journal's content, the cache over the ordered
//! index, snapshots and the consistency check. Does not know: pools, the cluster map, sockets or tickets.
//!
//! Invariants
//! 1. A reply, a write-back or a removal of data leaves only when the changes that it depends on are durable.
//! 2. An inode changes only while no other client may cache it.
//! 3. A byte has at most one writer. The write grant is durable and bounds where the writer can extend the data.
//! 4. A session loses its leases only by returning them, by staying silent for its whole timeout, or to its successor.
//! 5. A request that changed something is applied once, however often it is resent.
//! 6. No other client reads an inode under an exclusive lease, so a deferred change never waits for another client.
//! 7. While the volume is read-only, only a mirror holds a write grant or an exclusive lease, or changes an inode.

mod acl;
#[doc(hidden)]
pub mod change_log;
mod checker;
#[doc(hidden)]
pub mod control;
#[doc(hidden)]
pub mod deferred;
mod errno;
mod event;
mod exclusive;
mod flags;
pub mod format;
mod grants;
mod history;
mod holes;
mod inode;
mod leases;
mod locks;
#[doc(hidden)]
pub mod memory;
pub mod protocol;
pub mod salvage;
mod server;
mod sessions;
#[doc(hidden)]
pub mod startup;
mod store;

pub use acl::{ACCESS_ACL, Acl, DEFAULT_ACL};
pub use errno::Errno;
pub use event::{Access, Action, Config, ConnectionId, Event, Io, IoId, IoResult, Now, Peer, PlantedBug, Stored};
pub use flags::{COPIER, Flag};
pub use holes::Holes;
pub use inode::{
    CAPABILITIES_XATTR, Credentials, EXECUTE, FILE_BYTES_MAX, FileKind, INO_BITS, Ino, Inode, NAME_BYTES_MAX,
    OBJECT_BYTES, READ, ROOT, SET_GID, SET_UID, SNAPSHOT_DIRECTORY_NAME, SUBVOLUMES_NAME, Timestamp, WRITE, check_name,
};
pub use locks::{Lock, LockKind};
pub use server::{Server, Statistics};
