//! Runs a manager.

use std::{net::SocketAddr, sync::Arc};

use anyhow::Result;
use async_trait::async_trait;
use client::Cluster;
use mgr::{BucketRow, BucketSource, DashboardSettings, ManagerSettings};

use super::{announce_ready, begin, crash_directory, current_thread, shutdown_signal};
use crate::{
    arguments::mgr::{Mgr, MgrVerb},
    crash_reports,
};

/// Runs a manager.
pub fn execute(arguments: &Mgr) -> Result<()> {
    let MgrVerb::Run(run) = &arguments.verb;
    let daemon = &run.daemon;
    let (config, admin) = begin("mgr", daemon)?;
    let dashboard = run.dashboard_port.map(|port| DashboardSettings {
        port,
        url: run.dashboard_url.clone(),
        buckets: Some(Arc::new(GatewayBuckets)),
    });
    let settings = ManagerSettings {
        config: config.clone(),
        name: daemon.id.clone(),
        listen: daemon.listen,
        dashboard,
        admin: admin.desk.clone(),
    };
    let serving = |address: SocketAddr| announce_ready(&format!("mgr.{} serves on {address}", daemon.id));
    let name = format!("mgr.{}", daemon.id);
    current_thread()?.block_on(async {
        let running = mgr::run(settings, serving, shutdown_signal()?);
        crash_reports::beside(running, config, &name, &crash_directory(daemon)).await
    })
}

/// Lists buckets for the dashboard. The `mgr` crate may not import `s3`.
#[derive(Debug)]
struct GatewayBuckets;

#[async_trait]
impl BucketSource for GatewayBuckets {
    async fn buckets(&self, cluster: &Cluster, count_max: usize) -> client::Result<Vec<BucketRow>> {
        let Some(s3) = s3::Administration::open_existing(cluster.clone()).await? else { return Ok(Vec::new()) };
        let row = |usage: s3::BucketUsage| BucketRow {
            name: usage.bucket.name,
            owner: usage.bucket.owner,
            objects: usage.objects,
            bytes: usage.bytes,
            created_ms: usage.bucket.created_ms,
        };
        Ok(s3.buckets(count_max).await?.into_iter().map(row).collect())
    }
}
