//! Runs an NFS server.

use std::{os::unix::net::UnixStream, path::absolute};

use anyhow::{Context, Result, ensure};
use client::{Cluster, Config};
use nfs::{Server, Settings};

use super::{Admin, announce_ready, current_thread, load_config, shutdown_signal, start_log};
use crate::{arguments::nfs::RunNfs, local_cluster::installed_file};

/// Ganesha exits if it cannot register NFS 3 here.
const RPCBIND_SOCKET: &str = "/run/rpcbind.sock";

/// Runs an NFS server.
pub fn execute(options: &RunNfs) -> Result<()> {
    let id = options.id.as_ref().unwrap_or(&options.cluster_id);
    for (what, name) in [("cluster id", &options.cluster_id), ("--id", id)] {
        ensure!(!name.is_empty() && !name.contains('/'), "invalid {what} `{name}`: expected a name without `/`");
    }
    start_log("nfs", id, options.logging.log.as_deref(), options.logging.log_format)?;
    let config = load_config(&Config::find(options.config.as_deref())?)?;
    let has_v3 = !options.no_v3 && UnixStream::connect(RPCBIND_SOCKET).is_ok();
    if !has_v3 && !options.no_v3 {
        tracing::warn!("rpcbind is not running, so only NFS 4 is served");
    }
    let data = options.data.clone().unwrap_or_else(|| config.folder.join(format!("nfs.{id}")));
    let libraries = options.lib_dir.clone().unwrap_or(installed_file("lib")?);
    let server = Server::new(Settings {
        cluster_id: options.cluster_id.clone(),
        data: absolute(data).context("invalid --data")?,
        libraries: absolute(libraries).context("invalid --lib-dir")?,
        port: options.port,
        mount_port: has_v3.then_some(options.mount_port),
    })?;
    let admin = Admin::begin(&config, &format!("nfs.{id}"));
    server.declare_admin_commands(&admin.desk);
    let versions = if has_v3 { "3 and 4" } else { "4" };
    let verb = if options.failover { "stands by for" } else { "serves" };
    let serving = || announce_ready(&format!("nfs.{id} {verb} NFS {versions} on port {}", options.port));
    current_thread()?.block_on(async {
        let mut shutdown = std::pin::pin!(shutdown_signal()?);
        let cluster = tokio::select! {
            cluster = Cluster::connect(&config) => cluster.context("connect to the monitors")?,
            () = &mut shutdown => return Ok(()),
        };
        match options.failover {
            true => server.run_with_failover(&cluster, &config.name.id, serving, shutdown).await,
            false => server.run(&cluster, serving, shutdown).await,
        }
    })
}
