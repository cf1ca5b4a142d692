//! Measures the space of this OSD's PGs in the background, and reports it to the manager (decision 0350).
//! The same rounds drive the background work on the store's metadata.

use std::{collections::BTreeMap, convert::Infallible, net::SocketAddr, sync::Arc, time::Duration};

use osd_state::Osd;
use store::{ObjectStore, SpaceSample};
use telemetry::clock::{boot_clock_now, instant_of};
use types::{Epoch, Error, ErrorKind, OsdId, PgRange, Release, ShardedPgId, Time};
use wire::{PgInfo, PgSpace, SpaceReport};

use crate::{
    admin::Window,
    damage_report::{Damage, DamageReporter},
    monitors::Monitors,
};

const ROUND_INTERVAL: Duration = Duration::from_secs(2);
/// On average, measuring takes one part in this many of the time.
const TIME_SHARE: u32 = 100;
/// Unused time is saved for this long, so that a small OSD is measured at once.
const SAVED_MAX: Duration = Duration::from_secs(300);

/// A replica or shard at one moment. While this stays the same, its data is unlikely to change.
#[derive(Clone, PartialEq)]
struct Replica {
    range: PgRange,
    interval: Epoch,
    info: PgInfo,
    /// A shard holds one part in this many of the PG's bytes.
    data_shards: u32,
    blocked_by: Vec<OsdId>,
}

#[derive(Clone, Copy)]
struct Scan {
    sample: SpaceSample,
    /// The PG's logical size at the time of the scan.
    pg_bytes: u64,
}

struct Measured {
    replica: Replica,
    scan: Option<Scan>,
    /// Passes over all PGs that have found the replica in this state.
    passes: u64,
}

type Replicas = BTreeMap<ShardedPgId, Replica>;

struct Listing {
    manager: SocketAddr,
    replicas: Replicas,
}

#[derive(Default)]
struct Meter {
    measured: BTreeMap<ShardedPgId, Measured>,
    /// The PGs that remain in this pass.
    pass: Vec<ShardedPgId>,
    /// The time spent, multiplied by [`TIME_SHARE`], is paid off at this moment.
    paid_at: Time,
}

impl Meter {
    /// Continues the pass until it ends or its time is used up. Blocks.
    fn advance(&mut self, store: &dyn ObjectStore, replicas: &Replicas) {
        self.measured.retain(|id, known| replicas.get(id).is_some_and(|replica| replica.range == known.replica.range));
        if self.pass.is_empty() {
            self.pass.extend(replicas.keys());
        }
        while self.paid_at < boot_clock_now() + SAVED_MAX
            && let Some(id) = self.pass.pop()
        {
            let Some(replica) = replicas.get(&id) else { continue };
            let known =
                self.measured.entry(id).or_insert_with(|| Measured { replica: replica.clone(), scan: None, passes: 0 });
            if known.replica != *replica {
                (known.replica, known.passes) = (replica.clone(), 0);
            }
            known.passes += 1;
            // The database lags behind the PG info, so an unchanged replica is measured again, ever more rarely.
            if known.passes.is_power_of_two() {
                let begun = boot_clock_now();
                match store.measure(&replica.range.begin(), &replica.range.end()) {
                    Ok(sample) => known.scan = sample.map(|sample| Scan { sample, pg_bytes: replica.info.bytes }),
                    // The OSD is stopping.
                    Err(error) if error.kind == ErrorKind::Closed => return,
                    Err(error) => tracing::warn!(pg = %id, %error, "cannot measure the space of a PG"),
                }
                self.paid_at = self.paid_at.max(begun) + boot_clock_now().since(begun) * TIME_SHARE;
            }
        }
    }

    fn report(&mut self, store: &dyn ObjectStore, replicas: &Replicas, release: Release) -> SpaceReport {
        self.advance(store, replicas);
        let mut report = SpaceReport::default();
        report
            .pgs
            .extend(self.measured.iter().filter_map(|(id, known)| Some(estimate(*id, known.scan?, &replicas[id]))));
        if release >= Release::SIXTH {
            for (id, replica) in replicas {
                report.blocked_pgs.extend(replica.blocked_by.iter().map(|osd| (id.pg, *osd)));
            }
        }
        report
    }
}

/// Scales a partial sample by the PG's exact logical size. That has no sampling error if all objects are dense.
///
/// A large OSD scans a PG rarely, so the result also follows the change of that size since the scan.
fn estimate(id: ShardedPgId, Scan { sample, pg_bytes }: Scan, Replica { info, data_shards, .. }: &Replica) -> PgSpace {
    let extend = |bytes, whole, part| scale(bytes, whole, part).filter(|_| sample.is_partial).unwrap_or(bytes);
    let scanned = extend(sample.data_bytes, pg_bytes, sample.logical_bytes);
    // The change is as sparse as the scanned data, but has none of its padding or snapshots.
    let logical_change = info.bytes.abs_diff(pg_bytes);
    let change = scale(logical_change, scanned, pg_bytes).unwrap_or(0).min(logical_change / u64::from(*data_shards));
    let mut space = PgSpace::new(id);
    (space.objects, space.logical_bytes) = (info.objects, info.bytes);
    space.data_bytes = if info.bytes < pg_bytes { scanned - change } else { scanned.saturating_add(change) };
    space.omap_bytes = extend(sample.omap_bytes, info.objects, sample.objects);
    space
}

