//! From reports to figures: pure, so that tests feed it and read it.
//!
//! Invariants
//! 1. A placement group counts with what its present primary said last; what an earlier primary said is forgotten.
//! 2. A PG is stale if its report is [`REPORT_AGE_MAX`] overdue, or if no OSD has reported for that long.
//! 3. What a pool has done never decreases while this manager collects.
//! 4. A report from an earlier interval of its PG is never clean, and the digest's scope names it (decision 0761).

mod intervals;
mod planning;
mod space;

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    time::Duration,
};

use map::{ClusterMap, Mapping, Placement, PublishedMap};
use types::{Epoch, OsdId, PgId, PoolId, StoreCounts, Time};
use wire::{
    ClusterDigest, CopyProgress, DigestScope, IoCounters, OsdStatistics, PgStateFlags, PgStatistics, SpaceReport,
    StatisticsReport,
};

use self::intervals::Intervals;
use crate::slowness::Slowness;

/// OSDs report every 2 s; five missed reports mean that what they said no longer holds.
pub const REPORT_AGE_MAX: Duration = Duration::from_secs(10);
/// Rates are means over this long: short enough to follow, long enough to span several reports.
const RATE_WINDOW: Duration = Duration::from_secs(6);

#[derive(Debug, Clone)]
struct Reported<T> {
    at: Time,
    what: T,
}

/// What is known of one pool.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PoolFigures {
    /// Objects.
    pub objects: u64,
    /// Bytes of user data, one copy counted.
    pub bytes: u64,
    /// Per second, over the last few seconds.
    pub rates: IoCounters,
    /// Since this manager collects.
    pub done: IoCounters,
    /// The state of each placement group, by seed.
    pub states: Vec<PgStateFlags>,
}

/// What is known of the cluster at one moment.
#[derive(Debug, Clone, Default)]
pub struct Figures {
    /// What the monitors are told.
    pub digest: ClusterDigest,
    /// Every pool of the map.
    pub pools: BTreeMap<PoolId, PoolFigures>,
    /// What the stores did.
    pub stores: BTreeMap<OsdId, StoreCounts>,
    /// The allocated space of the PGs.
    pub space: SpaceReport,
}

impl Figures {
    /// The raw bytes that a pool uses. Until it is measured, that is its logical size, limited to what the OSDs use.
    pub(crate) fn used_bytes(&self, pool: &map::Pool) -> u64 {
        self.space.pool_bytes(pool.id, pool.pg_num).unwrap_or_else(|| {
            let allocated = self.digest.osds.iter().map(|osd| osd.usage.used_bytes + osd.usage.metadata_bytes).sum();
            pool.raw_bytes(self.pools.get(&pool.id).map_or(0, |own| own.bytes)).min(allocated)
        })
    }
}

/// What was reported, and what came of it.
#[derive(Debug, Default)]
pub struct Collector {
    osds: BTreeMap<OsdId, Reported<OsdStatistics>>,
    stores: BTreeMap<OsdId, StoreCounts>,
    pgs: BTreeMap<PgId, (OsdId, Reported<PgStatistics>)>,
    /// What each report of the last [`RATE_WINDOW`] added.
    progress: VecDeque<(Time, BTreeMap<PoolId, IoCounters>)>,
    done: BTreeMap<PoolId, IoCounters>,
    /// What each OSD did as a primary while this manager collects.
    served: BTreeMap<OsdId, IoCounters>,
    /// Since when something is to be copied, and what all had copied until then.
    copying: Option<(Time, u64)>,
    slowness: Slowness,
    space: BTreeMap<OsdId, SpaceReport>,
    /// Groups that did not serve when figures were last made, and were not reported to do so since.
    not_serving: BTreeSet<PgId>,
    intervals: Intervals,
    /// In a large cluster, the last space report and its expiry.
    space_report: Option<(Time, SpaceReport)>,
    /// The last report of any OSD.
    reported_at: Time,
    /// The last report that differed from the one before it.
    changed_at: Time,
}

