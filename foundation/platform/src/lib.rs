//! What all shells need from the operating system: durable file replacement, connections, random bytes and timers.
//!
//! Does not know: what a file holds, or which protocol a connection speaks.

pub mod durable;
pub mod listener;
mod random;
mod timers;

pub use random::{random_bytes, random_number};
pub use timers::{Repeating, pause};
