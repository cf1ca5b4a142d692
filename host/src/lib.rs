//! Manages the daemons of one host as separate processes under one cluster directory: a whole cluster (`ika up`), or
//! this host's part of a larger one (`ika join`). [`hosts`] adds the host agent and the commands of `ika init` clusters.
//!
//! Owns: the directory layout, port selection, starting and stopping processes, finding devices, and replacing disks.
//! Does not know what the daemons do: it runs the same executable that an operator would run by hand.
//!
//! ```text
//! DIR/ika.toml        cluster id, key, monitors, and this host's OSDs; always replaced atomically
//! DIR/mon.a …         one data directory per daemon
//! DIR/etc/NAME/       one daemon's configuration, keyring and arguments
//! DIR/run/NAME        process id and start time of each running daemon
//! DIR/agent/          the same record for an agent with restarts off
//! DIR/restarting/NAME present from when an upgrade stops the daemon until it runs again
//! DIR/log/NAME.log    the daemon's log
//! DIR/removed/        data directories of purged OSDs that may still hold data
//! DIR/lock            held while a command starts, stops or changes daemons
//! ```
//!
//! The modules are layers, and each imports only those before it: `system`, `directory`, `daemons`, `cluster`,
//! `startup`, `agent`, `commands`. `./dev tidy` checks that.
//!
//! Invariants
//! 1. Data is destroyed only after the monitors have purged its OSD without `--force`.
//! 2. A process is signalled only if both its id and its start time match the record.
//! 3. Repeating an interrupted command completes it.
//! 4. A daemon that cannot start does not prevent other daemons from starting.

mod agent;
mod cluster;
mod commands;
mod daemons;
mod directory;
pub mod hosts;
mod released;
mod startup;
mod system;

pub use agent::{
    backups::preserve_monitor_backup,
    inventory::{read_smart_data, read_smart_data_and_obstacles},
};
pub use commands::{
    disks::{DiskOptions, DiskOutcome, DiskPlan, DiskRow, DiskState, Replacement, list_disks},
    started::{Started, up},
    up::{ErasureCode, MoreOptions, PortChoice, UpOptions, launch, launch_erasure_coded, launch_with},
};
pub use daemons::{
    keys::with_daemon_key,
    launch::{Failure, Launched, Progress, Report, start_daemon},
    preparation::Preparation,
    stop::{StopOrder, daemon_names, down, down_where, kill, running_daemons, stop_daemon},
    volumes::{StorageOptions, adopt_disk},
};
pub use directory::{
    added_osds::{AddedOsd, Medium, WantedOsds},
    ceph_conf::write_ceph_conf,
    folder::{Folder, Topology},
};
pub use released::{Daemon, Role};
pub use startup::join::{JoinOptions, JoinPlan};
pub use system::{
    memory::HostMemory,
    process::RunningProcess,
    smart::{Smart, SmartState},
    space::total_free_bytes,
};
