//! Real OSDs in a map with enough ids for paced reports (decision 0816).

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use futures::{StreamExt, TryStreamExt, stream};
use platform::pause;
use tests_daemons::{PATIENCE, TestCluster, eventually, eventually_within};
use types::OsdId;

/// The idle interval is then 15 s, which is longer than an unpaced report counts.
const OSD_IDS: u32 = 450;

fn sent_reports(cluster: &TestCluster) -> Result<u64> {
    let counters = cluster.ika_json(&["daemon", "osd.1", "perf", "dump"])?;
    counters["reports"]["sent"].as_u64().context("osd.1 does not count its reports")
}

/// Fails unless every PG is active, not stale, and has `flag`.
fn check_pgs(cluster: &TestCluster, flag: &str) -> Result<()> {
    let status = cluster.ika_json(&["status"])?;
    let states = status["pgmap"]["pgs_by_state"].as_array().context("the status lists no PG states")?;
    let fits = |name: &str| name.contains("active") && name.contains(flag) && !name.contains("stale");
    ensure!(!states.is_empty() && states.iter().all(|row| row["state_name"].as_str().is_some_and(fits)), "{states:?}");
    Ok(())
}

/// Waits for 12 s in which osd.1 sends at most one report, where an unpaced OSD sends six.
async fn wait_until_quiet(cluster: &TestCluster) -> Result<()> {
    eventually_within("osd.1 reports rarely", PATIENCE, async || {
        let before = sent_reports(cluster)?;
        pause(Duration::from_secs(12)).await;
        let sent = sent_reports(cluster)? - before;
        ensure!(sent <= 1, "osd.1 has sent {sent} reports");
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes minutes: ./dev test --long"]
async fn idle_osds_report_rarely_and_outlast_their_monitor_and_a_peer() -> Result<()> {
    let cluster = TestCluster::start(3, 3).await?;
    let operator = cluster.connect().await?;
    let add_id = async |id: u32| {
        operator.command_line(&["osd", "new", &format!("00000000-0000-4000-8000-{id:012}")], "").await.map(drop)
    };
    stream::iter(3..OSD_IDS).map(add_id).buffer_unordered(8).try_collect::<()>().await?;
    ensure!(operator.refresh_map().await?.idle_interval() == Duration::from_secs(15));
    eventually("all PGs are clean", || check_pgs(&cluster, "clean")).await?;
    wait_until_quiet(&cluster).await?;
    check_pgs(&cluster, "clean")?;

    // osd.1 sends its beacons to mon.b, and gets its maps from there.
    let booted = operator.refresh_map().await?.osds[&OsdId(1)].up_from;
    cluster.kill("mon.b").await?;
    cluster.kill("osd.2").await?;
    eventually("all PGs are undersized", || check_pgs(&cluster, "undersized")).await?;
    wait_until_quiet(&cluster).await?;
    // Together with the wait above, this exceeds the time after which the monitors mark a silent OSD down.
    for _ in 0..10 {
        pause(Duration::from_secs(2)).await;
        check_pgs(&cluster, "undersized")?;
    }
    let map = operator.refresh_map().await?;
    ensure!(map.is_up(OsdId(1)) && map.osds[&OsdId(1)].up_from == booted, "osd.1 was marked down");
    Ok(())
}