impl Collector {
    /// Notes a report. Says whether it tells that the last group serves that was waited for.
    pub fn note(&mut self, now: Time, report: StatisticsReport) -> bool {
        let was_waiting = !self.not_serving.is_empty();
        let reporter = report.osd.osd;
        let mut progress: BTreeMap<PoolId, IoCounters> = BTreeMap::new();
        let mut has_changed = now.since(self.reported_at) > REPORT_AGE_MAX
            || self.osds.get(&reporter).is_none_or(|before| before.what != report.osd);
        for pg in report.pgs {
            let known = self.pgs.get(&pg.pg);
            // A former primary may have the new map late, and the present one does not soon repeat its report.
            if known.is_some_and(|(osd, known)| {
                *osd != reporter && known.what.epoch > pg.epoch && now.since(known.at) <= REPORT_AGE_MAX
            }) {
                continue;
            }
            // Counters begin anew with each primary; the first report of one has no "before".
            let before = known.filter(|(osd, _)| *osd == reporter);
            has_changed |= before.is_none_or(|(_, before)| before.what != pg);
            if let Some((_, before)) = before {
                add(progress.entry(pg.pg.pool).or_default(), &difference(&before.what.io, &pg.io));
            }
            if pg.state.contains(PgStateFlags::ACTIVE) {
                self.not_serving.remove(&pg.pg);
            }
            self.pgs.insert(pg.pg, (reporter, Reported { at: now, what: pg }));
        }
        let served = self.served.entry(reporter).or_default();
        for (pool, progress) in &progress {
            add(served, progress);
            add(self.done.entry(*pool).or_default(), progress);
        }
        self.stores.extend(report.store.map(|store| (reporter, store)));
        self.osds.insert(reporter, Reported { at: now, what: report.osd });
        self.reported_at = now;
        if has_changed {
            self.changed_at = now;
        }
        self.progress.push_back((now, progress));
        self.forget_old_progress(now);
        was_waiting && self.not_serving.is_empty()
    }

    /// Whether the figures of a large cluster that were computed at `computed` still hold. Only time can have changed
    /// them, if the map is the same.
    pub(crate) fn is_idle_since(&self, computed: Time, now: Time, map: &ClusterMap) -> bool {
        now.since(computed) < map.idle_scan_interval()
            && computed.since(self.changed_at) > RATE_WINDOW
            && now.since(self.reported_at) <= REPORT_AGE_MAX
    }

    /// Whether a PG's report still holds. An OSD repeats an unchanged report only once in `idle_interval`.
    fn is_fresh(&self, now: Time, report: &Reported<PgStatistics>, idle_interval: Duration) -> bool {
        let age = now.since(report.at);
        age <= REPORT_AGE_MAX
            || (age <= REPORT_AGE_MAX + idle_interval && now.since(self.reported_at) <= REPORT_AGE_MAX)
    }

    /// What is known now, of what the map says there is.
    pub fn figures(&mut self, now: Time, map: &PublishedMap) -> Figures {
        self.scoped_figures(now, map).0
    }

    /// Notes a map, and returns whether it begins a new interval of some PG.
    pub(crate) fn follow(&mut self, mapping: &Mapping) -> bool {
        self.intervals.follow(mapping.map(), |pg| mapping.place(pg))
    }

