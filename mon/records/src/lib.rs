//! Every kind of record in the monitors' key-value store (`config-key`), and the values that describe managed hosts.
//!
//! The monitors enforce the table in `kinds.rs`, and `client::Cluster::record` reads and changes the records
//! (decision 0770).

pub mod cluster_file;
pub mod hosts;
mod kinds;

pub use kinds::*;
