//! The file system library against real daemons in one process, and in a seeded simulation.
#![allow(clippy::unwrap_used, reason = "tests")]

mod change_log;
mod cluster;
mod cost_laws;
mod harness;
mod lost_pgs;
mod posix;
mod reverts;
mod salvage;
mod simulation;
mod volumes;
