//! The state machine on objects in memory: stored formats, costs, repairs, and the timeouts of sessions.
#![allow(clippy::unwrap_used, reason = "tests")]

mod control;
mod costs;
mod deferred;
mod formats;
mod history;
mod holes;
mod locks;
mod repair;
mod requests;
mod sessions;
mod times;
