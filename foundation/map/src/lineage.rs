//! Whether one full map can be a descendant of another, when the increments between them are not at hand.
//!
//! A map records the epochs in which its OSDs and pools last changed, and has counters that only grow. A descendant
//! agrees with its ancestor about everything up to the ancestor's epoch. These checks never refuse a descendant, but
//! only the checksums of the increments can prove descent (decision 0520).

use types::{Epoch, Error, Result};

use crate::ClusterMap;

/// Half of the client ids that `ika mon rebuild` skips.
const CLIENT_IDS_SKIPPED_MIN: u64 = 1 << 31;

impl ClusterMap {
    /// Whether `ika mon rebuild` has replaced the monitors of `earlier`. It gives all monitors new ranks, and skips
    /// client ids.
    pub fn is_rebuilt_since(&self, earlier: &Self) -> bool {
        self.client_next.0.saturating_sub(earlier.client_next.0) >= CLIENT_IDS_SKIPPED_MIN
            && !self.monitors.keys().any(|id| earlier.monitors.contains_key(id))
    }

    /// Checks that an OSD with the map `earlier` would delete only data whose deletion this map records.
    ///
    /// # Errors
    /// `Invalid`, with the pool whose data is at risk.
    pub fn check_keeps_data_of(&self, earlier: &Self) -> Result<()> {
        for (id, before) in &earlier.pools {
            let lacks = |what: &str| Err(Error::invalid(format!("it lacks {what}pool `{}`", before.name)));
            match self.pools.get(id) {
                None if *id < self.pool_next => {}
                None => return lacks(""),
                Some(pool) if pool.created != before.created => return lacks(""),
                Some(pool) if pool.snapshot_sequence < before.snapshot_sequence => return lacks("snapshots of "),
                Some(pool) if pool.pg_num != before.pg_num && pool.changed <= earlier.epoch => {
                    return lacks("a change of pg_num of ");
                }
                Some(_) => {}
            }
        }
        Ok(())
    }

    /// Checks that this map does not contradict the events that `earlier` records.
    ///
    /// # Errors
    /// `Invalid`, with the first contradiction.
    pub fn check_descends_from(&self, earlier: &Self) -> Result<()> {
        self.check_keeps_data_of(earlier)?;
        let contradicts = |stamp: Epoch, before: Option<Epoch>| {
            stamp > Epoch::ZERO && stamp <= earlier.epoch && Some(stamp) != before
        };
        for (id, osd) in &self.osds {
            let before = earlier.osds.get(id);
            let has_not_booted_since = osd.up_from > Epoch::ZERO && osd.up_from <= earlier.epoch;
            if contradicts(osd.up_from, before.map(|before| before.up_from))
                || contradicts(osd.down_at, before.map(|before| before.down_at))
                || (has_not_booted_since && before.is_some_and(|before| osd.up_thru < before.up_thru))
            {
                return Err(Error::invalid(format!("it records another past of osd.{id}")));
            }
        }
        for (id, pool) in &self.pools {
            let before = earlier.pools.get(id);
            if contradicts(pool.created, before.map(|before| before.created))
                || contradicts(pool.changed, before.map(|before| before.changed))
            {
                return Err(Error::invalid(format!("it records another past of pool `{}`", pool.name)));
            }
        }
        if self.epoch < earlier.epoch || self.pool_next < earlier.pool_next || self.client_next < earlier.client_next {
            return Err(Error::invalid(format!("it lacks changes up to epoch {}", earlier.epoch)));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use types::{ClientId, MonId, OsdId, PoolId};

    use crate::{
        Change, ClusterMap, Death, Pool,
        sample::{boot, changed, replicated_pool, with_osds},
    };

    fn set_pool(pool: Pool) -> Change {
        Change::PoolSet(Arc::new(pool))
    }

    fn down(osd: u32) -> Change {
        Change::OsdDown { osd: OsdId(osd), dead: Death::Possible }
    }

    /// Applies each change in an epoch of its own.
    fn after(map: &ClusterMap, changes: Vec<Change>) -> ClusterMap {
        changes.into_iter().fold(map.clone(), |map, change| changed(&map, vec![change]))
    }

    #[test]
    fn a_descendant_may_have_deleted_pools_and_restarted_osds() {
        let earlier = after(&with_osds(3), vec![set_pool(replicated_pool(1, 8)), set_pool(replicated_pool(2, 8))]);
        let changes = vec![Change::PoolRemove(PoolId(2)), set_pool(replicated_pool(1, 16)), down(0), boot(OsdId(0), 2)];
        after(&earlier, changes).check_descends_from(&earlier).unwrap();
    }

    #[test]
    fn a_fork_is_recognized_by_what_it_lacks() {
        let base = after(&with_osds(3), vec![set_pool(replicated_pool(1, 8))]);
        let fork = after(&base, vec![down(2), down(1), set_pool(replicated_pool(2, 8))]);
        let snapshot = Pool { snapshot_sequence: 1, ..replicated_pool(1, 8) };
        for (change, cause) in [
            (set_pool(replicated_pool(2, 8)), "it lacks pool `pool2`"),
            (set_pool(replicated_pool(3, 8)), "it lacks pool `pool3`"),
            (set_pool(snapshot), "it lacks snapshots of pool `pool1`"),
            (set_pool(replicated_pool(1, 16)), "it lacks a change of pg_num of pool `pool1`"),
            (Change::OsdUpThru { osd: OsdId(0), epoch: base.epoch }, "it records another past of osd.0"),
            (down(0), "it records another past of osd.2"),
        ] {
            assert_eq!(fork.check_descends_from(&after(&base, vec![change])).unwrap_err().message, cause);
        }
    }

    #[test]
    fn a_rebuild_replaces_all_monitors_and_skips_client_ids() {
        let earlier = with_osds(1);
        let mut changes = vec![Change::Monitor(MonId(9), earlier.monitors.values().next().cloned())];
        changes.extend(earlier.monitors.keys().map(|id| Change::Monitor(*id, None)));
        let replaced = changed(&earlier, changes);
        assert!(!replaced.is_rebuilt_since(&earlier));
        assert!(changed(&replaced, vec![Change::ClientNext(ClientId(1 << 32))]).is_rebuilt_since(&earlier));
    }
}
