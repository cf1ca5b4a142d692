//! The plain text of replies, shared by the command line and by librados.
//!
//! Owns: tables, sizes and times, the text of each monitor command's reply, and the exit codes of yes/no commands.
//! Does not know: the client library or any service.

mod auth;
mod config;
mod crash;
pub mod daemon;
pub mod figures;
mod fs;
mod health;
pub mod job;
mod log;
mod osd;
mod osd_lists;
mod pg;
mod planning;
mod pool;
mod progress;
mod reply;
mod status;
#[cfg(test)]
mod tests;
pub mod verdict;
mod why;

pub use log::new_lines;
pub use reply::{parse, plain, text, verdict_errno};
