//! `ika object load-gen`: reads and writes of random sizes at random places, at a rate, for as long as one likes.
//!
//! Unlike `bench` it looks for no limit: it makes a load beside which something else is watched.

use std::time::Duration;

use bytes::Bytes;
use client::{Error, Pool, Result};
use futures::{FutureExt, StreamExt, TryStreamExt, future::BoxFuture, stream, stream::FuturesUnordered};
use serde_json::json;
use telemetry::clock::{boot_clock_now, instant_of, wall_clock_milliseconds};
use types::{Seed, SeededRandom, limits};

use super::OPERATIONS_AT_ONCE;
use crate::{arguments::LoadGenArguments, console::Console, latency::Latencies};

/// What each operation came to: whether it read, its bytes, its latency.
struct Done {
    read: bool,
    bytes: u64,
    latency: Duration,
}

/// What was done in all.
#[derive(Default)]
struct Sum {
    operations: u64,
    bytes: u64,
}

fn check(arguments: &LoadGenArguments) -> Result<()> {
    if arguments.max_backlog == 0 || arguments.target_throughput == 0 {
        return Err(Error::invalid("--max-backlog and --target-throughput must be greater than zero"));
    }
    let payload = limits::OPERATION_PAYLOAD_BYTES_MAX as u64;
    let sizes = [
        ("object", arguments.min_object_size, arguments.max_object_size, limits::OBJECT_BYTES_MAX),
        ("operation", arguments.min_op_len, arguments.max_op_len, payload),
    ];
    for (what, least, most, limit) in sizes {
        if least == 0 || least > most || most > limit {
            return Err(Error::invalid(format!(
                "invalid {what} size range {least} to {most}: expected 1 <= minimum <= maximum <= {limit}"
            )));
        }
    }
    Ok(())
}

/// Makes the objects, then the load, and removes the objects.
pub(super) async fn load_gen(pool: &Pool, arguments: &LoadGenArguments, console: Console) -> Result<()> {
    check(arguments)?;
    let seed = wall_clock_milliseconds();
    let mut random = SeededRandom::new(Seed(seed));
    let between = |random: &mut SeededRandom, least: u64, most: u64| least + random.below(most - least + 1);
    let objects: Vec<(String, u64)> = (0..arguments.num_objects)
        .map(|index| {
            let size = between(&mut random, arguments.min_object_size, arguments.max_object_size);
            (format!("load_gen_{seed}_{index}"), size)
        })
        .collect();
    console.remark(&format!("creating {} objects", objects.len()));
    let made = stream::iter(&objects).map(|(name, size)| async move { pool.object(name).truncate(*size).await });
    let made = made.buffer_unordered(OPERATIONS_AT_ONCE).try_collect::<()>().await;
    let outcome = match made {
        Ok(()) => run(pool, arguments, &objects, &mut random).await,
        Err(error) => Err(error),
    };
    // Also when it failed half-way: nobody else knows these names.
    let removals = stream::iter(&objects).map(|(name, _)| async move { pool.object(name).remove().await });
    let removed: Vec<Result<()>> = removals.buffer_unordered(OPERATIONS_AT_ONCE).collect().await;
    let (elapsed, reads, writes, latencies) = outcome?;
    if let Some(error) = removed.into_iter().find_map(Result::err) {
        return Err(error.context(format!("remove the objects `load_gen_{seed}_*`")));
    }
    let per_second = |count: u64| count * 1000 / u64::try_from(elapsed.as_millis()).unwrap_or(u64::MAX).max(1);
    let milliseconds = |time: Duration| time.as_secs_f64() * 1e3;
    console.show(
        || {
            format!(
                "Total time run:       {:.3}\nReads:                {} ({} bytes)\nWrites:               {} ({} bytes)\n\
                 Average IOPS:         {}\nBandwidth (bytes/s):  {}\nAverage latency (ms): {:.3}\nMax latency (ms):     {:.3}\n",
                elapsed.as_secs_f64(),
                reads.operations,
                reads.bytes,
                writes.operations,
                writes.bytes,
                per_second(latencies.count()),
                per_second(reads.bytes + writes.bytes),
                milliseconds(latencies.mean()),
                milliseconds(latencies.most())
            )
        },
        || {
            json!({
                "seconds": elapsed.as_secs_f64(),
                "reads": { "operations": reads.operations, "bytes": reads.bytes },
                "writes": { "operations": writes.operations, "bytes": writes.bytes },
                "latency_ms": { "mean": milliseconds(latencies.mean()), "max": milliseconds(latencies.most()) },
            })
        },
    )
}

async fn run(
    pool: &Pool,
    arguments: &LoadGenArguments,
    objects: &[(String, u64)],
    random: &mut SeededRandom,
) -> Result<(Duration, Sum, Sum, Latencies)> {
    let begun = boot_clock_now();
    let end = begun + Duration::from_secs(arguments.run_length);
    let most = usize::try_from(arguments.max_op_len).unwrap_or(usize::MAX).min(limits::OPERATION_PAYLOAD_BYTES_MAX);
    let data = Bytes::from((0..most).map(|_| random.draw().to_le_bytes()[0]).collect::<Vec<u8>>());
    let (mut reads, mut writes, mut latencies) = (Sum::default(), Sum::default(), Latencies::new());
    let mut in_flight: FuturesUnordered<BoxFuture<'_, Result<Done>>> = FuturesUnordered::new();
    let (mut sent_bytes, mut backlog) = (0_u64, 0_u64);
    loop {
        // Not before its turn: so many bytes in so much time.
        let due = begun + Duration::from_millis(sent_bytes.saturating_mul(1000) / arguments.target_throughput.max(1));
        let is_over = due >= end || boot_clock_now() >= end;
        let has_room = in_flight.len() < arguments.max_ops as usize && backlog < arguments.max_backlog;
        if !is_over && has_room && boot_clock_now() >= due {
            let at = usize::try_from(random.below(objects.len() as u64)).unwrap_or(0);
            let (name, size) = &objects[at];
            let length = arguments.min_op_len + random.below(arguments.max_op_len - arguments.min_op_len + 1);
            let length = length.min(*size);
            let offset =
                random.below(size - length + 1) / arguments.offset_align.max(1) * arguments.offset_align.max(1);
            let read = random.below(100) < u64::from(arguments.read_percent);
            let data = data.slice(..usize::try_from(length).unwrap_or(0));
            (sent_bytes, backlog) = (sent_bytes + length, backlog + length);
            in_flight.push(operation(pool, name, offset, (!read).then_some(data), length).boxed());
            continue;
        }
        if is_over && in_flight.is_empty() {
            return Ok((boot_clock_now().since(begun), reads, writes, latencies));
        }
        tokio::select! {
            Some(done) = in_flight.next() => {
                let Done { read, bytes, latency } = done?;
                backlog -= bytes;
                latencies.add(latency);
                let sum = if read { &mut reads } else { &mut writes };
                (sum.operations, sum.bytes) = (sum.operations + 1, sum.bytes + bytes);
            }
            () = tokio::time::sleep_until(instant_of(due.min(end)).into()), if !is_over && has_room => {}
        }
    }
}

async fn operation(pool: &Pool, name: &str, offset: u64, write: Option<Bytes>, bytes: u64) -> Result<Done> {
    let object = pool.object(name);
    let begun = boot_clock_now();
    let read = write.is_none();
    match write {
        Some(data) => object.write(offset, data).await?,
        None => drop(object.read(offset..offset + bytes).await?),
    }
    Ok(Done { read, bytes, latency: boot_clock_now().since(begun) })
}
