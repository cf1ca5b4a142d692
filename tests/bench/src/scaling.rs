//! How 4 KiB writes and reads scale: with operations in flight, with OSDs, and with the objects that their pool holds:
//! `./dev bench scaling`.
//!
//! Owns: which pools there are, on which OSDs, and the order of measurements. All pools are made first, in one cluster, and
//! every one is measured once a round: a machine that is busy for a while slows all of them, and ratios are made within a
//! round.

pub(crate) mod many_objects;
mod options;
mod report;

use std::{fs, ops::Range, time::Duration};

use anyhow::{Context, Result};
use client::Config;

use crate::{
    device_writes::settle,
    figures::{Figure, Figures},
    object_bench::{Blocks, Way, object_bench},
    own_cluster::{Devices, OwnCluster, Transport},
};
use many_objects::{fill, in_pool, keep_busy};
use report::Report;

pub(crate) use options::Options;

/// What is varied.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Along {
    /// Operations in flight, from 1 to 128
    Depth,
    /// OSDs in the pool, from 1 to 8
    Osds,
    /// Objects in the pool
    Growth,
}

/// What was measured with one number of whatever is varied.
struct Point {
    value: u32,
    rounds: Vec<Round>,
}

/// Figures of each load, under its name; all rounds have the same ones.
type Round = Vec<(&'static str, Figures)>;

const OBJECT_BYTES: u64 = 4 << 10;
const DEPTHS: [u32; 8] = [1, 2, 4, 8, 16, 32, 64, 128];
const OSDS: [u32; 8] = [1, 2, 3, 4, 5, 6, 7, 8];
/// Where the depth is not what is varied.
const IN_FLIGHT: u32 = 32;
/// Copies that a pool keeps, if it has as many OSDs.
const COPIES: usize = 3;
/// Placement groups of each pool.
const PG_NUM: &str = "32";
/// How long the database of an OSD may go on putting millions of new objects in order.
const FILLED_SETTLING_MAX: Duration = Duration::from_secs(120);

pub(crate) fn run(options: &Options) -> Result<()> {
    let devices = match options.along {
        // From 4 GiB on journals have their full size.
        Along::Depth => Devices { count: 3, gib: 4 },
        Along::Osds => Devices { count: u32::try_from(OSDS.len())?, gib: 3 },
        // A million objects with data take 4 GiB.
        Along::Growth => Devices { count: u32::try_from(options.objects.len())?.max(3), gib: 7 },
    };
    let cluster = OwnCluster::start_with(devices, options.data.as_deref(), Transport::Tcp, &[])?;
    let points = match options.along {
        Along::Depth => measure_depths(&cluster, options),
        Along::Osds => measure_osds(&cluster, options),
        Along::Growth => measure_growth(&cluster, options),
    };
    cluster.end()?;
    let report = Report::of(options, &points?);
    if options.json {
        println!("{:#}", report.json());
    } else {
        print!("{}", report.table());
    }
    if let Some(path) = &options.plot {
        fs::write(path, report.plot()).with_context(|| format!("write {}", path.display()))?;
    }
    Ok(())
}

fn measure_depths(cluster: &OwnCluster, options: &Options) -> Result<Vec<Point>> {
    make_pool(cluster, "depth", 0..3)?;
    in_rounds(options, &DEPTHS, |depth| write_and_read(cluster, "depth", depth, options.seconds))
}

fn measure_osds(cluster: &OwnCluster, options: &Options) -> Result<Vec<Point>> {
    let pool = |osds: u32| format!("osds-{osds}");
    for osds in OSDS {
        make_pool(cluster, &pool(osds), 0..osds)?;
    }
    in_rounds(options, &OSDS, |osds| write_and_read(cluster, &pool(osds), IN_FLIGHT, options.seconds))
}

/// Each pool has an OSD of its own, which then holds as many objects as each of three does in a pool of three copies.
fn measure_growth(cluster: &OwnCluster, options: &Options) -> Result<Vec<Point>> {
    let config = Config::load(&cluster.config_path())?;
    let name = |objects: u32| format!("objects-{objects}");
    let pools = cluster.ika(&["osd", "pool", "ls"])?;
    for (osd, objects) in (0..).zip(&options.objects) {
        let name = name(*objects);
        if !pools.lines().any(|pool| pool == name) {
            make_pool(cluster, &name, osd..osd + 1)?;
        }
        in_pool(&config, &name, async |pool| fill(pool, *objects).await)?;
    }
    settle(&cluster.processes("osd.")?, FILLED_SETTLING_MAX)?;
    in_rounds(options, &options.objects, |objects| {
        let name = name(objects);
        let mut round = write_and_read(cluster, &name, IN_FLIGHT, options.seconds)?;
        for (load, way) in [("writes to any", Way::Write), ("reads of any", Way::Read)] {
            cluster.settle()?;
            let time = Duration::from_secs(options.seconds.into());
            let figures = in_pool(&config, &name, async |pool| keep_busy(pool, way, objects, IN_FLIGHT, time).await)?;
            round.push((load, figures));
        }
        Ok(round)
    })
}

/// A pool on these OSDs alone, which for that have a root of their own in the placement tree.
fn make_pool(cluster: &OwnCluster, name: &str, osds: Range<u32>) -> Result<()> {
    let copies = osds.len().min(COPIES).to_string();
    cluster.ika(&["osd", "crush", "add-bucket", name, "root"])?;
    for osd in osds {
        // On one machine `ika up` gives each OSD a host.
        cluster.ika(&["osd", "crush", "link", &format!("host{osd}"), &format!("root={name}")])?;
    }
    cluster.ika(&["osd", "crush", "rule", "create-replicated", name, name, "host"])?;
    cluster.ika(&["osd", "pool", "create", name, PG_NUM, "--size", &copies, "--rule", name])?;
    Ok(())
}

fn in_rounds(options: &Options, values: &[u32], mut measure: impl FnMut(u32) -> Result<Round>) -> Result<Vec<Point>> {
    let mut points: Vec<Point> = values.iter().map(|value| Point { value: *value, rounds: Vec::new() }).collect();
    for number in 0..options.rounds {
        let mut order: Vec<&mut Point> = points.iter_mut().collect();
        // There and back, so that nobody always comes last.
        if number % 2 == 1 {
            order.reverse();
        }
        for Point { value, rounds } in order {
            let what = format!("{} {value}", options.along.axis());
            let round = measure(*value).with_context(|| format!("measure {what}"))?;
            let rate = |(load, figures): &(&str, Figures)| format!("{:.0} {load}", figures.of(Figure::Rate));
            let rates = round.iter().map(rate).collect::<Vec<_>>().join(", ");
            eprintln!("bench: round {number}: {what}: {rates} per second");
            rounds.push(round);
        }
    }
    Ok(points)
}

/// New objects written, read at random, and removed.
fn write_and_read(cluster: &OwnCluster, pool: &str, in_flight: u32, seconds: u32) -> Result<Round> {
    let measure = |way| object_bench(cluster, pool, Blocks { way, bytes: OBJECT_BYTES, in_flight }, seconds);
    cluster.settle()?;
    let write = measure(Way::Write)?.figures;
    cluster.settle()?;
    let read = measure(Way::Read)?.figures;
    cluster.ika(&["object", "-p", pool, "cleanup"])?;
    Ok(vec![("writes", write), ("reads", read)])
}
