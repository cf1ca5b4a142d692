//! The background work of the S3 gateway: garbage collection, the orphan scan, lifecycle rules, event delivery and
//! replication. It also has the bucket check and the calls to other servers.
//!
//! Owns: when that work runs. Does not know: client requests. All gateways run all workers, so every task tolerates a
//! crash and a second, concurrent run.

#![allow(missing_docs, reason = "internal to the gateway, whose public API is `ika-s3`")]

mod background;
mod check;
mod data_check;
mod delivery;
mod destinations;
mod garbage;
mod lifecycle;
mod orphan_scan;
mod partitioning;
mod queue_worker;
mod relocation;
pub mod replication;
#[cfg(test)]
mod tests;
mod usage;
mod vault;

pub use background::Background;
pub use check::{BucketCheck, DamagedVersion, Repairs, check_bucket};
pub use delivery::Delivery;
pub use destinations::{Destination, Destinations, Purpose};
pub use orphan_scan::Swept;
pub use relocation::{Relocated, begin_upload, follow_storage_class, gather_in_pool};
pub use telemetry::supervisor::{Progress, Status, Statuses, Supervisor, Worker};
pub use vault::Vault;
