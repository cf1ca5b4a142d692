//! `ika-bench saturation`: the load on one OSD's main thread, which serves all sessions and PGs, by queue depth.
//!
//! The cluster is in memory, so that the device is not the limit. If the thread waits for a CPU much of the time, the
//! machine saturates before the thread does.

use std::{fs, path::PathBuf, time::Duration};

use anyhow::{Context, Result};
use clap::{Args, value_parser};
use client::{Config, Pool};
use telemetry::clock::boot_clock_now;

use crate::{
    figures::{Figure, spread_cells},
    object_bench::Way,
    own_cluster::{Devices, OwnCluster, Transport},
    processor_time,
    scaling::many_objects::{fill, in_pool, keep_busy},
};

/// From 4 GiB on, the journal has its full size.
const DEVICES: Devices = Devices { count: 1, gib: 4 };
const POOL: &str = "saturation";
const OBJECTS: u32 = 10_000;

#[derive(Debug, Clone, Args)]
pub(crate) struct Options {
    /// Keep these numbers of operations in flight
    #[arg(long, value_name = "COUNTS", value_delimiter = ',', default_value = "1,4,16,64,256")]
    #[arg(value_parser = value_parser!(u32).range(1..=1024))]
    depths: Vec<u32>,
    /// Run each measurement for this many seconds
    #[arg(long, default_value_t = 1, value_parser = value_parser!(u32).range(1..))]
    seconds: u32,
    /// Repeat all measurements this many times
    #[arg(long, default_value_t = 3, value_parser = value_parser!(u32).range(1..))]
    rounds: u32,
    /// Create the cluster below this directory of a memory-backed file system
    #[arg(long, value_name = "DIR", default_value = "/dev/shm")]
    directory: PathBuf,
}

pub(crate) fn run(options: &Options) -> Result<()> {
    let cluster = OwnCluster::start_in(&options.directory, DEVICES, Transport::Tcp, &["--mons", "1", "--mds", "0"])?;
    cluster.ika(&["osd", "pool", "create", POOL, "32"])?;
    let (config, osd) = (Config::load(&cluster.config_path())?, cluster.processes("osd.")?[0]);
    in_pool(&config, POOL, async |pool| fill(pool, OBJECTS).await)?;
    println!(
        "| Workload | Depth | Ops/s | p99 ms | Thread running, % | Thread waiting for a CPU, % | Thread CPU µs/op \
         | OSD CPU µs/op |"
    );
    println!("| --- |{}", " ---: |".repeat(7));
    for (name, way) in [("4 KiB write", Way::Write), ("4 KiB read", Way::Read)] {
        cluster.settle()?;
        let mut results = vec![Vec::new(); options.depths.len()];
        in_pool(&config, POOL, async |pool| {
            for _ in 0..options.rounds {
                for (depth, rounds) in options.depths.iter().zip(&mut results) {
                    rounds.push(measure(pool, osd, way, *depth, options.seconds).await?);
                }
            }
            Ok(())
        })?;
        for (depth, rounds) in options.depths.iter().zip(results) {
            println!("| {name} | {depth} | {} |", spread_cells(&rounds));
        }
    }
    cluster.end()
}

/// The columns of one round.
async fn measure(pool: &Pool, process: u32, way: Way, depth: u32, seconds: u32) -> Result<[f64; 6]> {
    let (begun, before) = (boot_clock_now(), times(process)?);
    let figures = keep_busy(pool, way, OBJECTS, depth, Duration::from_secs(seconds.into())).await?;
    let (elapsed, after) = (boot_clock_now().since(begun), times(process)?);
    let [running, waiting, all] = [0, 1, 2].map(|at| after[at].saturating_sub(before[at]).div_duration_f64(elapsed));
    let rate = figures.of(Figure::Rate);
    Ok([rate, figures.of(Figure::P99), running * 100.0, waiting * 100.0, running * 1e6 / rate, all * 1e6 / rate])
}

/// How long the main thread has run, how long it has waited for a CPU, and how long all threads have run.
fn times(process: u32) -> Result<[Duration; 3]> {
    let path = format!("/proc/{process}/task/{process}/schedstat");
    let text = fs::read_to_string(&path).with_context(|| format!("read {path}"))?;
    let mut fields = text.split_whitespace().map_while(|field| field.parse().ok()).map(Duration::from_nanos);
    let mut next =
        || fields.next().with_context(|| format!("invalid content `{text}` of {path}: expected two numbers"));
    Ok([next()?, next()?, processor_time::of_processes(&[process])?])
}
