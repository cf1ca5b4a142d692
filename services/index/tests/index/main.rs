//! The index's protocol against the real object class, over objects in memory.

#![allow(clippy::unwrap_used, reason = "a failed step of a test fails the test")]

mod behavior;
mod formats;
mod memory;
mod model;
mod simulation;
