//! `ika sim`: whole simulated clusters of the product's machines, run by the program `ika-simulate` beside this one.
//!
//! Why it is a program of its own: docs/decisions/0050.

use std::{os::unix::process::CommandExt, process::Command, thread};

use anyhow::{Context, Result, bail};

use crate::arguments::tools::Sim;

const PROGRAM: &str = "ika-simulate";

/// Becomes the simulator; returns only when there is none.
pub fn run(options: &Sim) -> Result<()> {
    let program = crate::local_cluster::installed_file(PROGRAM)?;
    if !program.exists() {
        bail!(
            "the simulator {} is not installed; in a source checkout, `./dev sim` builds and runs it",
            program.display()
        );
    }
    let threads = options.threads.or_else(|| thread::available_parallelism().ok()).map_or(1, usize::from);
    let mut command = Command::new(&program);
    command.args(["run", "--seeds", &options.seeds, "--threads", &threads.to_string()]);
    if let Some(profile) = &options.profile {
        command.args(["--profile", profile]);
    }
    if let Some(minutes) = options.minutes {
        command.args(["--minutes", &minutes.to_string()]);
    }
    Err(command.exec()).with_context(|| format!("start {}", program.display()))
}
