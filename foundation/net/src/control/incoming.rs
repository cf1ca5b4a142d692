//! Connections to the control plane's server, handed on once they speak its protocol.
//!
//! The RPC library would wait for ever for the first bytes of whoever connects and says nothing, and let whoever answers its
//! pings stay without ever saying who he is. Here everybody has some seconds for either, and there are only so many
//! connections at a time.

use std::{
    future, io,
    pin::Pin,
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll},
    time::Duration,
};

use futures::{
    FutureExt, Stream,
    future::{BoxFuture, MaybeDone, maybe_done},
    stream::unfold,
};
use platform::{listener::next_connection, pause};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf},
    net::{TcpListener, TcpStream},
    sync::watch,
    task::JoinSet,
    time::{Instant, timeout},
};
use tonic::transport::server::Connected;
use types::EntityKind;

use super::transport::enable_keepalives;
use crate::{
    Refusal, Visitors,
    slots::{Slot, Slots},
};

/// What every HTTP/2 connection begins with.
const PREFACE: &[u8; 24] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
/// How long it may take to come.
const PREFACE_TIMEOUT: Duration = Duration::from_secs(5);
/// How long whoever speaks the protocol may stay before he has proved who he is. Clients do that at once.
const STRANGER_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a stopping server waits for a client to take its last replies and close.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(2);

/// The state of a connection's peer, shared by the connection and all its requests.
#[derive(Debug, Clone, Default)]
pub(super) struct Guest(Arc<Knowledge>);

#[derive(Debug, Default)]
struct Knowledge {
    /// Owned by the connection, so that a request that outlives the socket does not hold the slot.
    slot: Weak<Slot>,
    is_admitted: AtomicBool,
    is_counted: AtomicBool,
}

impl Guest {
    /// Admits the connection of an authenticated peer, or refuses a client above the limit.
    pub(super) fn admit(&self, kind: EntityKind) -> Result<(), Refusal> {
        if !self.is_admitted() {
            self.note_counted();
            self.0.slot.upgrade().map_or(Ok(()), |slot| slot.admit(kind))?;
            self.0.is_admitted.store(true, Ordering::Relaxed);
        }
        Ok(())
    }

    fn is_admitted(&self) -> bool {
        self.0.is_admitted.load(Ordering::Relaxed)
    }

    /// What became of him is among the visitors' counts.
    pub(super) fn note_counted(&self) {
        self.0.is_counted.store(true, Ordering::Relaxed);
    }
}

/// A connection that has begun well.
pub(super) struct Connection {
    stream: TcpStream,
    /// How much of the preface the library has been given.
    given: usize,
    guest: Guest,
    begun: Instant,
    visitors: Visitors,
    slot: Arc<Slot>,
    expiry: MaybeDone<BoxFuture<'static, ()>>,
}

/// The connections as they come. Dropping the stream closes the port.
pub(super) fn incoming(
    listener: TcpListener,
    slots: Arc<Slots>,
    visitors: Visitors,
    stopping: watch::Receiver<bool>,
) -> impl Stream<Item = io::Result<Connection>> {
    let door = Door { listener, slots, visitors, stopping, beginning: JoinSet::new() };
    unfold(door, |mut door| async move {
        let connection = door.next().await;
        Some((Ok(connection), door))
    })
}

struct Door {
    listener: TcpListener,
    slots: Arc<Slots>,
    visitors: Visitors,
    stopping: watch::Receiver<bool>,
    beginning: JoinSet<Option<Connection>>,
}

impl Door {
    async fn next(&mut self) -> Connection {
        loop {
            let next = next_connection(|| async {
                self.slots.room().await;
                self.listener.accept().await
            });
            tokio::select! {
                biased;
                Some(begun) = self.beginning.join_next() => {
                    if let Ok(Some(connection)) = begun {
                        return connection;
                    }
                }
                (stream, _) = next => {
                    self.beginning.spawn(begin(stream, self.slots.take(), self.visitors.clone(), self.stopping.clone()));
                }
            }
        }
    }
}

/// The connection, if it speaks the protocol in time.
async fn begin(
    mut stream: TcpStream,
    slot: Slot,
    visitors: Visitors,
    stopping: watch::Receiver<bool>,
) -> Option<Connection> {
    let mut preface = [0; PREFACE.len()];
    let read = tokio::select! {
        biased;
        read = timeout(PREFACE_TIMEOUT, stream.read_exact(&mut preface)) => read.ok(),
        () = future::poll_fn(|context| slot.poll_evicted(context)) => None,
    };
    if !matches!(read, Some(Ok(_))) || preface != *PREFACE || stream.set_nodelay(true).is_err() {
        if read.is_none() {
            visitors.note_timed_out()
        } else {
            visitors.note_broken()
        }
        tracing::debug!(address = ?stream.peer_addr(), "somebody connects and does not speak this protocol");
        return None;
    }
    if let Err(error) = enable_keepalives(&stream) {
        tracing::warn!(%error, "cannot enable TCP keepalives on a control connection");
    }
    let slot = Arc::new(slot);
    let guest = Guest(Arc::new(Knowledge { slot: Arc::downgrade(&slot), ..Knowledge::default() }));
    let expiry = maybe_done(expires(guest.clone(), stopping).boxed());
    Some(Connection { stream, given: 0, guest, begun: Instant::now(), visitors, slot, expiry })
}

/// Resolves when the server stops.
pub(super) async fn stops(mut stopping: watch::Receiver<bool>) {
    // An error means that the sender is gone, which is a stop as well.
    let _ = stopping.wait_for(|is_stopping| *is_stopping).await;
}

/// Resolves when the peer has not authenticated in time, or has not closed in time after the server's stop.
async fn expires(guest: Guest, stopping: watch::Receiver<bool>) {
    let is_unauthenticated = pause(STRANGER_TIMEOUT).map(|()| !guest.is_admitted());
    let stopped = stops(stopping).then(|()| pause(SHUTDOWN_TIMEOUT));
    tokio::select! {
        true = is_unauthenticated => {}
        () = stopped => {}
    }
}

impl Connection {
    /// Whether he had his time and did not use it.
    fn is_overdue(&self) -> bool {
        !self.guest.is_admitted() && self.begun.elapsed() > STRANGER_TIMEOUT
    }

    /// Fails once the connection has expired, or an unauthenticated peer is evicted. Either wakes the task.
    fn check_admission(&mut self, context: &mut Context<'_>) -> io::Result<()> {
        let is_evicted = !self.guest.is_admitted() && self.slot.poll_evicted(context).is_ready();
        let must_close = is_evicted || self.expiry.poll_unpin(context).is_ready();
        if must_close { Err(io::ErrorKind::TimedOut.into()) } else { Ok(()) }
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        if self.guest.0.is_counted.load(Ordering::Relaxed) {
            return;
        }
        if self.is_overdue() { self.visitors.note_timed_out() } else { self.visitors.note_broken() }
    }
}

impl Connected for Connection {
    type ConnectInfo = Guest;

    fn connect_info(&self) -> Guest {
        self.guest.clone()
    }
}

impl AsyncRead for Connection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.check_admission(context)?;
        let left = &PREFACE[self.given..];
        if left.is_empty() {
            return Pin::new(&mut self.stream).poll_read(context, buffer);
        }
        let length = left.len().min(buffer.remaining());
        buffer.put_slice(&left[..length]);
        self.given += length;
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Connection {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.check_admission(context)?;
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.check_admission(context)?;
        Pin::new(&mut self.stream).poll_write_vectored(context, parts)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
