//! What the client library costs a program and how long it lets it wait, at a fresh cluster with three copies on a disk.
//!
//! This process is the program: it has one thread and the C library's allocator, and its processor time includes the kernel's.

use std::time::Duration;

use anyhow::{Result, ensure};
use bytes::Bytes;
use client::{Cluster, Config, Pool};
use futures::{StreamExt, TryStreamExt, future::try_join_all, stream};
use telemetry::{ProcessStatistics, clock::boot_clock_now};

use crate::{
    figures::spread_cell,
    options::Options,
    own_cluster::{OwnCluster, Transport},
};

const BLOCK: Bytes = Bytes::from_static(&[0x5a; 4096]);
const IN_FLIGHT: usize = 32;
const OBJECTS: usize = 100_000;
const WATCHERS: usize = 1000;
/// Connections that the watchers are spread over.
const LISTENERS: usize = 10;
/// The one that `ika up` makes.
const POOL: &str = "demo";

/// Prints a table for each way in which a client reaches OSDs.
pub(crate) fn run(options: &Options) -> Result<()> {
    for (transport, name) in [(Transport::LocalSockets, "local sockets"), (Transport::Tcp, "TCP")] {
        let cluster = OwnCluster::start(transport)?;
        cluster.write_devices_once()?;
        println!("| {name} | median (min–max) |\n| --- | --- |");
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        runtime.block_on(measure(&Config::load(&cluster.config_path())?, options))?;
        println!();
        cluster.end()?;
    }
    Ok(())
}

async fn measure(config: &Config, options: &Options) -> Result<()> {
    let pool = Cluster::connect(config).await?.pool(POOL).await?;
    let (mut writes, mut reads) = (Vec::new(), Vec::new());
    for round in 0..options.rounds {
        let blocks = &pool.namespace(format!("blocks {round}"));
        let block = |index: usize| blocks.object(index.to_string());
        let write = |index| async move { block(index).write_full(BLOCK).await };
        let written = add_cost(&mut writes, options.seconds, write).await?;
        let read = |index| async move { block(index % written).read(0..4096).await.map(drop) };
        add_cost(&mut reads, options.seconds, read).await?;
    }
    let [writes, reads] = [writes, reads].map(|rounds| spread_cell(rounds.into_iter()));
    println!("| CPU time per 4 KiB write, {IN_FLIGHT} in flight, µs | {writes} |");
    println!("| CPU time per 4 KiB read, {IN_FLIGHT} in flight, µs | {reads} |");
    println!("| list {OBJECTS} objects, s | {:.3} |", list(&pool.namespace("many")).await?.as_secs_f64());
    println!(
        "| notify {WATCHERS} watchers and wait for all acknowledgments, s | {:.3} |",
        notify(config, &pool).await?.as_secs_f64()
    );
    Ok(())
}

/// Keeps operations in flight for so long, and notes the processor time of one. Says how many there were.
async fn add_cost<F>(costs: &mut Vec<f64>, seconds: u32, operation: impl Fn(usize) -> F) -> Result<usize>
where
    F: Future<Output = client::Result<()>>,
{
    let (end, before) = (boot_clock_now() + Duration::from_secs(seconds.into()), ProcessStatistics::own()?.cpu_time());
    let indices = (0..).take_while(|index| index % IN_FLIGHT != 0 || boot_clock_now() < end);
    let ends = stream::iter(indices).map(operation).buffer_unordered(IN_FLIGHT);
    let count = ends.try_fold(0, async |count, ()| Ok(count + 1)).await?;
    let spent = ProcessStatistics::own()?.cpu_time().saturating_sub(before);
    costs.push(spent.as_secs_f64() * 1e6 / count as f64);
    Ok(count)
}

async fn list(pool: &Pool) -> Result<Duration> {
    let write = |index: usize| async move { pool.object(format!("object {index}")).write_full("small").await };
    stream::iter(0..OBJECTS).map(write).buffer_unordered(256).try_collect::<()>().await?;
    let begun = boot_clock_now();
    let count = pool.objects().try_fold(0, async |count, _| Ok(count + 1)).await?;
    ensure!(count == OBJECTS, "{count} of {OBJECTS} objects were listed");
    Ok(boot_clock_now().since(begun))
}

async fn notify(config: &Config, pool: &Pool) -> Result<Duration> {
    let news = pool.object("news");
    news.write_full("").await?;
    let mut watches = Vec::new();
    for _ in 0..LISTENERS {
        let heard = Cluster::connect(config).await?.pool(POOL).await?.object("news");
        watches.extend(try_join_all((0..WATCHERS / LISTENERS).map(|_| heard.watch())).await?);
    }
    let hear = watches.iter_mut().map(async |watch| watch.next().await?.acknowledge("heard").await);
    let begun = boot_clock_now();
    let (outcome, _) = futures::try_join!(news.notify("it rains", Duration::from_secs(30)), try_join_all(hear))?;
    let time = boot_clock_now().since(begun);
    ensure!(outcome.answers.len() == WATCHERS, "{} of {WATCHERS} watchers replied", outcome.answers.len());
    try_join_all(watches.into_iter().map(client::Watch::unwatch)).await?;
    Ok(time)
}
