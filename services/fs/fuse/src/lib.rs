//! Mounts a [`FileSystem`](filesystem::FileSystem) through FUSE. `docs/using/file-system.md` is the user's manual.
//!
//! Invariants
//! 1. The kernel caches only what the library allows and records under a lease (decision 0320).
//! 2. The thread that reads requests never waits: a request that cannot complete at once continues as a task.
//! 3. The kernel checks permissions, because only it knows a process's supplementary groups and capabilities.
//! 4. Every request that expects a reply gets exactly one, also if its task is dropped.

mod callers;
mod device;
mod directories;
mod exports;
mod files;
mod flags;
mod handles;
mod loop_device;
mod mount;
mod moves;
mod nodes;
mod notices;
mod options;
mod permissions;
#[doc(hidden)]
pub mod protocol;
mod queue;
mod readahead;
mod records;
mod remount;
mod replies;
mod requests;
mod runnable;
mod session;
mod standby;
mod wakeups;

pub use mount::Mount;
pub use options::Options;
pub use remount::remount;
pub use standby::Standby;
