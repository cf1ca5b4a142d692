//! Clusters of managed hosts: `ika init`, `ika server`, `ika join`, the host agent, and the commands that manage hosts.
//!
//! Each host runs an agent. The agent keeps the host's daemons running, reports them to the monitors' key-value store,
//! and applies the roles and requests that it finds there. The agent next to the leading monitor also assigns the roles.
//! On the hosts of `ika up`, the same agent runs with restarts off, and without roles, reports or a planner.
//!
//! ```text
//! DIR/client.host.HOST.keyring   the agent's key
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

pub use crate::{
    agent::{
        certificates::CertificateLoader,
        changes::Duty,
        connection::AgentConnection,
        duties::{Agent, run_agent},
        roles::leave_maintenance_locally,
    },
    cluster::{
        floating_address::{floating_address, remove_floating_address, set_floating_address},
        records::{
            Assignment, DaemonStatus, Device, FailoverStatus, Host, HostStatus, Request, describe_domain, list_hosts,
        },
        summary::Summary,
    },
    commands::{
        addresses::set_address,
        default_roles::{add_default_role, has_default_roles},
        entry::follow_entry,
        operations::{
            drain_and_remove_host, drain_host, enter_maintenance, exit_maintenance, remove_host, undrain_host,
        },
        options::{daemon_options, restart_daemons, set_daemon_options},
        server::{Server, ServerAddresses, ServerOptions, delete_server, install_server, uninstall_server},
        setup::{HostOptions, SetUp, Supervisor, init, is_managed, is_managed_join, join},
        upgrade::{
            UpgradeStatus, resume_directory_upgrade, set_upgrade_paused, upgrade, upgrade_directory, upgrade_status,
        },
    },
    daemons::{confinement::exec_daemon, systemd::SYSTEM_DIRECTORY},
    directory::{
        folder::when_unlocked,
        mode::{FloatingAddress, HostRole, HostState},
    },
    system::port::KeptPort,
};
