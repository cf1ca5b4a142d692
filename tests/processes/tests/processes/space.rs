//! The reported space agrees with the devices, and a device that keeps failing is reported.

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use tests_daemons::{TestCluster, eventually};

use crate::{
    mgr_commands::{run, sum, wait_for_json},
    rot::rot,
};

const MIB: u64 = 1 << 20;

fn is_near(reported: u64, real: u64) -> bool {
    reported.abs_diff(real) <= real / 10
}

/// What `df` shows as used for the pools that the filter selects by name.
pub fn used(df: &Value, is_wanted: impl Fn(&Value) -> bool) -> u64 {
    let pools = df["pools"].as_array().into_iter().flatten().filter(|pool| is_wanted(&pool["name"]));
    pools.filter_map(|pool| pool["stats"]["bytes_used"].as_u64()).sum()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn thin_snapshotted_and_compressed_data_count_as_allocated() -> Result<()> {
    let cluster = TestCluster::start_sized(1, 4, 1 << 30).await?;
    for line in [
        "balancer off",
        "osd erasure-code-profile set ec k=2 m=1",
        "osd pool create snapped 4 4 erasure ec",
        "osd pool create thin 4",
        "osd pool create packed 4",
        "osd pool set packed compression_mode force",
    ] {
        run(&cluster, line)?;
    }
    let client = cluster.connect().await?;
    let (thin, snapped, packed) =
        (client.pool("thin").await?, client.pool("snapped").await?, client.pool("packed").await?);
    let names = || (0..8).map(|number| format!("o{number}"));
    for name in names() {
        thin.object(&name).write(63 * MIB, vec![1; 1 << 18]).await?;
        snapped.object(&name).write_full(vec![2; 1 << 20]).await?;
        packed.object(&name).write_full(vec![3; 1 << 20]).await?;
    }
    snapped.snapshots().create("s").await?;
    for name in names() {
        snapped.object(&name).write(0, vec![4; 1 << 19]).await?;
    }
    client.pool("test").await?.object("index").omap_set([(b"k".to_vec(), vec![5; 999].into())].into()).await?;

    let expected = [("thin", 6 * MIB), ("snapped", 18 * MIB), ("packed", 3 * MIB / 2), ("test", 3000)];
    wait_for_json(&cluster, &["df"], |df| {
        expected.iter().all(|(pool, bytes)| is_near(used(df, |name| name == pool), *bytes))
            && is_near(used(df, |_| true), df["stats"]["total_used_bytes"].as_u64().unwrap_or(0))
    })
    .await?;
    // The usage of each OSD arrives in its own beacon, so their sum can be near while one is still old.
    eventually("the OSDs report their usage", || {
        let (osds, pgs) = (cluster.ika_json(&["osd", "df"])?, cluster.ika_json(&["pg", "ls"])?);
        let pgs: Value = pgs["pg_stats"].as_array().into_iter().flatten().map(|pg| pg["stat_sum"].clone()).collect();
        ensure!(is_near(sum(&pgs, "bytes_used"), sum(&osds["nodes"], "kb_used") << 10), "{pgs} {osds}");
        let moved =
            cluster.ika_json(&["what-if", "fail", "osd.0"])?["bytes_to_move"].as_u64().context("no prediction")?;
        ensure!(is_near(moved, osds["nodes"][0]["kb_used"].as_u64().unwrap_or(0) << 10), "{moved} {osds}");
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failing_device_is_reported_across_restarts_until_its_count_is_cleared() -> Result<()> {
    let cluster = TestCluster::start_sized(1, 1, 1 << 30).await?;
    let pool = cluster.connect().await?.pool("test").await?;
    for number in 1..=11 {
        let object = pool.object(format!("o{number}"));
        object.write_full(vec![number; 2 << 20]).await?;
        rot(&cluster.path().join("osd.0/block"), &[number; 4096])?;
        ensure!(object.read_all().await.is_err(), "the only replica is damaged");
    }
    let is_warned = |health: &Value| health["checks"].get("OSD_TOO_MANY_REPAIRS").is_some();
    wait_for_json(&cluster, &["health"], is_warned).await?;
    wait_for_json(&cluster, &["affected"], |found| {
        found["causes"]
            .as_array()
            .is_some_and(|causes| causes.len() == 11 && causes.iter().all(|cause| cause["state"] == "damaged"))
    })
    .await?;
    cluster.kill_all().await?;
    cluster.up().await?;
    wait_for_json(&cluster, &["health"], is_warned).await?;
    // The reports do not depend on a manager.
    cluster.kill("mgr.x").await?;
    wait_for_json(&cluster, &["health"], |health| is_warned(health) && health["checks"].get("MGR_DOWN").is_some())
        .await?;
    run(&cluster, "daemon osd.0 clear_shards_repaired")?;
    wait_for_json(&cluster, &["health"], |health| !is_warned(health)).await
}
