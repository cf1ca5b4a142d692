//! The highest rung: the same loads as PUT and GET at an S3 gateway.

use std::time::Duration;

use anyhow::{Context, Result};
use hyper::Method;
use telemetry::clock::boot_clock_now;

use super::{Load, Options, Report, Rung, Target};
use crate::{
    figures::{Figure, Figures, number},
    object_bench::{self, WRITTEN_BYTES_MAX, Way},
    s3::{
        Service,
        load::{self, End, Order},
    },
};

const BUCKET: &str = "ika-ladder";

/// All rounds, at each side's gateway with the cluster behind it.
pub(super) fn measure(gateways: &[(&Target<'_>, Service)], options: &Options, report: &mut Report) -> Result<()> {
    for (_, service) in gateways {
        load::block_on(load::make_bucket(service, BUCKET))?;
    }
    // Gateways give the space of deleted objects back minutes or hours later, so all rounds together must fit.
    let bytes_max = WRITTEN_BYTES_MAX / u64::from(options.common.rounds);
    for round in 0..options.common.rounds {
        for write in options.writes_at(&[Rung::Gateway]) {
            let mut keys = vec![usize::try_from(bytes_max.div_ceil(write.blocks.bytes))?; gateways.len()];
            for load in write.and_read() {
                for ((target, service), keys) in gateways.iter().zip(&mut keys) {
                    let work = || keep_up(service, load, round, keys, options.common.seconds);
                    let figures = target.with_costs(load, &service.processes, work);
                    report.add(load, target.side, figures.with_context(|| format!("{load} at {}", target.side))?);
                }
            }
        }
    }
    Ok(())
}

/// `keys`: how many a write may make, and afterwards how many it has made.
fn keep_up(service: &Service, load: Load, round: u32, keys: &mut usize, seconds: u32) -> Result<object_bench::Report> {
    let object_bench::Blocks { bytes, in_flight, way } = load.blocks;
    let (method, order) =
        if way == Way::Write { (Method::PUT, Order::in_turn()) } else { (Method::GET, Order::random()) };
    let requests = load::Load {
        method,
        bucket: BUCKET.to_owned(),
        prefix: format!("{round}/{bytes}/{in_flight}/"),
        keys: *keys,
        bytes: bytes.try_into()?,
        in_flight: in_flight.try_into()?,
        order,
        end: End::At(boot_clock_now() + Duration::from_secs(seconds.into())),
    };
    let found = load::block_on(load::run(service, requests))?;
    if way == Way::Write {
        *keys = found.count;
    }
    let figures = Figures::default()
        .with(Figure::Rate, found.per_second)
        .with(Figure::Mean, found.mean_ms)
        .with(Figure::P50, found.p50_ms)
        .with(Figure::P99, found.p99_ms)
        .with(Figure::P999, found.p999_ms);
    Ok(object_bench::Report { operations: number(found.count as u64), figures })
}
