//! What all shells need from the operating system: files that are durable or hang, connections, random bytes and timers.
//!
//! Does not know: what a file holds, or which protocol a connection speaks.

pub mod durable;
pub mod hangs;
pub mod listener;
pub mod origin;
pub mod private_file;
mod random;
pub mod storage;
mod timers;

pub use random::{random_bytes, random_number};
pub use timers::{Repeating, aligned_interval, pause};
