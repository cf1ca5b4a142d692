//! Runs a benchmark that is written in Python, as a module of `tests/situations`.

use std::process::Command;

use anyhow::{Context, Result, ensure};

use crate::own_cluster::measured_program;

/// The module gets the measured program, and then `arguments`.
pub(crate) fn run(module: &str, arguments: &[&str]) -> Result<()> {
    let mut harness = Command::new("python3");
    harness.args(["-B", "-m", module, "--program"]).arg(measured_program()?).args(arguments);
    let status =
        harness.env("PYTHONPATH", concat!(env!("CARGO_MANIFEST_DIR"), "/..")).status().context("start python3")?;
    ensure!(status.success(), "the harness `{module}` ended with {status}");
    Ok(())
}
