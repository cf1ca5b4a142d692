//! The library on a cluster in memory: the real machines, sessions and clients of one process.

#![expect(clippy::unwrap_used, reason = "what fails in a test fails it")]

mod deprecated;
mod examples;
mod file;
mod objects;
mod rights;
mod tour;
mod trouble;
