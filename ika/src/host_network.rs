//! The network settings of this host: `--listen`, `ika init --cluster-network` and `ika host set-address`.
//!
//! A daemon listens on one IP version, and link-local addresses are not supported. Of the addresses of the host's own
//! name, ika picks one that the host has, and prefers one that is not a loopback address. For `--mon`, it tries all.

use std::{
    net::{IpAddr, SocketAddr, TcpListener},
    path::Path,
    time::Duration,
};

use anyhow::{Context, Result, bail};
use cli::Console;
use client::{Cluster, Config, Options};
use local::{Progress, hosts};
use map::{CLUSTER_NETWORK, Subnets};
use serde_json::json;
use types::Error;

use crate::{arguments::fleet::SetAddress, host_setup::resolve, local_cluster::own_program};

const REPLY_TIMEOUT: Duration = Duration::from_secs(60);

/// Resolves an address to listen on. Of the addresses of a DNS name, it picks the first that belongs to this host.
pub fn resolve_listen(text: &str) -> Result<IpAddr> {
    let addresses: Vec<IpAddr> = resolve(text)?.iter().map(SocketAddr::ip).collect();
    let text = text.trim();
    let is_literal = text.trim_matches(['[', ']']).parse::<IpAddr>().is_ok() || text.parse::<SocketAddr>().is_ok();
    if is_literal || text.split(':').next() == Some("localhost") {
        return Ok(addresses[0]);
    }
    let own: Vec<IpAddr> = addresses.iter().copied().filter(|ip| TcpListener::bind((*ip, 0)).is_ok()).collect();
    match own.iter().min_by_key(|ip| ip.is_loopback()) {
        // Debian maps the hostname to 127.0.1.1.
        Some(ip) if ip.is_loopback() => {
            crate::local_cluster::say(&format!("warning: `{text}` resolves to {ip}, which other hosts cannot reach"));
            Ok(*ip)
        }
        Some(ip) => Ok(*ip),
        None => bail!(Error::invalid(format!("`{text}` resolves to {addresses:?}: expected an address of this host"))),
    }
}

/// Connects to the cluster of a directory that a command has just set up.
pub async fn connect_from(directory: &Path) -> Result<Cluster> {
    let options = Options { timeout: Some(REPLY_TIMEOUT), ..Options::default() };
    Ok(Cluster::connect_with(&Config::load(&directory.join("ika.toml"))?, options).await?)
}

/// Sets `cluster_network` in the cluster of this directory.
pub async fn set_cluster_network(directory: &Path, subnets: &Subnets) -> Result<()> {
    let cluster = connect_from(directory).await?;
    let words = ["config", "set", "global", CLUSTER_NETWORK, &subnets.to_string()];
    cluster.command_line(&words, Vec::new()).await.map(drop).context("set the cluster network")
}

/// Runs `ika host set-address`.
pub async fn set_address(arguments: &SetAddress, data: &Path, console: Console, progress: Progress<'_>) -> Result<()> {
    let listen = arguments.address.as_deref().map(resolve_listen).transpose()?;
    let monitors = arguments.mon.iter().map(|monitor| resolve(monitor)).collect::<Result<Vec<_>>>()?.concat();
    let (address, monitors) = hosts::set_address(data, &own_program()?, listen, &monitors, progress).await?;
    let listed = monitors.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
    let text = format!("This host now uses {address}, and looks for monitors at {listed}. Check `ika health`.");
    Ok(console.show(|| text, || json!({ "address": address, "monitors": monitors }))?)
}
