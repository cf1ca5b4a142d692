//! The gateway's HTTP server: accepts connections, limits them, and shuts down in order.
//!
//! At the limit of connections, the gateway closes each connection after its reply, so that further clients get their
//! turn. An idle connection keeps its place until `--idle-timeout`.
//!
//! A name of the gateway that is below one of its domains, such as `storage.localhost`, is taken for a bucket unless it
//! is a domain too. `/-/health` succeeds if the cluster has replied to a heartbeat within 20 s, even if the cluster is
//! full or a PG is unavailable.

use std::{
    convert::Infallible,
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use client::Cluster;
use futures::future::BoxFuture;
use hyper::{Response, body::Incoming, server::conn::http1, service::service_fn};
use hyper_util::{
    rt::{TokioIo, TokioTimer},
    server::graceful::{GracefulShutdown, Watcher},
};
use platform::listener::Acceptor;
use s3_http::socket::Socket;
use s3_store::{
    admission::{MEMORY_BYTES_DEFAULT, MEMORY_BYTES_MIN},
    memory::PRIVATE_BYTES,
    timers::within,
};
use s3s::StdError;
use telemetry::{
    Counter,
    clock::{boot_clock_now, instant_of},
};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::{TcpListener, TcpStream},
    sync::{OwnedSemaphorePermit, oneshot},
    task::JoinSet,
};

use crate::{
    gateway::{Gateway, Settings},
    metrics::Format,
    pipeline::{Connection, Pipeline},
};

pub use tls::Certificate;

/// The client of a connection whose TLS session ends in another process of this host, which relays the plain text.
#[derive(Debug, Clone, Copy)]
#[doc(hidden)]
#[non_exhaustive]
pub struct Relayed {
    pub peer: IpAddr,
    pub is_tls_1_3: bool,
}

impl Relayed {
    pub fn new(peer: IpAddr, is_tls_1_3: bool) -> Self {
        Self { peer, is_tls_1_3 }
    }
}

fn tls_version(is_newest: bool) -> &'static str {
    if is_newest { "1.3" } else { "1.2" }
}

/// Concurrent connections for metrics; more wait to be accepted.
const READERS_MAX: usize = 64;
/// How long a reader of metrics may take to send a request's headers.
const HEAD_TIMEOUT: Duration = Duration::from_secs(60);
/// Headers of one request. 2 KiB of user metadata can take several hundred.
const HEADERS_MAX: usize = 500;
/// Bytes of a request's head that a gateway accepts however little memory it has; with enough memory, it accepts
/// 128 KiB. AWS accepts 8 KiB.
const CONNECTION_BUFFER_BYTES_MIN: usize = 32 << 10;
/// How long running requests may take when the gateway shuts down.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(20);

/// How clients reach a gateway.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct HttpOptions {
    /// With a certificate, the gateway serves HTTPS only.
    pub certificate: Option<Certificate>,
    /// Host names of the gateway besides `localhost` and that of its endpoint. `BUCKET.DOMAIN` addresses a bucket.
    pub domains: Vec<String>,
    /// Host names besides `s3-website.localhost` under which `BUCKET.DOMAIN` is the website of a bucket.
    pub website_domains: Vec<String>,
    /// Whether to trust `X-Forwarded-Host`, `X-Forwarded-For` and `X-Forwarded-Proto`.
    pub behind_proxy: bool,
    /// How long a client may neither send nor receive before it is disconnected.
    pub idle_timeout: Duration,
    /// Open connections; more wait to be accepted.
    pub connections_max: usize,
    /// Bytes of memory for the data of objects that clients download repeatedly. The default is zero, for no cache.
    pub cache_bytes: usize,
    /// Bytes of memory for the data of uploads and downloads; at least [`Self::MEMORY_BYTES_MIN`] are used. Transfers
    /// that do not fit wait, and then get `SlowDown`. The default is 1.5 GiB.
    pub memory_bytes: usize,
}

impl HttpOptions {
    /// The least memory with which a gateway serves every kind of request.
    pub const MEMORY_BYTES_MIN: usize = MEMORY_BYTES_MIN;

    /// The size of the HTTP library's buffers, which a connection keeps even while it is idle or waits for admission.
    fn connection_buffer_bytes(&self) -> usize {
        (self.memory_bytes / 4 / self.connections_max.max(1)).clamp(CONNECTION_BUFFER_BYTES_MIN, PRIVATE_BYTES)
    }
}

impl Default for HttpOptions {
    fn default() -> Self {
        Self {
            certificate: None,
            domains: Vec::new(),
            website_domains: Vec::new(),
            behind_proxy: false,
            idle_timeout: Duration::from_secs(60),
            connections_max: 2048,
            cache_bytes: 0,
            memory_bytes: MEMORY_BYTES_DEFAULT,
        }
    }
}

/// A gateway that is connected to its cluster.
#[derive(Debug, Clone)]
pub struct Server {
    pub(crate) gateway: Arc<Gateway>,
    options: Arc<HttpOptions>,
}

