//! Runs an NBD server.

use anyhow::{Context, Result, ensure};
use client::{Cluster, Config};
use nbd::{Listener, Server, ServerOptions, Settings, Tls, TlsFiles};

use super::{Admin, announce_ready, load_config, multi_thread, shutdown_signal, start_log};
use crate::arguments::nbd::NbdVerb;

/// Runs an NBD server.
pub fn execute(NbdVerb::Run(options): &NbdVerb) -> Result<()> {
    ensure!(
        options.listen.to_canonical().is_loopback() || options.tls_client_ca.is_some() || options.allow_unauthenticated,
        "every host that reaches {} could read and write the images; add --tls-client-ca to authenticate clients, or \
         --allow-unauthenticated",
        options.listen
    );
    let tls_files = options.tls_cert.clone().zip(options.tls_key.clone()).map(|(certificate, key)| TlsFiles {
        certificate,
        key,
        client_authorities: options.tls_client_ca.clone(),
    });
    let settings = Settings { read_only: options.read_only, tls: tls_files.as_ref().map(Tls::load).transpose()? };
    let id = options.id.clone().unwrap_or_else(|| std::process::id().to_string());
    start_log("nbd", &id, options.logging.log.as_deref(), options.logging.log_format)?;
    let mut config = load_config(&Config::find(options.config.as_deref())?)?;
    config.name = options.name.clone().unwrap_or(config.name);
    if let Some(keyring) = &options.keyring {
        config.keyring = Some(std::path::absolute(keyring).context("resolve the keyring's path")?);
    }
    let admin = Admin::begin(&config, &format!("nbd.{id}"));
    multi_thread()?.block_on(async {
        let mut shutdown = std::pin::pin!(shutdown_signal()?);
        let listener = match &options.socket {
            Some(path) => Listener::unix(path)?,
            None => Listener::tcp((options.listen, options.port).into())?,
        };
        let uri = listener.uri(settings.tls.is_some());
        let cluster = tokio::select! {
            cluster = Cluster::connect(&config) => cluster.context("connect to the monitors")?,
            () = &mut shutdown => return Ok(()),
        };
        let memory = usize::try_from(super::memory_limit::adopt().bytes() / 16).unwrap_or(usize::MAX);
        let server = Server::with_options(cluster, ServerOptions::new(settings).memory_bytes(memory));
        server.declare_admin_commands(&admin.desk, uri.clone());
        announce_ready(&format!("nbd.{id} serves on {uri}"));
        server.run(listener, shutdown).await;
        Ok(())
    })
}
