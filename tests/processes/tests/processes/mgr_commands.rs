//! The manager's commands on real processes: what-if, the balancer, top, tell and failover.

use std::{
    process::{Command, Stdio},
    time::Duration,
};

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use serde_json::Value;
use tests_daemons::{Load, TestCluster, eventually_within};
use types::Seed;

use crate::{new_host::wait_for, space::used};

const OBJECTS: u64 = 1500;
const OBJECT_BYTES: u64 = 64 << 10;

pub async fn wait_for_json(cluster: &TestCluster, words: &[&str], is_wanted: impl Fn(&Value) -> bool) -> Result<()> {
    let words = [words, &["--format", "json"]].concat();
    wait_for(cluster, &words, |output| serde_json::from_slice(&output.stdout).is_ok_and(|value| is_wanted(&value)))
        .await
}

pub fn run(cluster: &TestCluster, line: &str) -> Result<String> {
    let output = cluster.ika(&line.split(' ').collect::<Vec<_>>())?;
    ensure!(output.status.success(), "`{line}`: {}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8(output.stdout)?)
}

pub fn sum(rows: &Value, key: &str) -> u64 {
    rows.as_array().into_iter().flatten().filter_map(|row| row[key].as_u64()).sum()
}

/// Five OSDs with the balancer off, and a pool `data` of 128 PGs whose size the manager knows.
async fn filled_cluster() -> Result<TestCluster> {
    // The predictions and the balancer depend on the weights.
    let cluster = TestCluster::start_sized(1, 5, 1 << 30).await?;
    run(&cluster, "balancer off")?;
    run(&cluster, "osd pool create data 128 --autoscale-mode off")?;
    run(&cluster, "osd pool application enable data test")?;
    let pool = cluster.connect().await?.pool("data").await?;
    let data = Bytes::from(vec![7; usize::try_from(OBJECT_BYTES)?]);
    let write = async |number| pool.object(format!("object-{number}")).write_full(data.clone()).await.map(drop);
    stream::iter(0..OBJECTS).map(write).buffer_unordered(16).try_collect::<()>().await?;
    wait_until_measured(&cluster).await?;
    Ok(cluster)
}

/// The manager plans with the allocated sizes, which lag behind writes and backfill.
async fn wait_until_measured(cluster: &TestCluster) -> Result<()> {
    wait_for_json(cluster, &["df"], |df| used(df, |name| name == "data") == 3 * OBJECTS * OBJECT_BYTES).await
}

/// Checks a prediction against the bytes that the OSDs then copy.
async fn check_prediction(
    cluster: &TestCluster,
    event: &str,
    osd: &str,
    act: impl AsyncFnOnce() -> Result<()>,
) -> Result<()> {
    // A killed OSD keeps its last report, so the sum never decreases.
    let recovered = |df: &Value| sum(&df["nodes"], "recovered_bytes");
    let before = recovered(&cluster.ika_json(&["osd", "df"])?);
    let predicted = cluster.ika_json(&["what-if", event, osd])?["bytes_to_move"].as_u64().context("bytes_to_move")?;
    ensure!(predicted > OBJECTS * OBJECT_BYTES / 4, "{predicted}");
    act().await?;
    wait_for(cluster, &["osd", "safe-to-destroy", osd], |output| output.status.success()).await?;
    wait_for_json(cluster, &["pg", "stat"], |stat| {
        stat["pg_summary"]["num_pg_by_state"]
            .as_array()
            .is_some_and(|states| states.iter().all(|state| state["name"] == "active+clean"))
    })
    .await?;
    // A PG is reported clean before the OSDs that received its data have reported.
    cluster.flush_pg_stats().await?;
    let moved = recovered(&cluster.ika_json(&["osd", "df"])?) - before;
    eprintln!("what-if {event} {osd}: {predicted} bytes predicted, {moved} moved");
    ensure!(moved.abs_diff(predicted) <= predicted / 20, "{predicted} bytes were predicted, but {moved} moved");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_if_predicts_the_bytes_that_move() -> Result<()> {
    let cluster = filled_cluster().await?;
    let text = run(&cluster, "what-if fail 0 1 2")?;
    ensure!(text.contains("DATA IS LOST"), "{text}");
    let drain = async || run(&cluster, "osd crush reweight osd.4 0").and_then(|_| run(&cluster, "osd out 4")).map(drop);
    check_prediction(&cluster, "remove", "osd.4", drain).await?;
    wait_until_measured(&cluster).await?;
    let fail = async || cluster.kill("osd.3").await.and_then(|()| run(&cluster, "osd out 3").map(drop));
    check_prediction(&cluster, "fail", "osd.3", fail).await?;
    let durability = cluster.ika_json(&["durability"])?;
    ensure!(durability["pools"][1]["osd_failures"] == 3, "{durability}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_balancer_starts_a_round_after_a_change_of_size() -> Result<()> {
    let cluster = TestCluster::start(1, 3).await?;
    run(&cluster, "osd pool create grown 32 --size 2 --autoscale-mode off")?;
    run(&cluster, "balancer on")?;
    wait_for_json(&cluster, &["balancer", "status"], |status| status["no_optimization_needed"] == true).await?;
    let started = || Ok::<_, anyhow::Error>(cluster.ika_json(&["balancer", "status"])?["last_optimize_started"].take());
    let before = started()?;
    run(&cluster, "osd pool set grown size 3")?;
    // The next periodic round is a minute away.
    eventually_within("a round starts", Duration::from_secs(45), async || {
        ensure!(started()? != before);
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_balancer_moves_data_under_load() -> Result<()> {
    let cluster = filled_cluster().await?;
    // CRUSH underfills a large OSD, because it holds at most one replica of a PG.
    run(&cluster, "osd crush reweight osd.0 0.00175")?;
    run(&cluster, "config set global target_max_misplaced_ratio 0.03")?;
    let excess = || cluster.ika_json(&["balancer", "eval"])?["excess"].as_f64().context("excess");
    ensure!(excess()? > 0.03, "the start is uneven: {}", excess()?);
    let client = cluster.connect().await?;
    let mut load = Load::start(&client, "data", 2, Seed(1)).await?;
    run(&cluster, "balancer on")?;
    wait_for_json(&cluster, &["balancer", "status"], |status| status["no_optimization_needed"] == true).await?;
    load.wait_for_more(20, Duration::from_secs(60)).await?;
    load.finish().await.context("no operation fails")?;
    ensure!(excess()? <= 0.02, "{}", run(&cluster, "balancer eval")?);
    let map = client.map();
    ensure!(!map.pg_upmap_items.is_empty() && !map.pg_upmap_primary.is_empty());

    // Upmaps must not keep data on an OSD that is being drained.
    run(&cluster, "balancer off")?;
    run(&cluster, "osd crush reweight osd.0 0")?;
    let is_target = |map: &map::ClusterMap| map.pg_upmap_items.values().flatten().any(|(_, to)| to.0 == 0);
    ensure!(is_target(&map));
    tokio::time::timeout(Duration::from_secs(60), client.wait_for(|map| !is_target(map))).await??;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tell_and_top_reach_every_daemon_across_a_failover() -> Result<()> {
    let cluster = TestCluster::start(1, 3).await?;
    wait_for_json(&cluster, &["tell", "osd.*", "status"], |all| {
        (0..3).all(|osd| all[format!("osd.{osd}")]["whoami"] == osd)
    })
    .await?;
    wait_for_json(&cluster, &["tell", "mon.a", "version"], |reply| reply["version"].is_string()).await?;
    ensure!(
        String::from_utf8(cluster.ika(&["tell", "osd.1", "dance"])?.stderr)?.contains("osd.1: unknown admin command")
    );
    ensure!(cluster.ika(&["tell", "osd.9", "version"])?.status.code() == Some(3));
    cluster.freeze("osd.2").await?;
    let all = cluster.ika_json(&["tell", "osd.*", "version"])?;
    cluster.thaw("osd.2")?;
    ensure!(all["osd.0"]["version"].is_string() && all["osd.2"]["version"].is_null(), "{all}");

    run(&cluster, "balancer off")?;
    let mut standby = Command::new(cluster.program());
    standby
        .args(["mgr", "run", "--id", "y", "--data"])
        .arg(cluster.path().join("mgr.y"))
        .arg("--config")
        .arg(cluster.path().join("ika.toml"));
    let _standby = tokio::process::Command::from(standby)
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .kill_on_drop(true)
        .spawn()?;
    let client = cluster.connect().await?;
    client.wait_for(|map| map.managers.standbys.contains_key("y")).await?;
    run(&cluster, "mgr fail")?;
    wait_for_json(&cluster, &["tell", "mgr.*", "status"], |all| {
        all["mgr.y"]["state"] == "active" && all["mgr.x"]["state"] == "standby"
    })
    .await?;
    ensure!(cluster.ika_json(&["balancer", "status"])?["active"] == false);

    run(&cluster, "osd pool create disks")?;
    run(&cluster, "image pool init disks")?;
    run(&cluster, "image create disks/busy --size 8M")?;
    let mut bench = tokio::process::Command::new(cluster.program());
    bench.args(["image", "bench", "disks/busy", "--io-type", "write", "--io-threads", "1", "--io-total", "100G"]);
    let _bench = bench
        .env("IKA_CONFIG", cluster.path().join("ika.toml"))
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .kill_on_drop(true)
        .spawn()?;
    wait_for_json(&cluster, &["top"], |top| {
        let is_admin = top["clients"][0]["name"].as_str().is_some_and(|name| name.starts_with("client.admin ("));
        is_admin
            && top["images"][0]["name"] == "disks/busy"
            && top["pools"][0]["name"] == "disks"
            && sum(&top["images"], "write_bytes") > 0
    })
    .await?;
    ensure!(run(&cluster, "top")?.contains("disks/busy"));
    Ok(())
}
