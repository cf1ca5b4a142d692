//! `ika store bench`: measuring a store of its own.

use anyhow::Result;
use serde_json::{Value, json};
use store::{
    BenchLoad, BenchMedium, BenchOrder, BenchRound, BenchRow, BenchSettings, BenchWork, LimitKind, ManyObjects,
    StoreOptions, bench, bench_many_objects,
};

use crate::arguments::store::{Bench, Medium, Work};

/// Without loads on the command line: those that the store promises figures for.
const LOADS: [(Work, BenchOrder, u64, usize); 5] = [
    (Work::Overwrite, BenchOrder::Random, 4 << 10, 1),
    (Work::Overwrite, BenchOrder::Random, 4 << 10, 32),
    (Work::Overwrite, BenchOrder::Random, 4 << 20, 4),
    (Work::Read, BenchOrder::Random, 4 << 10, 32),
    (Work::Read, BenchOrder::Random, 4 << 20, 4),
];

/// Measures and prints.
pub fn measure(options: &Bench) -> Result<()> {
    let settings = settings(options);
    if let Some(objects) = options.objects {
        let found = bench_many_objects(&settings, objects)?;
        if options.json {
            println!("{:#}", json_of_many(&found));
        } else {
            print!("{}", text_of_many(&found));
        }
        return Ok(());
    }
    let mut rows = Vec::new();
    if !options.json {
        println!("{HEAD}");
    }
    bench(&settings, |row| {
        if options.json {
            rows.push(json_of(row));
        } else {
            println!("{}", line_of(row));
        }
    })?;
    if options.json {
        println!("{:#}", Value::Array(rows));
    }
    Ok(())
}

fn settings(options: &Bench) -> BenchSettings {
    let work = |work: Work| match work {
        Work::Overwrite => BenchWork::Overwrite,
        Work::New => BenchWork::New,
        Work::Read => BenchWork::Read,
    };
    let load = |(kind, order, block_bytes, depth)| BenchLoad { work: work(kind), order, block_bytes, depth };
    let order = if options.sequential { BenchOrder::Sequential } else { BenchOrder::Random };
    let mut loads = Vec::new();
    for kind in &options.work {
        for block in &options.block {
            loads.extend(options.depth.iter().map(|depth| load((*kind, order, *block, *depth))));
        }
    }
    if loads.is_empty() {
        loads = LOADS.into_iter().map(load).collect();
    }
    let medium = match options.medium {
        Medium::Folder => BenchMedium::Folder(options.folder.clone()),
        Medium::Memory => BenchMedium::Memory,
    };
    let memory_bytes = options.memory.and_then(|bytes| usize::try_from(bytes).ok());
    let store = StoreOptions { journal_bytes: options.journal, ..StoreOptions::default() };
    BenchSettings {
        medium,
        loads,
        rounds: options.rounds,
        milliseconds: options.milliseconds,
        data_bytes: options.data,
        object_bytes: options.object,
        store: memory_bytes.map_or(store, |memory_bytes| StoreOptions { memory_bytes, ..store }),
        with_limits: !options.no_fio,
        seed: options.seed,
    }
}

const HEAD: &str = "\
| load | ops/s | MB/s | of fio, batched | of fio, joined | times fio's latency | mean us | p50 | p99 | p99.9 | CPU us/op | fio's | device B/B | keys B/B | process B/B | per flush |
| --- | --- | --- | --- | --- | --- | --- | --- | --- | --- | --- | --- | --- | --- | --- | --- |";

fn name_of(load: &BenchLoad) -> String {
    let work = match load.work {
        BenchWork::Overwrite => "overwrite",
        BenchWork::New => "new",
        BenchWork::Read => "read",
    };
    let order = match load.order {
        BenchOrder::Random => "random",
        BenchOrder::Sequential => "sequential",
    };
    let block = match load.block_bytes {
        bytes if bytes.is_multiple_of(1 << 20) => format!("{} MiB", bytes >> 20),
        bytes if bytes.is_multiple_of(1 << 10) => format!("{} KiB", bytes >> 10),
        bytes => format!("{bytes} B"),
    };
    format!("{work} {order} {block}, depth {}", load.depth)
}

/// The medians of a row; least and most where rounds are compared with a limit.
fn line_of(row: &BenchRow) -> String {
    let median =
        |figure: fn(&BenchRound) -> f64| row.spread(|round| Some(figure(round))).map_or(0.0, |[median, ..]| median);
    let share = |limit| {
        row.share_of(limit).map_or("–".to_owned(), |[median, least, most]| {
            format!("{:.0} % ({:.0}–{:.0})", median * 100.0, least * 100.0, most * 100.0)
        })
    };
    let rate = median(|round| round.rate);
    format!(
        "| {} | {rate:.0} | {:.1} | {} | {} | {} | {:.0} | {:.0} | {:.0} | {:.0} | {:.1} | {} | {:.2} | {:.2} | {:.2} | {:.1} |",
        name_of(&row.load),
        rate * row.load.block_bytes as f64 / 1e6,
        share(LimitKind::Batched),
        share(LimitKind::Joined),
        row.times_latency_of(LimitKind::Batched)
            .map_or("–".to_owned(), |[median, least, most]| format!("{median:.2} ({least:.2}–{most:.2})")),
        median(|round| round.latency_mean),
        median(|round| round.latency_percentiles[0]),
        median(|round| round.latency_percentiles[1]),
        median(|round| round.latency_percentiles[2]),
        median(|round| round.processor_per_operation),
        row.spread(|round| Some(round.limit(LimitKind::Batched)?.processor_per_operation))
            .map_or("–".to_owned(), |[median, ..]| format!("{median:.1}")),
        median(|round| round.device_bytes_per_byte),
        median(|round| round.key_value_bytes_per_byte),
        median(|round| round.process_bytes_per_byte),
        median(|round| round.records_per_group),
    )
}

