//! Mounts a [`FileSystem`](filesystem::FileSystem) through FUSE. `docs/using/file-system.md` is the user's manual.
//!
//! Invariants
//! 1. The kernel caches no names and no attributes. It asks each time, and the library replies from its leased cache.
//! 2. The thread that reads requests never waits: a request that cannot complete at once continues as a task.
//! 3. The kernel checks permissions, because only it knows a process's supplementary groups and capabilities.

mod directories;
mod mount;
mod nodes;
mod options;
mod requests;
mod signals;

pub use mount::Mount;
pub use options::Options;
