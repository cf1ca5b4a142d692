//! Workloads on plain objects: through `ika object bench` or `rados bench`, and through the client library.
//!
//! In a filled pool, only the first million objects have data, because ten million would need 41 GB. The others have a
//! name and an attribute, which is all that the metadata grows by. Objects are stored in the order of their names'
//! hashes, so those with data lie evenly among all, and consecutive numbers are random reads.

use std::{fmt, fs, ops::Range, time::Duration};

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use client::{Cluster, Config, ErrorKind, Pool};
use futures::{TryStreamExt, future::try_join_all};
use telemetry::clock::boot_clock_now;

use crate::{
    device::{disk_reads, wait_until_quiet},
    figures::{Figure, Figures, number, number_at},
    load::{Limit, block_on, keep_busy, pick},
    own_cluster::{DEVICES_DEFAULT, OwnCluster},
    system::System,
};

/// The pool that is filled.
pub(crate) const POOL: &str = "objects";
pub(crate) const SATURATION_OBJECTS: u32 = 10_000;
/// Bytes after which a write ends before its time: half a device.
pub(crate) const WRITTEN_BYTES_MAX: u64 = (DEVICES_DEFAULT.mib as u64) << 19;
/// More objects than an OSD's usual memory has the locations of.
pub(crate) const WITH_DATA_MAX: u32 = 1_000_000;
pub(crate) const WATCHERS: usize = 1000;
/// Connections that the watchers are spread over.
const LISTENERS: usize = 10;
const DATA: Bytes = Bytes::from_static(&[0x5a; 4096]);
const ATTRIBUTE: Bytes = Bytes::from_static(&[0x5a; 16]);
/// Enough for both sides never to wait for each other.
const FILLING_DEPTH: u32 = 256;
/// Objects after which the object [`PROGRESS`] records how far the filling has come.
const STRETCH: u32 = 50_000;
const PROGRESS: &str = "filled";
/// Few enough that the page cache, which is outside the OSD's budget, serves almost none of them.
const COUNTED_READS: u32 = 5000;

/// Whole objects of one size: written under new names, or read at random.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Shape {
    pub bytes: u64,
    pub depth: u32,
    pub is_write: bool,
}

impl fmt::Display for Shape {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (size, unit) = if self.bytes >= 1 << 20 { (self.bytes >> 20, "MiB") } else { (self.bytes >> 10, "KiB") };
        write!(f, "{} {size} {unit}, {} in flight", if self.is_write { "write" } else { "read" }, self.depth)
    }
}

/// Runs the cluster's own benchmark program. The objects stay until [`clean`].
pub(crate) fn bench(system: &System, pool: &str, shape: Shape, seconds: u32) -> Result<Figures> {
    let Shape { bytes, depth, is_write } = shape;
    let write = format!("write -b {bytes} --max-objects {} --no-cleanup", WRITTEN_BYTES_MAX / bytes);
    let line = format!("rados -p {pool} bench {seconds} {} -t {depth}", if is_write { &write } else { "rand" });
    if system.is_ceph() {
        return rados_figures(&system.run(&line)?);
    }
    let size = if is_write { String::new() } else { format!(" -b {bytes}") };
    let report = serde_json::from_str(&system.run(&format!("--format json {line}{size}"))?)?;
    let figures = Figures::counted(number_at(&report, "/ops")?, number_at(&report, "/ops_per_second")?);
    figures.with_latencies(&report["latency_ms"], 1.0)
}

pub(crate) fn clean(system: &System, pool: &str) -> Result<()> {
    system.run(&format!("rados -p {pool} cleanup"))?;
    system.settle()
}

/// `rados bench` ends with lines like `Average IOPS:   1407`; it knows no percentiles.
fn rados_figures(text: &str) -> Result<Figures> {
    let find = |label: &str| {
        let value = text.lines().find_map(|line| line.strip_prefix(label)?.trim().parse::<f64>().ok());
        value.with_context(|| format!("the output of `rados bench` has no `{label}`"))
    };
    let operations = find("Total writes made:").or_else(|_| find("Total reads made:"))?;
    let rate = operations / find("Total time run:")?;
    Ok(Figures::counted(operations, rate).with(Figure::MEAN, find("Average Latency(s):")? * 1e3))
}

