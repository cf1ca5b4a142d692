//! `ika-bench tenfold`: rates and memory with ten times the S3 keys, files and image size.
//!
//! Two clusters hold the two sizes, and run in turn. Each round restarts the daemons with their files evicted from the
//! page cache, and makes the same number of operations on both. A timed run would soon serve the small size from memory.

mod workloads;

use std::{fs, path::Path};

use anyhow::{Context, Result};
use clap::{Args, value_parser};
use nix::fcntl::{PosixFadviseAdvice, posix_fadvise};
use telemetry::ProcessStatistics;

use crate::{
    figures::{Spread, number, spread_cell},
    own_cluster::{Devices, OwnCluster, Transport},
};
use workloads::DataSet;

const FACTORS: [u32; 2] = [1, 10];
const TARGET_PERCENT: f64 = 80.0;
/// Each with the prefix of its daemons' names.
const DAEMONS: [(&str, &str); 3] = [("Largest OSD", "osd."), ("S3 gateway", "s3."), ("MDS", "mds.")];

#[derive(Debug, Clone, Args)]
pub(crate) struct Options {
    /// Put this many keys into the smaller bucket
    #[arg(long, default_value_t = 4000, value_parser = value_parser!(u32).range(10..=1_000_000))]
    keys: u32,
    /// Put this many files into the smaller directory
    #[arg(long, default_value_t = 1500, value_parser = value_parser!(u32).range(10..=1_000_000))]
    files: u32,
    /// Give the smaller image this many MiB
    #[arg(long, default_value_t = 100, value_parser = value_parser!(u32).range(4..=1_000_000))]
    image_mib: u32,
    /// Repeat all measurements this many times
    #[arg(long, default_value_t = 3, value_parser = value_parser!(u32).range(1..))]
    rounds: u32,
}

/// Named values, in the same order in every round.
type Values = Vec<(String, f64)>;

pub(crate) fn run(options: &Options) -> Result<()> {
    // Both clusters get the same devices, because the size of the journal depends on the device.
    let data_mib = FACTORS[1] * (options.image_mib + options.keys / 256);
    let devices = Devices { count: 3, gib: (data_mib * 5 / 4 + 512).div_ceil(1024) };
    let mut sets = Vec::new();
    for factor in FACTORS {
        eprintln!("bench: filling the cluster of size {factor}×");
        let cluster = OwnCluster::start_with(devices, None, Transport::Tcp, &["--mons", "1"])?;
        let set = DataSet { cluster, options, factor };
        set.fill()?;
        flush_and_stop(&set.cluster)?;
        sets.push(set);
    }
    let (mut rates, mut memory) = ([Vec::new(), Vec::new()], [Vec::new(), Vec::new()]);
    for round in 0..options.rounds {
        for (side, set) in sets.iter().enumerate() {
            eprintln!("bench: round {round}: size {}×", set.factor);
            evict(set.cluster.folder()).context("evict the cluster's files from the page cache")?;
            set.cluster.resume()?;
            rates[side].push(set.measure(round)?);
            memory[side].push(peak_memory(&set.cluster)?);
            flush_and_stop(&set.cluster)?;
        }
    }
    println!("{}", table("Operations per second (size at 1×)", &rates, Some(TARGET_PERCENT)));
    print!("{}", table("Peak resident memory, MiB", &memory, None));
    sets.into_iter().try_for_each(|set| set.cluster.end())
}

fn flush_and_stop(cluster: &OwnCluster) -> Result<()> {
    cluster.settle()?;
    cluster.stop()
}

/// Devices bypass the page cache, but the OSDs' databases do not.
fn evict(directory: &Path) -> Result<()> {
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            evict(&entry.path())?;
        } else if entry.file_type()?.is_file() {
            let file = fs::File::open(entry.path())?;
            file.sync_data()?;
            posix_fadvise(&file, 0, 0, PosixFadviseAdvice::POSIX_FADV_DONTNEED)?;
        }
    }
    Ok(())
}

fn peak_memory(cluster: &OwnCluster) -> Result<Values> {
    let largest = |(name, prefix): (&str, &str)| {
        let mut bytes = 0;
        for process in cluster.processes(prefix)? {
            bytes = ProcessStatistics::of_process(process)?.resident_bytes_peak.max(bytes);
        }
        Ok((name.to_owned(), number(bytes) / number(1 << 20)))
    };
    DAEMONS.into_iter().map(largest).collect()
}

/// Percentages are taken within a round, and are bold if no round reached the target.
fn table(title: &str, [small, large]: &[Vec<Values>; 2], target: Option<f64>) -> String {
    let mut lines = vec![format!("| {title} | 1× | 10× | 10× as % of 1× |"), "| --- | ---: | ---: | ---: |".to_owned()];
    for (row, (name, _)) in small[0].iter().enumerate() {
        let [small, large] = [small, large].map(|rounds| rounds.iter().map(|round| round[row].1));
        let percent = small.clone().zip(large.clone()).map(|(small, large)| 100.0 * large / small);
        let percent = Spread::of(percent).map_or("–".to_owned(), |spread| spread.against(target));
        lines.push(format!("| {name} | {} | {} | {percent} |", spread_cell(small), spread_cell(large)));
    }
    lines.join("\n") + "\n"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentages_are_taken_within_a_round_and_a_miss_is_bold() {
        let rounds = [[200.0, 400.0, 800.0], [150.0, 100.0, 400.0]]
            .map(|rates| rates.map(|rate| vec![("GET".to_owned(), rate)]).to_vec());
        let row = "| GET | 400 (200–800) | 150 (100–400) | **50.0 (25.0–75.0)** |";
        assert_eq!(table("Rate", &rounds, Some(80.0)).lines().last(), Some(row));
        assert!(!table("Rate", &rounds, Some(75.0)).contains("**"));
    }
}
