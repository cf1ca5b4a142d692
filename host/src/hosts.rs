//! Clusters of managed hosts: `ika init`, `ika server`, `ika join`, the host agent, and the commands that manage hosts.
//!
//! Each host runs an agent. The agent keeps the host's daemons running, reports them to the monitors' key-value store,
//! and applies the roles and requests that it finds there. The agent next to the leading monitor also assigns the roles.
//!
//! ```text
//! DIR/client.host.HOST.keyring   the agent's key
//! DIR/etc/NAME/                  one daemon's configuration, keyring and arguments
//! DIR/backups/                   monitor backups
//! DIR/keepalived/                the configuration of the floating address
//! DIR/stopped/NAME               present while the agent must not restart the daemon
//! DIR/leaving-maintenance        present until the monitors know that this host has left maintenance
//! ```
//!
//! Invariants
//! 1. Daemons start from `ika.toml` alone, so a cluster starts without a quorum. Encrypted OSDs wait for one.
//! 2. An agent deletes no data. It moves the directory of a removed monitor aside.
//! 3. Only a monitor's configuration has the cluster key.

mod addresses;
mod agent;
mod agent_connection;
mod backups;
mod certificates;
mod client_daemons;
mod cluster_key;
mod confinement;
mod disk_uses;
mod disruption;
mod floating_address;
mod inventory;
mod keepalived;
mod operations;
mod options;
mod placement;
mod planner;
mod records;
mod server;
mod setup;
mod shrinking;
mod summary;
mod supervisor;
mod systemd;
mod upgrade;

pub use addresses::set_address;
pub use agent::{leave_maintenance_locally, run_agent};
pub use agent_connection::AgentConnection;
pub(crate) use backups::{BACKUPS_DIRECTORY, provide_directory as provide_backups_directory};
pub use confinement::exec_daemon;
pub(crate) use confinement::{daemon_config_path, daemon_user, enroll, host_entity, prepare_daemon};
pub use floating_address::{
    FailoverStatus, FloatingAddress, floating_address, remove_floating_address, set_floating_address,
};
pub use inventory::Device;
pub use operations::{
    drain_and_remove_host, drain_host, enter_maintenance, exit_maintenance, remove_host, undrain_host,
};
pub(crate) use options::options_of;
pub use options::{daemon_options, restart_daemons, set_daemon_options};
pub(crate) use records::Managed;
pub use records::{Assignment, DaemonStatus, Host, HostRole, HostState, HostStatus, Request, list_hosts};
pub(crate) use server::{Listeners, holds_osd, link_directory};
pub use server::{Server, ServerAddresses, ServerOptions};
pub use setup::{HostOptions, SetUp, Supervisor, init, is_managed_join, join};
pub use summary::Summary;
pub use systemd::SYSTEM_DIRECTORY;
pub(crate) use systemd::{start_unit, uses_systemd};
pub use upgrade::{UpgradeStatus, set_upgrade_paused, upgrade, upgrade_directory, upgrade_status};
