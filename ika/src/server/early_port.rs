//! Listens on the S3 port until the gateway is ready, and keeps the requests waiting (decision 0833).
//!
//! Invariants
//! 1. No request is authenticated or executed here. The gateway receives it whole, and starts only with the new keys.
//! 2. A connection whose client has left is closed, so that a request cannot overwrite its own retry.

use std::{
    io,
    net::{Ipv4Addr, SocketAddr},
    os::fd::AsFd,
    pin::pin,
    sync::Arc,
    thread::{self, JoinHandle},
    time::Duration,
};

use anyhow::{Context, Result};
use local::hosts::KeptPort;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use platform::listener::Acceptor;
use s3::{Certificate, Relayed};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    sync::{Notify, OwnedSemaphorePermit, mpsc, watch},
    task::JoinSet,
    time::timeout,
};

use crate::{
    daemon::current_thread,
    port_handover::{self, Offer, Waiting},
};

/// How long a request waits for the gateway. SDKs give up after 30 to 60 s.
const HOLD_MAX: Duration = Duration::from_secs(15);
/// Open connections; more wait to be accepted.
const CONNECTIONS_MAX: usize = 2048;
/// How often a waiting connection is examined. Its bytes stay unread, so no event announces further ones.
const CHECK_INTERVAL: Duration = Duration::from_millis(25);
/// How long a refused client may still send. Closing earlier would reset the connection, and discard the reply.
const DRAIN_MAX: Duration = Duration::from_secs(2);
/// How long the last refusals may take after the gateway has the port.
pub(super) const LINGER: Duration = Duration::from_secs(4);
/// How long the gateway waits for the TLS handshakes that are under way when it is ready.
const HANDSHAKE_GRACE: Duration = Duration::from_secs(2);
/// The number of TLS 1.3 in a handshake.
const TLS_1_3: u16 = 0x0304;
const HEALTH_PATHS: [&str; 2] = ["/-/health", "/minio/health/"];
/// Enough for a method and a health path.
const START_BYTES: usize = 32;
const REFUSAL: &str = "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n<Error><Code>ServiceUnavailable</Code>\
                       <Message>The server is starting. Try again.</Message></Error>\n";

/// Dropping it ends the relayed connections, and closes the port unless the gateway has taken it.
pub(super) struct EarlyPort {
    pub address: SocketAddr,
    is_passed_on: watch::Receiver<bool>,
    stop: Arc<Notify>,
    thread: Option<JoinHandle<()>>,
}

impl EarlyPort {
    /// It uses a thread of its own, because the start blocks on disks.
    pub fn open(address: SocketAddr, certificate: Option<Certificate>) -> Result<Self> {
        let (stop, (pass_on, is_passed_on)) = (Arc::new(Notify::new()), watch::channel(false));
        let stopped = Arc::clone(&stop);
        let (report, opened) = std::sync::mpsc::sync_channel(1);
        let serve = move || {
            let open = || {
                let runtime = current_thread()?;
                let sockets = async { anyhow::Ok((s3::listen(address)?, Offer::new(address)?)) };
                let (listener, offer) = runtime.block_on(sockets)?;
                anyhow::Ok((listener, offer, KeptPort::new(address), runtime))
            };
            let (listener, offer, kept, runtime) = match open() {
                Ok(opened) => opened,
                Err(error) => return drop(report.send(Err(error))),
            };
            drop(report.send(Ok(())));
            runtime.block_on(async {
                let work = async {
                    let (relaying, mut relays) = mpsc::channel(1);
                    hold_all(listener, offer, certificate, &pass_on, relaying).await;
                    drop(kept);
                    platform::pause(LINGER).await;
                    relays.recv().await;
                };
                tokio::select! {
                    () = work => {}
                    () = stopped.notified() => {}
                }
            });
        };
        let thread = thread::Builder::new().name("s3-port".to_owned()).spawn(serve)?;
        opened.recv().context("the thread has ended")??;
        Ok(Self { address, is_passed_on, stop, thread: Some(thread) })
    }

