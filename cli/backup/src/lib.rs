//! The commands `ika remote`, `ika backup`, `ika schedule`, `ika job` and `ika mirror`: their arguments and their output.
//!
//! Exit codes and the JSON form of errors are those of the `cli` crate.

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

pub use arguments::{Command, Connection, MirrorCommand, WorkerOptions};
pub use invocation::{run, run_mirror};
pub use restore_all::ServerRestore;
pub use worker::run_worker;
