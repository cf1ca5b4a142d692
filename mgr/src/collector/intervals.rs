//! Where each PG is, and since when. A report from an earlier interval does not say which copies exist now.

use std::collections::{BTreeMap, BTreeSet};

use map::{Placement, PublishedMap};
use types::{Epoch, OsdId, PgId, PoolId};

#[derive(Debug)]
pub(super) struct Interval {
    pub placement: Placement,
    /// The first followed epoch that is in the interval. Zero if the PG has not changed since this manager first saw it.
    pub since: Epoch,
}

/// The settings of a pool whose change begins a new interval for its PGs.
type Shape = [u32; 3];

#[derive(Debug, Default)]
pub(super) struct Intervals {
    /// The epoch and the checksum of the last followed map.
    followed: (Epoch, u32),
    /// No epoch after this one was skipped. A PG may have left its OSDs and returned in skipped epochs.
    pub unbroken_since: Epoch,
    pools: BTreeMap<PoolId, (Shape, Vec<Interval>)>,
}

impl Intervals {
    /// The intervals of a pool's PGs, by seed.
    pub fn of(&self, pool: PoolId) -> &[Interval] {
        self.pools.get(&pool).map_or(&[], |(_, intervals)| intervals)
    }

    /// Returns whether the map begins an interval. `place` is called only for a new map.
    pub fn follow(&mut self, map: &PublishedMap, mut place: impl FnMut(PgId) -> Placement) -> bool {
        let (before, epoch) = (self.followed.0, map.epoch());
        if std::mem::replace(&mut self.followed, (epoch, map.checksum())) == self.followed {
            return false;
        }
        if epoch != before.next() {
            self.unbroken_since = epoch;
        }
        if epoch < before {
            self.pools.clear();
        }
        self.pools.retain(|pool, _| map.pools.contains_key(pool));
        let booted: BTreeSet<OsdId> = map.up_osds().filter(|(_, osd)| osd.up_from > before).map(|(id, _)| id).collect();
        let mut has_begun = false;
        for pool in map.pools.values() {
            let shape = [pool.size, pool.write_min_size(), pool.pg_num];
            let known = self.pools.get_mut(&pool.id);
            let since = if known.is_some() { epoch } else { Epoch::ZERO };
            let Some((_, intervals)) = known.filter(|(known, _)| *known == shape) else {
                let intervals = pool.pgs().map(|pg| Interval { placement: place(pg), since }).collect();
                self.pools.insert(pool.id, (shape, intervals));
                has_begun = true;
                continue;
            };
            for (pg, interval) in pool.pgs().zip(intervals) {
                let (old, new) = (&interval.placement, place(pg));
                if (&old.up, &old.acting, old.acting_primary) != (&new.up, &new.acting, new.acting_primary)
                    || new.up_osds().chain(new.acting_osds()).any(|osd| booted.contains(&osd))
                {
                    (*interval, has_begun) = (Interval { placement: new, since }, true);
                }
            }
        }
        has_begun
    }
}
