//! Sessions with the machine: text files, random events, and damaged bytes.
//!
//! Every entry is encoded, decoded and applied on three states, and their bytes are compared after each: the proof that
//! monitors never diverge.

mod arguments;
mod audit_log;
mod autoscale;
mod availability;
mod bytes;
mod cluster_network;
mod former_weights;
mod golden;
mod gray;
mod health;
mod host_roles;
mod join;
mod lineage;
mod managers;
mod ownership;
mod partitions;
mod permission_table;
mod permissions;
mod placement;
mod pool_flags;
mod protection;
mod quorum;
mod random;
mod record_requests;
mod releases;
mod replies;
mod reports;
mod rig;
mod round_trips;
mod shared_devices;
mod snapshots;
mod text;
mod time;

pub(crate) use rig::{founded, monitor_uuid, used};
pub(crate) use text::lost_pg;
