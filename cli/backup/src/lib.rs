//! The commands `ika remote`, `ika backup`, `ika schedule`, `ika job`, `ika mirror` and `ika alert`.
//!
//! Exit codes and the JSON form of errors are those of the `cli` crate.

mod alerts;
mod arguments;
mod backups;
mod coverage;
mod files;
mod invocation;
mod job_commands;
mod mirrors;
mod remotes;
mod restore_all;
mod text;
mod worker;

pub use alerts::AlertCommand;
pub use arguments::{Command, MirrorCommand, WorkerOptions};
pub use cli::Connection;
pub use invocation::{run, run_alert, run_mirror};
pub use restore_all::ServerRestore;
pub use worker::run_worker;
