//! The closed loop that keeps operations in flight and times each of them.

use std::{cell::Cell, time::Duration};

use anyhow::{Context, Result};
use futures::{TryStreamExt, stream::FuturesUnordered};
use telemetry::clock::boot_clock_now;
use types::{Seed, SeededRandom};

use crate::figures::Figures;

/// A load ends at the first of both limits.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Limit {
    pub count: u32,
    pub time: Duration,
}

impl Limit {
    pub fn count(count: u32) -> Self {
        Self { count, time: Duration::MAX }
    }

    pub fn time(time: Duration) -> Self {
        Self { count: u32::MAX, time }
    }
}

/// Runs on this thread alone, which leaves the other CPUs to the daemons.
pub(crate) fn block_on<T>(work: impl Future<Output = Result<T>>) -> Result<T> {
    tokio::runtime::Builder::new_current_thread().enable_all().build().context("start the runtime")?.block_on(work)
}

/// Each worker runs one operation after the other. The operations of all workers are numbered from 0.
pub(crate) async fn keep_busy<W>(
    workers: impl IntoIterator<Item = W>,
    limit: Limit,
    operation: impl AsyncFn(&mut W, u32) -> Result<()>,
) -> Result<Figures> {
    let begun = boot_clock_now();
    let next = Cell::new(0);
    let work = async |mut worker: W| {
        let mut latencies = Vec::new();
        let mut sent = boot_clock_now();
        while next.get() < limit.count && sent.since(begun) < limit.time {
            operation(&mut worker, next.replace(next.get() + 1)).await?;
            let done = boot_clock_now();
            latencies.push(done.since(sent));
            sent = done;
        }
        anyhow::Ok(latencies)
    };
    let latencies = workers.into_iter().map(&work).collect::<FuturesUnordered<_>>().try_concat().await?;
    Ok(Figures::timed(latencies, boot_clock_now().since(begun)))
}

/// A pseudorandom number below `count`, which depends only on the seed.
pub(crate) fn pick(seed: u64, count: u32) -> u32 {
    u32::try_from(SeededRandom::new(Seed(seed)).below(count.into())).expect("the number is below a 32-bit count")
}
