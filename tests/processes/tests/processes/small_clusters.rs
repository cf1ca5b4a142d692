//! Clusters of one or two OSDs work, warn about their redundancy, and gain replicas as they grow.

use anyhow::{Context, Result, ensure};
use serde_json::json;
use tests_daemons::TestCluster;

use crate::new_host::{expect, text};

fn check_pools(cluster: &TestCluster, size: u32) -> Result<()> {
    let pools = cluster.ika_json(&["osd", "pool", "ls"])?;
    let pools = pools.as_array().context("a list of names")?;
    ensure!(pools.len() >= 4, "the gateway has created its pools: {pools:?}");
    for pool in pools.iter().filter_map(|pool| pool.as_str()) {
        ensure!(cluster.ika_json(&["osd", "pool", "get", pool, "size"])?["size"] == size, "size of {pool}");
    }
    let health = cluster.ika_json(&["health"])?;
    ensure!(health["checks"]["POOL_LOW_REDUNDANCY"].is_object() == (size < 3), "{health}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_osd_serves_and_grows_to_three_replicas_on_one_host() -> Result<()> {
    let cluster = TestCluster::start_with_s3(1, 1, 1 << 30).await?;
    let object = cluster.connect().await?.pool("test").await?.object("kept");
    object.write_full("written with one replica").await?;
    check_pools(&cluster, 1)?;
    expect(&cluster.ika(&["health", "detail"])?, 0, "ika up --osds 3")?;

    let data = text(cluster.path());
    expect(&cluster.ika(&["up", "--detach", "--data", data, "--osds", "3", "--hosts", "1"])?, 0, "3 replicas")?;
    check_pools(&cluster, 3)?;
    let settings = cluster.ika_json(&["config", "dump"])?;
    let names: Vec<_> = settings.as_array().into_iter().flatten().map(|setting| &setting["name"]).collect();
    ensure!(json!(names) == json!(["ms_cluster_mode", "ms_service_mode"]), "{settings}");
    cluster.kill("osd.0").await?;
    ensure!(object.read_all().await? == "written with one replica");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_osds_keep_two_replicas() -> Result<()> {
    let cluster = TestCluster::start_with_s3(1, 2, 1 << 30).await?;
    expect(&cluster.ika(&["up", "--detach", "--data", text(cluster.path())])?, 0, "POOL_LOW_REDUNDANCY")?;
    check_pools(&cluster, 2)?;
    let object = cluster.connect().await?.pool("test").await?.object("kept");
    object.write_full("written with two replicas").await?;
    cluster.kill("osd.0").await?;
    ensure!(object.read_all().await? == "written with two replicas");
    Ok(())
}
