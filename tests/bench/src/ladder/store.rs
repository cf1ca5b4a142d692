//! The two lowest rungs, as `ika store bench` measures them in turns: fio on a file, and the store alone.

use anyhow::{Context, Result};
use serde_json::Value;

use super::{Load, Options, Report, Rung, Side};
use crate::{
    figures::{Figure, Figures, number_at},
    object_bench::Way,
    own_cluster::OwnCluster,
};

/// All rounds. Objects are new ones, as on the other rungs; reads come from the device, never from a cache.
pub(super) fn measure(cluster: &OwnCluster, options: &Options, report: &mut Report) -> Result<()> {
    let mut writes = options.writes_at(&[Rung::Device, Rung::Store]);
    writes.dedup_by_key(|write| write.blocks);
    let with_device = options.rungs.contains(&Rung::Device);
    for write in writes {
        let (bytes, depth, rounds) = (write.blocks.bytes, write.blocks.in_flight, options.common.rounds);
        let line = format!(
            "store bench --json --work new --work read --block {bytes} --depth {depth} --rounds {rounds} \
             --milliseconds 1000 --journal 256M --folder"
        );
        let folder = cluster.folder().to_string_lossy();
        let words: Vec<&str> = line.split(' ').chain([&*folder]).chain((!with_device).then_some("--no-fio")).collect();
        let rows: Vec<Value> =
            serde_json::from_str(&cluster.ika(&words)?).context("parse the store benchmark's results")?;
        for (load, row) in write.and_read().into_iter().zip(&rows) {
            for round in row["rounds"].as_array().context("the store benchmark's results have no rounds")? {
                if with_device {
                    report.add(load.at(Rung::Device), Side::Ika, of_device(load, &round["fio"]["batched"])?);
                }
                report.add(load.at(Rung::Store), Side::Ika, of_store(load, round)?);
            }
        }
    }
    Ok(())
}

/// What fio and the store both tell.
fn rate_and_cost(found: &Value) -> Result<Figures> {
    Ok(Figures::default()
        .with(Figure::Rate, number_at(found, "/operations_per_second")?)
        .with(Figure::OsdTime, number_at(found, "/processor_us_per_operation")?))
}

fn of_device(load: Load, found: &Value) -> Result<Figures> {
    let figures = rate_and_cost(found)?;
    Ok(figures.with(Figure::Mean, f64::from(load.blocks.in_flight) * 1e3 / figures.of(Figure::Rate)))
}

fn of_store(load: Load, round: &Value) -> Result<Figures> {
    let figures = rate_and_cost(round)?.with_latencies(&round["latency_us"], 1e-3)?;
    Ok(match load.blocks.way {
        Way::Write => figures.with(Figure::Written, number_at(round, "/written_bytes_per_byte/process")?),
        Way::Read => figures,
    })
}
