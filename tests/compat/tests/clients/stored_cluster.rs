//! A cluster that the first release stored opens whole, before and after the upgrade gate is raised.

use std::{path::Path, process::Command};

use anyhow::{Result, ensure};
use serde_json::{Value, json};
use tests_compat::{Tool, Tools, run};
use tests_daemons::{TestCluster, eventually, test_in_own_network};

const ARCHIVE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/stored/cluster-b48996e.tar.xz");
const CHECKS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/python/stored_cluster.py");
const REMINDER: &str = "OSD_UPGRADE_FINISHED";

/// The stored cluster has fixed ports, so it gets a network namespace of its own.
#[test]
fn a_cluster_of_the_first_release_opens_whole_below_and_above_the_gate() -> Result<()> {
    let Some(python) = Tools::new()?.find(Tool::Boto3) else { return Ok(()) };
    let name = "stored_cluster::a_cluster_of_the_first_release_opens_whole_below_and_above_the_gate";
    test_in_own_network(name, 2, upgrade(&python))
}

async fn upgrade(python: &Path) -> Result<()> {
    let cluster = TestCluster::start_from_archive(Path::new(ARCHIVE)).await?;
    let gates = || -> Result<Value> {
        let features = cluster.ika_json(&["features"])?;
        Ok(json!([features["require_osd_release"], features["require_min_compat_client"]]))
    };
    ensure!(gates()? == json!([1, 1]), "starting new programs does not raise the gate");
    check_content(&cluster, python, &[])?;
    ensure!(cluster.ika_json(&["s3", "bucket", "ls"])?[0]["num_shards"] == 11, "a bucket was converted below the gate");
    wait_for_reminder(&cluster).await?;

    for command in ["require-osd-release", "set-require-min-compat-client"] {
        let output = cluster.ika(&["osd", command, "7"])?;
        ensure!(output.status.success(), "{command}: {}", String::from_utf8_lossy(&output.stderr));
    }
    ensure!(cluster.ika_json(&["health"])?["checks"][REMINDER].is_null(), "the reminder is gone");
    cluster.kill_all().await?;
    cluster.up().await?;
    ensure!(gates()? == json!([7, 7]), "the gates survive a restart");
    wait_for_conversion(&cluster).await?;
    cluster.ika_json(&["s3", "gc"])?;
    check_content(&cluster, python, &["--finish-upload"])?;
    let errors = cluster.error_lines()?;
    ensure!(errors.is_empty(), "unexpected ERROR lines:\n{}", errors.join("\n"));
    Ok(())
}

pub fn check_content(cluster: &TestCluster, python: &Path, arguments: &[&str]) -> Result<()> {
    run_checks(cluster, Command::new(python).arg(CHECKS).args(arguments), 14)
}

/// Runs a script that must pass `count` checks.
pub fn run_checks(cluster: &TestCluster, command: &mut Command, count: usize) -> Result<()> {
    command.env("HOME", cluster.scratch());
    expect_passes(command.env("IKA", cluster.program()).env("IKA_CONFIG", cluster.path().join("ika.toml")), count)
}

/// Runs a script that has its environment, and must pass `count` checks.
pub fn expect_passes(command: &mut Command, count: usize) -> Result<()> {
    let output = run(command)?;
    let report = String::from_utf8_lossy(&output.stdout);
    ensure!(report.lines().filter(|line| line.starts_with("PASS ")).count() == count, "not all checks ran:\n{report}");
    Ok(())
}

/// Waits until the gateway has given the stored bucket an ordered index.
async fn wait_for_conversion(cluster: &TestCluster) -> Result<()> {
    eventually("the bucket is converted", || {
        let buckets = cluster.ika_json(&["s3", "bucket", "ls"])?;
        ensure!(buckets[0]["num_shards"] == 0, "{buckets}");
        Ok(())
    })
    .await
}

pub async fn wait_for_reminder(cluster: &TestCluster) -> Result<()> {
    eventually("health reminds of the gate", || {
        let health = cluster.ika_json(&["health"])?;
        ensure!(!health["checks"][REMINDER].is_null(), "{health}");
        Ok(())
    })
    .await
}