impl Server {
    /// Creates the gateway's pools if they are missing.
    pub async fn open(cluster: Cluster, settings: Settings) -> client::Result<Self> {
        let gateway = Gateway::open(cluster, settings).await?;
        if let Err(error) = gateway.background.partition_if_unused().await {
            tracing::warn!(%error, "the meta pool will be partitioned in the background");
        }
        Ok(Self { gateway, options: Arc::default() })
    }

    /// Replaces the default options.
    #[must_use]
    pub fn with_options(self, options: HttpOptions) -> Self {
        Self { options: Arc::new(options), ..self }
    }

    /// Serves until `shutdown` completes, then finishes the running requests. Serves metrics if given a listener for
    /// them.
    ///
    /// # Errors
    /// `Denied` when another gateway considered this one dead and blocklisted it.
    pub async fn run(
        &self,
        listener: TcpListener,
        metrics: Option<TcpListener>,
        shutdown: impl Future<Output = ()>,
    ) -> client::Result<()> {
        self.run_with_accepted(listener, Vec::new(), metrics, shutdown).await
    }

    /// [`Self::run`], which first serves the connections that another process has accepted, and not read from.
    #[doc(hidden)]
    pub async fn run_with_accepted(
        &self,
        listener: TcpListener,
        accepted: Vec<TcpStream>,
        metrics: Option<TcpListener>,
        shutdown: impl Future<Output = ()>,
    ) -> client::Result<()> {
        let accepted = accepted.into_iter().map(|stream| (stream, None)).collect();
        self.run_with_relayed(listener, accepted, metrics, shutdown).await
    }

    /// [`Self::run_with_accepted`] for connections of which some are relayed.
    #[doc(hidden)]
    pub async fn run_with_relayed(
        &self,
        listener: TcpListener,
        accepted: Vec<(TcpStream, Option<Relayed>)>,
        metrics: Option<TcpListener>,
        shutdown: impl Future<Output = ()>,
    ) -> client::Result<()> {
        // Only these lines are generic, so the caller's crate does not compile the server.
        let (stop, stopped) = oneshot::channel();
        let mut serving = self.serve_until(listener, accepted, metrics, stopped);
        tokio::select! {
            outcome = &mut serving => return outcome,
            () = shutdown => drop(stop),
        }
        serving.await
    }

    fn serve_until(
        &self,
        listener: TcpListener,
        accepted: Vec<(TcpStream, Option<Relayed>)>,
        metrics: Option<TcpListener>,
        mut stopped: oneshot::Receiver<()>,
    ) -> BoxFuture<'_, client::Result<()>> {
        Box::pin(async move {
            let pipeline = Arc::new(Pipeline::new(Arc::clone(&self.gateway), &self.options));
            let graceful = GracefulShutdown::new();
            let acceptor = Acceptor::new(self.options.connections_max);
            // Dropping the set ends its tasks.
            let mut background = JoinSet::new();
            if let Some(listener) = metrics {
                let (gateway, broken) = (Arc::clone(&self.gateway), self.gateway.metrics.broken_connections.clone());
                background.spawn(serve_metrics(
                    listener,
                    Arc::new(move || gateway.metrics.registry.render()),
                    Some(broken),
                ));
            }
            if let Some(certificate) = self.options.certificate.clone() {
                background.spawn(certificate.reload_on_change());
            }
            background.spawn(Arc::clone(&self.gateway).send_traces());
            background.spawn(pipeline.freezes.clone().tick());
            self.gateway.storage.blobs.set_cache_bytes(self.options.cache_bytes);
            self.gateway.storage.admission.set_memory(self.options.memory_bytes);
            self.gateway.storage.indexes.maintain_in_background();
            let (workers, mut running) = (self.gateway.start_workers(), self.gateway.storage.keep_alive());
            let mut accepted = accepted.into_iter();
            loop {
                let accept = || {
                    let (waiting, listener) = (accepted.next(), &listener);
                    async move {
                        match waiting {
                            Some(stream) => Ok(stream),
                            None => listener.accept().await.map(|(stream, _)| (stream, None)),
                        }
                    }
                };
                tokio::select! {
                    _ = &mut stopped => break,
                    error = &mut running => return Err(error),
                    (stream, slot) = acceptor.next(accept) => {
                        tokio::spawn(self.clone().serve(stream, slot, Arc::clone(&pipeline), graceful.watcher()));
                    }
                }
            }
            drop(listener);
            let deadline = instant_of(boot_clock_now() + SHUTDOWN_TIMEOUT).into();
            let finishing = async {
                graceful.shutdown().await;
                workers.shutdown().await;
            };
            // The heartbeat continues meanwhile. It may hold the lock of the record, so it must not be left suspended.
            tokio::select! {
                error = running => return Err(error),
                finished = tokio::time::timeout_at(deadline, finishing) => if finished.is_err() {
                    tracing::warn!("shutting down with unfinished requests");
                },
            }
            tokio::time::timeout_at(deadline, self.gateway.storage.intents.close()).await.unwrap_or_else(|_| {
                tracing::warn!("the gateway's record was not removed in time; another gateway will remove it");
                Ok(())
            })
        })
    }

    async fn serve(
        self,
        (stream, relayed): (TcpStream, Option<Relayed>),
        slot: OwnedSemaphorePermit,
        pipeline: Arc<Pipeline>,
        watcher: Watcher,
    ) {
        self.gateway.note_connection(1);
        let peer = relayed.map(|client| client.peer).or_else(|| stream.peer_addr().ok().map(|address| address.ip()));
        let version = relayed.map(|client| tls_version(client.is_tls_1_3));
        let (slot, accepted) = (Arc::new(slot), boot_clock_now());
        let connection = Connection { slot, unread: Arc::default(), accepted, peer, tls_version: version };
        let timeout = self.options.idle_timeout;
        let socket = Socket::new(stream, timeout, Arc::clone(&connection.unread));
        let outcome = match self.options.certificate.as_ref().filter(|_| relayed.is_none()) {
            None => serve_http(socket, connection, pipeline, watcher, &self.options).await,
            Some(certificate) => match within(timeout, certificate.acceptor().accept(socket)).await {
                Some(Ok(stream)) => {
                    let is_newest = stream.get_ref().1.protocol_version() == Some(rustls::ProtocolVersion::TLSv1_3);
                    let connection = Connection { tls_version: Some(tls_version(is_newest)), ..connection };
                    serve_http(stream, connection, pipeline, watcher, &self.options).await
                }
                Some(Err(error)) => Err(error.into()),
                None => Err("the TLS handshake timed out".into()),
            },
        };
        if let Err(error) = outcome {
            self.gateway.note_broken(&error);
        }
        self.gateway.note_connection(-1);
    }
}

