//! One OSD daemon as a pure machine: everything that the shell around it does not have to decide.
//!
//! Owns: the maps it has seen, its placement groups by id, heartbeats, what it asks of the monitors, places for
//! recovery, when work in the background goes on. Does not know: sockets, disks, threads, clocks. The shell in `osd` and the simulator in
//! `tests/simulator` run the same machine.
//!
//! Invariants
//! 1. Maps are applied in epoch order, and stored before any placement group acts on them.
//! 2. A message whose epoch is newer than the newest map waits; nothing is handled by a map it was not meant for.
//! 3. What waits for the disk leaves only after `Event::Committed` of its ticket.
//! 4. A placement group exists here exactly when the map names this OSD for it, or it still holds a copy.
//! 5. A map of another history is never taken, so nothing is deleted because such a map lacks it.
//!
//! After a crash `Osd::open` rebuilds everything from stored maps and stored placement groups.

mod answered;
mod boot;
mod cluster_network;
mod config;
mod copies;
mod device_time;
mod device_work;
mod distance;
mod event;
mod heartbeat;
mod lineage;
mod map_gate;
mod monitor_requests;
mod osd;
mod pacing;
mod pg_table;
mod placement;
mod reservations;
mod rights;
mod scrub_places;
mod settings;
mod space;
mod starvation;
mod stored;
mod symptoms;
mod verify;

pub use answered::{AnsweredOperation, AnsweredOperations};
pub use boot::heartbeat_padding_bytes;
pub use cluster_network::ClusterProbe;
pub use config::OsdConfig;
pub use device_time::RecoveryGoals;
pub use event::{Action, ConfigChange, Event, Owner, Peer};
pub use lineage::present_map;
pub use osd::Osd;
pub use pacing::PacingLimits;
pub use placement::{Placed, PlacementJob};
pub use stored::{PG_KEY_PREFIX, StoredOsd, full_key as full_map_key, is_step, map_key_range, pg_key};
