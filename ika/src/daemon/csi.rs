//! Runs a process of a CSI driver.

use std::{path::Path, sync::Arc, time::Duration};

use anyhow::{Context, Result};
use client::Config;
use csi::{ConfigSource, Controller, Driver, Kind, Mounter, Node, Socket};

use super::{announce_ready, load_config, multi_thread, shutdown_signal, start_log, this_host};
use crate::arguments::{
    csi::{Csi, CsiVerb, Plugin, VolumeKind},
    daemon::LogFormat,
};

const PROBE_TIMEOUT: Duration = Duration::from_secs(20);

/// Runs a controller, a node service or a mounter.
pub fn execute(arguments: &Csi) -> Result<()> {
    let role = match arguments.verb {
        CsiVerb::Controller { .. } => "controller",
        CsiVerb::Node { .. } => "node",
        CsiVerb::Mounter { .. } => "mounter",
        CsiVerb::Worker { .. } => "worker",
        CsiVerb::Probe { .. } => "probe",
    };
    start_log("csi", role, None, arguments.log_format)?;
    let runtime = multi_thread()?;
    let outcome = runtime.block_on(serve(arguments));
    // A thread may be waiting for a stalled file system.
    runtime.shutdown_background();
    outcome
}

async fn serve(arguments: &Csi) -> Result<()> {
    // A worker ignores these signals, which systemd sends to a whole unit. Its mounter suspends it.
    let shutdown = shutdown_signal()?;
    match &arguments.verb {
        CsiVerb::Worker { config } => csi::serve_file_volume(config_source(Some(config), true)?).await?,
        CsiVerb::Probe { socket } => tokio::time::timeout(PROBE_TIMEOUT, csi::Client::new(socket).probe())
            .await
            .context("wait for the reply")??,
        CsiVerb::Controller { plugin, config, config_may_be_missing } => {
            let controller =
                Controller::new(driver(plugin)?, config_source(config.as_deref(), *config_may_be_missing)?);
            controller.serve(listen(plugin, "controller")?, shutdown).await?;
        }
        CsiVerb::Node { plugin, node_id, no_mount_group, state_dir } => {
            let node = Node::new(driver(plugin)?, &node_id.clone().map_or_else(this_host, Ok)?, state_dir)?;
            let node = if *no_mount_group { node.without_mount_group() } else { node };
            node.serve(listen(plugin, "node")?, shutdown).await?;
        }
        CsiVerb::Mounter { config, config_may_be_missing, state_dir } => {
            let (mounter, socket) =
                Mounter::open(state_dir, config_source(config.as_deref(), *config_may_be_missing)?)?;
            announce_ready(&format!("the CSI mounter serves in {}", state_dir.display()));
            let format = if arguments.log_format == LogFormat::Json { "json" } else { "text" };
            let mut worker = Vec::from(["csi", "worker", "--log-format", format, "--config"].map(Into::into));
            worker.push(Config::find(config.as_deref())?.into_os_string());
            mounter.with_workers(worker).serve(socket, shutdown).await?;
        }
    }
    Ok(())
}

fn driver(plugin: &Plugin) -> Result<Driver> {
    let kind = match plugin.driver {
        VolumeKind::Block => Kind::Block,
        VolumeKind::File => Kind::File,
    };
    Ok(Driver::new(kind, plugin.driver_name.clone())?)
}

fn listen(plugin: &Plugin, service: &str) -> Result<Socket> {
    let socket = Socket::bind(&plugin.endpoint)?;
    announce_ready(&format!("the {service} service of {} serves on {}", driver(plugin)?.name(), plugin.endpoint));
    Ok(socket)
}

/// Reads the file once now, so that a mistake ends the process.
fn config_source(named: Option<&Path>, may_be_missing: bool) -> Result<ConfigSource> {
    let path = Config::find(named)?;
    if !may_be_missing || path.exists() {
        load_config(&path)?;
    }
    Ok(Arc::new(move || Config::load(&path)))
}
