//! A pool's removed snapshots: the recent ones in the pool's record, the older ones in a compact archive.
//!
//! Every change of a pool resends its whole record, and clients of the first release limit its size. The monitors
//! therefore prune the record from time to time, moving its ranges into map extensions that rarely change. No removal is
//! forgotten, so pruning needs no agreement from the OSDs (docs/decisions/0172-removed-snapshots-are-archived.md).
//!
//! The archive is split into chunks named `removed_snapshots.1/POOL/FIRST`, where FIRST is the chunk's first snapshot id
//! in 16 hexadecimal digits. Each range is two varints: its distance from the end of the previous range (for the first
//! range of a chunk: from zero), and its length.
//!
//! Invariant: a snapshot is never in both the record and the archive.

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use prost::encoding::{decode_varint, encode_varint};
use types::{Error, PoolId, Result, SnapshotId, SnapshotRange, SnapshotRanges};

use crate::{Change, ClusterMap, EXTENSION_VALUE_BYTES_MAX, Pool};

/// The prefix of all chunk names. The number is the version of the format.
const PREFIX: &str = "removed_snapshots.1/";
/// Chunks of all pools together: 8 MiB, or about four million ranges of dense snapshot ids.
const CHUNKS_MAX: usize = 128;
/// Two varints.
const RANGE_BYTES_MAX: usize = 20;

/// The decoded archives of a map, by pool.
pub(crate) type Archives = BTreeMap<PoolId, SnapshotRanges>;

/// All snapshots that were removed from one pool.
#[derive(Debug, Clone, Copy)]
pub struct RemovedSnapshots<'a> {
    pub(crate) recent: Option<&'a SnapshotRanges>,
    pub(crate) archived: Option<&'a SnapshotRanges>,
}

impl RemovedSnapshots<'_> {
    fn parts(&self) -> impl Iterator<Item = &SnapshotRanges> {
        self.recent.into_iter().chain(self.archived)
    }

    /// Whether the snapshot was removed.
    pub fn contains(&self, snapshot: SnapshotId) -> bool {
        self.parts().any(|part| part.contains(snapshot))
    }

    /// The lowest removed snapshot that is not below this one.
    pub fn at_or_after(&self, snapshot: SnapshotId) -> Option<SnapshotId> {
        self.parts().filter_map(|part| part.at_or_after(snapshot)).map(|range| range.first.max(snapshot)).min()
    }

    /// How many snapshots were removed. Archiving does not change the number.
    pub fn count(&self) -> u64 {
        self.parts().map(SnapshotRanges::count).fold(0, u64::saturating_add)
    }
}

fn pool_prefix(pool: PoolId) -> String {
    format!("{PREFIX}{pool}/")
}

fn chunk_name(pool: PoolId, first: SnapshotId) -> String {
    format!("{}{:016x}", pool_prefix(pool), first.0)
}

fn encode_chunks(pool: PoolId, set: &SnapshotRanges) -> BTreeMap<String, Bytes> {
    let mut chunks = BTreeMap::new();
    let mut ranges = set.iter().peekable();
    while let Some(&SnapshotRange { first, .. }) = ranges.peek() {
        let (mut bytes, mut end) = (Vec::new(), 0);
        while let Some(range) = ranges.next_if(|_| bytes.len() + RANGE_BYTES_MAX <= EXTENSION_VALUE_BYTES_MAX) {
            encode_varint(range.first.0 - end, &mut bytes);
            encode_varint(range.count, &mut bytes);
            end = range.first.0 + range.count;
        }
        chunks.insert(chunk_name(pool, first), bytes.into());
    }
    chunks
}

fn decode_chunks<'a>(pool: PoolId, chunks: impl Iterator<Item = (&'a String, &'a Bytes)>) -> Result<SnapshotRanges> {
    let damaged = || Error::damaged(format!("the archive of removed snapshots of pool {pool} is malformed"));
    let mut ranges = Vec::new();
    for (_, bytes) in chunks {
        let (mut bytes, mut end) = (&bytes[..], 0_u64);
        while !bytes.is_empty() {
            let mut number = || decode_varint(&mut bytes).map_err(|_| damaged());
            let (gap, count) = (number()?, number()?);
            let first = end.checked_add(gap).ok_or_else(damaged)?;
            end = first.checked_add(count).ok_or_else(damaged)?;
            ranges.push(SnapshotRange { first: SnapshotId(first), count });
        }
    }
    SnapshotRanges::from_ranges(ranges).ok_or_else(damaged)
}

impl ClusterMap {
    fn chunks(&self, prefix: String) -> impl Iterator<Item = (&String, &Bytes)> {
        self.extensions.range(prefix.clone()..).take_while(move |(name, _)| name.starts_with(&prefix))
    }

    pub(crate) fn decode_archives(&self) -> Result<Archives> {
        if self.chunks(PREFIX.to_owned()).next().is_none() {
            return Ok(Archives::new());
        }
        self.pools.keys().map(|pool| Ok((*pool, decode_chunks(*pool, self.chunks(pool_prefix(*pool)))?))).collect()
    }

    /// Whether a snapshot was removed. Decodes one chunk; on a hot path use [`PublishedMap::removed_snapshots`].
    ///
    /// [`PublishedMap::removed_snapshots`]: crate::PublishedMap::removed_snapshots
    pub fn is_snapshot_removed(&self, pool: &Pool, snapshot: SnapshotId) -> Result<bool> {
        let chunk = self.extensions.range(pool_prefix(pool.id)..=chunk_name(pool.id, snapshot)).next_back();
        Ok(pool.removed_snapshots.contains(snapshot) || decode_chunks(pool.id, chunk.into_iter())?.contains(snapshot))
    }

