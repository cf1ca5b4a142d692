//! Layer 7: one module for each command of the operator.

pub(crate) mod addresses;
pub(crate) mod default_roles;
pub(crate) mod disks;
pub(crate) mod entry;
pub(crate) mod operations;
pub(crate) mod options;
mod role_changes;
pub(crate) mod server;
pub(crate) mod setup;
pub(crate) mod started;
pub(crate) mod up;
pub(crate) mod upgrade;
