//! `ika-bench device-reads`: the device requests per random read on an OSD with more metadata than memory.
//!
//! The kernel counts the requests of the whole disk, so other work can only raise the result.

use std::{
    fs,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    thread,
    time::Duration,
};

use anyhow::{Context, Result};
use clap::{Args, value_parser};
use client::Config;
use nix::sys::stat::{major, minor};

use crate::{
    figures::number,
    own_cluster::{Devices, OwnCluster, Transport},
    scaling::many_objects::{WITH_DATA_MAX, fill, in_pool, read_each},
};

const DEVICES: Devices = Devices { count: 1, gib: 7 };
const POOL: &str = "objects";
/// Few enough that the page cache, which is outside the OSD's budget, serves almost none of them.
const READS: u32 = 5000;
const ROUNDS: u32 = 3;
/// How long compactions and the scan for the Bloom filter may go on reading.
const QUIET_SECONDS_MAX: u32 = 300;

#[derive(Debug, Clone, Args)]
pub(crate) struct Options {
    /// Store this many objects; the first million have 4 KiB of data, the others only an attribute
    #[arg(long, default_value_t = 10_000_000, value_parser = value_parser!(u32).range(50_000..))]
    objects: u32,
    /// Keep the cluster in this directory, so that the next run reuses its objects
    #[arg(long, value_name = "DIR")]
    data: Option<PathBuf>,
}

pub(crate) fn run(options: &Options) -> Result<()> {
    let up = ["--mons", "1", "--mds", "0"];
    let cluster = OwnCluster::start_with(DEVICES, options.data.as_deref(), Transport::Tcp, &up)?;
    if !cluster.ika(&["osd", "pool", "ls"])?.lines().any(|pool| pool == POOL) {
        cluster.ika(&["osd", "pool", "create", POOL, "32"])?;
    }
    let config = Config::load(&cluster.config_path())?;
    in_pool(&config, POOL, async |pool| fill(pool, options.objects).await)?;
    cluster.settle()?;
    // Objects are stored in the order of their names' hashes, so consecutive numbers are random reads. No object is read
    // twice. The first reads bring the OSD's caches into their usual state.
    let first = (options.objects.min(WITH_DATA_MAX) - ROUNDS * READS).min(200_000);
    in_pool(&config, POOL, async |pool| read_each(pool, 0..first).await)?;
    println!("| Objects | Device reads per read | KiB per read |\n| ---: | ---: | ---: |");
    for start in (0..ROUNDS).map(|round| first + round * READS) {
        cluster.evict_from_page_cache()?;
        let before = wait_until_quiet(cluster.folder())?;
        in_pool(&config, POOL, async |pool| read_each(pool, start..start + READS).await)?;
        let after = disk_reads(cluster.folder())?;
        let [requests, sectors] = [0, 1].map(|at| number(after[at] - before[at]) / f64::from(READS));
        println!("| {} | {requests:.2} | {:.1} |", options.objects, sectors / 2.0);
    }
    cluster.end()
}

#[expect(clippy::disallowed_methods, reason = "the kernel's counters can only be polled")]
fn wait_until_quiet(directory: &Path) -> Result<[u64; 2]> {
    let mut last = disk_reads(directory)?;
    for _ in 0..QUIET_SECONDS_MAX {
        thread::sleep(Duration::from_secs(1));
        let now = disk_reads(directory)?;
        if now == last {
            return Ok(now);
        }
        last = now;
    }
    anyhow::bail!("the disk of {} is still being read after {QUIET_SECONDS_MAX} s", directory.display())
}

/// The completed read requests, and their sectors of 512 bytes, of the disk that holds `directory`.
fn disk_reads(directory: &Path) -> Result<[u64; 2]> {
    let device = fs::metadata(directory)?.dev();
    let path = format!("/sys/dev/block/{}:{}/stat", major(device), minor(device));
    let text = fs::read_to_string(&path).with_context(|| format!("read {path}: the cluster must be on a disk"))?;
    let field = |at| text.split_whitespace().nth(at).and_then(|field| field.parse().ok());
    field(0).zip(field(2)).map(Into::into).with_context(|| format!("invalid content `{text}` of {path}"))
}
