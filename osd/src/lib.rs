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
mod damage_report;
mod encoding;
mod file_system;
mod home_monitor;
mod last_floors;
mod monitors;
mod network_stack;
mod peers;
mod ports;
mod postponed;
mod reads;
mod released;
mod run_settings;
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
#[expect(deprecated, reason = "existing programs import these names from the crate root")]
pub use released::{run, run_on_ports, run_with_credential, watch_system_disk};
pub use run_settings::RunSettings;
pub use salvage::{Losses, repair_database};
pub use settings::{CreateSettings, DeviceSettings, FreeSpace, OsdSettings};
pub use start::{draw_nonce, run_over};
pub use stopped::{ArchiveSubject, ImportRequest, PoolCheck, StoppedOsd, StoppedPg, StorePaths};
pub use worker::DeviceFailed;
