//! What the hosts and the monitors share about clusters that start with fewer than three replicas.

use serde::{Deserialize, Serialize};

/// The config-key with the value to which ika has lowered `osd_pool_default_size` for managed hosts. Any other
/// configured size is the operator's.
pub const REDUCED_SIZE_KEY: &str = "host-planner/reduced_pool_size";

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
