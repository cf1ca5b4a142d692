//! What all shells need from the operating system: files that are durable or hang, connections, random bytes and timers.
//!
//! Does not know: what a file holds, or which protocol a connection speaks.

mod bad_sectors;
pub mod durable;
pub mod hangs;
pub mod listener;
#[doc(hidden)]
pub mod mount_table;
pub mod origin;
pub mod private_file;
mod random;
pub mod storage;
mod timers;

#[doc(hidden)]
pub use bad_sectors::{is_bad_sector, names_bad_sector};
pub use random::{random_bytes, random_number};
pub use timers::{Repeating, aligned_interval, failing_tasks, pause};