fn scale(bytes: u64, whole: u64, part: u64) -> Option<u64> {
    u64::try_from((u128::from(bytes) * u128::from(whole)).checked_div(part.into())?).ok()
}

/// The active manager and the replicas to report; `None` below the upgrade gate.
fn list_replicas(osd: &Osd) -> Option<Listing> {
    let map = osd.map().filter(|map| map.daemons_support(Release::FOURTH))?;
    let replicas = osd.pgs().filter(|pg| !pg.is_being_removed()).filter_map(|pg| {
        let pool = map.pools.get(&pg.id().pool).filter(|pool| pg.id().seed < pool.pg_num)?;
        let range = PgRange::of(pg.sharded_id().stored(), pool.pg_num);
        Some((
            pg.sharded_id(),
            Replica {
                range,
                interval: pg.interval(),
                info: pg.info().clone(),
                data_shards: pool.data_shards(),
                blocked_by: pg.blocked_by().collect(),
            },
        ))
    });
    let manager = map.managers.active.as_ref()?.address;
    Some(Listing { manager, replicas: replicas.collect() })
}

/// The release whose formats the store may write.
fn usable_release(osd: &Osd) -> Release {
    if osd.map().is_some_and(|map| map.daemons_support(Release::SIXTH)) { Release::SIXTH } else { Release::FIRST }
}

/// Reports until the task is aborted.
pub(crate) async fn report_space(whoami: OsdId, store: Arc<dyn ObjectStore>, window: Window, monitors: Monitors) {
    let damage = DamageReporter::default();
    tokio::select! {
        never = run_rounds(whoami, store, window, &monitors, &damage) => match never {},
        never = damage.run(&monitors) => match never {},
    }
}

async fn run_rounds(
    whoami: OsdId,
    store: Arc<dyn ObjectStore>,
    window: Window,
    monitors: &Monitors,
    damage: &DamageReporter,
) -> Infallible {
    let mut meter = Meter::default();
    let mut upkeep = platform::Repeating::new("maintain the database", ROUND_INTERVAL);
    loop {
        tokio::time::sleep_until(instant_of(boot_clock_now().next_beat(ROUND_INTERVAL)).into()).await;
        let Some((listing, release)) = window.inspect(|osd| (list_replicas(osd), usable_release(osd))).await else {
            continue;
        };
        let (store, mut taken) = (Arc::clone(&store), std::mem::take(&mut meter));
        let round = tokio::task::spawn_blocking(move || {
            let maintained = store.maintain(release);
            let report = listing.map(|listing| (listing.manager, taken.report(&*store, &listing.replicas, release)));
            (maintained, Damage::assess(&*store), report, taken)
        });
        let (maintained, found, report);
        (maintained, found, report, meter) = round.await.unwrap_or_else(|error| {
            let error = Error::internal(error.to_string());
            (Err(error.clone()), Err(error), None, Meter::default())
        });
        upkeep.finish(maintained.and(found.map(|found| damage.note(found))));
        if let Some((manager, mut report)) = report {
            damage.add_for_older_monitors(whoami, &mut report);
            monitors.report_space(manager, report);
        }
    }
}

#[cfg(test)]
mod tests {
    use types::{PgId, PoolId};

    use super::*;

    fn estimate_at(scan: Scan, bytes: u64, data_shards: u32) -> PgSpace {
        let pg = PgId { pool: PoolId(1), seed: 0 };
        let info = PgInfo { objects: 30, bytes, ..PgInfo::empty(pg) };
        let replica = Replica { range: PgRange::of(pg, 1), interval: Epoch(1), info, data_shards, blocked_by: vec![] };
        estimate(pg.into(), scan, &replica)
    }

    #[test]
    fn only_a_partial_sample_is_scaled() {
        for (is_partial, expected) in [(false, (100, 7)), (true, (400, 21))] {
            let sample = SpaceSample { objects: 10, logical_bytes: 1000, data_bytes: 100, omap_bytes: 7, is_partial };
            let space = estimate_at(Scan { sample, pg_bytes: 4000 }, 4000, 1);
            assert_eq!((space.data_bytes, space.omap_bytes), expected);
        }
    }

    #[test]
    fn the_space_follows_the_logical_size_between_scans() {
        for (case, data_bytes, data_shards, expected) in [
            ("dense", 1000, 1, [0, 1000, 5000]),
            ("sparse", 100, 1, [0, 100, 500]),
            ("padded, or with snapshots", 9000, 1, [8000, 9000, 13_000]),
            ("a padded shard", 9000, 4, [8750, 9000, 10_000]),
        ] {
            let scan = Scan { sample: SpaceSample { data_bytes, ..SpaceSample::default() }, pg_bytes: 1000 };
            assert_eq!(
                [0, 1000, 5000].map(|bytes| estimate_at(scan, bytes, data_shards).data_bytes),
                expected,
                "{case}"
            );
        }
    }
}
