//! Listens on the S3 port until the gateway is ready, and keeps the requests waiting (decision 0833).
//!
//! Invariants
//! 1. No request is authenticated or executed here. The gateway receives it unread, and starts only with the new keys.
//! 2. A connection whose client has left is closed, so that a request cannot overwrite its own retry.

use std::{
    net::{SocketAddr, TcpStream},
    os::fd::AsFd,
    thread::{self, JoinHandle},
    time::Duration,
};

use anyhow::{Context, Result};
use local::hosts::KeptPort;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use platform::listener::Acceptor;
use s3::Certificate;
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    net::TcpListener,
    sync::{OwnedSemaphorePermit, oneshot, watch},
    task::JoinSet,
    time::timeout,
};

use crate::{
    daemon::current_thread,
    port_handover::{self, Offer},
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
const HEALTH_PATHS: [&str; 2] = ["/-/health", "/minio/health/"];
/// Enough for a method and a health path.
const START_BYTES: usize = 32;
const REFUSAL: &str = "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n<Error><Code>ServiceUnavailable</Code>\
                       <Message>The server is starting. Try again.</Message></Error>\n";

/// Dropping it closes the port, unless the gateway has taken it.
pub(super) struct EarlyPort {
    is_passed_on: watch::Receiver<bool>,
    running: Option<(oneshot::Sender<()>, JoinHandle<()>)>,
}

impl EarlyPort {
    /// It uses a thread of its own, because the start blocks on disks.
    pub fn open(address: SocketAddr, certificate: Option<Certificate>) -> Result<Self> {
        let ((stop, stopped), (pass_on, is_passed_on)) = (oneshot::channel(), watch::channel(false));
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
                    hold_all(listener, offer, certificate, &pass_on).await;
                    drop(kept);
                    platform::pause(LINGER).await;
                };
                tokio::select! {
                    () = work => {}
                    _ = stopped => {}
                }
            });
        };
        let thread = thread::Builder::new().name("s3-port".to_owned()).spawn(serve)?;
        opened.recv().context("the thread has ended")??;
        Ok(Self { is_passed_on, running: Some((stop, thread)) })
    }

    /// Returns once every new connection reaches the gateway.
    pub async fn passed_on(&self) {
        // An error means that the port is closed.
        drop(self.is_passed_on.clone().wait_for(|is_passed_on| *is_passed_on).await);
    }
}

impl Drop for EarlyPort {
    fn drop(&mut self) {
        let Some((stop, thread)) = self.running.take() else { return };
        drop(stop);
        if thread.join().is_err() {
            tracing::warn!("the thread that kept the S3 port has panicked");
        }
    }
}

/// Returns when the gateway has the port.
async fn hold_all(
    listener: TcpListener,
    offer: Offer,
    certificate: Option<Certificate>,
    pass_on: &watch::Sender<bool>,
) {
    let (acceptor, mut held) = (Acceptor::new(CONNECTIONS_MAX), JoinSet::new());
    let mut taken = std::pin::pin!(offer.taken());
    let gateway = loop {
        tokio::select! {
            gateway = &mut taken => break gateway,
            Some(_) = held.join_next() => {}
            ((stream, _), slot) = acceptor.next(|| listener.accept()) => match certificate.clone() {
                Some(certificate) => drop(tokio::spawn(hold_encrypted(stream, slot, certificate, pass_on.subscribe()))),
                None => drop(held.spawn(hold(stream, slot, pass_on.subscribe()))),
            },
        }
    };
    pass_on.send_replace(true);
    let waiting: Vec<TcpStream> = held.join_all().await.into_iter().flatten().collect();
    if let Err(error) = port_handover::send(gateway, &listener, &waiting) {
        tracing::warn!(%error, "cannot pass the S3 port to the gateway");
    }
}

fn is_health_probe(start: &[u8]) -> bool {
    let target = start.strip_prefix(b"GET ").or_else(|| start.strip_prefix(b"HEAD "));
    target.is_some_and(|target| HEALTH_PATHS.iter().any(|path| target.starts_with(path.as_bytes())))
}

/// Unlike a read, this sees the end behind the unread request. An end behind a large body is seen by the gateway.
fn has_left(stream: &TcpStream) -> bool {
    let closed = PollFlags::from_bits_retain(nix::libc::POLLRDHUP);
    poll(&mut [PollFd::new(stream.as_fd(), closed)], PollTimeout::ZERO).is_ok_and(|count| count > 0)
}

/// Returns the connection if the gateway is to serve it.
async fn hold(
    stream: tokio::net::TcpStream,
    slot: OwnedSemaphorePermit,
    is_passed_on: watch::Receiver<bool>,
) -> Option<TcpStream> {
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
        let stream = tokio::net::TcpStream::try_from(stream).ok()?;
        tokio::spawn(refuse(stream, slot));
        return None;
    }
    Some(stream).filter(|stream| !has_left(stream))
}

/// A TLS session cannot move to another process, so the client is told to repeat its request once the gateway is ready.
async fn hold_encrypted(
    stream: tokio::net::TcpStream,
    slot: OwnedSemaphorePermit,
    certificate: Certificate,
    mut is_passed_on: watch::Receiver<bool>,
) {
    let Ok(Ok(mut stream)) = timeout(HOLD_MAX, certificate.acceptor().accept(stream)).await else { return };
    let wait = async {
        let mut start = [0; START_BYTES];
        if stream.read(&mut start).await.is_ok_and(|length| length > 0 && !is_health_probe(&start[..length])) {
            drop(is_passed_on.wait_for(|is_passed_on| *is_passed_on).await);
        }
    };
    timeout(HOLD_MAX, wait).await.unwrap_or_default();
    refuse(stream, slot).await;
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
            let mut client = TcpStream::connect(listener.local_addr()?)?;
            client.write_all(b"PUT /bucket/key HTTP/1.1\r\nContent-Length: 3\r\n\r\nold")?;
            let _waiting = (!leaves).then_some(client);
            let ((stream, _), slot) = acceptor.next(|| listener.accept()).await;
            assert_eq!(hold(stream, slot, watch::channel(true).1).await.is_none(), leaves);
        }
        Ok(())
    }
}
