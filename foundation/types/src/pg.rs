//! Placement groups: their names, and which objects belong to one.

use std::{fmt, str::FromStr};

use serde::{Deserialize, Serialize};

use crate::{Cursor, Error, ObjectId, PoolId, Result, ShardId};

/// A placement group: a pool and a number below its `pg_num`. Text form as Ceph's: `3.1f` (number in hexadecimal).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct PgId {
    /// The pool.
    pub pool: PoolId,
    /// The number within the pool, from zero.
    pub seed: u32,
}

impl PgId {
    /// The groups that split off this one when their pool grows from `before` groups to `after`.
    pub fn splits(self, before: u32, after: u32) -> impl Iterator<Item = Self> {
        let is_child = move |seed: &u32| stable_modulo(*seed, before) == self.seed;
        (before..after).filter(is_child).map(move |seed| Self { seed, ..self })
    }
}

impl PgId {
    /// The group that has this one's objects in a pool of so many groups: itself, while there is such a group.
    pub fn merged_into(self, pg_num: u32) -> Self {
        Self { seed: stable_modulo(self.seed, pg_num), ..self }
    }
}

impl fmt::Display for PgId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{:x}", self.pool, self.seed)
    }
}

impl FromStr for PgId {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        let refuse = || Error::invalid(format!("invalid placement group `{text}`: expected POOL.SEED, such as 3.1f"));
        let (pool, seed) = text.split_once('.').ok_or_else(refuse)?;
        let pool = PoolId(pool.parse().map_err(|_| refuse())?);
        let seed = u32::from_str_radix(seed, 16).map_err(|_| refuse())?;
        Ok(Self { pool, seed })
    }
}

impl Serialize for PgId {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> std::result::Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for PgId {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> std::result::Result<Self, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(serde::de::Error::custom)
    }
}

/// The part of a placement group that one OSD stores: a replica, or one shard of an erasure-coded PG. Ceph calls it
/// `spg_t`. Text form: `3.1f` for a replica, `3.1fs2` for shard 2.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct ShardedPgId {
    /// The placement group.
    pub pg: PgId,
    /// The position in the acting set; [`ShardId::WHOLE`] in replicated pools.
    pub shard: ShardId,
}

impl ShardedPgId {
    /// The id under which the store keeps this part's objects and metadata. See [`PoolId::of_shard`].
    pub fn stored(self) -> PgId {
        PgId { pool: self.pg.pool.of_shard(self.shard), ..self.pg }
    }

    /// The same shard of another placement group.
    #[must_use]
    pub fn with_pg(self, pg: PgId) -> Self {
        Self { pg, ..self }
    }
}

impl From<PgId> for ShardedPgId {
    fn from(pg: PgId) -> Self {
        Self { pg, shard: ShardId::WHOLE }
    }
}

impl fmt::Display for ShardedPgId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.shard.position() {
            Some(position) => write!(f, "{}s{position}", self.pg),
            None => self.pg.fmt(f),
        }
    }
}

impl FromStr for ShardedPgId {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        let Some((pg, shard)) = text.split_once('s') else { return text.parse::<PgId>().map(Self::from) };
        match (pg.parse(), shard.parse()) {
            (Ok(pg), Ok(shard @ 0..)) => Ok(Self { pg, shard: ShardId(shard) }),
            _ => Err(Error::invalid(format!(
                "invalid placement group `{text}`: expected POOL.SEED or POOL.SEEDsSHARD, such as 3.1f or 3.1fs2"
            ))),
        }
    }
}

/// Bits of a stored pool id below the shard. Pools are numbered from one upwards, so no pool id needs more.
const POOL_BITS: u32 = 56;

impl PoolId {
    /// The pool id in the store's keys for one shard of this pool. Every shard has a key range of its own, so two shards
    /// of one PG on one OSD never meet in a listing or a removal. [`ShardId::WHOLE`] leaves the id unchanged.
    #[must_use]
    pub fn of_shard(self, shard: ShardId) -> Self {
        Self(self.0 | u64::from(shard.0.cast_unsigned().wrapping_add(1)) << POOL_BITS)
    }

    /// The pool and the shard of a stored pool id: the inverse of [`Self::of_shard`].
    pub fn split_shard(self) -> (Self, ShardId) {
        let shard = self.0.to_be_bytes()[0].wrapping_sub(1).cast_signed();
        (Self(self.0 & ((1 << POOL_BITS) - 1)), ShardId(shard))
    }
}

/// Folds a hash onto `count` buckets so that growing `count` by one splits one bucket and moves nothing else.
///
/// Ceph: `ceph_stable_mod`. `count` must not be zero.
pub fn stable_modulo(hash: u32, count: u32) -> u32 {
    let mask = count.next_power_of_two() - 1;
    let folded = hash & mask;
    if folded < count { folded } else { hash & (mask >> 1) }
}

