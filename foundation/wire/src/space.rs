//! Reports of allocated space (decision 0350). They are sent from release 4 on, as the input of a command that older
//! daemons refuse.

use std::collections::BTreeMap;

use types::{OsdId, PgId, PoolId, ShardId, ShardedPgId};

use crate::{CommandId, ControlRequest, IoCounters, encode_space_report};

/// The space of a PG: of one replica or shard in an OSD's report, and of the whole acting set in the manager's.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct PgSpace {
    /// The PG.
    pub pg: PgId,
    /// The shard that an OSD has measured.
    pub shard: ShardId,
    /// Objects, without clones and redundancy.
    pub objects: u64,
    /// The sum of their sizes.
    pub logical_bytes: u64,
    /// Bytes allocated on the data devices, with clones and after compression.
    pub data_bytes: u64,
    /// Bytes of omap keys and values, before the database compresses them.
    pub omap_bytes: u64,
}

impl PgSpace {
    /// An empty replica or shard.
    pub fn new(ShardedPgId { pg, shard }: ShardedPgId) -> Self {
        Self { pg, shard, objects: 0, logical_bytes: 0, data_bytes: 0, omap_bytes: 0 }
    }
}

/// The I/O and the recovery of one pool.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct PoolActivity {
    /// Totals since the manager became active.
    pub totals: IoCounters,
    /// Rates per second.
    pub rates: IoCounters,
    /// Missing replicas or shards of objects.
    pub degraded_copies: u64,
    /// Replicas or shards of objects that must move.
    pub misplaced_copies: u64,
    /// Objects without a known intact copy.
    pub unfound_objects: u64,
}

/// An OSD's report to the active manager, or the manager's to the monitors.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct SpaceReport {
    /// The PGs that have been measured, in ascending order.
    pub pgs: Vec<PgSpace>,
    /// The activity of each pool. The manager sends it from release 6 on.
    pub pools: BTreeMap<PoolId, PoolActivity>,
    /// Each OSD's omap bytes before compression. The manager sends them from release 6 on.
    pub omap_bytes: BTreeMap<OsdId, u64>,
    /// PGs that cannot peer, each with an OSD that it waits for. Sent from release 6 on.
    pub blocked_pgs: Vec<(PgId, OsdId)>,
    /// The times of each PG's last scrub and deep scrub, in milliseconds since 1970, or zero. The manager sends them
    /// from release 6 on.
    pub scrub_stamps: Vec<(PgId, u64, u64)>,
    /// For each OSD that has any, the number of objects in which its device returned damaged blocks.
    pub damaged_objects: Vec<(OsdId, u64)>,
    /// For each OSD whose database has damage that it cannot repair, what is damaged. Sent from release 6 on.
    pub damaged_databases: Vec<(OsdId, String)>,
}

impl SpaceReport {
    /// The prefix of the command that carries a report.
    pub const COMMAND: &'static str = "report-space";

    /// The request that carries this report.
    pub fn to_request(&self) -> ControlRequest {
        CommandId::UNRECORDED.request(Self::COMMAND, &[], encode_space_report(self))
    }

    /// The entry of a replica or shard, if it has been measured.
    pub fn get(&self, id: ShardedPgId) -> Option<&PgSpace> {
        self.pgs.get(self.pgs.binary_search_by_key(&(id.pg, id.shard), |space| (space.pg, space.shard)).ok()?)
    }

    /// A pool's data and omap bytes in the manager's report. A PG that is not measured counts as an average one.
    pub fn pool_bytes(&self, pool: PoolId, pg_num: u32) -> Option<u64> {
        let from = &self.pgs[self.pgs.partition_point(|space| space.pg.pool < pool)..];
        let own = &from[..from.partition_point(|space| space.pg.pool == pool)];
        let sum: u128 = own.iter().map(|space| u128::from(space.data_bytes) + u128::from(space.omap_bytes)).sum();
        u64::try_from((sum * u128::from(pg_num)).checked_div(own.len() as u128)?).ok()
    }
}
