//! Runs an S3 gateway.

use anyhow::{Context, Result};
use client::Cluster;

use super::{Admin, announce_ready, load_config, multi_thread, serve_tells, shutdown_signal, start_log};
use crate::{arguments::s3::S3Verb, port_handover::Claim};

/// Runs an S3 gateway.
pub fn execute(S3Verb::Run(options): &S3Verb) -> Result<()> {
    start_log("s3", &options.id, options.logging.log.as_deref(), options.logging.log_format)?;
    let config = load_config(&options.config)?;
    let mut http = s3::HttpOptions::default();
    if let Some(chain) = &options.tls_cert {
        http.certificate = Some(s3::Certificate::load(chain, options.tls_key.as_ref().unwrap_or(chain))?);
    }
    http.domains.clone_from(&options.domain);
    http.website_domains.clone_from(&options.website_domain);
    http.behind_proxy = options.behind_proxy;
    http.idle_timeout = options.idle_timeout;
    http.connections_max = options.max_connections.into();
    let budget = super::memory_limit::adopt();
    let memory = options.memory.unwrap_or(budget.s3_transfer_bytes().min(http.memory_bytes as u64));
    http.memory_bytes = usize::try_from(memory).context("--memory exceeds the address space")?;
    let cache_bytes = options.cache_size.unwrap_or(budget.s3_cache_bytes());
    http.cache_bytes = usize::try_from(cache_bytes).context("the cache size exceeds the address space")?;
    let scheme = if http.certificate.is_some() { "https" } else { "http" };
    let admin = Admin::begin(&config, &format!("s3.{}", options.id));
    // Other programs may share any other key, so the gateway must neither retire it nor reply in its name.
    if config.name.id == format!("s3.{}", options.id) {
        serve_tells(&config, &config.name.to_string(), admin.desk.clone())?;
    }
    multi_thread()?.block_on(async {
        let shutdown = shutdown_signal()?;
        let wanted = (options.listen, options.port).into();
        let claim = Claim::find(wanted);
        let own = claim.is_none().then(|| s3::listen(wanted)).transpose()?;
        let address = own.as_ref().map_or(Ok(wanted), |own| own.local_addr()).context("get the listening address")?;
        let metrics = match options.metrics_port {
            Some(port) => Some(s3::listen((options.listen, port).into())?),
            None => None,
        };
        let settings = s3::Settings {
            name: format!("s3.{}", options.id),
            endpoint: options.endpoint.clone().unwrap_or_else(|| format!("{scheme}://{address}")),
            region: options.region.clone(),
        };
        tokio::pin!(shutdown);
        let opened = async {
            let cluster = Cluster::connect(&config).await.context("connect to the monitors")?;
            s3::Server::open(cluster, settings).await.context("open the gateway's pools")
        };
        // Without a quorum, this waits indefinitely.
        let server = tokio::select! {
            server = opened => server?.with_options(http),
            () = &mut shutdown => return Ok(()),
        };
        server.declare_answers(&admin.desk);
        let metrics_address = metrics.as_ref().map(tokio::net::TcpListener::local_addr).transpose();
        let metrics_address = metrics_address.context("get the metrics address")?;
        let suffix = metrics_address.map(|address| format!(", its metrics on {address}")).unwrap_or_default();
        let (listener, accepted) = match own {
            Some(listener) => (listener, Vec::new()),
            None => claim.context("the port has no listener")?.take().context("take the port over from the server")?,
        };
        announce_ready(&format!("s3.{} serves on {address}{suffix}", options.id));
        Ok(server.run_with_relayed(listener, accepted, metrics, shutdown).await?)
    })
}
