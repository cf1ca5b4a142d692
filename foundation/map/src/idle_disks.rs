//! The option that stops the periodic writes of an idle server.

use crate::{ClusterMap, ConfigTarget};

/// The name of the option.
pub const IDLE_DISK_SLEEP: &str = "idle_disk_sleep";

impl ClusterMap {
    /// Whether [`IDLE_DISK_SLEEP`] is on.
    pub fn lets_idle_disks_sleep(&self) -> bool {
        self.configuration.get(IDLE_DISK_SLEEP, &ConfigTarget::GLOBAL) == Some("true")
    }
}
