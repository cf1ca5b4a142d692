//! `ika-bench tenfold`: rates and memory with ten times the S3 keys, files and image size.
//!
//! Two clusters hold the two sizes, and run in turn. Each round restarts the daemons with their files evicted from the
//! page cache, and makes the same number of operations on both. A timed run would soon serve the small size from memory.

mod workloads;

use anyhow::Result;
use clap::{Args, value_parser};
use telemetry::ProcessStatistics;

use crate::{
    comparison::{self, IKA, Row},
    own_cluster::{Devices, OwnCluster, Transport},
};
use workloads::DataSet;

/// The peer of the larger cluster.
const SMALLER: &str = "ika, a tenth";
const FACTORS: [(&str, u32); 2] = [(SMALLER, 1), (IKA, 10)];
const TARGET: f64 = 0.8;
/// Each with the prefix of its daemons' names.
const DAEMONS: [(&str, &str); 3] = [("largest OSD", "osd."), ("S3 gateway", "s3."), ("MDS", "mds.")];

#[derive(Debug, Clone, Args)]
pub(crate) struct Sizes {
    /// Put this many keys into the smaller bucket
    #[arg(long, default_value_t = 100_000, value_parser = value_parser!(u32).range(10..=1_000_000))]
    keys: u32,
    /// Put this many files into the smaller directory
    #[arg(long, default_value_t = 30_000, value_parser = value_parser!(u32).range(10..=1_000_000))]
    files: u32,
    /// Give the smaller image this many MiB
    #[arg(long, default_value_t = 200, value_parser = value_parser!(u32).range(4..=1_000_000))]
    image_mib: u32,
}

#[derive(Debug, Clone, Args)]
pub(crate) struct Options {
    #[command(flatten)]
    pub sizes: Sizes,
    /// Repeat all measurements this many times
    #[arg(long, default_value_t = 3, value_parser = value_parser!(u32).range(1..))]
    pub rounds: u32,
    #[command(flatten)]
    pub comparison: comparison::Options,
}

pub(crate) fn measure(options: &Options) -> Result<Vec<Row>> {
    let sizes = &options.sizes;
    let mut sets = Vec::new();
    for (name, factor) in FACTORS {
        eprintln!("bench: filling the cluster of size {factor}×");
        // From 4 GiB on, the journal has its full size.
        let data_mib = factor * (sizes.image_mib + sizes.keys / 256);
        let devices = Devices { count: 3, gib: (data_mib * 5 / 4 + 512).div_ceil(1024).max(4) };
        let cluster = OwnCluster::start_with(devices, None, Transport::Tcp, &["--mons", "1"])?;
        if !options.comparison.unencrypted {
            cluster.encrypt_traffic()?;
        }
        let set = DataSet { cluster, sizes, factor };
        set.fill()?;
        flush_and_stop(&set.cluster)?;
        sets.push((name, set));
    }
    let mut rows: Vec<Row> =
        workloads::names(sizes).into_iter().map(|name| Row::new(name, &[(SMALLER, Some(TARGET))])).collect();
    for round in 0..options.rounds {
        for (name, set) in &sets {
            set.cluster.evict_from_page_cache()?;
            set.cluster.resume()?;
            for (row, sample) in rows.iter_mut().zip(set.measure(round)?) {
                row.add(name, sample);
            }
            eprintln!("bench: peak resident memory at {}×: {}", set.factor, peak_memory(&set.cluster)?);
            flush_and_stop(&set.cluster)?;
        }
    }
    sets.into_iter().try_for_each(|(_, set)| set.cluster.end())?;
    Ok(rows)
}

fn flush_and_stop(cluster: &OwnCluster) -> Result<()> {
    cluster.settle()?;
    cluster.stop()
}

fn peak_memory(cluster: &OwnCluster) -> Result<String> {
    let largest = |(name, prefix): (&str, &str)| {
        let mut bytes = 0;
        for process in cluster.processes(prefix)? {
            bytes = ProcessStatistics::of_process(process)?.resident_bytes_peak.max(bytes);
        }
        Ok(format!("{name} {} MiB", bytes >> 20))
    };
    Ok(DAEMONS.into_iter().map(largest).collect::<Result<Vec<_>>>()?.join(", "))
}
