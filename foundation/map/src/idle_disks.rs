//! The option that stops the periodic writes of an idle server.
//!
//! An idle server still writes its hourly host report, ticket keys, scrubs and schedules. If its agent then stops,
//! `ika host ls` takes an hour to show that. An `ika host ls` from before release 6 also marks a healthy agent as
//! silent. A client gate of 6 implies the option. A current client that stays connected keeps the disks awake for its
//! first minute.
//!
//! A monitor that is down, a connected client from before release 6, and `ika health --probe` of a gateway with TLS
//! keep the disks awake for as long as they last.

use crate::{ClusterMap, ConfigTarget};

/// The name of the option.
pub const IDLE_DISK_SLEEP: &str = "idle_disk_sleep";

impl ClusterMap {
    /// Whether [`IDLE_DISK_SLEEP`] is on.
    pub fn lets_idle_disks_sleep(&self) -> bool {
        self.configuration.get(IDLE_DISK_SLEEP, &ConfigTarget::GLOBAL) == Some("true")
    }
}
