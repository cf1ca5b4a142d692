//! `ika image bench`

use block::Image;
use bytes::Bytes;
use clap::{Args, ValueEnum};
use client::{Error, Result};
use futures::{StreamExt, TryStreamExt, stream};
use serde_json::json;
use telemetry::clock::{boot_clock_now, wall_clock_milliseconds};
use types::{Seed, SeededRandom};

use super::session::Session;
use crate::{figures::bytes, latency::Latencies, progress::Unit};

const IO_BYTES_MAX: u64 = 32 << 20;

#[derive(Debug, Args)]
pub(super) struct BenchOptions {
    /// An image, or a snapshot for reads
    image: String,
    /// Issue this kind of request
    #[arg(long, value_name = "TYPE")]
    io_type: IoType,
    /// Set the size of a request, at most 32M
    #[arg(long, value_name = "SIZE", default_value = "4K", value_parser = types::parse_size)]
    io_size: u64,
    /// Keep this many requests in flight
    #[arg(long, value_name = "N", default_value_t = 16, value_parser = clap::value_parser!(u16).range(1..=1024))]
    io_threads: u16,
    /// Stop after this many bytes
    #[arg(long, value_name = "SIZE", default_value = "1G", value_parser = types::parse_size)]
    io_total: u64,
    /// Choose offsets this way
    #[arg(long, value_name = "PATTERN", default_value = "seq")]
    io_pattern: Pattern,
    /// Make this percentage of the requests reads, with `--io-type readwrite`
    #[arg(long, value_name = "PERCENT", default_value_t = 50, value_parser = clap::value_parser!(u64).range(..=100))]
    rw_mix_read: u64,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum IoType {
    Read,
    Write,
    #[value(alias = "rw")]
    Readwrite,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Pattern {
    #[value(alias = "full-seq")]
    Seq,
    Rand,
}

pub(super) async fn run(session: &Session, options: &BenchOptions) -> Result<()> {
    let (image, read_percent) = match options.io_type {
        IoType::Read => (session.open_read_only(&session.spec(&options.image)?).await?, 100),
        IoType::Write => (session.open(&session.image_spec(&options.image)?).await?, 0),
        IoType::Readwrite => (session.open(&session.image_spec(&options.image)?).await?, options.rw_mix_read),
    };
    let (io_size, size_max) = (options.io_size, image.size().min(IO_BYTES_MAX));
    if !(1..=size_max).contains(&io_size) {
        return Err(Error::invalid(format!("invalid --io-size {io_size}: expected 1 to {size_max} bytes")));
    }
    let (slots, count) = (image.size() / io_size, options.io_total.div_ceil(io_size));
    let mut random = SeededRandom::new(Seed(wall_clock_milliseconds()));
    let data: Bytes = (0..io_size).map(|_| random.draw().to_le_bytes()[0]).collect();
    let requests = (0..count).map(|number| {
        let slot = match options.io_pattern {
            Pattern::Seq => number % slots,
            Pattern::Rand => random.below(slots),
        };
        timed(&image, slot * io_size, random.below(100) < read_percent, &data)
    });
    let (progress, mut latencies, begun) = (session.progress(Unit::Bytes), Latencies::new(), boot_clock_now());
    let mut finished = stream::iter(requests).buffer_unordered(options.io_threads.into());
    while let Some(latency) = finished.try_next().await? {
        latencies.add(latency);
        progress(latencies.count() * io_size, options.io_total);
    }
    let elapsed = boot_clock_now().since(begun);
    let per_second = |amount: u64| u64::try_from(u128::from(amount) * 1_000_000_000 / elapsed.as_nanos().max(1));
    let [ops, rate] = [count, count.saturating_mul(io_size)].map(|amount| per_second(amount).unwrap_or(u64::MAX));
    let (seconds, median, tail) = (elapsed.as_secs_f64(), latencies.permille(500), latencies.permille(990));
    session.console.show(
        || {
            let latency = format!("latency p50: {median:.2?}   p99: {tail:.2?}");
            format!("elapsed: {seconds:.1}   ops: {count}   ops/sec: {ops}   bytes/sec: {}/s   {latency}", bytes(rate))
        },
        || {
            json!({
                "elapsed": seconds, "ops": count, "ops_per_second": ops, "bytes_per_second": rate,
                "latency_p50_seconds": median.as_secs_f64(), "latency_p99_seconds": tail.as_secs_f64(),
            })
        },
    )
}

async fn timed(image: &Image, offset: u64, is_read: bool, data: &Bytes) -> Result<std::time::Duration> {
    let begun = boot_clock_now();
    match is_read {
        true => drop(image.read(offset, data.len()).await?),
        false => image.write(offset, data.clone()).await?,
    }
    Ok(boot_clock_now().since(begun))
}
