//! Measurements below the cluster: the kernel's I/O counters, the store alone, and the floor of a replicated write.

use std::{
    fs,
    io::{self, Read, Write},
    net::{Ipv4Addr, TcpListener, TcpStream},
    os::unix::fs::MetadataExt,
    path::Path,
    process::Command,
    thread,
    time::Duration,
};

use anyhow::{Context, Result};
use nix::sys::stat::{major, minor};
use serde_json::Value;
use telemetry::clock::boot_clock_now;

use crate::{
    figures::{Figure, Figures, number_at},
    objects::Shape,
    own_cluster::OwnCluster,
    program::output_of,
};

/// What is written in the background after a write is part of its cost, so it is waited for: until nothing was written for
/// a second, at most so long.
pub(crate) const SETTLING_MAX: Duration = Duration::from_secs(15);

/// Bytes that an idle OSD may write in a second: heartbeats of its database and journal.
const SETTLED_BYTES: u64 = 256 << 10;
/// How long compactions and the scan for the Bloom filter may go on reading.
const QUIET_SECONDS_MAX: u64 = 300;
const COPIES: u32 = 3;
const BLOCK_BYTES: usize = 4096;
/// Some tenths of a second.
const ROUND_TRIPS: u32 = 10_000;

/// A counter of a process or thread in `/proc`, such as `write_bytes`.
pub(crate) fn io_counter(directory: &Path, name: &str) -> Result<u64> {
    let path = directory.join("io");
    let text = fs::read_to_string(&path).with_context(|| format!("read {}", path.display()))?;
    let value = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(": ")?.parse().ok());
    value.with_context(|| format!("{} has no {name}", path.display()))
}

/// Of all these processes together.
pub(crate) fn written_bytes(processes: &[u32]) -> Result<u64> {
    processes.iter().map(|id| io_counter(Path::new(&format!("/proc/{id}")), "write_bytes")).sum()
}

/// Reads a counter every second until `is_quiet` holds for two readings in a row. Returns `None` after `seconds_max`.
#[expect(clippy::disallowed_methods, reason = "the kernel's counters can only be polled")]
fn poll<T: Copy>(seconds_max: u64, read: impl Fn() -> Result<T>, is_quiet: fn(T, T) -> bool) -> Result<Option<T>> {
    let mut last = read()?;
    for _ in 0..seconds_max {
        thread::sleep(Duration::from_secs(1));
        let now = read()?;
        if is_quiet(last, now) {
            return Ok(Some(now));
        }
        last = now;
    }
    Ok(None)
}

/// Waits until the processes have finished their deferred writes, or until `most` has passed.
pub(crate) fn settle(processes: &[u32], most: Duration) -> Result<()> {
    poll(most.as_secs(), || written_bytes(processes), |last, now| now - last < SETTLED_BYTES).map(drop)
}

pub(crate) fn wait_until_quiet(directory: &Path) -> Result<[u64; 2]> {
    poll(QUIET_SECONDS_MAX, || disk_reads(directory), |last, now| now == last)?
        .with_context(|| format!("the disk of {} is still being read after {QUIET_SECONDS_MAX} s", directory.display()))
}

/// The completed read requests, and their sectors of 512 bytes, of the disk that holds `directory`.
pub(crate) fn disk_reads(directory: &Path) -> Result<[u64; 2]> {
    let device = fs::metadata(directory)?.dev();
    let path = format!("/sys/dev/block/{}:{}/stat", major(device), minor(device));
    let text = fs::read_to_string(&path).with_context(|| format!("read {path}: the cluster must be on a disk"))?;
    let field = |at| text.split_whitespace().nth(at).and_then(|field| field.parse().ok());
    field(0).zip(field(2)).map(Into::into).with_context(|| format!("invalid content `{text}` of {path}"))
}

/// One round of `ika store bench`: of the store alone, or with `is_device` of fio on a file. Reads bypass all caches.
pub(crate) fn store(cluster: &OwnCluster, shape: Shape, is_device: bool) -> Result<Figures> {
    let Shape { bytes, depth, is_write } = shape;
    let work = if is_write { "new" } else { "read" };
    let line = format!(
        "store bench --json --work {work} --block {bytes} --depth {depth} --rounds 1 --milliseconds 1000 --journal 256M \
         --folder"
    );
    let folder = cluster.folder().to_string_lossy();
    let words: Vec<&str> = line.split(' ').chain([&*folder]).chain((!is_device).then_some("--no-fio")).collect();
    let rows: Value = serde_json::from_str(&cluster.ika(&words)?).context("parse the store benchmark's results")?;
    let round = &rows[0]["rounds"][0];
    let found = if is_device { &round["fio"]["batched"] } else { round };
    let rate = number_at(found, "/operations_per_second")?;
    let figures = Figures::default().with(Figure::RATE, rate).with_throughput(bytes);
    let figures = figures.with(Figure::OSD_TIME, number_at(found, "/processor_us_per_operation")?);
    if is_device {
        return Ok(figures.with(Figure::MEAN, f64::from(depth) * 1e3 / rate));
    }
    let written = if is_write { number_at(round, "/written_bytes_per_byte/process")? } else { f64::NAN };
    figures.with(Figure::WRITTEN, written).with_latencies(&round["latency_us"], 1e-3)
}

/// The least time of a replicated write of 4 KiB: three files in `folder` written and flushed at once, and two round
/// trips over the loopback.
pub(crate) fn floor(folder: &Path) -> Result<Figures> {
    let seconds = (flushed_write(folder)? + 2 * round_trip().context("measure the loopback")?).as_secs_f64();
    Ok(Figures::default()
        .with(Figure::RATE, 1.0 / seconds)
        .with(Figure::MEAN, seconds * 1e3)
        .with_throughput(BLOCK_BYTES as u64))
}

fn flushed_write(folder: &Path) -> Result<Duration> {
    let line = format!(
        "--name=floor --rw=write --bs={BLOCK_BYTES} --size=64M --overwrite=1 --direct=1 --fdatasync=1 --runtime=2 \
         --time_based --numjobs={COPIES} --group_reporting --output-format=json"
    );
    let text = output_of(Command::new("fio").args(line.split(' ')).current_dir(folder))?;
    let rate = number_at(&serde_json::from_str(&text).context("parse fio's output")?, "/jobs/0/write/iops")?;
    Duration::try_from_secs_f64(f64::from(COPIES) / rate).context("fio wrote nothing")
}

/// A block there, a byte back.
fn round_trip() -> io::Result<Duration> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    let mut here = TcpStream::connect(listener.local_addr()?)?;
    let (mut there, _) = listener.accept()?;
    here.set_nodelay(true)?;
    there.set_nodelay(true)?;
    let mut block = [0; BLOCK_BYTES];
    let answering = thread::spawn(move || {
        (0..ROUND_TRIPS).try_for_each(|_| there.read_exact(&mut block).and_then(|()| there.write_all(&[0])))
    });
    let begun = boot_clock_now();
    (0..ROUND_TRIPS).try_for_each(|_| here.write_all(&block).and_then(|()| here.read_exact(&mut [0])))?;
    let time = boot_clock_now().since(begun);
    answering.join().expect("nothing in that thread panics")?;
    Ok(time / ROUND_TRIPS)
}