    /// The changes that set `pool` with its removed snapshots moved into the archive; `None` if the archive has no room.
    pub fn archive_removed_snapshots(&self, pool: &Pool) -> Result<Option<Vec<Change>>> {
        let old: BTreeMap<&String, &Bytes> = self.chunks(pool_prefix(pool.id)).collect();
        let archived = decode_chunks(pool.id, self.chunks(pool_prefix(pool.id)))?;
        let new = encode_chunks(pool.id, &archived.union(&pool.removed_snapshots));
        if self.chunks(PREFIX.to_owned()).count() - old.len() + new.len() > CHUNKS_MAX {
            return Ok(None);
        }
        let gone = old.keys().filter(|name| !new.contains_key(**name)).map(|name| ((*name).clone(), None));
        let changed = new.iter().filter(|(name, bytes)| old.get(name) != Some(bytes));
        let changed = changed.map(|(name, bytes)| (name.clone(), Some(bytes.clone())));
        let mut changes: Vec<Change> =
            gone.chain(changed).map(|(name, value)| Change::Extension { name, value }).collect();
        changes.push(Change::PoolSet(Arc::new(Pool { removed_snapshots: SnapshotRanges::default(), ..pool.clone() })));
        Ok(Some(changes))
    }

    /// The changes that delete a pool's archive. They accompany the removal of the pool.
    pub fn drop_snapshot_archive(&self, pool: PoolId) -> Vec<Change> {
        self.chunks(pool_prefix(pool)).map(|(name, _)| Change::Extension { name: name.clone(), value: None }).collect()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use types::SeededRandom;

    use super::*;
    use crate::{PublishedMap, decode_map, encode_map, sample};

    const POOL: PoolId = PoolId(1);

    fn range(first: u64, count: u64) -> SnapshotRange {
        SnapshotRange { first: SnapshotId(first), count }
    }

    #[test]
    fn the_bytes_of_a_chunk_never_change() {
        let set = SnapshotRanges::from_ranges(vec![range(3, 2), range(305, 1)]).unwrap();
        let name = "removed_snapshots.1/1/0000000000000003".to_owned();
        let stored = BTreeMap::from([(name, Bytes::from_static(b"\x03\x02\xac\x02\x01"))]);
        assert_eq!(encode_chunks(POOL, &set), stored);
        assert_eq!(decode_chunks(POOL, stored.iter()), Ok(set));
    }

    #[test]
    fn arbitrary_chunks_decode_or_are_refused() {
        tests_kit::for_each_seed(1..2, |seed| {
            let mut random = SeededRandom::new(seed);
            for _ in 0..20_000 {
                let bytes: Bytes = (0..random.below(40))
                    .map(|_| [0, 1, 0x7f, 0xff, 0xff][usize::try_from(random.below(5)).unwrap()])
                    .collect();
                match decode_chunks(POOL, [(&String::new(), &bytes)].into_iter()) {
                    Ok(set) => assert_eq!(decode_chunks(POOL, encode_chunks(POOL, &set).iter()), Ok(set), "{bytes:?}"),
                    Err(error) => assert_eq!(error.kind, types::ErrorKind::Damaged),
                }
            }
        });
    }

    #[test]
    fn archiving_forgets_no_removal() {
        const IDS: u64 = 200_000;
        tests_kit::for_each_seed(2..3, |seed| {
            let mut random = SeededRandom::new(seed);
            let mut map =
                sample::changed(&sample::full(), vec![Change::Gates { protocol_min: 1, require_osd_release: 2 }]);
            let mut model: BTreeSet<u64> =
                map.pools[&POOL].removed_snapshots.iter().flat_map(|range| range.first.0..=range.last().0).collect();
            // The first round needs several chunks. Later rounds fill gaps, so that ranges merge and chunks disappear.
            for round in 0..3 {
                let mut pool = Pool { snapshot_sequence: IDS, ..Pool::clone(&map.pools[&POOL]) };
                for id in (100..IDS).filter(|id| random.chance(1 + round, 3) && model.insert(*id)) {
                    pool.removed_snapshots.insert(SnapshotId(id));
                }
                map = sample::changed(&map, map.archive_removed_snapshots(&pool).unwrap().expect("there is room"));
                assert!(map.pools[&POOL].removed_snapshots.is_empty());
                assert!(round > 0 || map.extensions.len() > 1);

                let published = PublishedMap::new(decode_map(&encode_map(&map)).unwrap()).unwrap();
                let removed = published.removed_snapshots(POOL);
                assert_eq!(removed.count(), model.len() as u64, "round {round}");
                for id in (0..IDS + 2).step_by(7) {
                    assert_eq!(removed.at_or_after(SnapshotId(id)), model.range(id..).next().copied().map(SnapshotId));
                }
                for id in (0..IDS + 2).step_by(9973) {
                    assert_eq!(removed.contains(SnapshotId(id)), model.contains(&id));
                    assert_eq!(map.is_snapshot_removed(&map.pools[&POOL], SnapshotId(id)), Ok(model.contains(&id)));
                }
            }
            assert_eq!(map.extensions.len(), 1);
            assert!(sample::changed(&map, map.drop_snapshot_archive(POOL)).extensions.is_empty());
        });
    }
}
