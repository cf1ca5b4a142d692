//! The space that placement groups (PGs) take on the devices.
//!
//! From release 4 on, OSDs measure it. For the other PGs only the logical size is known, and each pool gets the density,
//! in allocated bytes per logical byte, that best explains how full the OSDs are.

use std::collections::BTreeMap;

use types::{OsdId, PgId, PoolId};

use crate::{Situation, situation::whole};

/// The part of an OSD's capacity that is too small to tell data from overhead.
pub(crate) const FILL_MIN: f64 = 0.002;
/// The relative error of an OSD's report, for example from writes since the reports of the PGs.
const NOISE: f64 = 0.01;
/// Bounds the work of one fit, in pairs of a pool and an OSD that are visited.
const STEPS_MAX: usize = 2_000_000;

pub(crate) struct Sizes<'a> {
    situation: &'a Situation,
    /// Empty if the logical sizes explain the reports.
    densities: BTreeMap<PoolId, f64>,
    unexplained: BTreeMap<OsdId, f64>,
}

impl<'a> Sizes<'a> {
    pub fn of(situation: &'a Situation) -> Self {
        let reported = situation.usage.iter().filter(|(osd, _)| situation.map().is_up(**osd));
        let mut rest: BTreeMap<OsdId, f64> = reported.map(|(osd, usage)| (*osd, usage.used_bytes as f64)).collect();
        let mut pools: BTreeMap<PoolId, BTreeMap<OsdId, f64>> = BTreeMap::new();
        for (pg, place) in situation.mapping.places() {
            let measured = situation.allocated.get(&pg).copied();
            let bytes = measured.unwrap_or_else(|| situation.shard_bytes(pg)) as f64;
            for osd in place.acting_osds().filter(|_| bytes > 0.0) {
                let Some(rest) = rest.get_mut(&osd) else { continue };
                *rest -= bytes;
                if measured.is_none() {
                    *pools.entry(pg.pool).or_default().entry(osd).or_default() += bytes;
                }
            }
        }
        let noise = |osd: &OsdId| {
            let usage = situation.usage[osd];
            (usage.used_bytes as f64 * NOISE).max(usage.total_bytes as f64 * FILL_MIN)
        };
        if rest.iter().all(|(osd, rest)| rest.abs() <= noise(osd)) {
            return Self { situation, densities: BTreeMap::new(), unexplained: BTreeMap::new() };
        }
        let densities = fit(&pools, &mut rest);
        rest.retain(|osd, rest| rest.abs() > noise(osd));
        Self { situation, densities, unexplained: rest }
    }

    /// Allocated bytes per logical byte of a pool.
    pub fn density(&self, pool: &map::Pool) -> f64 {
        let logical: u64 = pool.pgs().map(|pg| self.situation.shard_bytes(pg)).sum();
        if logical == 0 { 1.0 } else { pool.pgs().map(|pg| self.shard_bytes(pg) as f64).sum::<f64>() / logical as f64 }
    }

    fn fitted_density(&self, pool: PoolId) -> f64 {
        self.densities.get(&pool).copied().unwrap_or(1.0)
    }

    /// The allocated bytes of one replica or shard.
    pub fn shard_bytes(&self, pg: PgId) -> u64 {
        let estimate = || whole(self.situation.shard_bytes(pg) as f64 * self.fitted_density(pg.pool));
        self.situation.allocated.get(&pg).copied().unwrap_or_else(estimate)
    }

    /// How much more an OSD has allocated than the estimates of its PGs add up to.
    pub fn unexplained_bytes(&self, osd: OsdId) -> f64 {
        self.unexplained.get(&osd).copied().unwrap_or(0.0)
    }
}

/// Non-negative least squares by coordinate descent. `rest` is each OSD's residual, at first for densities of one.
///
/// A ridge term holds a pool near one if it is too small to show in the reports. Where the reports cannot tell pools
/// apart, the largest takes the difference.
fn fit(pools: &BTreeMap<PoolId, BTreeMap<OsdId, f64>>, rest: &mut BTreeMap<OsdId, f64>) -> BTreeMap<PoolId, f64> {
    let logical: f64 = pools.values().flat_map(BTreeMap::values).sum();
    let allocated = logical + rest.values().sum::<f64>();
    let ridge = (NOISE * logical.min(allocated) / rest.len() as f64).powi(2);
    let norm = |osds: &BTreeMap<OsdId, f64>| osds.values().map(|bytes| bytes * bytes).sum::<f64>();
    let mut columns: Vec<(PoolId, f64, f64)> = pools.iter().map(|(id, osds)| (*id, norm(osds), 1.0)).collect();
    columns.sort_by(|one, other| other.1.total_cmp(&one.1));
    let pairs: usize = pools.values().map(BTreeMap::len).sum();
    for _ in 0..(STEPS_MAX / pairs.max(1)).clamp(1, 2000) {
        let mut has_moved = false;
        for (id, norm, density) in &mut columns {
            let slope: f64 = pools[&*id].iter().map(|(osd, bytes)| bytes * rest[osd]).sum();
            let step = ((slope + ridge * (1.0 - *density)) / (*norm + ridge)).max(-*density);
            pools[&*id].iter().for_each(|(osd, bytes)| *rest.entry(*osd).or_default() -= step * bytes);
            *density += step;
            has_moved |= step.abs() > 1e-6;
        }
        if !has_moved {
            break;
        }
    }
    columns.into_iter().map(|(id, _, density)| (id, density)).collect()
}
