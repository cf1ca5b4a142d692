//! A connection as its session uses it: one task reads, another writes, and neither knows which way the bytes go or whether they are
//! encrypted.

use std::{
    fmt,
    io::{self, IoSlice},
    net::Shutdown,
    os::fd::{AsFd, AsRawFd, BorrowedFd},
    pin::Pin,
    task::{Context, Poll, ready},
    time::Duration,
};

use nix::libc::{IPPROTO_TCP, MSG_NOSIGNAL, TCP_INFO, getsockopt, socklen_t, tcp_info};
use socket2::SockRef;
use tokio::{
    io::{AsyncRead, AsyncWrite, Interest},
    net::{
        TcpStream, UnixStream,
        tcp::{OwnedReadHalf, OwnedWriteHalf},
    },
};

use super::local;

/// Where bytes come from.
pub(super) trait ReadStream: AsyncRead + fmt::Debug + Send + Unpin {
    /// The reader has moved to another runtime. A socket that can follow it stops waking the previous one.
    fn follow_runtime(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Stands in for a stream that another thread owns.
impl ReadStream for tokio::io::Empty {}

/// Where bytes go.
pub(super) trait WriteStream: AsyncWrite + fmt::Debug + Send + Unpin {
    /// Ends both directions at once, so that whoever reads wakes.
    fn end(&self) -> io::Result<()>;

    /// The socket, if bytes go there as they are.
    fn socket(&mut self) -> Option<&mut dyn Socket> {
        None
    }

    /// See [`Socket::limit_unsent`].
    fn limit_unsent(&self, _bytes: Option<u32>) -> io::Result<()> {
        Ok(())
    }

    /// See [`Socket::shortest_round_trip`].
    fn shortest_round_trip(&self) -> Option<Duration> {
        None
    }
}

/// A system call that sends what there is room for, and says how many bytes that were.
pub(super) type SendCall<'a> = dyn Fn(BorrowedFd<'_>) -> io::Result<usize> + Sync + 'a;

/// The sending side of a socket.
pub(super) trait Socket: Send {
    /// Makes the call when there is room.
    fn poll_send(&mut self, context: &mut Context<'_>, send: &SendCall<'_>) -> Poll<io::Result<usize>>;

    /// Ends one direction or both.
    fn shut_down(&self, how: Shutdown) -> io::Result<()>;

    /// Limits the bytes that wait in the kernel, where no later message can pass them. `None` lifts the limit.
    fn limit_unsent(&self, _bytes: Option<u32>) -> io::Result<()> {
        Ok(())
    }

    /// The shortest round trip that the kernel has measured on the connection, if it measures any.
    fn shortest_round_trip(&self) -> Option<Duration> {
        None
    }
}

/// Both directions of a connection together, as its handshake uses it.
pub(super) trait Connection: AsyncRead + AsyncWrite + fmt::Debug + Send + Unpin {
    /// Whether this end is a local socket. The other end may still be a relay.
    fn is_local(&self) -> bool;

    /// The two directions.
    fn split(self: Box<Self>) -> io::Result<(Box<dyn ReadStream>, Box<dyn WriteStream>)>;
}

impl ReadStream for OwnedReadHalf {}

/// Sends what there is room for. Not by `writev`, which takes the kernel's way for files first, and kills a program that has not
/// turned SIGPIPE off when the peer is gone.
fn send(socket: BorrowedFd<'_>, pieces: &[IoSlice<'_>]) -> io::Result<usize> {
    SockRef::from(&socket).send_vectored_with_flags(pieces, MSG_NOSIGNAL)
}

impl Socket for OwnedWriteHalf {
    fn poll_send(&mut self, context: &mut Context<'_>, send: &SendCall<'_>) -> Poll<io::Result<usize>> {
        let stream: &TcpStream = self.as_ref();
        loop {
            ready!(stream.poll_write_ready(context))?;
            match stream.try_io(Interest::WRITABLE, || send(stream.as_fd())) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                outcome => return Poll::Ready(outcome),
            }
        }
    }

    fn shut_down(&self, how: Shutdown) -> io::Result<()> {
        SockRef::from(self.as_ref()).shutdown(how)
    }

    fn limit_unsent(&self, bytes: Option<u32>) -> io::Result<()> {
        // Zero selects the system's default.
        SockRef::from(self.as_ref()).set_tcp_notsent_lowat(bytes.unwrap_or(0))
    }

    fn shortest_round_trip(&self) -> Option<Duration> {
        // SAFETY: the structure has only integers.
        let mut info: tcp_info = unsafe { std::mem::zeroed() };
        let (socket, mut length) = (self.as_ref().as_raw_fd(), socklen_t::try_from(size_of_val(&info)).ok()?);
        // SAFETY: the kernel writes at most `length` bytes to `info`.
        let status = unsafe { getsockopt(socket, IPPROTO_TCP, TCP_INFO, (&raw mut info).cast(), &raw mut length) };
        // All ones mean that there is no sample yet.
        (status == 0 && info.tcpi_min_rtt != u32::MAX).then(|| Duration::from_micros(info.tcpi_min_rtt.into()))
    }
}

/// Writes bytes to a socket as they are.
#[derive(Debug)]
pub(super) struct PlainWriter<S>(pub(super) S);

impl<S: Socket + Unpin> AsyncWrite for PlainWriter<S> {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        pieces: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.get_mut().0.poll_send(context, &|socket| send(socket, pieces))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(self.0.shut_down(Shutdown::Write))
    }
}

impl<S: Socket + fmt::Debug + Unpin> WriteStream for PlainWriter<S> {
    fn end(&self) -> io::Result<()> {
        self.0.shut_down(Shutdown::Both)
    }

    fn socket(&mut self) -> Option<&mut dyn Socket> {
        Some(&mut self.0)
    }

    fn limit_unsent(&self, bytes: Option<u32>) -> io::Result<()> {
        self.0.limit_unsent(bytes)
    }

    fn shortest_round_trip(&self) -> Option<Duration> {
        self.0.shortest_round_trip()
    }
}

impl Connection for TcpStream {
    fn is_local(&self) -> bool {
        false
    }

    fn split(self: Box<Self>) -> io::Result<(Box<dyn ReadStream>, Box<dyn WriteStream>)> {
        let (incoming, outgoing) = self.into_split();
        Ok((Box::new(incoming), Box::new(PlainWriter(outgoing))))
    }
}

impl Connection for UnixStream {
    fn is_local(&self) -> bool {
        true
    }

    fn split(self: Box<Self>) -> io::Result<(Box<dyn ReadStream>, Box<dyn WriteStream>)> {
        let (incoming, outgoing) = local::split(*self)?;
        Ok((Box::new(incoming), Box::new(PlainWriter(outgoing))))
    }
}

/// Both directions of a connection whose handshake is done.
#[derive(Debug)]
pub(super) struct Stream {
    pub(super) incoming: Box<dyn ReadStream>,
    pub(super) outgoing: Box<dyn WriteStream>,
    pub(super) is_encrypted: bool,
}

impl Stream {
    pub(super) fn in_clear(connection: Box<dyn Connection>) -> io::Result<Self> {
        let (incoming, outgoing) = connection.split()?;
        Ok(Self { incoming, outgoing, is_encrypted: false })
    }
}
