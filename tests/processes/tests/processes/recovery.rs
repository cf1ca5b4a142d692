//! What comes back brings little with it: restarts under load, and an absence during overwrites.

use std::{collections::BTreeMap, time::Duration};

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use client::Pool;
use tests_daemons::{Load, TestCluster};
use types::Seed;

/// Objects that are there before anything happens, and the bytes of each.
const OBJECTS: u64 = 32;
const OBJECT_BYTES: u64 = 4 << 20;

async fn fill(pool: &Pool) -> Result<()> {
    let data = Bytes::from(vec![0x11; usize::try_from(OBJECT_BYTES)?]);
    for number in 0..OBJECTS {
        pool.object(format!("large-{number}")).write_full(data.clone()).await.context("fill the pool")?;
    }
    Ok(())
}

/// Bytes that the OSDs have recovered, for others or for themselves, since they started.
async fn recovered(cluster: &TestCluster) -> Result<u64> {
    cluster.flush_pg_stats().await?;
    let rows = cluster.ika_json(&["osd", "df"])?;
    let nodes = rows["nodes"].as_array().context("`osd df` lists nodes")?;
    nodes.iter().map(|node| node["recovered_bytes"].as_u64().context("a node says what it recovered")).sum()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rolling_restart_fails_no_operation_and_copies_only_what_was_missed() -> Result<()> {
    let cluster = TestCluster::start(3, 3).await?;
    let client = cluster.connect().await?;
    fill(&client.pool("test").await?).await?;
    let mut load = Load::start(&client, "test", 4, Seed(2)).await?;
    load.wait_for_more(100, Duration::from_secs(60)).await?;
    let mut bytes = 0;
    for osd in 0..3_u64 {
        let name = format!("osd.{osd}");
        // What it did for others so far is forgotten with its process.
        let counters = cluster.ika_json(&["daemon", &name, "perf", "dump"])?;
        bytes += counters["osd"]["recovery_bytes"].as_u64().context("the OSD counts what it recovered")?;
        cluster.stop(&name).await?;
        load.wait_for_more(100, Duration::from_secs(60)).await.with_context(|| format!("without {name}"))?;
        cluster.start_daemon(&name)?;
        cluster.up().await.with_context(|| format!("with {name} again"))?;
    }
    bytes += recovered(&cluster).await?;
    let report = load.finish().await.context("no operation fails")?;
    let held = OBJECTS * OBJECT_BYTES;
    println!(
        "{} writes, the longest took {:?}; {bytes} bytes recovered of {held} that each OSD holds",
        report.acknowledged, report.longest
    );
    ensure!(bytes < held / 4, "{bytes} bytes were recovered: an OSD that was away for a moment was copied anew");
    let errors = cluster.error_lines()?;
    ensure!(errors.is_empty(), "unexpected ERROR lines:\n{}", errors.join("\n"));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_osd_that_was_away_gets_only_the_bytes_that_changed() -> Result<()> {
    const PATCH_BYTES: u64 = 64 << 10;
    let cluster = TestCluster::start(1, 3).await?;
    let pool = cluster.connect().await?.pool("test").await?;
    fill(&pool).await?;
    cluster.stop("osd.1").await?;
    let patch = Bytes::from(vec![0x22; usize::try_from(PATCH_BYTES)?]);
    let mut changed = 0;
    for number in 0..OBJECTS {
        let object = pool.object(format!("large-{number}"));
        for place in 0..4 {
            object.write(place * (1 << 20) + number * 4096, patch.clone()).await.context("overwrite")?;
            changed += PATCH_BYTES;
        }
    }
    cluster.start_daemon("osd.1")?;
    cluster.up().await.context("with osd.1 again")?;
    let bytes = recovered(&cluster).await?;
    println!("{changed} bytes changed, {bytes} recovered");
    ensure!(bytes >= changed, "{bytes} bytes recovered of {changed}: they are counted");
    ensure!(bytes * 10 <= changed * 11, "{bytes} bytes recovered for {changed} that changed");
    let verdict = cluster.ika(&["osd", "verify"])?;
    ensure!(verdict.status.success(), "replicas differ: {}", String::from_utf8_lossy(&verdict.stdout));
    Ok(())
}

/// The story: an object gathered more omap than a record of the journal held. Its clone for a snapshot stopped every OSD that
/// had it, and the last part of its recovery stopped the one that had been away; again after each start.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_omap_larger_than_a_journal_record_is_cloned_and_recovered() -> Result<()> {
    let cluster = TestCluster::start(1, 3).await?;
    let pool = cluster.connect().await?.pool("test").await?;
    let object = pool.object("index");
    // Journals have 128 MiB here, and their records a sixteenth of that.
    let entries = |from: u32| -> BTreeMap<Vec<u8>, Bytes> {
        let keys = from..from + 8000;
        keys.map(|key| (format!("{key:08}").into_bytes(), Bytes::from(vec![0x33; 900]))).collect()
    };
    for batch in 0..3 {
        object.omap_set(entries(batch * 8000)).await.context("fill the omap")?;
    }
    let snapshot = pool.snapshots().create("before").await?.id;
    object.omap_set(entries(24_000)).await.context("write what a snapshot preserves")?;
    cluster.stop("osd.1").await?;
    object.write_full("written meanwhile").await?;
    object.omap_set(entries(32_000)).await?;
    cluster.start_daemon("osd.1")?;
    cluster.up().await.context("with osd.1 again")?;
    object.rollback(snapshot).await.context("go back")?;
    ensure!(object.omap_page("00023998", "", 10).await?.entries.len() == 1, "what it had at the snapshot");
    let verdict = cluster.ika(&["osd", "verify"])?;
    ensure!(verdict.status.success(), "replicas differ: {}", String::from_utf8_lossy(&verdict.stdout));
    let errors = cluster.error_lines()?;
    ensure!(errors.is_empty(), "unexpected ERROR lines:\n{}", errors.join("\n"));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_run_without_faults_warns_of_nothing() -> Result<()> {
    let cluster = TestCluster::start(3, 3).await?;
    let client = cluster.connect().await?;
    let mut load = Load::start(&client, "test", 4, Seed(3)).await?;
    load.wait_for_more(1000, Duration::from_secs(60)).await?;
    load.finish().await?;
    cluster.up().await?;
    let mut lines = cluster.error_lines()?;
    lines.extend(cluster.warning_lines()?);
    ensure!(lines.is_empty(), "unexpected WARN and ERROR lines:\n{}", lines.join("\n"));
    Ok(())
}
