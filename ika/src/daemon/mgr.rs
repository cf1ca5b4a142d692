//! Runs a manager.

use std::{net::SocketAddr, sync::Arc};

use anyhow::Result;
use mgr::{Certificate, DashboardSettings, Extensions, ManagerSettings};
use mgr_services::Services;

use super::{announce_ready, begin, crash_directory, current_thread, shutdown_signal, this_host};
use crate::{arguments::mgr::MgrVerb, crash_reports};

/// Runs a manager.
pub fn execute(MgrVerb::Run(run): &MgrVerb) -> Result<()> {
    let daemon = &run.daemon;
    let (config, admin) = begin("mgr", daemon)?;
    let dashboard = run.dashboard_port.map(|port| DashboardSettings {
        port,
        url: run.dashboard_url.clone(),
        buckets: Some(Arc::new(Services)),
    });
    let settings = ManagerSettings {
        config: config.clone(),
        name: daemon.id.clone(),
        listen: daemon.listen,
        dashboard,
        admin: admin.desk.clone(),
    };
    let mut extensions = Extensions::default();
    if let Some(chain) = &run.tls_cert {
        extensions.certificate = Some(Certificate::load(chain, run.tls_key.as_ref().unwrap_or(chain))?);
    }
    extensions.dashboard_listen = run.dashboard_listen;
    extensions.behind_proxy = run.behind_proxy;
    extensions.metrics_only = run.metrics_only;
    extensions.endpoints = mgr_services::endpoints();
    extensions.owners = Some(Arc::new(Services));
    extensions.directory = Some(Arc::new(Services));
    let serving = |address: SocketAddr| announce_ready(&format!("mgr.{} serves on {address}", daemon.id));
    let name = format!("mgr.{}", daemon.id);
    current_thread()?.block_on(async {
        let running = mgr::run_with(settings, extensions, serving, shutdown_signal()?);
        let (alerts, crashes) =
            (mgr_alerts::run(&config, &daemon.id, &this_host()?, &daemon.data), crash_directory(daemon));
        let snapshots = mgr_services::free_pending_snapshots(&config, &daemon.id);
        tokio::select! {
            ended = crash_reports::beside(running, config, &name, &crashes) => ended,
            never = alerts => match never {},
            never = snapshots => match never {},
        }
    })
}
