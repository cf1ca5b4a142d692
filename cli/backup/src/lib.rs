//! The commands `ika remote`, `ika backup`, `ika schedule` and `ika job`: their arguments and their output.
//!
//! Exit codes and the JSON form of errors are those of the `cli` crate.

mod arguments;
mod backups;
mod invocation;
mod job_commands;
mod remotes;
mod text;
mod worker;

pub use arguments::{Command, Connection, WorkerOptions};
pub use invocation::run;
pub use worker::run_worker;
