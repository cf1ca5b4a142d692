//! Bucket replication on real processes: both ways between two clusters, and one way to MinIO.

use std::process::Command;

use anyhow::Result;
use tests_compat::{Tool, Tools, run};
use tests_daemons::{Processes, program, temporary_folder};

use crate::libraries::source;

/// Runs one scenario of `replication.py`, which starts its own clusters.
fn scenario(name: &str, prepare: impl FnOnce(&mut Command)) -> Result<()> {
    let Some(python) = Tools::new()?.find(Tool::Boto3) else { return Ok(()) };
    let scratch = temporary_folder()?;
    let _clusters = ["a", "b"].map(|name| Processes { folder: scratch.path().join(name) });
    let mut command = Command::new(python);
    command.arg("-B").arg(source("python").join("replication.py")).arg(name).current_dir(scratch.path());
    prepare(command.env("IKA", program()?));
    run(&mut command).map(drop)
}

#[test]
fn buckets_of_two_clusters_converge() -> Result<()> {
    scenario("two_clusters", |_| {})
}

#[test]
#[ignore = "waits for leases and pauses to end"]
fn replication_survives_an_outage_of_the_destination_and_a_killed_gateway() -> Result<()> {
    scenario("outage", |_| {})
}

#[test]
fn versions_reach_minio_in_order() -> Result<()> {
    let Some(minio) = Tools::new()?.conda(&["minio-server"]) else { return Ok(()) };
    scenario("to_minio", |command| _ = command.env("MINIO", minio.join("bin/minio")))
}
