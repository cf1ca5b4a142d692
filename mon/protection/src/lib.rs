//! What a cluster survives now: the loss of which disk, host, rack or room leaves it serving, and which loses nothing.
//!
//! Owns: the one computation behind `status`, `protection`, health, `ok-to-stop`, `durability` and `what-if`
//! (decision 0550). Does not know: how old a report is, or what the operator's goal is.
//!
//! Invariants
//! 1. A copy counts only if a report proves that it is complete. Where a report does not say which copy is incomplete,
//!    the verdict holds for every choice.
//! 2. Daemons that depend on one disk fail together.

mod conversion;
mod copies;
mod growth;
pub mod records;
mod summary;
mod survival;
mod topology;

pub use ::records::hosts::DiskUse;
pub use conversion::{S3_DATA_POOL, Stage};
pub use copies::Copies;
pub use growth::{
    FULL_SIZE, Growth, REDUCED_SIZE_KEY, Reduction, SIZE_OPTION, configured_size, halves_usable_space, reduced_size,
};
pub use summary::{Goal, Summary, describe, describe_briefly};
pub use survival::{Finding, PoolSurvival, Survival, Tally, Verdict, assess};
pub use topology::{Disk, Level, Place, Service, Topology, disk_names};
