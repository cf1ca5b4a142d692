//! The reports in the forms that the balancer, the forecasts and the scrub warnings need.

use std::{collections::BTreeSet, time::Duration};

use map::{ClusterMap, Mapping, PublishedMap};
use mgr_planning::{Observation, PgLoad, Situation};
use protection::{Copies, Topology};
use types::{PgId, Time};
use wire::{OverduePgs, PgStateFlags, PgStatistics, ScrubRecord};

use super::Collector;

/// Overdue PGs that a digest names; health shows no more.
const OVERDUE_LISTED_MAX: usize = 50;
/// A scrub is overdue half an interval after it was due, but not sooner than this.
const OVERDUE_AFTER_MIN: Duration = Duration::from_secs(3600);

impl Collector {
    fn reported(&self, pg: PgId) -> Option<&PgStatistics> {
        self.pgs.get(&pg).map(|(_, report)| &report.what)
    }

    /// Whether every PG of the map has been reported at least once.
    pub(crate) fn knows_all_pgs(&self, map: &ClusterMap) -> bool {
        map.pgs().all(|pg| self.pgs.contains_key(&pg))
    }

    /// The input of the planning functions. A PG that was never reported gets the mean size of its pool's other PGs.
    pub(crate) fn situation(&self, mapping: Mapping) -> Situation {
        let load = |pg: &PgStatistics| PgLoad { objects: pg.objects, bytes: pg.bytes };
        let pgs = mapping.map().pools.values().flat_map(|pool| {
            let known: Vec<&PgStatistics> = pool.pgs().filter_map(|pg| self.reported(pg)).collect();
            let mean = |of: fn(&PgStatistics) -> u64| {
                known.iter().copied().map(of).sum::<u64>().div_ceil(known.len().max(1) as u64)
            };
            let usual = PgLoad { objects: mean(|pg| pg.objects), bytes: mean(|pg| pg.bytes) };
            pool.pgs().map(move |pg| (pg, self.reported(pg).map_or(usual, load)))
        });
        let usage = self.osds.iter().map(|(osd, report)| (*osd, report.what.usage)).collect();
        let map = mapping.map();
        let allocated = self.mean_spaces(map).map(|(mean, _)| (mean.pg, mean.data_bytes)).collect();
        let copies = |pg: PgId| {
            let report = self.reported(pg)?;
            // A PG that is still peering does not know yet which objects its OSDs lack.
            let unknown = if Copies::is_conclusive(report.state) || report.objects == 0 { 0 } else { u64::MAX };
            Some((pg, Copies::reported(map.pools.get(&pg.pool)?, report).lacking(unknown)))
        };
        let copies = map.pgs().filter_map(copies).collect();
        Situation { pgs: pgs.collect(), allocated, copies, topology: Topology::default(), usage, mapping }
    }

    /// The number of PGs that were not recently reported as clean on the OSDs where this mapping places them.
    pub(crate) fn unsettled_pgs(&self, now: Time, mapping: &Mapping) -> usize {
        let idle_interval = mapping.map().idle_interval();
        let is_settled = |pg: PgId, place: &map::Placement| {
            self.pgs.get(&pg).is_some_and(|(_, report)| {
                self.is_fresh(now, report, idle_interval)
                    && report.what.state.is_healthy()
                    && report.what.acting.iter().copied().map(Some).eq(place.up.iter().copied())
            })
        };
        mapping.places().filter(|(pg, place)| !is_settled(*pg, place)).count()
    }

    /// Bytes that recovery has copied while this manager collects.
    pub(crate) fn recovered_bytes(&self) -> u64 {
        self.done.values().map(|done| done.recovered_bytes).sum()
    }

    /// Pool sizes, and the OSDs that take part in recovery.
    pub(crate) fn observation(&self, at_ms: u64, map: &PublishedMap, recovered_bytes: u64) -> Observation {
        let reported = |pool: &map::Pool| {
            let all = self.pgs.range(PgId { pool: pool.id, seed: 0 }..PgId { pool: pool.id, seed: pool.pg_num });
            all.map(|(_, (_, report))| &report.what)
        };
        let stored = |pool: &map::Pool| {
            let (count, bytes) = reported(pool).fold((0, 0), |(count, bytes), pg| (count + 1, bytes + pg.bytes));
            (count == pool.pg_num).then_some(bytes)
        };
        let copying = map.pools.values().flat_map(|pool| reported(pool));
        let copying = copying
            .filter(|pg| pg.state.contains(PgStateFlags::RECOVERING) || pg.state.contains(PgStateFlags::BACKFILLING));
        let osds: BTreeSet<_> = copying.flat_map(|pg| &pg.up).filter(|osd| map.is_up(**osd)).collect();
        let pools = map.pools.values().map(|pool| (pool.id, stored(pool))).collect();
        Observation { at_ms, pools, recovered_bytes, recovering_osds: osds.len() }
    }

    /// PGs whose scrub is overdue. `times` picks the due time and the time of the last scrub from a record.
    pub(crate) fn overdue(&self, now_ms: u64, interval: Duration, times: fn(&ScrubRecord) -> (u64, u64)) -> OverduePgs {
        let grace = (interval / 2).max(OVERDUE_AFTER_MIN);
        let mut overdue = self.pgs.iter().filter_map(|(pg, (_, report))| {
            let (due_ms, last_ms) = times(report.what.scrub.as_ref()?);
            (due_ms > 0 && Duration::from_millis(now_ms.saturating_sub(due_ms)) > grace).then_some((*pg, last_ms))
        });
        let listed: Vec<_> = overdue.by_ref().take(OVERDUE_LISTED_MAX).collect();
        OverduePgs { count: (listed.len() + overdue.count()) as u64, listed }
    }
}

#[cfg(test)]
mod tests {
    use types::OsdId;

    use super::*;
    use crate::sample;

    #[test]
    fn a_scrub_is_overdue_half_an_interval_after_it_was_due() {
        const DAY_MS: u64 = 86_400_000;
        let (mut collector, mut report) = (Collector::default(), sample::report(OsdId(0), &sample::map(), 0));
        report.pgs[1].scrub = Some(ScrubRecord { scrub_due_ms: DAY_MS, scrub_stamp_ms: 7, ..ScrubRecord::default() });
        let pg = report.pgs[1].pg;
        collector.note(Time::ZERO, report);
        let at = |now_ms| {
            collector
                .overdue(now_ms, Duration::from_millis(DAY_MS), |record| (record.scrub_due_ms, record.scrub_stamp_ms))
        };
        assert_eq!(at(DAY_MS * 3 / 2).count, 0);
        assert_eq!(at(DAY_MS * 3 / 2 + 1), OverduePgs { count: 1, listed: vec![(pg, 7)] });
    }
}