    /// The figures, and the placement that they describe.
    pub(crate) fn scoped_figures(&mut self, now: Time, map: &PublishedMap) -> (Figures, DigestScope) {
        let mut placer = map.placer();
        self.intervals.follow(map, |pg| placer.place(pg));
        self.forget_what_is_gone(map);
        self.forget_old_progress(now);
        let rates = self.rates();
        let mut digest = ClusterDigest {
            osds: self.osds.values().map(|report| report.what.clone()).collect(),
            ..ClusterDigest::default()
        };
        let mut states: BTreeMap<PgStateFlags, u32> = BTreeMap::new();
        let mut pools: BTreeMap<PoolId, PoolFigures> = BTreeMap::new();
        let (mut left_bytes, mut scope, mut oldest) = (0, DigestScope::default(), map.epoch());
        let mut reports = self.pgs.iter().peekable();
        let (mut not_serving, idle_interval) = (BTreeSet::new(), map.idle_interval());
        for pool in map.pools.values() {
            let figures = pools.entry(pool.id).or_default();
            figures.rates = rates.get(&pool.id).copied().unwrap_or_default();
            figures.done = self.done.get(&pool.id).copied().unwrap_or_default();
            add(&mut digest.rates, &figures.rates);
            for (pg, interval) in pool.pgs().zip(self.intervals.of(pool.id)) {
                let placement = &interval.placement;
                while reports.next_if(|(reported, _)| **reported < pg).is_some() {}
                let unreported;
                let (statistics, state) = match reports.next_if(|(reported, _)| **reported == pg) {
                    None => {
                        unreported = without_report(map, pg, placement);
                        (&unreported, unreported.state)
                    }
                    Some((_, (reporter, report @ Reported { what, .. }))) => {
                        let is_stale =
                            placement.acting_primary != Some(*reporter) || !self.is_fresh(now, report, idle_interval);
                        let is_outdated =
                            what.epoch < interval.since || (what.epoch < map.epoch() && has_moved(what, placement));
                        // Without a primary, no newer report can come, and the last one is all there is to know.
                        scope.outdated_pgs.extend((is_outdated && placement.acting_primary.is_some()).then_some(pg));
                        if is_stale {
                            (what, PgStateFlags::STALE.with(without_service(what.state)))
                        } else if is_outdated {
                            (what, what.state.without(PgStateFlags::CLEAN))
                        } else {
                            oldest = oldest.min(what.epoch);
                            (what, what.state)
                        }
                    }
                };
                *states.entry(state).or_default() += 1;
                figures.states.push(state);
                figures.objects += statistics.objects;
                figures.bytes += statistics.bytes;
                digest.copies += statistics.objects * u64::from(pool.size);
                digest.degraded_copies += statistics.degraded_copies;
                digest.misplaced_copies += statistics.misplaced_copies;
                digest.unfound_objects += statistics.unfound_objects;
                left_bytes += statistics.left_bytes;
                digest.scrub_errors += statistics.scrub.as_ref().map_or(0, |scrub| scrub.errors);
                if !is_serving(state) {
                    not_serving.insert(pg);
                }
                if state != PgStateFlags::ACTIVE.with(PgStateFlags::CLEAN) {
                    digest.pgs_not_clean.push(PgStatistics { state, ..statistics.clone() });
                }
            }
        }
        self.not_serving = not_serving;
        scope.epoch = if oldest < self.intervals.unbroken_since { oldest } else { map.epoch() };
        let fresh = self.osds.values().filter(|report| now.since(report.at) <= REPORT_AGE_MAX);
        digest.slow_osds = self.slowness.look(now, map, &fresh.map(|report| &report.what).collect::<Vec<_>>());
        digest.copying = self.copy_progress(now, left_bytes);
        digest.pg_states = states.into_iter().collect();
        digest.pools = pools.iter().map(|(pool, figures)| (*pool, figures.objects, figures.bytes)).collect();
        (
            Figures { digest, pools, stores: self.stores.clone(), space: self.paced_space_report(now, map, &rates) },
            scope,
        )
    }

    pub(crate) fn served(&self) -> &BTreeMap<OsdId, IoCounters> {
        &self.served
    }

    fn copy_progress(&mut self, now: Time, left_bytes: u64) -> Option<CopyProgress> {
        let copied: u64 = self.done.values().map(|done| done.recovered_bytes).sum();
        if left_bytes == 0 {
            self.copying = None;
            return None;
        }
        let (since, before) = *self.copying.get_or_insert((now, copied));
        let copied_bytes = copied.saturating_sub(before);
        Some(CopyProgress { left_bytes, copied_bytes, seconds: now.since(since).as_secs() })
    }

    fn forget_what_is_gone(&mut self, map: &ClusterMap) {
        self.osds.retain(|osd, _| map.osds.contains_key(osd));
        self.space.retain(|osd, _| map.osds.contains_key(osd));
        self.served.retain(|osd, _| map.osds.contains_key(osd));
        self.stores.retain(|osd, _| map.osds.contains_key(osd));
        // An OSD may have a new PG before this manager has its map, and does not soon repeat the report.
        let exists = |pg: &PgId| map.pools.get(&pg.pool).is_some_and(|pool| pg.seed < pool.pg_num);
        self.pgs.retain(|pg, (_, report)| exists(pg) || report.what.epoch > map.epoch);
        self.done.retain(|pool, _| map.pools.contains_key(pool));
    }

