//! Turning encryption on while clients write.

use std::{process::Command, time::Duration};

use anyhow::{Result, ensure};
use serde_json::Value;
use tests_daemons::{Load, TestCluster};
use types::Seed;

use crate::operator::wait_for;

const PATIENCE: Duration = Duration::from_secs(30);

fn configure(cluster: &TestCluster, words: &[&str]) -> Result<()> {
    let answer = cluster.ika(&[&["config"], words].concat())?;
    ensure!(answer.status.success(), "{}", String::from_utf8_lossy(&answer.stderr));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sessions_become_encrypted_under_load_and_clear_again() -> Result<()> {
    let cluster = TestCluster::start(1, 3).await?;
    for name in ["ms_service_mode", "ms_cluster_mode"] {
        configure(&cluster, &["rm", "global", name])?;
    }
    cluster.kill_all().await?;
    let mut up = Command::new(cluster.program());
    let output =
        up.args(["up", "--detach", "--data"]).arg(cluster.path()).env("IKA_NO_LOCAL_SOCKET", "true").output()?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let client = cluster.connect().await?;
    let mut load = Load::start(&client, "test", 4, Seed(4)).await?;
    load.wait_for_more(50, PATIENCE).await?;
    ensure!(cluster.ika_json(&["daemon", "osd.0", "perf", "dump"])?["connections"]["encrypted"] == 0);
    configure(&cluster, &["set", "global", "ms_service_mode", "secure"])?;
    configure(&cluster, &["set", "global", "ms_cluster_mode", "secure"])?;
    // This client and two OSDs come again to each of the three.
    let are_encrypted = |figures: &Value| figures["connections"]["encrypted"].as_u64() >= Some(3);
    for osd in ["osd.0", "osd.1", "osd.2"] {
        wait_for(&cluster, &["daemon", osd, "perf", "dump"], are_encrypted).await?;
    }
    load.wait_for_more(200, PATIENCE).await?;
    // The restarted OSD has a local socket again, on which sessions stay open without a cipher.
    cluster.kill("osd.1").await?;
    cluster.start_daemon("osd.1")?;
    let counters = ["daemon", "osd.1", "perf", "dump"];
    wait_for(&cluster, &counters, |figures| figures["connections"]["accepted"].as_u64() >= Some(3)).await?;
    load.wait_for_more(200, PATIENCE).await?;
    let connections = &cluster.ika_json(&counters)?["connections"];
    ensure!(connections["encrypted"] == 0 && connections["accepted"].as_u64() < Some(50), "{connections}");
    configure(&cluster, &["set", "global", "ms_service_mode", "crc"])?;
    configure(&cluster, &["rm", "global", "ms_cluster_mode"])?;
    // Whoever starts anew finds the old ways, and those that are encrypted go on.
    cluster.kill("osd.2").await?;
    cluster.start_daemon("osd.2")?;
    load.wait_for_more(200, PATIENCE).await?;
    load.finish().await?;
    let errors = cluster.error_lines()?;
    ensure!(errors.is_empty(), "{errors:?}");
    Ok(())
}
