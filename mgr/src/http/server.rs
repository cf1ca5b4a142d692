//! Connections in, answers out.

use std::time::Duration;

use axum::Router;
use hyper::{
    body::Incoming,
    server::conn::http1,
    service::{Service, service_fn},
};
use hyper_util::{
    rt::{TokioIo, TokioTimer},
    service::TowerToHyperService,
};
use platform::{listener::Acceptor, origin::Origin};
use socket2::SockRef;
use telemetry::Counter;
use tls::Certificate;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::TcpListener,
    task::JoinSet,
};

/// Connections of a manager; more wait to be accepted. A browser opens up to six for a page.
const CONNECTIONS_MAX: usize = 256;
/// How long a client may take for the head of a request.
const HEAD_TIMEOUT: Duration = Duration::from_secs(20);
/// How long a client may leave sent data unread before the kernel closes its connection.
const SEND_TIMEOUT: Duration = Duration::from_secs(60);
/// The number of the protocol version on the wire.
const TLS_1_3: u16 = 0x0304;

/// Serves until the future is dropped; connections end with it. Those that end badly are counted.
pub(crate) async fn serve(
    listener: TcpListener,
    certificate: Option<Certificate>,
    is_behind_proxy: bool,
    router: Router,
    broken: Counter,
) -> std::convert::Infallible {
    let slots = Acceptor::new(CONNECTIONS_MAX);
    let mut connections = JoinSet::new();
    if let Some(certificate) = certificate.clone() {
        connections.spawn(certificate.reload_on_change());
    }
    loop {
        let ((stream, peer), slot) = slots.next(|| listener.accept()).await;
        while connections.try_join_next().is_some() {}
        // An event goes out when it is ready.
        if let Err(error) =
            stream.set_nodelay(true).and(SockRef::from(&stream).set_tcp_user_timeout(Some(SEND_TIMEOUT)))
        {
            tracing::debug!(%error, "cannot set a socket option");
        }
        let (router, broken) = (router.clone(), broken.clone());
        let acceptor = certificate.as_ref().map(Certificate::acceptor);
        connections.spawn(async move {
            let served = async {
                let origin = |tls_version| Origin::of_peer(Some(peer.ip()), tls_version);
                let Some(acceptor) = acceptor else {
                    return serve_connection(stream, origin(None), is_behind_proxy, router).await;
                };
                let stream = tokio::time::timeout(HEAD_TIMEOUT, acceptor.accept(stream)).await??;
                let is_newest = stream.get_ref().1.protocol_version().map(u16::from) == Some(TLS_1_3);
                let origin = origin(Some(if is_newest { "1.3" } else { "1.2" }));
                serve_connection(stream, origin, is_behind_proxy, router).await
            };
            if let Err(error) = served.await {
                broken.increment();
                tracing::debug!(%error, "a connection ended");
            }
            drop(slot);
        });
    }
}

async fn serve_connection(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    peer: Origin,
    is_behind_proxy: bool,
    router: Router,
) -> anyhow::Result<()> {
    let router = TowerToHyperService::new(router);
    let service = service_fn(|mut request: hyper::Request<Incoming>| {
        let header = |name: &str| request.headers().get_all(name).iter().next_back()?.to_str().ok();
        let origin = if is_behind_proxy { peer.behind_proxy(header) } else { peer };
        request.extensions_mut().insert(origin);
        router.call(request)
    });
    let mut builder = http1::Builder::new();
    builder.timer(TokioTimer::new()).header_read_timeout(HEAD_TIMEOUT);
    Ok(builder.serve_connection(TokioIo::new(stream), service).await?)
}
