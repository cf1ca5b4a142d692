//! The client library of the POSIX file system (docs/internals/file-system.md). FUSE and libcephfs are thin front ends
//! on [`FileSystem`].
//!
//! Owns: sessions with the metadata servers (MDS), the metadata cache, the write buffer and the data path to the OSDs.
//! Does not know: the index or the journal. All I/O goes through [`backend`], so the simulation runs this same code.
//!
//! Invariants
//! 1. A result comes from the cache, or from a read of the MDS or an OSD, only while the session's lease is valid.
//! 2. A lease is returned only after the reads and writes that rely on it have finished, and the kernel has dropped
//!    what it cached under the lease.
//! 3. Buffered data is never dropped silently: the file's handles and the next sync without one report an error.
//! 4. Data is buffered only under a write grant, and the MDS learns only of a size that the OSDs have.

mod admin;
mod admission;
#[doc(hidden)]
pub mod backend;
mod buffer;
mod calls;
mod cluster;
#[doc(hidden)]
pub mod kernel;
mod mount;
mod vocabulary;
mod volume;

pub use admin::{PausedVolume, VolumeAdmin};
pub use admission::Admission;
pub use mds_state::{
    COPIER, Credentials, Errno, FILE_BYTES_MAX, FileKind, Flag, Lock, LockKind, NAME_BYTES_MAX, OBJECT_BYTES,
    Timestamp,
    control::MIRROR_SESSION,
    protocol::{CheckReport, SessionInfo, SetAttr, SetTime, SnapshotInfo, VolumeStatus},
};
pub use mount::{FileSystem, MountOptions};
pub use vocabulary::{Attr, DirEntry, Handle, InodeId, Result, StatFs, system_time, timestamp};
pub use volume::PreloadedSnapshot;
