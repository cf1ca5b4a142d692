//! The manager: collects the OSDs' reports, runs the balancer, executes manager commands, and serves `/metrics`, the REST
//! API and the dashboard.
//!
//! The manager changes the cluster only through monitor commands, and stores its durable state with the monitors. After a
//! failover, OSDs report to the new manager, and only the last minutes of the dashboard's charts are lost.

mod admin;
pub mod api;
mod balancer;
mod board;
mod buckets;
mod collector;
mod commands;
mod digests;
mod history;
mod http;
mod inquiries;
mod metrics;
mod run;
mod settings;
mod shared_state;
pub mod sign_in;
mod slowness;
mod snapshot;
mod standing;
mod tell;
mod top;

pub use buckets::{BucketList, BucketRow, BucketSource};
pub use collector::{Collector, Figures, PoolFigures};
pub use run::{run, run_with};
pub use settings::{DashboardSettings, Extensions, ManagerSettings};
pub use tell::serve_tells;
pub use tls::Certificate;
pub use top::{ObjectPrefix, Owner, Owners};

#[cfg(test)]
mod sample;
