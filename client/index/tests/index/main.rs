//! The index's protocol against the real object class, over objects in memory and in a cluster.

#![allow(clippy::unwrap_used, reason = "a failed step of a test fails the test")]

mod behavior;
mod cluster;
mod commits;
mod extended;
mod formats;
mod memory;
mod model;
mod simulation;
