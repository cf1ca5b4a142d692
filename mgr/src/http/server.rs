//! Connections in, answers out.

use std::{sync::Arc, time::Duration};

use axum::Router;
use hyper::server::conn::http1;
use hyper_util::{
    rt::{TokioIo, TokioTimer},
    service::TowerToHyperService,
};
use socket2::SockRef;
use telemetry::{
    Counter,
    clock::{boot_clock_now, instant_of},
};
use tokio::{net::TcpListener, sync::Semaphore, task::JoinSet};

/// Open connections; more wait to be accepted. A browser opens up to six for a page.
const CONNECTIONS_MAX: usize = 256;
/// How long a client may take for the head of a request.
const HEAD_TIMEOUT: Duration = Duration::from_secs(20);
/// How long a client may leave sent data unread before the kernel closes its connection.
const SEND_TIMEOUT: Duration = Duration::from_secs(60);
/// How long nothing is accepted when the system refuses, for want of open files say.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Serves until the future is dropped; connections end with it. Those that end badly are counted.
pub(crate) async fn serve(listener: TcpListener, router: Router, broken: Counter) -> std::convert::Infallible {
    let places = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    let mut connections = JoinSet::new();
    loop {
        let place = Arc::clone(&places).acquire_owned().await.expect("the semaphore is never closed");
        while connections.try_join_next().is_some() {}
        let stream = match listener.accept().await {
            Ok((stream, _)) => stream,
            Err(error) => {
                tracing::warn!(%error, "cannot accept a connection");
                tokio::time::sleep_until(instant_of(boot_clock_now() + ACCEPT_PAUSE).into()).await;
                continue;
            }
        };
        // An event goes out when it is ready.
        if let Err(error) =
            stream.set_nodelay(true).and(SockRef::from(&stream).set_tcp_user_timeout(Some(SEND_TIMEOUT)))
        {
            tracing::debug!(%error, "cannot set a socket option");
        }
        let (service, broken) = (TowerToHyperService::new(router.clone()), broken.clone());
        connections.spawn(async move {
            let served = http1::Builder::new()
                .timer(TokioTimer::new())
                .header_read_timeout(HEAD_TIMEOUT)
                .serve_connection(TokioIo::new(stream), service)
                .await;
            if let Err(error) = served {
                broken.increment();
                tracing::debug!(%error, "a connection ended");
            }
            drop(place);
        });
    }
}
