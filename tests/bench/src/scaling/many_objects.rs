//! A pool with very many small objects, and load on any of them: unlike new objects, these are not in anybody's memory.
//!
//! Only the first million have data, 4 KiB each: on a device every byte takes 4 KiB, and ten million objects would need 41 GB.
//! The others begin as a name and an attribute, which is all that the metadata grows by. Writes go to any object, reads to
//! those that had data from the beginning, which lie evenly among all: objects are kept in the order of their names' hashes.

use std::{cell::RefCell, ops::Range, time::Duration};

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use client::{Cluster, Config, ErrorKind, Pool};
use futures::{StreamExt, TryStreamExt, future::try_join_all, stream};
use telemetry::clock::boot_clock_now;
use types::{Seed, SeededRandom};

use crate::{
    figures::{Figure, Figures},
    object_bench::Way,
};

/// Objects with data: more than an OSD remembers the places of with its usual memory.
pub(crate) const WITH_DATA_MAX: u32 = 1_000_000;
const DATA: Bytes = Bytes::from_static(&[0x5a; 4096]);
/// What the others have.
const ATTRIBUTE: Bytes = Bytes::from_static(&[0x5a; 16]);

/// Objects made at once: enough for both sides never to wait for each other.
const FILLING_IN_FLIGHT: usize = 256;
const READS_IN_FLIGHT: usize = 32;
/// Objects after which it is written down how far the filling came.
const STRETCH: u32 = 50_000;
/// The object that says it.
const PROGRESS: &str = "filled";

/// Talks to a pool, on this thread alone, as `ika object bench` does: the daemons shall have the other processors.
pub(crate) fn in_pool<T>(config: &Config, name: &str, talk: impl AsyncFnOnce(&Pool) -> Result<T>) -> Result<T> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().context("start the runtime")?;
    runtime.block_on(async { talk(&Cluster::connect(config).await?.pool(name).await?).await })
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
        let (begun, end) = (boot_clock_now(), objects.min(filled + STRETCH));
        let make = |number: u32| async move {
            let object = pool.object(name_of(number));
            if number < WITH_DATA_MAX {
                object.write_full(DATA).await
            } else {
                object.set_xattr("kind", ATTRIBUTE).await
            }
        };
        stream::iter(filled..end).map(make).buffer_unordered(FILLING_IN_FLIGHT).try_collect::<()>().await?;
        pool.object(PROGRESS).write_full(end.to_string()).await?;
        let rate = f64::from(end - filled) / boot_clock_now().since(begun).as_secs_f64();
        eprintln!("bench: {end} of {objects} objects created, {rate:.0}/s");
        filled = end;
    }
    Ok(())
}

/// Reads and checks each of these objects, which must have data.
pub(crate) async fn read_each(pool: &Pool, numbers: Range<u32>) -> Result<()> {
    stream::iter(numbers).map(|number| read(pool, number)).buffer_unordered(READS_IN_FLIGHT).try_collect().await
}

async fn read(pool: &Pool, number: u32) -> Result<()> {
    let object = pool.object(name_of(number));
    let data = object.read(0..DATA.len() as u64).await?;
    ensure!(data == DATA, "`{}` does not contain the data that was written", object.name());
    Ok(())
}

/// Keeps operations in flight for so long, each on one of so many objects.
pub(crate) async fn keep_busy(pool: &Pool, way: Way, objects: u32, depth: u32, time: Duration) -> Result<Figures> {
    let begun = boot_clock_now();
    let random = RefCell::new(SeededRandom::new(Seed(begun.as_nanoseconds())));
    let reachable = if way == Way::Write { objects } else { objects.min(WITH_DATA_MAX) };
    let draw = || u32::try_from(random.borrow_mut().below(reachable.into()));
    let workers = (0..depth).map(async |_| {
        let mut latencies = Vec::new();
        while boot_clock_now().since(begun) < time {
            let (number, sent) = (draw()?, boot_clock_now());
            if way == Way::Write {
                pool.object(name_of(number)).write_full(DATA).await?;
            } else {
                read(pool, number).await?;
            }
            latencies.push(boot_clock_now().since(sent));
        }
        anyhow::Ok(latencies)
    });
    let latencies = try_join_all(workers).await?.concat();
    Ok(figures(latencies, boot_clock_now().since(begun)))
}

#[expect(clippy::cast_precision_loss, reason = "figures for a human; exact up to 2^53")]
fn figures(mut latencies: Vec<Duration>, elapsed: Duration) -> Figures {
    latencies.sort_unstable();
    let p99 = latencies.get(latencies.len() * 99 / 100).map_or(f64::NAN, Duration::as_secs_f64);
    let rate = latencies.len() as f64 / elapsed.as_secs_f64();
    Figures::default().with(Figure::Rate, rate).with(Figure::P99, p99 * 1e3)
}

#[cfg(test)]
mod tests {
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
            for way in [Way::Write, Way::Read] {
                let figures = keep_busy(&pool, way, 299, 32, Duration::from_millis(50)).await.expect("measured");
                assert!(figures.of(Figure::Rate) > 0.0 && figures.of(Figure::P99) > 0.0);
            }
            Ok(())
        });
    }

    #[test]
    fn figures_are_of_all_operations() {
        let latencies = (1..=200).rev().map(Duration::from_millis).collect();
        let figures = figures(latencies, Duration::from_secs(4));
        assert_eq!((figures.of(Figure::Rate), figures.of(Figure::P99)), (50.0, 199.0));
    }
}
