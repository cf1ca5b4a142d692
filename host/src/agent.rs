//! Layer 6: the host agent, which supervises the daemons of a host and follows the monitors.

pub(crate) mod backups;
pub(crate) mod certificates;
pub(crate) mod changes;
pub(crate) mod client_daemons;
pub(crate) mod cluster_key;
pub(crate) mod connection;
pub(crate) mod disk_monitors;
pub(crate) mod disk_uses;
pub(crate) mod duties;
pub(crate) mod failover;
pub(crate) mod inventory;
mod isolation;
pub(crate) mod planner;
pub(crate) mod roles;
pub(crate) mod standby;
pub(crate) mod supervisor;