    /// Closes the port, unless the gateway has taken it.
    pub fn close_if_kept(&self) {
        if !*self.is_passed_on.borrow() {
            self.stop.notify_one();
        }
    }

    /// Returns once every new connection reaches the gateway.
    pub async fn passed_on(&self) {
        // An error means that the port is closed.
        drop(self.is_passed_on.clone().wait_for(|is_passed_on| *is_passed_on).await);
    }
}

impl Drop for EarlyPort {
    fn drop(&mut self) {
        self.stop.notify_one();
        if self.thread.take().is_some_and(|thread| thread.join().is_err()) {
            tracing::warn!("the thread that kept the S3 port has panicked");
        }
    }
}

/// Returns when the gateway has the port. Each relay keeps a clone of `relaying`.
async fn hold_all(
    listener: TcpListener,
    offer: Offer,
    certificate: Option<Certificate>,
    pass_on: &watch::Sender<bool>,
    relaying: mpsc::Sender<()>,
) {
    let (acceptor, mut held) = (Acceptor::new(CONNECTIONS_MAX), JoinSet::new());
    let mut taken = pin!(offer.taken());
    let gateway = loop {
        tokio::select! {
            gateway = &mut taken => break gateway,
            Some(_) = held.join_next() => {}
            ((stream, _), slot) = acceptor.next(|| listener.accept()) => match certificate.clone() {
                Some(certificate) => {
                    held.spawn(hold_encrypted(stream, slot, certificate, pass_on.subscribe(), relaying.clone()));
                }
                None => drop(held.spawn(hold(stream, slot, pass_on.subscribe()))),
            },
        }
    };
    pass_on.send_replace(true);
    let waiting: Vec<Waiting> = held.join_all().await.into_iter().flatten().collect();
    if let Err(error) = port_handover::send(gateway, &listener, &waiting) {
        tracing::warn!(%error, "cannot pass the S3 port to the gateway");
    }
}

fn is_health_probe(start: &[u8]) -> bool {
    let target = start.strip_prefix(b"GET ").or_else(|| start.strip_prefix(b"HEAD "));
    target.is_some_and(|target| HEALTH_PATHS.iter().any(|path| target.starts_with(path.as_bytes())))
}

/// Unlike a read, this sees the end behind the unread request. An end behind a large body is seen by the gateway.
fn has_left(stream: &impl AsFd) -> bool {
    let closed = PollFlags::from_bits_retain(nix::libc::POLLRDHUP);
    poll(&mut [PollFd::new(stream.as_fd(), closed)], PollTimeout::ZERO).is_ok_and(|count| count > 0)
}

/// Returns the connection if the gateway is to serve it.
async fn hold(stream: TcpStream, slot: OwnedSemaphorePermit, is_passed_on: watch::Receiver<bool>) -> Option<Waiting> {
    let (stream, mut start) = (stream.into_std().ok()?, [0; START_BYTES]);
    let wait = async {
        while !has_left(&stream) && !*is_passed_on.borrow() {
            if stream.peek(&mut start).is_ok_and(|length| is_health_probe(&start[..length])) {
                return false;
            }
            platform::pause(CHECK_INTERVAL).await;
        }
        true
    };
    if !timeout(HOLD_MAX, wait).await.unwrap_or(false) {
        let stream = TcpStream::try_from(stream).ok()?;
        tokio::spawn(refuse(stream, slot));
        return None;
    }
    (!has_left(&stream)).then_some((stream, None))
}

