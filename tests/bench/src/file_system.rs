//! `ika-bench fs`: one process on a FUSE mount of a new cluster, and with `--compare` on ceph-fuse.
//!
//! Each workload gets a new mount, so that none is served from a client's cache. Only one cluster runs at a time.

use std::{
    fs::{self, File},
    io::{Read, Write},
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context, Result, ensure};
use clap::{Args, value_parser};
use telemetry::clock::boot_clock_now;

use crate::{
    ceph_cluster::{self, CephCluster},
    own_cluster::{OwnCluster, Transport},
    program::{check_installed, output_of},
    spread::Spread,
};

const MIB: usize = 1 << 20;
const SMALL: [u8; 4096] = [7; 4096];

/// How much to measure.
#[derive(Debug, Clone, Args)]
pub(crate) struct Options {
    /// The number of small files
    #[arg(long, default_value_t = 2000, value_parser = value_parser!(u32).range(1..))]
    files: u32,
    /// The size of the large file in MiB
    #[arg(long, default_value_t = 512, value_parser = value_parser!(u32).range(1..=4096))]
    mib: u32,
    /// Repeat all workloads this many times
    #[arg(long, default_value_t = 3, value_parser = value_parser!(u32).range(1..))]
    rounds: u32,
    /// Also measure Debian's ceph-fuse (18 GiB more disk)
    #[arg(long)]
    compare: bool,
}

/// Runs in a mount, and returns the number of units that it processed.
type Work = fn(&Path, &Options) -> Result<u32>;

/// In this order: each uses the files of the earlier ones, and the last leaves the file system empty.
const WORKLOADS: [(&str, Work); 7] = [
    ("Create files of 4 KiB, files/s", create_small),
    ("List and stat them, files/s", list_small),
    ("Read them, files/s", read_small),
    ("Write one large file and fsync, MiB/s", write_large),
    ("Read it, MiB/s", read_large),
    ("Overwrite 4 KiB and fsync, ops/s", overwrite),
    ("Remove the files, files/s", remove),
];

fn small(root: &Path, options: &Options) -> impl Iterator<Item = PathBuf> {
    (0..options.files).map(move |number| root.join(number.to_string()))
}

fn create_small(root: &Path, options: &Options) -> Result<u32> {
    small(root, options).try_for_each(|path| fs::write(path, SMALL))?;
    Ok(options.files)
}

fn list_small(root: &Path, options: &Options) -> Result<u32> {
    let bytes = fs::read_dir(root)?.map(|entry| Ok(entry?.metadata()?.len())).sum::<Result<u64>>()?;
    ensure!(bytes == u64::from(options.files) * SMALL.len() as u64, "the files have {bytes} bytes");
    Ok(options.files)
}

fn read_small(root: &Path, options: &Options) -> Result<u32> {
    for path in small(root, options) {
        ensure!(fs::read(&path)? == SMALL, "{} has other contents", path.display());
    }
    Ok(options.files)
}

fn write_large(root: &Path, options: &Options) -> Result<u32> {
    let (mut file, block) = (File::create(root.join("large"))?, vec![7; MIB]);
    (0..options.mib).try_for_each(|_| file.write_all(&block))?;
    file.sync_all()?;
    Ok(options.mib)
}

fn read_large(root: &Path, options: &Options) -> Result<u32> {
    let (mut file, mut block) = (File::open(root.join("large"))?, vec![0; MIB]);
    (0..options.mib).try_for_each(|_| file.read_exact(&mut block))?;
    Ok(options.mib)
}

fn overwrite(root: &Path, options: &Options) -> Result<u32> {
    let file = File::options().write(true).open(root.join("large"))?;
    let blocks = u64::from(options.mib) * (MIB / SMALL.len()) as u64;
    for number in 0..u64::from(options.files) {
        file.write_all_at(&SMALL, number * 7919 % blocks * SMALL.len() as u64)?;
        file.sync_all()?;
    }
    Ok(options.files)
}

fn remove(root: &Path, options: &Options) -> Result<u32> {
    small(root, options).chain([root.join("large")]).try_for_each(fs::remove_file)?;
    Ok(options.files + 1)
}

/// The nanoseconds per unit of each workload. The time includes the unmount, which writes what a client has buffered.
fn measure(root: &Path, options: &Options, mount: impl Fn() -> Result<()>) -> Result<Vec<Spread>> {
    let mut results: Vec<Spread> = WORKLOADS.iter().map(|_| Spread::default()).collect();
    for _ in 0..options.rounds {
        for ((name, work), result) in WORKLOADS.iter().zip(&mut results) {
            mount()?;
            let begun = boot_clock_now();
            let units = work(root, options).context(*name);
            output_of(Command::new("umount").arg(root))?;
            result.add(boot_clock_now().since(begun).as_secs_f64() * 1e9 / f64::from(units?));
        }
    }
    Ok(results)
}

pub(crate) fn run(options: &Options) -> Result<()> {
    if options.compare {
        ceph_cluster::PROGRAMS.into_iter().chain(ceph_cluster::FILE_SYSTEM).try_for_each(check_installed)?;
    }
    let cluster = OwnCluster::start(Transport::Tcp)?;
    cluster.write_devices_once()?;
    cluster.ika(&["fs", "volume", "create", "bench"])?;
    let root = cluster.folder().join("mnt");
    fs::create_dir(&root)?;
    let path = root.to_str().context("the target directory is not UTF-8")?;
    let own = measure(&root, options, || cluster.ika(&["mount", "bench", path]).map(drop))?;
    let mut peer = Vec::new();
    if options.compare {
        cluster.ika(&["down", "--data", &cluster.folder().to_string_lossy()])?;
        let mut ceph = CephCluster::create(&cluster.folder().join("ceph"))?;
        ceph.start()?;
        let _mds = ceph.start_file_system()?;
        peer = measure(&root, options, || ceph.mount(&root))?;
    }
    println!("| Workload | ika | ceph-fuse | Ratio |\n| --- | --- | --- | --- |");
    for (index, ((name, _), own)) in WORKLOADS.iter().zip(&own).enumerate() {
        let theirs = |peer: &Spread| format!("{:.0} | {:.1}", 1e9 / peer.median(), peer.median() / own.median());
        println!("| {name} | {:.0} | {} |", 1e9 / own.median(), peer.get(index).map_or("– | –".to_owned(), theirs));
    }
    cluster.end()
}