async fn serve_http(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    connection: Connection,
    pipeline: Arc<Pipeline>,
    watcher: Watcher,
    options: &HttpOptions,
) -> Result<(), StdError> {
    let service = service_fn(move |request| {
        let (pipeline, connection) = (Arc::clone(&pipeline), connection.clone());
        Box::pin(async move { Ok::<_, Infallible>(pipeline.serve(request, connection).await) })
    });
    let mut builder = http1::Builder::new();
    builder.timer(TokioTimer::new()).header_read_timeout(options.idle_timeout);
    builder.max_buf_size(options.connection_buffer_bytes()).max_headers(HEADERS_MAX);
    Ok(watcher.watch(builder.serve_connection(TokioIo::new(stream), service)).await?)
}

/// Serves `/metrics` in the format that each request accepts. `render` returns OpenMetrics text, and `broken` counts
/// the connections that end with an error.
pub async fn serve_metrics(
    listener: TcpListener,
    render: Arc<dyn Fn() -> String + Send + Sync>,
    broken: Option<Counter>,
) {
    let acceptor = Acceptor::new(READERS_MAX);
    loop {
        let ((stream, _), slot) = acceptor.next(|| listener.accept()).await;
        let (render, broken) = (Arc::clone(&render), broken.clone());
        tokio::spawn(async move {
            let service = service_fn(|request: hyper::Request<Incoming>| {
                let found = request.uri().path() == "/metrics";
                let accept = request.headers().get(hyper::header::ACCEPT).and_then(|kinds| kinds.to_str().ok());
                let format = Format::accepted(accept);
                let text = if found { format.convert(render()) } else { "see /metrics\n".to_owned() };
                let kind = if found { format.content_type() } else { "text/plain" };
                let status = if found { hyper::StatusCode::OK } else { hyper::StatusCode::NOT_FOUND };
                async move {
                    let answer = Response::builder().status(status).header(hyper::header::CONTENT_TYPE, kind);
                    answer.body(http_body_util::Full::new(Bytes::from(text)))
                }
            });
            let served = http1::Builder::new()
                .timer(TokioTimer::new())
                .header_read_timeout(HEAD_TIMEOUT)
                .serve_connection(TokioIo::new(stream), service)
                .await;
            if let Err(error) = served {
                if let Some(broken) = broken {
                    broken.increment();
                }
                tracing::debug!(%error, "a connection for metrics ended");
            }
            drop(slot);
        });
    }
}

impl Gateway {
    fn note_connection(&self, change: i32) {
        let mut open = self.metrics.open_connections.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
        *open += change;
        self.metrics.connections.set(f64::from(*open));
    }

    fn note_broken(&self, error: &dyn std::fmt::Display) {
        self.metrics.broken_connections.increment();
        tracing::debug!(%error, "a connection ended");
    }
}

/// Listens on an address. Must be called within the runtime.
///
/// # Errors
/// `Exists` when the port is in use, `Invalid` when the address does not belong to this host.
pub fn listen(address: SocketAddr) -> client::Result<TcpListener> {
    let listener = client::listen(address).map(|(listener, _)| listener);
    listener.map_err(|error| error.context("listen for S3 requests (--port selects another port)"))
}