    fn forget_old_progress(&mut self, now: Time) {
        while self.progress.front().is_some_and(|(at, _)| now.since(*at) >= RATE_WINDOW) {
            self.progress.pop_front();
        }
    }

    /// Means over the whole window: each report tells of the time before it, so a shorter divisor would tell too much.
    fn rates(&self) -> BTreeMap<PoolId, IoCounters> {
        let mut rates: BTreeMap<PoolId, IoCounters> = BTreeMap::new();
        for (pool, progress) in self.progress.iter().flat_map(|(_, progress)| progress) {
            add(rates.entry(*pool).or_default(), progress);
        }
        for figure in rates.values_mut().flat_map(figures) {
            *figure /= RATE_WINDOW.as_secs();
        }
        rates
    }
}

/// The row of a PG that no OSD has reported.
fn without_report(map: &PublishedMap, pg: PgId, placement: &Placement) -> PgStatistics {
    let with_holes = |set: &[Option<OsdId>]| set.iter().map(|osd| osd.unwrap_or(map::HOLE)).collect();
    PgStatistics {
        pg,
        state: if map.creating_pgs.contains(&pg) { PgStateFlags::CREATING } else { PgStateFlags::default() },
        epoch: map.epoch(),
        last_update: types::LogVersion::ZERO,
        up: with_holes(&placement.up),
        acting: with_holes(&placement.acting),
        objects: 0,
        bytes: 0,
        degraded_copies: 0,
        misplaced_copies: 0,
        unfound_objects: 0,
        last_epoch_clean: Epoch::ZERO,
        io: IoCounters::default(),
        left_bytes: 0,
        scrub: None,
    }
}

pub(crate) fn is_serving(state: PgStateFlags) -> bool {
    state.contains(PgStateFlags::ACTIVE) && !state.contains(PgStateFlags::STALE)
}

/// A state without the claim that the group serves.
fn without_service(state: PgStateFlags) -> PgStateFlags {
    PgStateFlags(state.0 & !(PgStateFlags::CLEAN.0 | PgStateFlags::STALE.0))
}

fn figures(counters: &mut IoCounters) -> [&mut u64; 6] {
    let IoCounters { read_ops, read_bytes, write_ops, write_bytes, recovered_objects, recovered_bytes } = counters;
    [read_ops, read_bytes, write_ops, write_bytes, recovered_objects, recovered_bytes]
}

fn has_moved(report: &PgStatistics, placement: &Placement) -> bool {
    let differs = |reported: &[OsdId], placed: &[Option<OsdId>]| {
        reported.iter().filter(|osd| **osd != map::HOLE).ne(placed.iter().flatten())
    };
    differs(&report.up, &placement.up) || differs(&report.acting, &placement.acting)
}

fn add(sum: &mut IoCounters, other: &IoCounters) {
    let mut other = *other;
    for (figure, more) in figures(sum).into_iter().zip(figures(&mut other)) {
        *figure = figure.saturating_add(*more);
    }
}