async fn open(cluster: &OwnCluster, pool: &str) -> Result<Pool> {
    Ok(Cluster::connect(&Config::load(&cluster.config_path())?).await?.pool(pool).await?)
}

pub(crate) fn in_pool<T>(cluster: &OwnCluster, pool: &str, work: impl AsyncFnOnce(&Pool) -> Result<T>) -> Result<T> {
    block_on(async { work(&open(cluster, pool).await?).await })
}

fn name_of(number: u32) -> String {
    format!("{number:08}")
}

/// Makes objects until there are so many, beginning where an earlier call was interrupted.
pub(crate) async fn fill(pool: &Pool, objects: u32) -> Result<()> {
    let mut filled = match pool.object(PROGRESS).read_all().await {
        Ok(text) => str::from_utf8(&text)?.parse().context("read the pool's fill progress")?,
        Err(error) if error.kind == ErrorKind::NotFound => 0,
        Err(error) => return Err(error.into()),
    };
    while filled < objects {
        let end = objects.min(filled + STRETCH);
        let make = async |_: &mut u32, offset: u32| {
            let object = pool.object(name_of(filled + offset));
            if filled + offset < WITH_DATA_MAX {
                Ok(object.write_full(DATA).await?)
            } else {
                Ok(object.set_xattr("kind", ATTRIBUTE).await?)
            }
        };
        let rate = keep_busy(0..FILLING_DEPTH, Limit::count(end - filled), make).await?.of(Figure::RATE);
        pool.object(PROGRESS).write_full(end.to_string()).await?;
        eprintln!("bench: {end} of {objects} objects created, {rate:.0}/s");
        filled = end;
    }
    Ok(())
}

/// Writes or reads and checks 4 KiB. `object` maps the number of an operation to that of its object.
pub(crate) async fn access(
    pool: &Pool,
    is_write: bool,
    depth: u32,
    limit: Limit,
    object: impl Fn(u32) -> u32,
) -> Result<Figures> {
    let operation = async |_: &mut u32, number: u32| {
        let object = pool.object(name_of(object(number)));
        if is_write {
            return Ok(object.write_full(DATA).await?);
        }
        ensure!(object.read(0..DATA.len() as u64).await? == DATA, "`{}` does not contain its data", object.name());
        Ok(())
    };
    keep_busy(0..depth, limit, operation).await
}

/// Writes to any of the objects of a filled pool, or reads any that has data.
pub(crate) async fn at_random(
    pool: &Pool,
    is_write: bool,
    objects: u32,
    depth: u32,
    time: Duration,
) -> Result<Figures> {
    let reachable = if is_write { objects } else { objects.min(WITH_DATA_MAX) };
    let seed = boot_clock_now().as_nanoseconds();
    access(pool, is_write, depth, Limit::time(time), |number| pick(seed + u64::from(number), reachable)).await
}

/// Random I/O at the depth `point`, with the load on the OSD's main thread, which serves all sessions and PGs.
pub(crate) fn saturate(system: &System, is_write: bool, time: Duration) -> Result<Figures> {
    let path = format!("/proc/{0}/task/{0}/schedstat", system.processes("osd.")?[0]);
    let nanoseconds = || {
        let text = fs::read_to_string(&path).with_context(|| format!("read {path}"))?;
        let mut fields = text.split_whitespace().map_while(|field| field.parse::<f64>().ok());
        fields.next().zip(fields.next()).with_context(|| format!("invalid content `{text}` of {path}"))
    };
    in_pool(system.cluster()?, POOL, async |pool| {
        let before = nanoseconds()?;
        let figures = at_random(pool, is_write, SATURATION_OBJECTS, system.point, time).await?;
        let after = nanoseconds()?;
        let (running, waiting, operations) = (after.0 - before.0, after.1 - before.1, figures.operations);
        let percent = 100.0 * figures.of(Figure::RATE) / operations / 1e9;
        let figures =
            figures.with(Figure::THREAD_RUNNING, running * percent).with(Figure::THREAD_WAITING, waiting * percent);
        Ok(figures.with(Figure::THREAD_TIME, running / 1e3 / operations))
    })
}

