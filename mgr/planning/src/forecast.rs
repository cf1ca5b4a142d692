//! When each pool will stop accepting writes, if all pools keep growing as they have.
//!
//! A pool is full at its byte quota, or when one of its OSDs reaches the full ratio. Pools on the same OSDs fill them
//! together.

use std::collections::BTreeMap;

use map::Pool;
use serde::{Deserialize, Serialize};
use types::{OsdId, PoolId};

use crate::{History, Situation, sizes::Sizes};

const DAY_SECONDS: f64 = 86_400.0;

/// The forecast for one pool.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct PoolForecast {
    /// The pool's id.
    pub pool_id: PoolId,
    /// The pool's name.
    pub name: String,
    /// Bytes of user data.
    pub stored: u64,
    /// Growth in bytes per day; `None` until the pool was observed for a minute.
    pub growth_per_day: Option<f64>,
    /// `None` if neither the pool nor its OSDs are filling up.
    pub days_until_full: Option<f64>,
    /// `quota`, or the OSD that is full first.
    pub limited_by: Option<String>,
}

/// Forecasts every pool. Pools that share OSDs fill them together.
pub fn forecast(situation: &Situation, history: &History) -> Vec<PoolForecast> {
    let map = situation.map();
    let sizes = Sizes::of(situation);
    let shards = map::copies_by_osd(&situation.mapping);
    let mut osd_growth: BTreeMap<OsdId, f64> = BTreeMap::new();
    for (id, counts) in &shards {
        let pool = &map.pools[id];
        let per_shard = history.growth(*id).unwrap_or(0.0) / f64::from(pool.pg_num) / f64::from(pool.data_shards());
        let density = sizes.density(pool);
        for (osd, count) in counts {
            *osd_growth.entry(*osd).or_default() += per_shard * density * *count as f64;
        }
    }
    let days = |room: f64, growth: f64| (growth > 0.0 || room <= 0.0).then(|| (room / growth / DAY_SECONDS).max(0.0));
    let of_pool = |pool: &Pool| {
        let stored: u64 = pool.pgs().map(|pg| situation.load(pg).bytes).sum();
        let growth = history.growth(pool.id);
        let osds = shards.get(&pool.id).into_iter().flat_map(BTreeMap::keys).filter_map(|osd| {
            let room = situation.room(*osd, map.full_ratios.full_permille)?.max(0.0);
            Some((days(room, osd_growth[osd])?, format!("osd.{osd}")))
        });
        let quota_room = (pool.quota_bytes > 0).then(|| pool.quota_bytes.saturating_sub(stored) as f64);
        let quota =
            quota_room.and_then(|room| days(room, growth.unwrap_or(0.0))).map(|days| (days, "quota".to_owned()));
        let (days_until_full, limited_by) = osds.chain(quota).min_by(|one, other| one.0.total_cmp(&other.0)).unzip();
        let growth_per_day = growth.map(|growth| (growth * DAY_SECONDS).round());
        PoolForecast { pool_id: pool.id, name: pool.name.clone(), stored, growth_per_day, days_until_full, limited_by }
    };
    map.pools.values().map(|pool| of_pool(pool)).collect()
}
