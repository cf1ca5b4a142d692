//! The library on a cluster in memory: the real machines, sessions and clients of one process.

#![expect(clippy::unwrap_used, reason = "what fails in a test fails it")]

mod codes;
mod deprecated;
mod examples;
mod fencing;
mod file;
mod full;
mod objects;
mod outages;
mod rights;
mod stale_monitor;
mod tour;
mod trouble;