/// What was done between two reports of one primary; all of the later one when it restarted in between.
fn difference(before: &IoCounters, after: &IoCounters) -> IoCounters {
    let (mut before, mut after) = (*before, *after);
    for (figure, less) in figures(&mut after).into_iter().zip(figures(&mut before)) {
        *figure = figure.checked_sub(*less).unwrap_or(*figure);
    }
    after
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sample;

    #[test]
    fn a_restarted_primary_counts_from_its_own_start() {
        let before = IoCounters { write_ops: 100, write_bytes: 4096, ..IoCounters::default() };
        let after = IoCounters { write_ops: 130, write_bytes: 10, ..IoCounters::default() };
        let done = difference(&before, &after);
        assert_eq!((done.write_ops, done.write_bytes), (30, 10));
    }

    #[test]
    fn the_last_group_that_was_waited_for_is_told_apart() {
        let (map, at) = (sample::map(), Time::from_milliseconds(1000));
        let mut collector = Collector::default();
        collector.figures(at, &map);
        let mut first = sample::report(OsdId(0), &map, 0);
        let last = StatisticsReport { pgs: first.pgs.split_off(3), ..first.clone() };
        assert!(!collector.note(at, first));
        assert!(collector.note(at, last.clone()));
        assert!(!collector.note(at, last), "nobody waits for it any more");
    }

    #[test]
    fn a_stale_group_is_not_called_clean() {
        let clean = PgStateFlags::ACTIVE.with(PgStateFlags::CLEAN);
        assert_eq!(without_service(clean), PgStateFlags::ACTIVE);
    }

    #[test]
    fn a_report_about_an_earlier_placement_is_not_clean() {
        let (map, at) = (sample::map(), Time::from_milliseconds(1000));
        let pg = map.pgs().next().unwrap();
        let placed: Vec<OsdId> = map.place(pg).acting_osds().collect();
        for (osds, state) in [(placed.clone(), "active+clean"), (vec![placed[0], OsdId(2)], "active")] {
            let mut report = sample::report(placed[0], &sample::map_with_all_up(), 0);
            (report.pgs[0].up, report.pgs[0].acting) = (osds.clone(), osds);
            let mut collector = Collector::default();
            collector.note(at, report);
            assert_eq!(collector.figures(at, &map).pools[&pg.pool].states[0].to_string(), state);
        }
    }

    #[test]
    fn rates_are_means_over_the_window_and_end_with_the_reports() {
        let map = sample::map();
        let mut collector = Collector::default();
        let at = |seconds: u64| Time::from_milliseconds(1_000_000 + seconds * 1000);
        for round in 0..10 {
            collector.note(at(round * 2), sample::report(OsdId(0), &map, 600 * round));
        }
        let figures = collector.figures(at(18), &map);
        let pool = &figures.pools[&PoolId(1)];
        assert_eq!(pool.rates.write_ops, 300, "600 more with each report, a report every two seconds");
        assert_eq!(figures.digest.rates.write_ops, 300);
        assert_eq!(pool.done.write_ops, 5400);
        assert_eq!(pool.states.len(), 4);
        // The reporter died: nothing is written, whatever was.
        let figures = collector.figures(at(60), &map);
        assert_eq!((figures.digest.rates.write_ops, figures.pools[&PoolId(1)].done.write_ops), (0, 5400));
        assert!(figures.pools[&PoolId(1)].states.iter().all(|state| state.contains(PgStateFlags::STALE)));
    }

    #[test]
    fn copying_is_followed_from_its_begin_to_its_end() {
        let map = sample::map();
        let mut collector = Collector::default();
        let at = |seconds: u64| Time::from_milliseconds(1_000_000 + seconds * 1000);
        let mut progress = |seconds, recovered_bytes, left_bytes| {
            let mut report = sample::report(OsdId(0), &map, 0);
            report.pgs[0].io.recovered_bytes = recovered_bytes;
            report.pgs[0].left_bytes = left_bytes;
            collector.note(at(seconds), report);
            collector.figures(at(seconds), &map).digest.copying
        };
        assert_eq!(progress(0, 500, 0), None);
        let begun = CopyProgress { left_bytes: 9000, copied_bytes: 0, seconds: 0 };
        assert_eq!(progress(2, 500, 9000), Some(begun));
        let half = CopyProgress { left_bytes: 4000, copied_bytes: 5000, seconds: 6 };
        assert_eq!(progress(8, 5500, 4000), Some(half));
        assert_eq!(progress(10, 9500, 0), None);
        assert_eq!(progress(12, 9500, 10).map(|progress| progress.copied_bytes), Some(0));
    }

    #[test]
    fn what_a_pool_has_done_survives_a_change_of_primary() {
        let map = sample::map();
        let mut collector = Collector::default();
        collector.note(Time::from_milliseconds(1000), sample::report(OsdId(0), &map, 100));
        collector.note(Time::from_milliseconds(3000), sample::report(OsdId(0), &map, 150));
        // Another primary, with counters of its own.
        collector.note(Time::from_milliseconds(5000), sample::report(OsdId(1), &map, 10));
        collector.note(Time::from_milliseconds(7000), sample::report(OsdId(1), &map, 30));
        let figures = collector.figures(Time::from_milliseconds(7000), &map);
        assert_eq!(figures.pools[&PoolId(1)].done.write_ops, 70);
    }
}
