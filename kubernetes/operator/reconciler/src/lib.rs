//! The decisions of the Kubernetes operator: [`reconcile`] maps what was [`Observed`] to a [`Plan`] for each resource.
//!
//! The crate performs no I/O and keeps no state between calls. Time and random bytes are part of the observation.
//!
//! Invariants:
//! 1. The operator may be killed after any action. The next observation leads to the remaining actions.
//! 2. An identity (cluster ID, monitor address, OSD UUID) is stored in the record before anything uses it.
//! 3. No action deletes a volume claim or the cluster's Secret. Only `deletionPolicy: Delete` removes stored data.
//! 4. Running OSDs are restarted in one failure domain at a time, and running monitors one at a time.

mod action;
mod buckets;
mod cluster;
mod context;
mod csi;
mod dashboard;
mod disruption;
mod drains;
mod file_systems;
mod job_worker;
mod keys;
mod monitors;
mod object;
mod object_stores;
mod observed;
mod osds;
mod pods;
mod pools;
mod quorum_recovery;
mod reconcile;
mod record;
mod retirement;
mod spec;
mod status;
mod stores;
#[cfg(test)]
mod tests;
mod topology;

pub use action::{Action, Plan, SecretCopy, Step};
pub use object::{CLUSTER_LABEL, Kind, Object};
pub use observed::{LOST_SECONDS, Observed, SETTLE_SECONDS, Storage};
pub use reconcile::{cluster_name, reconcile};
pub use record::{BOOTSTRAP_FILE, CONFIG_FILE, secret_name};
pub use status::{Outcome, changed_status, event};
