//! The PGs that were recreated empty, and whose loss the operator has not accepted yet (decision 0630).
//!
//! Since release 6, the extension `lost_pgs.1` has one record for each, little-endian:
//!
//! ```text
//! 0      8         12                  16                  24
//! | pool | PG seed | the pool's pg_num | milliseconds, UTC |
//! ```
//!
//! Invariant: a record covers the same objects after any split or merge of PGs.

use types::{Error, ObjectName, PgId, PoolId, stable_modulo};

use crate::{Change, ClusterMap, EXTENSION_VALUE_BYTES_MAX};

const EXTENSION: &str = "lost_pgs.1";
const RECORD_BYTES: usize = 24;
/// Beyond this number of records, each affected pool gets one record that covers all its objects.
const RECORDS_MAX: usize = EXTENSION_VALUE_BYTES_MAX / RECORD_BYTES;

/// A PG whose objects were given up.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub struct LostPg {
    /// The PG's id at the time of the loss.
    pub pg: PgId,
    /// The number of PGs that the pool had then.
    pub pg_num: u32,
    /// When the PG was recreated, in milliseconds of cluster time since 1970.
    pub recreated_ms: u64,
}

impl LostPg {
    fn decode(record: &[u8]) -> Option<Self> {
        let (pool, record) = record.split_first_chunk()?;
        let (seed, record) = record.split_first_chunk()?;
        let (pg_num, time) = record.split_first_chunk()?;
        let pg = PgId { pool: PoolId(u64::from_le_bytes(*pool)), seed: u32::from_le_bytes(*seed) };
        let pg_num = u32::from_le_bytes(*pg_num).clamp(1, 1 << 31);
        Some(Self { pg, pg_num, recreated_ms: u64::from_le_bytes(time.try_into().ok()?) })
    }

    fn encode(self) -> Vec<u8> {
        let Self { pg, pg_num, recreated_ms } = self;
        [&pg.pool.0.to_le_bytes()[..], &pg.seed.to_le_bytes(), &pg_num.to_le_bytes(), &recreated_ms.to_le_bytes()]
            .concat()
    }

    /// The error for an access to a missing object of this PG.
    pub fn error(&self, object: &ObjectName) -> Error {
        Error::damaged(format!(
            "object `{object}` was lost with pg {}; `ika affected` lists what to restore, and \
             `ika affected --forget-lost` accepts the loss",
            self.pg
        ))
    }
}

/// Keeps the newest record of each PG.
fn deduplicate(records: &mut Vec<LostPg>) {
    records.sort_by_key(|lost| (lost.pg, lost.pg_num, std::cmp::Reverse(lost.recreated_ms)));
    records.dedup_by_key(|lost| (lost.pg, lost.pg_num));
}

fn store(mut records: Vec<LostPg>) -> Change {
    deduplicate(&mut records);
    if records.len() > RECORDS_MAX {
        records.iter_mut().for_each(|lost| (lost.pg.seed, lost.pg_num) = (0, 1));
        deduplicate(&mut records);
    }
    let bytes: Vec<u8> = records.into_iter().flat_map(LostPg::encode).collect();
    Change::Extension { name: EXTENSION.to_owned(), value: (!bytes.is_empty()).then(|| bytes.into()) }
}

impl ClusterMap {
    /// The losses in existing pools that the operator has not accepted.
    pub fn lost_pgs(&self) -> impl Iterator<Item = LostPg> {
        let records = self.extensions.get(EXTENSION).into_iter().flat_map(|bytes| bytes.chunks(RECORD_BYTES));
        records.filter_map(LostPg::decode).filter(|lost| self.pools.contains_key(&lost.pg.pool))
    }

    /// The newest unaccepted loss of the PG that holds an object. If there is one, a missing object is not a hole.
    pub fn loss_of(&self, pool: PoolId, object: &ObjectName) -> Option<LostPg> {
        let mut in_pool = self.lost_pgs().filter(|lost| lost.pg.pool == pool).peekable();
        in_pool.peek()?;
        let hash = self.pools.get(&pool)?.object_hash_of(object);
        in_pool.filter(|lost| stable_modulo(hash, lost.pg_num) == lost.pg.seed).max_by_key(|lost| lost.recreated_ms)
    }

    /// The change that records the loss of a PG.
    pub fn record_lost_pg(&self, pg: PgId, recreated_ms: u64) -> Change {
        let new = self.pools.get(&pg.pool).map(|pool| LostPg { pg, pg_num: pool.pg_num, recreated_ms });
        store(self.lost_pgs().chain(new).collect())
    }

    /// The change that drops the selected losses.
    pub fn accept_lost_pgs(&self, is_accepted: impl Fn(&LostPg) -> bool) -> Change {
        store(self.lost_pgs().filter(|lost| !is_accepted(lost)).collect())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::sample::{changed, pg, replicated_pool, with_osds};

    fn with_pool() -> ClusterMap {
        let map = changed(&with_osds(3), vec![Change::Gates { protocol_min: 1, require_osd_release: 6 }]);
        changed(&map, vec![Change::PoolSet(Arc::new(replicated_pool(1, 6)))])
    }

    fn lost_objects(map: &ClusterMap) -> Vec<ObjectName> {
        let names = (0..200).map(|number: u32| ObjectName::new(number.to_string()));
        names.filter(|name| map.loss_of(PoolId(1), name).is_some()).collect()
    }

    #[test]
    fn a_loss_covers_the_same_objects_after_splits_and_merges_until_it_is_accepted() {
        let mut map = with_pool();
        for time in [8, 9] {
            map = changed(&map, vec![map.record_lost_pg(pg("1.5"), time)]);
        }
        let stored = [1, 0, 0, 0, 0, 0, 0, 0, 5, 0, 0, 0, 6, 0, 0, 0, 9, 0, 0, 0, 0, 0, 0, 0];
        assert_eq!(map.extensions["lost_pgs.1"][..], stored);
        let (lost, pool) = (lost_objects(&map), replicated_pool(1, 6));
        assert!(!lost.is_empty() && lost.iter().all(|name| pool.pg_of_hash(pool.object_hash_of(name)) == pg("1.5")));
        for pg_num in [2, 64] {
            let mut resized = map.clone();
            resized.pools.insert(PoolId(1), Arc::new(replicated_pool(1, pg_num)));
            assert_eq!(lost_objects(&resized), lost);
        }
        assert!(changed(&map, vec![map.accept_lost_pgs(|_| true)]).extensions.is_empty());
    }

    #[test]
    fn too_many_losses_become_the_loss_of_the_pool() {
        let lose = |count| {
            let lost = |seed| LostPg { pg: PgId { pool: PoolId(1), seed }, pg_num: 4096, recreated_ms: 1 };
            changed(&with_pool(), vec![store((0..).take(count).map(lost).collect())])
        };
        assert_eq!(lose(RECORDS_MAX).lost_pgs().count(), RECORDS_MAX);
        assert_eq!(lost_objects(&lose(RECORDS_MAX + 1)).len(), 200);
    }
}
