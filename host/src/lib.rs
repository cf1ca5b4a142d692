//! Manages the daemons of one host as separate processes under one cluster directory: a whole cluster (`ika up`), or
//! this host's part of a larger one (`ika join`). [`hosts`] adds the host agent and the commands of `ika init` clusters.
//!
//! Owns: the directory layout, port selection, starting and stopping processes, finding devices, and replacing disks.
//! Does not know what the daemons do: it runs the same executable that an operator would run by hand.
//!
//! ```text
//! DIR/ika.toml        cluster id, key, monitors, and this host's OSDs; always replaced atomically
//! DIR/mon.a …         one data directory per daemon
//! DIR/run/NAME        process id and start time of each running daemon
//! DIR/log/NAME.log    the daemon's log
//! DIR/removed/        data directories of purged OSDs that may still hold data
//! DIR/lock            held while a command starts, stops or changes daemons
//! ```
//!
//! Invariants
//! 1. Data is destroyed only after the monitors have purged its OSD without `--force`.
//! 2. A process is signalled only if both its id and its start time match the record.
//! 3. Repeating an interrupted command completes it.
//! 4. A daemon that cannot start does not prevent other daemons from starting.

mod added_osds;
mod ceph_conf;
mod devices;
mod disks;
mod erasure;
mod folder;
mod history;
pub mod hosts;
mod join;
mod launch;
mod monitor_commands;
mod osds;
mod ownership;
mod plan;
mod port;
mod preparation;
mod process;
mod ready;
mod redundancy;
mod released;
mod shape;
mod smart;
mod start;
mod started;
mod stop;
mod volumes;

pub use added_osds::{AddedOsd, Medium, WantedOsds};
pub use ceph_conf::write_ceph_conf;
pub use disks::{DiskOptions, DiskOutcome, DiskPlan, DiskRow, DiskState, Replacement, list_disks};
pub use erasure::ErasureCode;
pub use folder::{Folder, Topology};
pub use join::{JoinOptions, JoinPlan};
pub use launch::{Failure, Progress, Report, start_daemon};
pub use preparation::Preparation;
pub use process::RunningProcess;
pub use released::{Daemon, Role};
pub use shape::total_free_bytes;
pub use smart::{Smart, SmartState, read_smart_data};
pub use start::{Launched, MoreOptions, PortChoice, UpOptions, launch, launch_erasure_coded, launch_with};
pub use started::{Started, up};
pub use stop::{StopOrder, daemon_names, down, down_where, kill, running_daemons, stop_daemon};
pub use volumes::{StorageOptions, adopt_disk};
