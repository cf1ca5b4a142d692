//! The metadata server (MDS) daemon (docs/internals/file-system.md).
//!
//! Owns: beacons, client connections and their authentication, and the I/O of one `mds_state::Server` for each volume
//! that the monitors assign. Does not know: what the metadata means.
//!
//! Invariants
//! 1. A volume's journal is read, with the assignment's epoch barrier, before anything else of the volume.
//! 2. Once the daemon is blocklisted it serves nothing more under that client id.
//! 3. A slow client or a damaged volume never delays the others.

mod admin;
mod cache_budget;
mod connection;
mod daemon;
mod journal;
mod logged_index;
mod salvage;
mod snapshot_indexes;
mod snapshot_records;
mod storage;
#[cfg(test)]
mod tests;
mod volume;

pub use daemon::{MdsSettings, run};
