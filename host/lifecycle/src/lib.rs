//! The decisions about upgrades, drains and replacements that managed hosts and the Kubernetes operator share, and the
//! plan of a server's start.
//!
//! The crate does not know how daemons are started or how the cluster is observed. It has no dependencies, because the
//! operator is a cargo workspace of its own.

pub mod retirement;
#[doc(hidden)]
pub mod server;
pub mod stop;
pub mod upgrade;
