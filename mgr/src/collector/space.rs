//! Combines the OSDs' measurements into the allocated space of each PG (decision 0350).

use std::{collections::BTreeMap, time::Duration};

use map::{ClusterMap, HOLE};
use types::{OsdId, PoolId, Release, ShardId, Time};
use wire::{IoCounters, PgSpace, SpaceReport};

use super::{Collector, Reported};

/// A report is computed anew after one second for each so many PGs. The monitors get every second one.
const PGS_PER_SECOND: u64 = 8000;

impl Collector {
    pub(crate) fn note_space(&mut self, osd: OsdId, mut report: SpaceReport) {
        report.damaged_objects.retain(|(subject, _)| *subject == osd);
        report.damaged_databases.retain(|(subject, _)| *subject == osd);
        self.space.insert(osd, report);
    }

    /// For each measured PG of the map, in order: the mean space of its acting replicas or shards, and their number.
    pub(super) fn mean_spaces(&self, map: &ClusterMap) -> impl Iterator<Item = (PgSpace, u64)> {
        // The OSDs' reports are in the order of the PGs too, so each is read once instead of searched for every PG.
        let mut unread: BTreeMap<OsdId, &[PgSpace]> = self.space.iter().map(|(osd, own)| (*osd, &*own.pgs)).collect();
        self.pgs.iter().filter_map(move |(&pg, (_, Reported { what: statistics, .. }))| {
            let is_sharded = map.pools.get(&pg.pool).filter(|pool| pg.seed < pool.pg_num)?.erasure().is_some();
            let acting = statistics.acting.iter().enumerate().filter(|(_, osd)| **osd != HOLE);
            let measured = acting.clone().filter_map(|(position, osd)| {
                let shard = if is_sharded { ShardId::at(position) } else { ShardId::WHOLE };
                let rest = unread.get_mut(osd)?;
                *rest = &rest[rest.iter().take_while(|space| space.pg < pg).count()..];
                rest.iter().take_while(|space| space.pg == pg).find(|space| space.shard == shard).copied()
            });
            let (count, data, omap) = measured.fold((0, 0_u64, 0_u64), |(count, data, omap), one| {
                (count + 1, data.saturating_add(one.data_bytes), omap.saturating_add(one.omap_bytes))
            });
            let mut mean = PgSpace::new(pg.into());
            (mean.objects, mean.logical_bytes) = (statistics.objects, statistics.bytes);
            (mean.data_bytes, mean.omap_bytes) = (data.checked_div(count)?, omap.checked_div(count)?);
            Some((mean, acting.count() as u64))
        })
    }

    /// The report for the monitors. In a large cluster it may be some seconds old.
    pub(super) fn paced_space_report(
        &mut self,
        now: Time,
        map: &ClusterMap,
        rates: &BTreeMap<PoolId, IoCounters>,
    ) -> SpaceReport {
        if let Some((_, report)) = self.space_report.as_ref().filter(|(expiry, _)| now < *expiry) {
            return report.clone();
        }
        let report = self.space_report(map, rates);
        let lifetime = Duration::from_secs(report.pgs.len() as u64 / PGS_PER_SECOND);
        self.space_report = (!lifetime.is_zero()).then(|| (now + lifetime, report.clone()));
        report
    }

    fn space_report(&self, map: &ClusterMap, rates: &BTreeMap<PoolId, IoCounters>) -> SpaceReport {
        let mut report = SpaceReport::default();
        for (mut space, count) in self.mean_spaces(map) {
            (space.data_bytes, space.omap_bytes) =
                (space.data_bytes.saturating_mul(count), space.omap_bytes.saturating_mul(count));
            report.pgs.push(space);
        }
        report.damaged_objects.extend(self.space.values().filter_map(|report| report.damaged_objects.first()));
        report
            .damaged_databases
            .extend(self.space.values().filter_map(|report| report.damaged_databases.first().cloned()));
        if map.daemons_support(Release::SIXTH) {
            self.add_activity(map, rates, &mut report);
        }
        report
    }

    fn add_activity(&self, map: &ClusterMap, rates: &BTreeMap<PoolId, IoCounters>, report: &mut SpaceReport) {
        for pool in map.pools.keys() {
            let activity = report.pools.entry(*pool).or_default();
            activity.totals = self.done.get(pool).copied().unwrap_or_default();
            activity.rates = rates.get(pool).copied().unwrap_or_default();
        }
        for (pg, (_, reported)) in self.pgs.iter().filter(|(pg, _)| map.pools.contains_key(&pg.pool)) {
            let (activity, statistics) = (report.pools.entry(pg.pool).or_default(), &reported.what);
            activity.degraded_copies += statistics.degraded_copies;
            activity.misplaced_copies += statistics.misplaced_copies;
            activity.unfound_objects += statistics.unfound_objects;
            let stamps = statistics.scrub.as_ref().map(|scrub| (*pg, scrub.scrub_stamp_ms, scrub.deep_stamp_ms));
            report.scrub_stamps.push(stamps.unwrap_or((*pg, 0, 0)));
        }
        for (osd, own) in &self.space {
            report.omap_bytes.insert(*osd, own.pgs.iter().map(|space| space.omap_bytes).fold(0, u64::saturating_add));
            if map.is_up(*osd) {
                report.blocked_pgs.extend(&own.blocked_pgs);
            }
        }
    }
}
