//! Runs an S3 gateway.

use anyhow::{Context, Result};
use client::Cluster;

use super::{Admin, announce_ready, load_config, shutdown_signal, start_log};
use crate::arguments::s3::{S3, S3Verb};

/// Runs an S3 gateway.
pub fn execute(arguments: &S3) -> Result<()> {
    let S3Verb::Run(options) = &arguments.verb;
    start_log("s3", &options.id, options.log.as_deref(), options.log_format)?;
    let config = load_config(&options.config)?;
    let admin = Admin::begin(&config, &format!("s3.{}", options.id));
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build().context("start the runtime")?;
    runtime.block_on(async {
        let shutdown = shutdown_signal()?;
        let listener = s3::listen((options.listen, options.port).into())?;
        let address = listener.local_addr().context("get the listening address")?;
        let metrics = match options.metrics_port {
            Some(port) => Some(s3::listen((options.listen, port).into())?),
            None => None,
        };
        let settings = s3::Settings {
            name: format!("s3.{}", options.id),
            endpoint: options.endpoint.clone().unwrap_or_else(|| format!("http://{address}")),
            region: options.region.clone(),
        };
        tokio::pin!(shutdown);
        let opened = async {
            let cluster = Cluster::connect(&config).await.context("connect to the monitors")?;
            s3::Server::open(cluster, settings).await.context("open the gateway's pools")
        };
        // Without a quorum, or with a full cluster, this may take for ever.
        let server = tokio::select! {
            server = opened => server?,
            () = &mut shutdown => return Ok(()),
        };
        server.declare_answers(&admin.desk);
        let metrics_address = metrics.as_ref().map(tokio::net::TcpListener::local_addr).transpose();
        let metrics_address = metrics_address.context("get the metrics address")?;
        let suffix = metrics_address.map(|address| format!(", its metrics on {address}")).unwrap_or_default();
        announce_ready(&format!("s3.{} serves on {address}{suffix}", options.id));
        Ok(server.run(listener, metrics, shutdown).await?)
    })
}
