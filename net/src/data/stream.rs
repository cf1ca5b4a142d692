//! A connection as its session uses it: one task reads, another writes, and neither knows which way the bytes go or whether they are
//! encrypted.

use std::{fmt, io, net::Shutdown};

use socket2::SockRef;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::{
        TcpStream, UnixStream,
        tcp::{OwnedReadHalf, OwnedWriteHalf},
    },
};

use super::local;

/// Where bytes come from.
pub(super) trait ReadStream: AsyncRead + fmt::Debug + Send + Unpin {}

/// Where bytes go.
pub(super) trait WriteStream: AsyncWrite + fmt::Debug + Send + Unpin {
    /// Ends both directions at once, so that whoever reads wakes.
    fn end(&self) -> io::Result<()>;
}

/// Both directions of a connection together, as its handshake uses it.
pub(super) trait Connection: AsyncRead + AsyncWrite + fmt::Debug + Send + Unpin {
    /// Ends both directions at once.
    fn end(&self) -> io::Result<()>;

    /// The two directions.
    fn split(self: Box<Self>) -> io::Result<(Box<dyn ReadStream>, Box<dyn WriteStream>)>;
}

impl ReadStream for OwnedReadHalf {}

impl WriteStream for OwnedWriteHalf {
    fn end(&self) -> io::Result<()> {
        Connection::end(self.as_ref())
    }
}

impl Connection for TcpStream {
    fn end(&self) -> io::Result<()> {
        SockRef::from(self).shutdown(Shutdown::Both)
    }

    fn split(self: Box<Self>) -> io::Result<(Box<dyn ReadStream>, Box<dyn WriteStream>)> {
        let (incoming, outgoing) = self.into_split();
        Ok((Box::new(incoming), Box::new(outgoing)))
    }
}

impl Connection for UnixStream {
    fn end(&self) -> io::Result<()> {
        SockRef::from(self).shutdown(Shutdown::Both)
    }

    fn split(self: Box<Self>) -> io::Result<(Box<dyn ReadStream>, Box<dyn WriteStream>)> {
        let (incoming, outgoing) = local::split(*self)?;
        Ok((Box::new(incoming), Box::new(outgoing)))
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
