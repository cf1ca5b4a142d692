//! Accepts connections and shuts them down in order.
//!
//! The server has structured replies, block status in whole objects, trim, write zeroes, FUA, multiple connections and
//! TLS. It has no extended headers, cache requests or resizing. If another client breaks its lock, the existing
//! connections fail with `EIO`, and new ones work.

use std::{io, sync::Arc, time::Duration};

use client::Cluster;
use platform::listener::next_connection;
use serde_json::json;
use telemetry::admin::{AdminDesk, Question};
use tokio::{sync::watch, task::JoinSet, time::timeout};

use crate::{
    connection::negotiate,
    exports::Exports,
    listener::{Accepted, Listener},
    memory::SharedBudget,
    metrics::Metrics,
    tls::Tls,
    transmission,
};

/// Connections of an NBD server; further clients wait to be accepted. Each holds at most 32 MiB of requests.
const CONNECTIONS_MAX: usize = 256;
/// Time for a client to select an export.
const NEGOTIATION_TIMEOUT: Duration = Duration::from_secs(60);
/// Time for the requests in flight to finish, and for locks to be released, at shutdown.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(20);

/// What a server offers.
#[derive(Debug, Clone, Default)]
pub struct Settings {
    /// Export every image read-only.
    pub read_only: bool,
    /// Require TLS on every connection.
    pub tls: Option<Tls>,
}

/// All options of a server: what it offers, and its limits.
#[derive(Debug, Clone)]
pub struct ServerOptions {
    settings: Settings,
    memory_bytes: usize,
}

impl ServerOptions {
    /// Only each connection's own limit bounds the memory.
    pub fn new(settings: Settings) -> Self {
        Self { settings, memory_bytes: usize::MAX }
    }

    /// Lets the requests hold at most this much, besides one request of each connection.
    #[must_use]
    pub fn memory_bytes(self, memory_bytes: usize) -> Self {
        Self { memory_bytes, ..self }
    }
}

/// An NBD server for the images that its cluster connection may access.
#[derive(Debug)]
pub struct Server {
    exports: Exports,
    tls: Option<Tls>,
    budget: SharedBudget,
    metrics: Arc<Metrics>,
}

impl Server {
    /// Calls [`Self::with_options`] with the default limits.
    pub fn new(cluster: Cluster, settings: Settings) -> Arc<Self> {
        Self::with_options(cluster, ServerOptions::new(settings))
    }

    /// Creates a server. Images are opened when clients ask for them.
    pub fn with_options(cluster: Cluster, options: ServerOptions) -> Arc<Self> {
        let ServerOptions { settings, memory_bytes } = options;
        Arc::new(Self {
            budget: SharedBudget::new(memory_bytes),
            exports: Exports::new(cluster, settings.read_only),
            tls: settings.tls,
            metrics: Arc::default(),
        })
    }

    /// Registers the commands of the admin socket; `uri` is reported by `status`.
    pub fn declare_admin_commands(self: &Arc<Self>, desk: &AdminDesk, uri: String) {
        let server = Arc::clone(self);
        let help = "Show the server's URI and the images that are open for writing";
        desk.declare(Question { words: "status", also: &[], argument: "", help }, move |_| {
            Ok(json!({ "uri": uri, "writable_images": server.exports.writable_names() }))
        });
        let server = Arc::clone(self);
        let help = "Show the metrics since the start";
        desk.declare(Question { words: "perf dump", also: &["perf"], argument: "", help }, move |_| {
            Ok(json!({ "nbd": server.metrics.registry.figures() }))
        });
    }

    /// Serves until `shutdown` completes, then answers the requests in flight and releases the images' locks.
    pub async fn run(self: Arc<Self>, listener: Listener, shutdown: impl Future<Output = ()>) {
        let stop = watch::Sender::new(());
        let mut connections = JoinSet::new();
        tokio::pin!(shutdown);
        loop {
            self.metrics.connections.set(connections.len() as f64);
            tokio::select! {
                () = &mut shutdown => break,
                Some(ended) = connections.join_next() => {
                    if let Err(error) = ended {
                        tracing::error!(%error, "a connection's task failed");
                    }
                }
                accepted = next_connection(|| listener.accept()), if connections.len() < CONNECTIONS_MAX => {
                    Arc::clone(&self).spawn_connection(&mut connections, accepted, stop.subscribe());
                }
            }
        }
        drop((listener, stop));
        let drained = async {
            while connections.join_next().await.is_some() {}
            self.exports.wait_until_closed().await;
        };
        if timeout(SHUTDOWN_TIMEOUT, drained).await.is_err() {
            tracing::warn!("shutting down with requests in flight; they were not acknowledged, or not flushed");
        }
    }

    /// Not generic, so a connection is compiled with this crate's optimization and not with the caller's.
    fn spawn_connection(self: Arc<Self>, connections: &mut JoinSet<()>, accepted: Accepted, stop: watch::Receiver<()>) {
        connections.spawn(self.serve_logged(accepted, stop));
    }

    async fn serve_logged(self: Arc<Self>, accepted: Accepted, stop: watch::Receiver<()>) {
        use io::ErrorKind::{BrokenPipe, ConnectionReset, NotConnected, UnexpectedEof};
        let peer = accepted.peer.clone();
        match self.serve(accepted, stop).await {
            Ok(()) => {}
            // Clients may close the socket at any time, and many do so without waiting for the last reply.
            Err(error) if matches!(error.kind(), BrokenPipe | ConnectionReset | NotConnected | UnexpectedEof) => {
                tracing::debug!(peer, %error, "the client closed the connection");
            }
            Err(error) => tracing::warn!(peer, %error, "closed the connection"),
        }
    }

    async fn serve(&self, Accepted { stream, probe, peer }: Accepted, mut stop: watch::Receiver<()>) -> io::Result<()> {
        let negotiated = tokio::select! {
            negotiated = timeout(NEGOTIATION_TIMEOUT, negotiate(stream, &self.exports, self.tls.as_ref())) => negotiated,
            _ = stop.changed() => return Ok(()),
        };
        let timed_out = |_| io::Error::other(format!("no export was opened within {NEGOTIATION_TIMEOUT:?}"));
        let Some(connection) = negotiated.map_err(timed_out)?? else { return Ok(()) };
        tracing::info!(peer, image = %connection.export.image.spec(), "a client opened an export");
        transmission::serve(connection, probe, &self.budget, &self.metrics, stop.changed()).await
    }
}
