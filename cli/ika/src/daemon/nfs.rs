//! Runs an NFS server.

use std::{os::unix::net::UnixStream, path::absolute};

use anyhow::{Context, Result, ensure};
use client::{Cluster, Config};
use nfs::{Server, Settings};

use super::{announce_ready, current_thread, load_config, shutdown_signal, start_log};
use crate::{
    arguments::nfs::{Nfs, NfsVerb},
    local_cluster::own_program,
};

/// Ganesha exits if it cannot register NFS 3 here.
const RPCBIND_SOCKET: &str = "/run/rpcbind.sock";

/// Runs an NFS server.
pub fn execute(arguments: &Nfs) -> Result<()> {
    let NfsVerb::Run(options) = &arguments.verb;
    let id = &options.cluster_id;
    ensure!(!id.is_empty() && !id.contains('/'), "invalid cluster id `{id}`: expected a name without `/`");
    start_log("nfs", id, options.log.as_deref(), options.log_format)?;
    let config = load_config(&Config::find(options.config.as_deref())?)?;
    let has_v3 = !options.no_v3 && UnixStream::connect(RPCBIND_SOCKET).is_ok();
    if !has_v3 && !options.no_v3 {
        tracing::warn!("rpcbind is not running, so only NFS 4 is served");
    }
    let data = options.data.clone().unwrap_or_else(|| config.folder.join(format!("nfs.{id}")));
    let libraries = options.lib_dir.clone().unwrap_or(own_program()?.with_file_name("lib"));
    let server = Server::new(Settings {
        cluster_id: id.clone(),
        data: absolute(data).context("invalid --data")?,
        libraries: absolute(libraries).context("invalid --lib-dir")?,
        port: options.port,
        mount_port: has_v3.then_some(options.mount_port),
    })?;
    let versions = if has_v3 { "3 and 4" } else { "4" };
    let serving = || announce_ready(&format!("nfs.{id} serves NFS {versions} on port {}", options.port));
    current_thread()?.block_on(async {
        let mut shutdown = std::pin::pin!(shutdown_signal()?);
        let cluster = tokio::select! {
            cluster = Cluster::connect(&config) => cluster.context("connect to the monitors")?,
            () = &mut shutdown => return Ok(()),
        };
        server.run(&cluster, serving, shutdown).await
    })
}
