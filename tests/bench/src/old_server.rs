//! `ika-bench old-server`: runs the harness that ages a server, and compares its rates with those of the new server.

use std::process::Command;

use anyhow::{Context, Result, ensure};
use clap::Parser;

use crate::own_cluster::measured_program;

#[derive(Parser)]
pub(crate) struct Arguments {
    /// Use this fraction of the objects, bytes and backups
    #[arg(default_value_t = 1.0)]
    scale: f64,
}

pub(crate) fn run(Arguments { scale }: Arguments) -> Result<()> {
    let mut harness = Command::new("python3");
    harness
        .args(["-B", "-m", "situations.old_server", &format!("--scale={scale}"), "--program"])
        .arg(measured_program()?);
    let status =
        harness.env("PYTHONPATH", concat!(env!("CARGO_MANIFEST_DIR"), "/..")).status().context("start python3")?;
    ensure!(status.success(), "the old server's harness ended with {status}");
    Ok(())
}
