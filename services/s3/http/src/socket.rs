//! A client's TCP socket, with a timeout for stalled writes and a lingering close.

use std::{
    io::{self, IoSlice},
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll},
    time::Duration,
};

use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::TcpStream,
    time::{Instant, Sleep},
};

/// Unsent bytes that the kernel buffers. With the default of megabytes, a slow reader would look stalled.
const UNSENT_BYTES_MAX: u32 = 256 << 10;
/// How long a refused request's body is discarded.
const LINGER_MAX: Duration = Duration::from_secs(120);
/// How long the client may be silent meanwhile.
const LINGER_IDLE_MAX: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub struct Socket {
    stream: TcpStream,
    idle_timeout: Duration,
    /// Runs while the socket waits for the client.
    timer: Option<Pin<Box<Sleep>>>,
    unread: Arc<AtomicBool>,
    linger_until: Option<Instant>,
}

impl Socket {
    /// `unread` says whether the client may still be sending a body when the socket is shut down.
    pub fn new(stream: TcpStream, idle_timeout: Duration, unread: Arc<AtomicBool>) -> Self {
        let limited = socket2::SockRef::from(&stream).set_tcp_notsent_lowat(UNSENT_BYTES_MAX);
        if let Err(error) = limited.and(stream.set_nodelay(true)) {
            tracing::debug!(%error, "a socket option was not set");
        }
        Self { stream, idle_timeout, timer: None, unread, linger_until: None }
    }

    /// Passes `poll` on, or fails once the socket has been pending for `limit`.
    fn limit<T>(
        &mut self,
        poll: Poll<io::Result<T>>,
        limit: Duration,
        context: &mut Context<'_>,
    ) -> Poll<io::Result<T>> {
        if poll.is_ready() {
            self.timer = None;
            return poll;
        }
        let timer = self.timer.get_or_insert_with(|| Box::pin(platform::pause(limit)));
        timer.as_mut().poll(context).map(|()| Err(io::ErrorKind::TimedOut.into()))
    }
}

impl AsyncRead for Socket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}

impl AsyncWrite for Socket {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        let poll = Pin::new(&mut this.stream).poll_write_vectored(context, slices);
        this.limit(poll, this.idle_timeout, context)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    /// Closing a socket with unread input resets the connection, and the client loses the reply that explains the
    /// refusal. So the rest of the body is read and discarded first (RFC 9112, section 9.6).
    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        if this.linger_until.is_none() {
            std::task::ready!(Pin::new(&mut this.stream).poll_shutdown(context))?;
        }
        let until = *this.linger_until.get_or_insert_with(|| Instant::now() + LINGER_MAX);
        let mut discarded = [0; 16 << 10];
        while this.unread.load(Ordering::Relaxed) && Instant::now() < until {
            let mut buffer = ReadBuf::new(&mut discarded);
            let poll = Pin::new(&mut this.stream).poll_read(context, &mut buffer);
            if std::task::ready!(this.limit(poll, LINGER_IDLE_MAX, context)).is_err() || buffer.filled().is_empty() {
                break;
            }
        }
        Poll::Ready(Ok(()))
    }
}