/// The contiguous range of object order that one PG holds: reversed hashes from `first` to `last`, inclusive.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PgRange {
    /// The pool.
    pub pool: PoolId,
    /// Lowest bit-reversed hash in the PG.
    pub first_reversed_hash: u32,
    /// Highest bit-reversed hash in the PG.
    pub last_reversed_hash: u32,
}

impl PgRange {
    /// The range of `pg` in a pool of `pg_num` placement groups.
    ///
    /// A PG number fixes the low bits of the hash: as many bits as `pg_num` needs, or one fewer when the number
    /// with its top bit set is not below `pg_num`. Reversed, fixed low bits are a fixed prefix: one range.
    pub fn of(pg: PgId, pg_num: u32) -> Self {
        assert!(pg.seed < pg_num, "placement group number is below pg_num");
        let bits_full = pg_num.next_power_of_two().trailing_zeros();
        let half = pg_num.next_power_of_two() >> 1;
        let bits = if bits_full > 0 && pg.seed < half && pg.seed + half >= pg_num { bits_full - 1 } else { bits_full };
        let first = pg.seed.reverse_bits();
        let tail = if bits == 0 { u32::MAX } else { (u32::MAX).checked_shr(bits).unwrap_or(0) };
        Self { pool: pg.pool, first_reversed_hash: first, last_reversed_hash: first | tail }
    }

    /// Whether an object could belong to both.
    pub fn overlaps(&self, other: &Self) -> bool {
        self.pool == other.pool
            && self.first_reversed_hash <= other.last_reversed_hash
            && other.first_reversed_hash <= self.last_reversed_hash
    }

    /// Whether the object belongs to the PG.
    pub fn contains(&self, object: &ObjectId) -> bool {
        object.pool == self.pool && self.contains_hash(object.hash)
    }

    /// Whether objects of the pool with this placement hash belong to the PG.
    pub fn contains_hash(&self, hash: u32) -> bool {
        (self.first_reversed_hash..=self.last_reversed_hash).contains(&hash.reverse_bits())
    }

    /// Where a listing of this PG begins.
    pub fn begin(&self) -> Cursor {
        Cursor::before_hash(self.pool, self.first_reversed_hash)
    }

    /// Where a listing of this PG ends, exclusive.
    pub fn end(&self) -> Cursor {
        match self.last_reversed_hash.checked_add(1) {
            Some(next) => Cursor::before_hash(self.pool, next),
            None => Cursor::after_pool(self.pool),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shard_has_its_own_text_and_stored_pool_and_a_replica_has_neither() {
        for (text, shard, stored) in [("3.1f", -1, 3), ("3.1fs0", 0, 1 << 56 | 3), ("3.1fs19", 19, 20 << 56 | 3)] {
            let id: ShardedPgId = text.parse().expect("a valid id");
            assert_eq!((id.to_string().as_str(), id.shard, id.stored().pool), (text, ShardId(shard), PoolId(stored)));
            assert_eq!(id.stored().pool.split_shard(), (PoolId(3), id.shard));
        }
        for text in ["3.1fs", "3.1fs-1", "3.1fs128", "s1", "3s1"] {
            assert!(text.parse::<ShardedPgId>().is_err(), "{text}");
        }
    }

    #[test]
    fn every_hash_is_in_exactly_the_range_of_its_pg() {
        for pg_num in 1..70u32 {
            for step in 0..4096u32 {
                let hash = step.wrapping_mul(0x9e37_79b1) ^ step;
                let home = stable_modulo(hash, pg_num);
                for seed in 0..pg_num {
                    let range = PgRange::of(PgId { pool: PoolId(1), seed }, pg_num);
                    let inside = (range.first_reversed_hash..=range.last_reversed_hash).contains(&hash.reverse_bits());
                    assert_eq!(inside, seed == home, "hash {hash:#x} pg {seed} of {pg_num}");
                }
            }
        }
    }

    #[test]
    fn a_split_divides_the_range_of_a_group_and_touches_no_other() {
        let pg = |seed| PgId { pool: PoolId(1), seed };
        for before in 1..20u32 {
            for after in before..70 {
                let mut born: Vec<PgId> = Vec::new();
                for parent in (0..before).map(pg) {
                    let children: Vec<PgId> = parent.splits(before, after).collect();
                    let mut parts: Vec<PgRange> =
                        children.iter().chain([&parent]).map(|part| PgRange::of(*part, after)).collect();
                    parts.sort_by_key(|part| part.first_reversed_hash);
                    let whole = PgRange::of(parent, before);
                    assert_eq!(parts[0].first_reversed_hash, whole.first_reversed_hash);
                    assert_eq!(parts[parts.len() - 1].last_reversed_hash, whole.last_reversed_hash);
                    for pair in parts.windows(2) {
                        assert_eq!(pair[0].last_reversed_hash + 1, pair[1].first_reversed_hash);
                    }
                    born.extend(children);
                }
                born.sort();
                assert_eq!(born, (before..after).map(pg).collect::<Vec<_>>());
            }
        }
    }
}
