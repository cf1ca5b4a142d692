//! Block images on a cluster in memory.

#![allow(clippy::unwrap_used, reason = "a failed step of a test fails the test")]

mod catalog;
mod formats;
mod interrupted;
mod io;
mod model;
mod rig;
mod sharing;
