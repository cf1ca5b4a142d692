//! Sequences of system calls that all shells share: durable file replacement, and accepting connections.
//!
//! Does not know: what a file holds, or which protocol a connection speaks.

pub mod durable;
pub mod listener;