/// Returns the connection that the gateway is to serve. A TLS session cannot move to another process, so this process
/// relays its plain text from then on.
async fn hold_encrypted(
    stream: TcpStream,
    slot: OwnedSemaphorePermit,
    certificate: Certificate,
    mut is_passed_on: watch::Receiver<bool>,
    relaying: mpsc::Sender<()>,
) -> Option<Waiting> {
    let (peer, mut expiry) = (stream.peer_addr().ok()?.ip(), pin!(platform::pause(HOLD_MAX)));
    let grace = async {
        drop(is_passed_on.wait_for(|is_passed_on| *is_passed_on).await);
        platform::pause(HANDSHAKE_GRACE).await;
    };
    let mut stream = tokio::select! {
        stream = certificate.acceptor().accept(stream) => stream.ok()?,
        () = grace => return None,
        () = &mut expiry => return None,
    };
    let (mut start, mut length, mut is_expired) = ([0; START_BYTES], 0, false);
    while !*is_passed_on.borrow() {
        tokio::select! {
            read = stream.read(&mut start[length..]), if length < START_BYTES => {
                length += read.ok().filter(|count| *count > 0)?;
            }
            () = platform::pause(CHECK_INTERVAL) => {}
            () = &mut expiry => is_expired = true,
        }
        if has_left(stream.get_ref().0) {
            return None;
        }
        if is_health_probe(&start[..length]) || is_expired {
            tokio::spawn(refuse(stream, slot));
            return None;
        }
    }
    let (mut own, other) = loopback_pair().await.inspect_err(|error| tracing::warn!(%error, "cannot relay")).ok()?;
    if has_left(stream.get_ref().0) {
        return None;
    }
    let is_tls_1_3 = stream.get_ref().1.protocol_version().map(u16::from) == Some(TLS_1_3);
    tokio::spawn(async move {
        let relay = async {
            own.write_all(&start[..length]).await?;
            tokio::io::copy_bidirectional(&mut stream, &mut own).await
        };
        if let Err(error) = relay.await {
            tracing::debug!(%error, "a relayed connection has broken");
        }
        drop(relaying);
    });
    Some((other.into_std().ok()?, Some(Relayed::new(peer, is_tls_1_3))))
}

/// Two sockets that are connected to each other. The gateway serves only TCP.
async fn loopback_pair() -> io::Result<(TcpStream, TcpStream)> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
    let own = TcpStream::connect(listener.local_addr()?).await?;
    own.set_nodelay(true)?;
    loop {
        let (other, peer) = listener.accept().await?;
        // Any local process can connect to the port.
        if peer == own.local_addr()? {
            return Ok((own, other));
        }
    }
}

async fn refuse(mut stream: impl AsyncRead + AsyncWrite + Unpin, _slot: OwnedSemaphorePermit) {
    let reply = format!(
        "HTTP/1.1 503 Service Unavailable\r\nContent-Type: application/xml\r\nContent-Length: {}\r\nRetry-After: 1\r\n\
         Cache-Control: no-store\r\nConnection: close\r\n\r\n{REFUSAL}",
        REFUSAL.len()
    );
    let send = async {
        stream.write_all(reply.as_bytes()).await?;
        stream.shutdown().await?;
        tokio::io::copy(&mut stream, &mut tokio::io::sink()).await
    };
    if let Ok(Err(error)) = timeout(DRAIN_MAX, send).await {
        tracing::debug!(%error, "a client has left before its refusal");
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;

    #[tokio::test]
    async fn only_the_connection_of_a_client_that_still_waits_is_passed_on() -> Result<()> {
        let (listener, acceptor) = (TcpListener::bind("127.0.0.1:0").await?, Acceptor::new(1));
        for leaves in [false, true] {
            let mut client = std::net::TcpStream::connect(listener.local_addr()?)?;
            client.write_all(b"PUT /bucket/key HTTP/1.1\r\nContent-Length: 3\r\n\r\nold")?;
            let _waiting = (!leaves).then_some(client);
            let ((stream, _), slot) = acceptor.next(|| listener.accept()).await;
            assert_eq!(hold(stream, slot, watch::channel(true).1).await.is_none(), leaves);
        }
        Ok(())
    }
}
