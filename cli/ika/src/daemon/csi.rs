//! Runs a process of a CSI driver.

use std::{path::Path, sync::Arc};

use anyhow::Result;
use client::Config;
use csi::{ConfigSource, Controller, Driver, Kind, Mounter, Node, Socket};

use super::{announce_ready, load_config, multi_thread, shutdown_signal, start_log, this_host};
use crate::arguments::csi::{Csi, CsiVerb, Plugin, VolumeKind};

/// Runs a controller, a node service or a mounter.
pub fn execute(arguments: &Csi) -> Result<()> {
    let role = match arguments.verb {
        CsiVerb::Controller { .. } => "controller",
        CsiVerb::Node { .. } => "node",
        CsiVerb::Mounter { .. } => "mounter",
    };
    start_log("csi", role, None, arguments.log_format)?;
    let runtime = multi_thread()?;
    let outcome = runtime.block_on(serve(&arguments.verb));
    // A thread may be waiting for a stalled file system.
    runtime.shutdown_background();
    outcome
}

async fn serve(verb: &CsiVerb) -> Result<()> {
    let shutdown = shutdown_signal()?;
    match verb {
        CsiVerb::Controller { plugin, config } => {
            let controller = Controller::new(driver(plugin)?, config_source(config.as_deref())?);
            controller.serve(listen(plugin, "controller")?, shutdown).await?;
        }
        CsiVerb::Node { plugin, node_id, state_dir } => {
            let node = Node::new(driver(plugin)?, &node_id.clone().map_or_else(this_host, Ok)?, state_dir)?;
            node.serve(listen(plugin, "node")?, shutdown).await?;
        }
        CsiVerb::Mounter { config, state_dir } => {
            let (mounter, socket) = Mounter::open(state_dir, config_source(config.as_deref())?)?;
            announce_ready(&format!("the CSI mounter serves in {}", state_dir.display()));
            mounter.serve(socket, shutdown).await?;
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
fn config_source(named: Option<&Path>) -> Result<ConfigSource> {
    let path = Config::find(named)?;
    load_config(&path)?;
    Ok(Arc::new(move || Config::load(&path)))
}
