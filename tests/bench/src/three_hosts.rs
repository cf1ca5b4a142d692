//! `ika-bench three-hosts`: runs the harness that measures S3 over links with a rate and a delay.

use std::process::Command;

use anyhow::{Context, Result, ensure};

use crate::{options::Options, own_cluster::measured_program};

pub(crate) fn run(options: &Options) -> Result<()> {
    let mut harness = Command::new("python3");
    harness.args(["-B", "-m", "situations.distance.benchmark", &format!("--rounds={}", options.rounds())]);
    harness.arg("--program").arg(measured_program()?);
    if options.compare {
        harness.args(["--peers", "Ceph", "MinIO", "Garage"]);
    }
    let status =
        harness.env("PYTHONPATH", concat!(env!("CARGO_MANIFEST_DIR"), "/..")).status().context("start python3")?;
    ensure!(status.success(), "the harness ended with {status}");
    Ok(())
}
