//! The OSD daemon: a thin shell around the machine of `osd/state`.
//!
//! Owns: the thread that runs the machine, sessions, the store's handle, the process's life. Decides nothing: events
//! go in, actions are carried out (ARCHITECTURE.md, "The three walks").
//!
//! A crash loses what is in memory; everything acknowledged is in the store, and `run` starts from there.

mod activity;
mod admin;
mod boot_hold;
mod class_calls;
mod clock;
mod cluster_network;
mod completions;
mod cpu_wait;
mod create;
mod damage;
mod encoding;
mod file_system;
mod monitors;
mod network_stack;
mod peers;
mod ports;
mod postponed;
mod reads;
mod salvage;
mod sessions;
mod settings;
mod shard_memory;
mod space;
mod start;
mod stopped;
mod stored;
mod system_disk;
mod transfer_threads;
mod worker;

pub use create::{StoreLayout, create, create_as, create_growing, create_with_external_journal, is_created};
pub use salvage::{Losses, repair_database};
pub use settings::{CreateSettings, DeviceSettings, FreeSpace, OsdSettings};
pub use start::{draw_nonce, run, run_on_ports, run_over, run_with_credential};
pub use stopped::{ArchiveSubject, ImportRequest, PoolCheck, StoppedOsd, StoppedPg, StorePaths};
pub use system_disk::watch_system_disk;
pub use worker::DeviceFailed;
