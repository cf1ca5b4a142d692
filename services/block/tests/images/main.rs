//! Block images on a cluster in memory.

#![allow(clippy::unwrap_used, reason = "a failed step of a test fails the test")]

mod catalog;
mod cost_laws;
mod forbidden_pools;
mod formats;
mod gateways;
mod groups;
mod interrupted;
mod io;
mod liveness;
mod lost_pgs;
mod lost_pools;
mod migration;
mod model;
mod options;
mod outages;
mod rig;
mod shared_disks;
mod sharing;
mod tenants;
mod transfer;
mod write_cache;
