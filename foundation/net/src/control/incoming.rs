//! Connections to the control plane's server, handed on once they speak its protocol.
//!
//! The RPC library would wait for ever for the first bytes of whoever connects and says nothing, and let whoever answers its
//! pings stay without ever saying who he is. Here everybody has some seconds for either, and there are only so many
//! connections at a time.

use std::{
    io,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll},
    time::Duration,
};

use futures::{Stream, stream::unfold};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf},
    net::{TcpListener, TcpStream},
    sync::{OwnedSemaphorePermit, Semaphore},
    task::JoinSet,
    time::{Instant, sleep_until, timeout},
};
use tonic::transport::server::Connected;

use crate::{RefusalReason, Visitors};

/// What every HTTP/2 connection begins with.
const PREFACE: &[u8; 24] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
/// How long it may take to come.
const PREFACE_TIMEOUT: Duration = Duration::from_secs(5);
/// How long whoever speaks the protocol may stay before he has proved who he is. Clients do that at once.
const STRANGER_TIMEOUT: Duration = Duration::from_secs(10);
/// Connections whose first bytes are waited for; more wait in the kernel's queue.
const BEGINNING_MAX: usize = 1024;
/// Connections at once: as many as a large cluster has daemons and clients. Each is a descriptor and some buffers.
const CONNECTIONS_MAX: usize = 16_384;
/// How long to leave the kernel alone after it refused us a connection, for want of descriptors as a rule.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// What is known of whoever is at the other end of a connection. The connection and all its requests share it.
#[derive(Debug, Clone, Default)]
pub(super) struct Guest(Arc<Knowledge>);

#[derive(Debug, Default)]
struct Knowledge {
    is_proved: AtomicBool,
    is_counted: AtomicBool,
}

impl Guest {
    /// He belongs to a session.
    pub(super) fn note_proved(&self) {
        self.0.is_proved.store(true, Ordering::Relaxed);
        self.note_counted();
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
    _place: OwnedSemaphorePermit,
}

/// The connections as they come. Dropping the stream closes the port.
pub(super) fn incoming(listener: TcpListener, visitors: Visitors) -> impl Stream<Item = io::Result<Connection>> {
    let places = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    let door = Door { listener, places, visitors, beginning: JoinSet::new(), paused_until: None };
    unfold(door, |mut door| async move {
        let connection = door.next().await;
        Some((Ok(connection), door))
    })
}

struct Door {
    listener: TcpListener,
    places: Arc<Semaphore>,
    visitors: Visitors,
    beginning: JoinSet<Option<Connection>>,
    paused_until: Option<Instant>,
}

impl Door {
    async fn next(&mut self) -> Connection {
        loop {
            let may_accept = self.beginning.len() < BEGINNING_MAX && self.paused_until.is_none();
            tokio::select! {
                biased;
                Some(begun) = self.beginning.join_next() => {
                    if let Ok(Some(connection)) = begun {
                        return connection;
                    }
                }
                accepted = self.listener.accept(), if may_accept => match accepted {
                    Ok((stream, address)) => match Arc::clone(&self.places).try_acquire_owned() {
                        Ok(place) => drop(self.beginning.spawn(begin(stream, place, self.visitors.clone()))),
                        Err(_) => {
                            self.visitors.note_refused(RefusalReason::Busy);
                            tracing::warn!(%address, "{CONNECTIONS_MAX} connections are open; one more is refused");
                        }
                    },
                    Err(error) => {
                        tracing::warn!(%error, "accept a connection");
                        self.paused_until = Some(Instant::now() + ACCEPT_PAUSE);
                    }
                },
                () = sleep_until(self.paused_until.unwrap_or_else(Instant::now)), if self.paused_until.is_some() => {
                    self.paused_until = None;
                }
            }
        }
    }
}

/// The connection, if it speaks the protocol in time.
async fn begin(mut stream: TcpStream, place: OwnedSemaphorePermit, visitors: Visitors) -> Option<Connection> {
    let mut preface = [0; PREFACE.len()];
    let read = timeout(PREFACE_TIMEOUT, stream.read_exact(&mut preface)).await;
    if !matches!(read, Ok(Ok(_))) || preface != *PREFACE || stream.set_nodelay(true).is_err() {
        if read.is_err() {
            visitors.note_timed_out()
        } else {
            visitors.note_broken()
        }
        tracing::debug!(address = ?stream.peer_addr(), "somebody connects and does not speak this protocol");
        return None;
    }
    Some(Connection { stream, given: 0, guest: Guest::default(), begun: Instant::now(), visitors, _place: place })
}

impl Connection {
    /// Whether he had his time and did not use it.
    fn is_overdue(&self) -> bool {
        !self.guest.0.is_proved.load(Ordering::Relaxed) && self.begun.elapsed() > STRANGER_TIMEOUT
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
        // Everybody is asked each second whether he lives, and goes when he does not answer: this is looked at often enough.
        if self.is_overdue() {
            return Poll::Ready(Err(io::ErrorKind::TimedOut.into()));
        }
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
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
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