/// Reads objects that no earlier round has read. The kernel counts the requests of the whole disk, so other work can
/// only raise the result.
pub(crate) fn count_device_reads(system: &System, round: u32, rounds: u32) -> Result<Figures> {
    let cluster = system.cluster()?;
    let read = |numbers: Range<u32>| {
        let limit = Limit::count(numbers.end - numbers.start);
        in_pool(cluster, POOL, async |pool| access(pool, false, 32, limit, |at| numbers.start + at).await)
    };
    let first = (system.point.min(WITH_DATA_MAX) - rounds * COUNTED_READS).min(200_000) + round * COUNTED_READS;
    if round == 0 {
        // This brings the OSD's caches into their usual state.
        read(0..first)?;
    }
    cluster.evict_from_page_cache()?;
    let before = wait_until_quiet(cluster.folder())?;
    read(first..first + COUNTED_READS)?;
    let after = disk_reads(cluster.folder())?;
    let [requests, sectors] = [0, 1].map(|at| number(after[at] - before[at]) / f64::from(COUNTED_READS));
    Ok(Figures::default().with(Figure::DEVICE_READS, requests).with(Figure::DEVICE_KIB, sectors / 2.0))
}

/// Lists a namespace after filling it.
pub(crate) async fn list(pool: &Pool, objects: u32) -> Result<Figures> {
    let write = async |_: &mut u32, number: u32| Ok(pool.object(name_of(number)).write_full("small").await?);
    keep_busy(0..FILLING_DEPTH, Limit::count(objects), write).await?;
    let begun = boot_clock_now();
    let count = pool.objects().try_fold(0, async |count, _| Ok(count + 1)).await?;
    ensure!(count == objects, "{count} of {objects} objects were listed");
    Ok(Figures::default().with(Figure::MEAN, boot_clock_now().since(begun).as_secs_f64() * 1e3))
}

/// Notifies [`WATCHERS`] and waits for all acknowledgments.
pub(crate) async fn notify(cluster: &OwnCluster, pool: &str) -> Result<Figures> {
    let news = open(cluster, pool).await?.object("news");
    news.write_full("").await?;
    let mut watches = Vec::new();
    for _ in 0..LISTENERS {
        let heard = open(cluster, pool).await?.object("news");
        watches.extend(try_join_all((0..WATCHERS / LISTENERS).map(|_| heard.watch())).await?);
    }
    let hear = watches.iter_mut().map(async |watch| watch.next().await?.acknowledge("heard").await);
    let begun = boot_clock_now();
    let (outcome, _) = futures::try_join!(news.notify("it rains", Duration::from_secs(30)), try_join_all(hear))?;
    let time = boot_clock_now().since(begun);
    ensure!(outcome.answers.len() == WATCHERS, "{} of {WATCHERS} watchers replied", outcome.answers.len());
    try_join_all(watches.into_iter().map(client::Watch::unwatch)).await?;
    Ok(Figures::default().with(Figure::MEAN, time.as_secs_f64() * 1e3))
}

#[cfg(test)]
mod tests {
    use futures::StreamExt;

    use super::*;

    #[test]
    fn a_filling_goes_on_where_it_ended() {
        testing::run(async |pool| {
            fill(&pool, 300).await.expect("filled");
            let found = pool.objects().count().await;
            assert_eq!(found, 301, "with the one that says how far it came");
            // What was made before is not made again.
            pool.object(name_of(299)).remove().await?;
            fill(&pool, 310).await.expect("filled");
            assert!(pool.object(name_of(299)).stat().await.is_err());
            assert_eq!(pool.object(name_of(309)).stat().await?.size, 4096);
            for is_write in [true, false] {
                let figures = at_random(&pool, is_write, 299, 32, Duration::from_millis(50)).await.expect("measured");
                assert!(figures.of(Figure::RATE) > 0.0 && figures.of(Figure::P99) > 0.0);
            }
            Ok(())
        });
    }

    #[test]
    fn reports_of_rados_bench_are_read() {
        let text = "Total time run:         10.0\nTotal writes made:      14070\nWrite size:             4096\n\
                    Average IOPS:           1407\nAverage Latency(s):     0.0227\n";
        let report = rados_figures(text).unwrap();
        assert_eq!((report.operations, report.of(Figure::RATE)), (14_070.0, 1407.0));
        assert!((report.of(Figure::MEAN) - 22.7).abs() < 1e-9);
        assert!(report.of(Figure::P99).is_nan());
        assert!(rados_figures("error connecting").is_err());
    }
}