fn json_of(row: &BenchRow) -> Value {
    let name_of_limit = |kind| match kind {
        LimitKind::Batched => "batched",
        LimitKind::Joined => "joined",
    };
    let round = |round: &BenchRound| {
        let limits = round.limits.iter().map(|limit| {
            let figures = json!({
                "operations_per_second": limit.rate,
                "processor_us_per_operation": limit.processor_per_operation,
            });
            (name_of_limit(limit.kind).to_owned(), figures)
        });
        json!({
            "operations_per_second": round.rate,
            "latency_us": {
                "mean": round.latency_mean,
                "p50": round.latency_percentiles[0],
                "p99": round.latency_percentiles[1],
                "p99_9": round.latency_percentiles[2],
            },
            "processor_us_per_operation": round.processor_per_operation,
            "written_bytes_per_byte": {
                "device": round.device_bytes_per_byte,
                "key_value": round.key_value_bytes_per_byte,
                "process": round.process_bytes_per_byte,
            },
            "transactions_per_flush": round.records_per_group,
            "fio": limits.collect::<serde_json::Map<String, Value>>(),
        })
    };
    json!({
        "load": name_of(&row.load),
        "block_bytes": row.load.block_bytes,
        "depth": row.load.depth,
        "rounds": row.rounds.iter().map(round).collect::<Vec<_>>(),
        "share_of_fio_batched": row.share_of(LimitKind::Batched),
        "share_of_fio_joined": row.share_of(LimitKind::Joined),
        "times_latency_of_fio_batched": row.times_latency_of(LimitKind::Batched),
        "key_value_memory_bytes": row.key_value_memory_bytes,
        "hit_rates": { "headers": row.hit_rates[0], "segments": row.hit_rates[1], "key_value": row.hit_rates[2] },
    })
}

fn text_of_many(found: &ManyObjects) -> String {
    let mib = |bytes: u64| bytes >> 20;
    let [headers, _, blocks] = found.hit_rates.map(|rate| rate * 100.0);
    let [p50, p99, p99_9] = found.read_percentiles;
    format!(
        "{} empty objects created at {:.0} per second; database size {} MiB\n\
         closed in {:.2} s, opened in {:.2} s\n\
         random lookups after opening: {:.0} per second, p50 {p50:.0} us, p99 {p99:.0} us, p99.9 {p99_9:.0} us; cache hit rate \
         {headers:.0} % for headers, {blocks:.0} % for database blocks\n\
         process memory: {} MiB after creation, {} MiB after the lookups, {} MiB peak\n",
        found.objects,
        found.made_per_second,
        mib(found.key_value_bytes),
        found.closing_seconds,
        found.opening_seconds,
        found.read_per_second,
        mib(found.memory_bytes[0]),
        mib(found.memory_bytes[1]),
        mib(found.memory_bytes_most),
    )
}

fn json_of_many(found: &ManyObjects) -> Value {
    json!({
        "objects": found.objects,
        "made_per_second": found.made_per_second,
        "key_value_bytes": found.key_value_bytes,
        "closing_seconds": found.closing_seconds,
        "opening_seconds": found.opening_seconds,
        "read_per_second": found.read_per_second,
        "read_latency_us": {
            "p50": found.read_percentiles[0],
            "p99": found.read_percentiles[1],
            "p99_9": found.read_percentiles[2],
        },
        "hit_rates": { "headers": found.hit_rates[0], "segments": found.hit_rates[1], "key_value": found.hit_rates[2] },
        "memory_bytes": { "made": found.memory_bytes[0], "read": found.memory_bytes[1], "most": found.memory_bytes_most },
    })
}

#[cfg(test)]
mod tests {
    use store::BenchLimit;

    use super::*;

    fn row() -> BenchRow {
        let round = BenchRound {
            rate: 1000.0,
            latency_mean: 1.0,
            latency_percentiles: [1.0, 2.0, 3.0],
            processor_per_operation: 9.0,
            device_bytes_per_byte: 2.0,
            key_value_bytes_per_byte: 0.1,
            process_bytes_per_byte: 2.1,
            records_per_group: 16.0,
            limits: vec![BenchLimit { kind: LimitKind::Batched, rate: 2000.0, processor_per_operation: 4.0 }],
        };
        BenchRow {
            load: BenchLoad { work: BenchWork::Overwrite, order: BenchOrder::Random, block_bytes: 4096, depth: 32 },
            rounds: vec![round],
            key_value_memory_bytes: 7,
            hit_rates: [1.0, 0.5, 0.25],
        }
    }

    #[test]
    fn a_line_has_a_cell_for_each_column_and_json_the_same_figures() {
        let line = line_of(&row());
        assert_eq!(line.matches('|').count(), HEAD.lines().next().expect("a head").matches('|').count());
        assert!(line.contains("overwrite random 4 KiB, depth 32") && line.contains("50 % (50–50)"), "{line}");
        let json = json_of(&row());
        assert_eq!(json["rounds"][0]["fio"]["batched"]["operations_per_second"], json!(2000.0));
        assert_eq!(json["share_of_fio_joined"], Value::Null);
    }
}
