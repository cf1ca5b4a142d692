//! `ika-bench map-changes`: the CPU time of applying a map increment, beside copying, encoding and checking the whole map.

use std::sync::Arc;

use anyhow::{Context, Result};
use crush::CrushMap;
use map::{Change, ClusterMap, Death, FULL_CHECK_EVERY, Increment, MapFollower, Pool, PublishedMap};
use types::{OsdId, PgId, limits::POOL_PG_NUM_MAX};

use crate::{
    figures::{Spread, spread_cells},
    options::Options,
    processor_time,
    sample_cluster::{COPIES_PER_OSD, POOL, SIZE, cluster},
};

const OSDS_PER_HOST: u32 = 20;
const POOLS: u32 = 5;
/// One PG in so many has an upmap entry.
const UPMAP_EVERY: usize = 10;

/// Makes the changes of a step, whose number is below [`FULL_CHECK_EVERY`].
type Workload = fn(&ClusterMap, u32) -> Result<Vec<Change>>;

const WORKLOADS: [(&str, Workload); 4] = [
    ("One OSD down", |_, step| Ok(vec![Change::OsdDown { osd: OsdId(step), dead: Death::Possible }])),
    ("100 `pg_temp` entries set or removed", |map, step| {
        let osds = step.is_multiple_of(2).then(|| (0..SIZE).map(OsdId).collect::<Vec<_>>());
        let pg = |number| PgId { pool: POOL, seed: number * map.pools[&POOL].pg_num / 100 };
        Ok((0..100).map(|number| Change::PgTemp(pg(number), osds.clone())).collect())
    }),
    ("One snapshot", |map, step| {
        let pool = Pool { snapshot_sequence: u64::from(step) + 1, ..Pool::clone(&map.pools[&POOL]) };
        Ok(vec![Change::PoolSet(Arc::new(pool))])
    }),
    ("One CRUSH weight", |map, step| {
        let mut hierarchy = CrushMap::clone(&map.crush);
        hierarchy.reweight(i32::try_from(step)?, crush::WEIGHT_ONE / 2)?;
        Ok(vec![Change::Crush(Arc::new(hierarchy))])
    }),
];

pub(crate) fn run(options: &Options) -> Result<()> {
    let maps = options.osds.iter().map(|osds| balanced_cluster(*osds)).collect::<Result<Vec<_>>>()?;
    println!("| Increment | OSDs | Typical, µs | Mean with the periodic full check, µs | Whole map, µs |");
    println!("| --- |{}", " ---: |".repeat(4));
    for (name, workload) in WORKLOADS {
        for first in &maps {
            let increments = increments(first, workload)?;
            let rounds = (0..options.rounds()).map(|_| measure(first, &increments)).collect::<Result<Vec<_>>>()?;
            println!("| {name} | {} | {} |", first.osds.len(), spread_cells(&rounds));
        }
    }
    Ok(())
}

/// A map whose PGs have all been created, and in which a balancer has moved some.
fn balanced_cluster(osds: u32) -> Result<ClusterMap> {
    let pg_num = (osds * COPIES_PER_OSD / SIZE / POOLS).min(POOL_PG_NUM_MAX);
    let mut map = cluster(osds, osds / OSDS_PER_HOST, &[pg_num; POOLS as usize])?.map().clone();
    map.creating_pgs.clear();
    let upmap = |pg: PgId| (pg, vec![(OsdId(pg.seed % osds), OsdId((pg.seed + 1) % osds))]);
    map.pg_upmap_items = map.pgs().step_by(UPMAP_EVERY).map(upmap).collect();
    // The follower's first copy then coincides with the full check, which copies anyway.
    map.epoch.0 = FULL_CHECK_EVERY - 1;
    Ok(map)
}

/// Consecutive increments, of which one gets the periodic full check.
fn increments(first: &ClusterMap, workload: Workload) -> Result<Vec<Increment>> {
    let mut map = first.clone();
    let next = |step| {
        let increment = Increment::new(&map, 0, workload(&map, step)?)?;
        map = map.apply(&increment)?;
        Ok(increment)
    };
    (0..FULL_CHECK_EVERY).map(next).collect()
}

/// Microseconds per increment: the follower's median and mean, and the mean of the whole-map path.
fn measure(first: &ClusterMap, increments: &[Increment]) -> Result<[f64; 3]> {
    let (mut current, mut follower) = (PublishedMap::new(first.clone())?, MapFollower::default());
    let followed = microseconds(increments, |increment| {
        current = follower.apply(&current, increment)?;
        Ok(())
    })?;
    let mut current = first.clone();
    let whole = microseconds(increments, |increment| {
        let next = current.apply(&increment)?;
        map::check(&next)?;
        if !Arc::ptr_eq(&next.crush, &current.crush) {
            // Publishing a new CRUSH map checks that it survives decoding, and compiles it.
            std::hint::black_box((
                CrushMap::decode(&next.crush.encode())?.encode(),
                crush::CompiledMap::new(&next.crush)?,
            ));
        }
        current = next;
        Ok(())
    })?;
    let mean = |times: &[f64]| times.iter().sum::<f64>() / f64::from(FULL_CHECK_EVERY);
    let typical = Spread::of(followed.iter().copied()).context("no increment was applied")?;
    Ok([typical.median, mean(&followed), mean(&whole)])
}

fn microseconds(increments: &[Increment], mut apply: impl FnMut(Increment) -> Result<()>) -> Result<Vec<f64>> {
    let time = |increment| {
        let (spent, result) = processor_time::of(|| apply(increment))?;
        result.map(|()| spent.as_secs_f64() * 1e6)
    };
    increments.iter().cloned().map(time).collect()
}
