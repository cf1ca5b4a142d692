//! What the hosts and the monitors share about clusters that start with fewer than three replicas.

use map::ClusterMap;
use serde::{Deserialize, Serialize};
use types::PoolId;

/// The setting with the replica count of new pools.
pub const SIZE_OPTION: &str = "osd_pool_default_size";
/// The default value of [`SIZE_OPTION`].
pub const FULL_SIZE: u32 = 3;

/// The value of [`SIZE_OPTION`], if ika or the operator has set one.
pub fn configured_size(map: &ClusterMap) -> Option<u32> {
    map.configuration.iter().find(|(option, ..)| *option == SIZE_OPTION).and_then(|(.., value)| value.parse().ok())
}

/// The replica count for this many OSDs, if they are too few for [`FULL_SIZE`].
pub fn reduced_size(osds: usize) -> Option<u32> {
    u32::try_from(osds).ok().filter(|osds| (1..FULL_SIZE).contains(osds))
}

/// Whether a further replica costs too much space to be added without a goal of the operator (decision 0830).
pub fn halves_usable_space(had_bytes: u64, remaining_bytes: u64) -> bool {
    remaining_bytes < had_bytes / 2
}

/// The config-key with the value to which ika has lowered `osd_pool_default_size` for managed hosts. Any other
/// configured size is the operator's.
pub const REDUCED_SIZE_KEY: &str = records::REDUCED_POOL_SIZE.pattern;

/// The reply to `protection grow`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "outcome", content = "detail", rename_all = "snake_case")]
#[non_exhaustive]
pub enum Growth {
    /// The pools have one more replica. There is one line for each pool.
    Raised(Vec<String>),
    /// The default size is not the given one.
    Overridden,
    /// There is no OSD for a further replica.
    LacksOsds,
    /// Statistics are missing, or the present replicas are still being written.
    Waiting,
    /// The operator must remove this obstacle.
    Blocked(String),
}

/// The reply to `protection drain`, if the pools lose replicas.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Reduction {
    /// The default size before the drain.
    pub former_size: u32,
    /// The default size after the drain.
    pub size: u32,
    /// The pools that get the new size.
    pub pools: Vec<PoolId>,
}

impl Reduction {
    /// Describes a change of these pools from `former_size` to `size` replicas.
    pub fn new(former_size: u32, size: u32, pools: Vec<PoolId>) -> Self {
        Self { former_size, size, pools }
    }
}
