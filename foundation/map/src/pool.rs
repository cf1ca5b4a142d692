//! Pools: how many copies, by which rule, in how many placement groups.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use types::{LogVersion, PgId, PoolId, SnapshotRanges};

/// How a pool keeps its objects safe.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PoolKind {
    /// Whole copies.
    Replicated,
    /// Data and parity shards.
    Erasure {
        /// Data shards.
        data_shards: u32,
        /// Parity shards.
        parity_shards: u32,
    },
}

/// Yes-or-no properties of a pool, as a set of bits; the numbers are persistent.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct PoolFlags(pub u64);

types::flag_operations!(PoolFlags);

impl PoolFlags {
    /// The pool id is mixed into the placement seed, so that pools do not overlap PG by PG. Ceph's bit.
    pub const HASHPSPOOL: Self = Self(1);
    /// The pool has reached its quota: writes wait, or get `Full` if they ask for that; removals work.
    pub const FULL_QUOTA: Self = Self(1 << 10);
    /// Clients make snapshots and say with each write which ones it preserves. Ceph's bit.
    pub const SELF_MANAGED_SNAPSHOTS: Self = Self(1 << 13);
    /// Snapshots have names and are of the whole pool; each write preserves them all. Ceph's bit.
    pub const POOL_SNAPSHOTS: Self = Self(1 << 14);
    /// The pool must not be removed.
    pub const NO_DELETE: Self = Self(1 << 4);
    /// Neither an operator nor the autoscaler changes the number of PGs. Ceph's bit.
    pub const NO_PG_CHANGE: Self = Self(1 << 5);
    /// Neither an operator nor the protection goal changes `size` or `min_size`. Ceph's bit.
    pub const NO_SIZE_CHANGE: Self = Self(1 << 6);
}

/// What an operator may set on a pool, by name; unknown names are refused by the monitors, kept by everyone else.
pub type PoolOptions = BTreeMap<String, String>;

/// A change of the number of placement groups that is under way. It comes in steps, so that never more moves or waits at
/// once than clients can bear (decision 0053).
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Resizing {
    /// How many placement groups an operator wants; `None` when there are so many.
    pub pg_num_target: Option<u32>,
    /// Of how many placement is to tell apart; `None` when it does.
    pub pgp_num_target: Option<u32>,
    /// Whether the last placement group and the one that it once split off from take no writes, to be merged.
    pub is_merging: bool,
    /// What the last merge of the pool found. Members whose copies are not exactly that fill them anew.
    pub last_merge: Option<Merge>,
}

impl Resizing {
    /// Whether there is anything left to do.
    pub fn is_under_way(&self) -> bool {
        self.pg_num_target.is_some() || self.pgp_num_target.is_some() || self.is_merging
    }
}

/// Two placement groups that became one, when they had come to rest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Merge {
    /// The newest log entry of the group that is no more.
    pub source: LogVersion,
    /// The newest log entry of the group that took it in.
    pub target: LogVersion,
}

/// A pool.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pool {
    /// Its number, never reused.
    pub id: PoolId,
    /// Its name, unique.
    pub name: String,
    /// How it keeps objects safe.
    pub kind: PoolKind,
    /// Copies, or shards.
    pub size: u32,
    /// Copies that must be there for writes to be taken.
    pub min_size: u32,
    /// CRUSH rule id.
    pub crush_rule: u32,
    /// Which string hash places names: 2 is rjenkins, 1 is linux. Ceph's numbers.
    pub object_hash: u32,
    /// Placement groups.
    pub pg_num: u32,
    /// Placement groups that placement tells apart; at most `pg_num`.
    pub pgp_num: u32,
    /// Where the two numbers are going.
    pub resizing: Resizing,
    /// Yes-or-no properties.
    pub flags: PoolFlags,
    /// Most bytes of user data; zero is no quota.
    pub quota_bytes: u64,
    /// Most objects; zero is no quota.
    pub quota_objects: u64,
    /// Application tags with their key-value pairs: `rbd`, `rgw`, `cephfs` or any other word.
    pub applications: BTreeMap<String, BTreeMap<String, String>>,
    /// Highest snapshot id given.
    pub snapshot_sequence: u64,
    /// Named pool snapshots by id.
    pub snapshots: BTreeMap<u64, String>,
    /// Recently removed snapshots. [`PublishedMap::removed_snapshots`](crate::PublishedMap::removed_snapshots) also has
    /// the archived ones.
    pub removed_snapshots: SnapshotRanges,
    /// Operator's settings.
    pub options: PoolOptions,
    /// Epoch in which the pool was made.
    pub created: types::Epoch,
    /// Epoch in which anything about it last changed.
    pub changed: types::Epoch,
}

impl Pool {
    /// How many placement groups the pool has when a change that is under way is done.
    pub fn pg_num_target(&self) -> u32 {
        self.resizing.pg_num_target.unwrap_or(self.pg_num)
    }

    /// Of how many placement tells apart then.
    pub fn pgp_num_target(&self) -> u32 {
        self.resizing.pgp_num_target.unwrap_or(self.pgp_num)
    }

    /// The pool's last placement group and the one that it once split off from, when they are about to be merged.
    pub fn merging_groups(&self) -> Option<(PgId, PgId)> {
        let source = PgId { pool: self.id, seed: self.pg_num.checked_sub(1).filter(|_| self.resizing.is_merging)? };
        Some((source, source.merged_into(source.seed)))
    }

    /// How many placement groups take writes. Ceph's `pg_num_pending`.
    pub fn pg_num_pending(&self) -> u32 {
        self.pg_num - u32::from(self.resizing.is_merging)
    }
}
