//! `ika-bench recovery`: what recovery moves, how fast it is, and how it delays clients.
//!
//! It begins with plain writes of 4 MiB on an idle cluster, the measure of speed. Then come the parts that were named, or all:
//!
//! - `absence`: one of three OSDs is away while as many bytes are overwritten: what it is given when it comes back.
//! - `idle`: one gets an empty device, on an idle cluster: how fast it is filled.
//! - `busy`: the same with clients at work: in how many seconds their p99 keeps to the goal, beside the same load before.
//!   The death of the OSD that gets the empty device is a time of its own: what clients feel of that is the pause of
//!   `ika-bench pauses`, not the copying.

use std::{
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use clap::Parser;
use client::Pool;
use platform::pause;
use telemetry::clock::boot_clock_now;
use tests_daemons::TestCluster;
use tokio::task::JoinSet;
use types::{OsdId, Time};

use crate::load::{Limit, keep_busy};

const OBJECT_BYTES: u64 = 4 << 20;
/// Bytes of one overwrite.
const PATCH_BYTES: u64 = 64 << 10;
const IN_FLIGHT: u64 = 16;
/// Clients at work: so many writers of 4 KiB, each with a rest between two writes.
const WRITERS: usize = 8;
const REST: Duration = Duration::from_millis(5);
const LOAD_BEFORE: Duration = Duration::from_secs(20);
/// OSDs report every two seconds, managers a little later.
const REPORTED_WITHIN: Duration = Duration::from_secs(5);
/// The default of `recovery.client_p99_ms`.
const GOAL_DEFAULT: Duration = Duration::from_millis(100);

#[derive(Debug, Clone, Parser)]
pub(crate) struct Arguments {
    /// Store this many GiB on each OSD
    #[arg(default_value_t = 2)]
    gib: u64,
    /// Measure only these of `absence`, `idle` and `busy`; OPTION=VALUE configures the cluster
    #[arg(value_name = "PART")]
    parts: Vec<String>,
}

const PARTS: [&str; 3] = ["absence", "idle", "busy"];

pub(crate) async fn run(Arguments { gib, parts }: Arguments) -> Result<()> {
    let (settings, parts): (Vec<String>, Vec<String>) = parts.into_iter().partition(|word| word.contains('='));
    for part in &parts {
        ensure!(PARTS.contains(&part.as_str()), "invalid part `{part}`: expected one of {}", PARTS.join(", "));
    }
    let objects = (gib << 30) / OBJECT_BYTES;
    // Room for the data, what is written over it before the space is free again, and the reserve.
    let cluster = TestCluster::start_sized(3, 3, (gib * 2 + 2) << 30).await?;
    let mut goal = GOAL_DEFAULT;
    let is_wanted = |part: &str| parts.is_empty() || parts.iter().any(|named| named == part);
    for setting in settings {
        let (option, value) = setting.split_once('=').context("settings are OPTION=VALUE")?;
        if option == "recovery.client_p99_ms" {
            goal = Duration::from_millis(value.parse().context("the goal is a number")?);
        }
        let answer = cluster.ika(&["config", "set", "global", option, value])?;
        ensure!(answer.status.success(), "{}", String::from_utf8_lossy(&answer.stderr));
    }
    let pool = cluster.connect().await?.pool("test").await?;

    let plain = write_objects(&pool, objects, OBJECT_BYTES, &[0]).await?;
    println!("plain writes of 4 MiB, {IN_FLIGHT} in flight: {:.0} MB/s", rate(gib << 30, plain));

    if is_wanted("absence") {
        measure_absence(&cluster, &pool, gib).await?;
    }
    if is_wanted("idle") {
        replace(&cluster, 2).await?;
        let took = come_back(&cluster, 2).await?;
        let (filled, written) = (rate(gib << 30, took), rate(gib << 30, plain));
        println!(
            "an empty device filled: {:.1} s, start and detection included, {filled:.0} MB/s, {:.0} % of plain writes",
            took.as_secs_f64(),
            100.0 * filled / written
        );
    }
    if is_wanted("busy") {
        measure_busy(&cluster, &pool, gib, goal).await?;
    }
    Ok(())
}

async fn measure_absence(cluster: &TestCluster, pool: &Pool, gib: u64) -> Result<()> {
    let before = recovered(cluster).await?;
    cluster.stop("osd.1").await?;
    let places: Vec<u64> = (0..OBJECT_BYTES / PATCH_BYTES).collect();
    write_objects(pool, (gib << 30) / OBJECT_BYTES, PATCH_BYTES, &places).await?;
    let took = come_back(cluster, 1).await?;
    let moved = recovered(cluster).await?.saturating_sub(before);
    println!(
        "back after {gib} GiB of overwrites: clean after {:.1} s, {moved} bytes moved, {:.3} times what changed",
        took.as_secs_f64(),
        moved as f64 / (gib << 30) as f64
    );
    Ok(())
}

async fn measure_busy(cluster: &TestCluster, pool: &Pool, gib: u64, goal: Duration) -> Result<()> {
    let load = Load::start(pool);
    pause(LOAD_BEFORE).await;
    let death = boot_clock_now();
    replace(cluster, 0).await?;
    let begin = boot_clock_now();
    let took = come_back(cluster, 0).await?;
    let writes = load.finish().await?;
    println!(
        "with {WRITERS} clients writing 4 KiB, {:.1} s ({:.0} MB/s); their p99 by seconds:",
        took.as_secs_f64(),
        rate(gib << 30, took)
    );
    let (before, rest): (Vec<_>, Vec<_>) = writes.into_iter().partition(|(at, _)| *at < death);
    let (replaced, filled): (Vec<_>, Vec<_>) = rest.into_iter().partition(|(at, _)| *at < begin);
    for (name, writes) in [("before", before), ("while it was replaced", replaced), ("while it was filled", filled)] {
        let in_order = by_seconds(&writes);
        let mut windows = in_order.clone();
        windows.sort_unstable();
        let kept = windows.iter().filter(|p99| **p99 <= goal).count();
        let at =
            |share: usize| windows.get(windows.len() * share / 100).copied().unwrap_or_default().as_secs_f64() * 1e3;
        println!(
            "  {name}: {} writes, {kept} of {} seconds within {goal:?} ({:.0} %); median {:.0} ms, 95 % below {:.0} ms",
            writes.len(),
            windows.len(),
            100.0 * kept as f64 / windows.len().max(1) as f64,
            at(50),
            at(95)
        );
        let series: Vec<String> = in_order.iter().map(|p99| p99.as_millis().to_string()).collect();
        println!("  second by second, in ms: {}", series.join(" "));
    }
    Ok(())
}

fn rate(bytes: u64, took: Duration) -> f64 {
    bytes as f64 / took.as_secs_f64() / 1e6
}

/// Writes so many bytes to each of these places of each object; says how long it took.
async fn write_objects(pool: &Pool, objects: u64, bytes: u64, places: &[u64]) -> Result<Duration> {
    let data = Bytes::from(vec![0x5a; usize::try_from(bytes)?]);
    let begun = boot_clock_now();
    let write = async |_: &mut u64, number: u32| {
        for place in places {
            pool.object(format!("large-{number}")).write(place * bytes, data.clone()).await.context("write")?;
        }
        Ok(())
    };
    keep_busy(0..IN_FLIGHT, Limit::count(objects.try_into()?), write).await?;
    Ok(boot_clock_now().since(begun))
}

/// Bytes that all OSDs have moved, once the last report has come through.
async fn recovered(cluster: &TestCluster) -> Result<u64> {
    pause(REPORTED_WITHIN).await;
    let rows = cluster.ika_json(&["osd", "df"])?;
    let nodes = rows["nodes"].as_array().context("`osd df` lists nodes")?;
    Ok(nodes.iter().filter_map(|node| node["recovered_bytes"].as_u64()).sum())
}

/// Starts an OSD; says how long it took until everything was clean.
async fn come_back(cluster: &TestCluster, osd: u32) -> Result<Duration> {
    let begun = boot_clock_now();
    cluster.start_daemon(&format!("osd.{osd}"))?;
    cluster.up().await.context("become healthy")?;
    Ok(boot_clock_now().since(begun))
}

/// Kills an OSD and gives it an empty device. When this returns, everybody knows that its copies are missing.
async fn replace(cluster: &TestCluster, osd: u32) -> Result<()> {
    cluster.kill(&format!("osd.{osd}")).await?;
    cluster.replace_device(osd)?;
    let client = cluster.connect().await?;
    client.wait_for(move |map| map.osds.get(&OsdId(osd)).is_some_and(|osd| !osd.up)).await?;
    pause(REPORTED_WITHIN).await;
    Ok(())
}

/// The p99 of each second that had writes, in order of time.
fn by_seconds(writes: &[(Time, Duration)]) -> Vec<Duration> {
    let mut seconds: std::collections::BTreeMap<u64, Vec<Duration>> = std::collections::BTreeMap::new();
    for (at, took) in writes {
        seconds.entry(at.as_nanoseconds() / 1_000_000_000).or_default().push(*took);
    }
    let p99 = |mut took: Vec<Duration>| {
        took.sort_unstable();
        took.get((took.len() * 99).div_ceil(100).saturating_sub(1)).copied().unwrap_or_default()
    };
    seconds.into_values().map(p99).collect()
}

/// Clients at work.
struct Load {
    stop: Arc<AtomicBool>,
    writes: Arc<Mutex<Vec<(Time, Duration)>>>,
    writers: JoinSet<Result<()>>,
}

impl Load {
    fn start(pool: &Pool) -> Self {
        let (stop, writes) = (Arc::new(AtomicBool::new(false)), Arc::new(Mutex::new(Vec::new())));
        let mut writers = JoinSet::new();
        for writer in 0..WRITERS {
            let (pool, stop, writes) = (pool.clone(), stop.clone(), writes.clone());
            writers.spawn(async move {
                let data = Bytes::from(vec![0x7e; 4096]);
                for number in 0_u64.. {
                    if stop.load(Ordering::Relaxed) {
                        break;
                    }
                    let begun = boot_clock_now();
                    pool.object(format!("small-{writer}-{}", number % 100))
                        .write_full(data.clone())
                        .await
                        .context("write")?;
                    let ended = boot_clock_now();
                    writes.lock().unwrap_or_else(PoisonError::into_inner).push((ended, ended.since(begun)));
                    pause(REST).await;
                }
                anyhow::Ok(())
            });
        }
        Self { stop, writes, writers }
    }

    async fn finish(mut self) -> Result<Vec<(Time, Duration)>> {
        self.stop.store(true, Ordering::Relaxed);
        while let Some(writer) = self.writers.join_next().await {
            writer.context("a writer panicked")??;
        }
        Ok(std::mem::take(&mut *self.writes.lock().unwrap_or_else(PoisonError::into_inner)))
    }
}
