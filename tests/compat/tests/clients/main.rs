//! The gateway and the dashboard as their users see them, on real processes.

mod affected;
mod alerts;
mod applications;
mod backups;
mod block;
mod ceph_keys;
mod damaged_server;
mod dashboard;
mod fs;
mod gateway;
mod guards;
mod hosts;
mod installation;
mod keeping;
mod kill;
mod kubernetes;
mod librados;
mod libraries;
mod librbd;
mod manual;
mod metrics;
mod mirror;
mod monitoring;
mod programs;
mod protection;
mod protocol;
mod python_package;
mod replication;
mod sharing;
mod situations;
mod stored_cluster;
mod stored_erasure;
mod stored_release_3;
mod stored_release_4;
mod stored_server;
mod trace;
mod upgrade;

/// Whether the tests shall do their full counts.
fn is_long() -> bool {
    std::env::var_os("IKA_LONG").is_some()
}
