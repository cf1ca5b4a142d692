//! Tells the owner about the cluster's health by webhook or mail, and pings an outside monitor (decision 0643).
//!
//! Owns: the destinations, and when each gets which message. Does not know: what a health check means.
//!
//! Invariants
//! 1. No output, error or log line has a password, or the path or query of a URL.
//! 2. A restored cluster sends nothing until it is resumed.
//! 3. A delivery needs neither a pool nor a quorum.
//!
//! After a crash between a delivery and its record, the next manager sends that message again.

mod destination;
mod health;
mod local_copy;
mod mail;
mod message;
mod outbox;
mod sender;
mod store;
mod tracker;
mod webhook;

pub use destination::{Destination, Kind};
pub use sender::run;
pub use store::{Alerts, Listed};
