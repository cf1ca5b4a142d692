//! Passes the S3 port from a starting server to its gateway, with the connections that wait there (decision 0833).
//!
//! The server listens on an abstract Unix socket that is named after the port. The gateway connects when it starts, and
//! sends one byte when it is ready. The server replies with one byte for each descriptor, the listener first, and closes.
//! For a relayed connection, the byte is [`TLS_1_2`] or [`TLS_1_3`], and the client's IPv6 or IPv4-mapped address follows.

use std::{
    io::{self, IoSlice, IoSliceMut, Read, Write},
    net::{IpAddr, SocketAddr, TcpListener, TcpStream},
    os::{
        fd::{AsRawFd, FromRawFd, OwnedFd, RawFd},
        linux::net::SocketAddrExt,
        unix::net::{self, UnixListener, UnixStream},
    },
    time::Duration,
};

use nix::{
    sys::socket::{ControlMessage, ControlMessageOwned, MsgFlags, getsockopt, recvmsg, sendmsg, sockopt},
    unistd::{geteuid, getppid},
};
use s3::Relayed;
use tokio::io::AsyncReadExt;

/// How long one side waits for the other during the transfer.
const TIMEOUT: Duration = Duration::from_secs(30);
const TLS_1_2: u8 = 2;
const TLS_1_3: u8 = 3;

/// A connection that waits for the gateway.
pub type Waiting<Stream = TcpStream> = (Stream, Option<Relayed>);

fn name_of(address: SocketAddr) -> io::Result<net::SocketAddr> {
    net::SocketAddr::from_abstract_name(format!("ika-s3-port-{address}"))
}

/// The server's side.
pub struct Offer(tokio::net::UnixListener);

impl Offer {
    /// Must be called within a runtime.
    pub fn new(address: SocketAddr) -> io::Result<Self> {
        let listener = UnixListener::bind_addr(&name_of(address)?)?;
        listener.set_nonblocking(true)?;
        listener.try_into().map(Self)
    }

    /// Returns when a gateway of this user is ready.
    pub async fn taken(&self) -> tokio::net::UnixStream {
        loop {
            let (mut stream, _) = platform::listener::next_connection(|| self.0.accept()).await;
            if stream.peer_cred().is_ok_and(|peer| peer.uid() == geteuid().as_raw()) && stream.read_u8().await.is_ok() {
                return stream;
            }
        }
    }
}

/// Sends the sockets to the gateway of [`Offer::taken`].
pub fn send(gateway: tokio::net::UnixStream, listener: &impl AsRawFd, waiting: &[Waiting]) -> io::Result<()> {
    let mut gateway = gateway.into_std()?;
    gateway.set_nonblocking(false).and_then(|()| gateway.set_write_timeout(Some(TIMEOUT)))?;
    let waiting = waiting.iter().map(|(stream, relayed)| (stream.as_raw_fd(), *relayed));
    for (socket, relayed) in [(listener.as_raw_fd(), None)].into_iter().chain(waiting) {
        let kind = relayed.map_or(0, |client| if client.is_tls_1_3 { TLS_1_3 } else { TLS_1_2 });
        let rights = [ControlMessage::ScmRights(std::slice::from_ref(&socket))];
        sendmsg::<()>(gateway.as_raw_fd(), &[IoSlice::new(&[kind])], &rights, MsgFlags::MSG_NOSIGNAL, None)?;
        match relayed.map(|client| client.peer) {
            Some(IpAddr::V4(peer)) => gateway.write_all(&peer.to_ipv6_mapped().octets())?,
            Some(IpAddr::V6(peer)) => gateway.write_all(&peer.octets())?,
            None => {}
        }
    }
    Ok(())
}

/// The gateway's side.
pub struct Claim(UnixStream);

impl Claim {
    /// `None` unless the parent of this process keeps the port.
    pub fn find(address: SocketAddr) -> Option<Self> {
        let stream = name_of(address).and_then(|name| UnixStream::connect_addr(&name)).ok()?;
        let peer = getsockopt(&stream, sockopt::PeerCredentials).ok()?;
        (peer.pid() == getppid().as_raw()).then_some(Self(stream))
    }

    /// Returns the listener and the waiting connections. Must be called within a runtime.
    pub fn take(mut self) -> io::Result<(tokio::net::TcpListener, Vec<Waiting<tokio::net::TcpStream>>)> {
        self.0.set_read_timeout(Some(TIMEOUT))?;
        self.0.write_all(&[0])?;
        let listener = TcpListener::from(self.receive()?.ok_or(io::ErrorKind::UnexpectedEof)?.0);
        let mut waiting = Vec::new();
        while let Some((socket, kind)) = self.receive()? {
            let (mut peer, mut relayed) = ([0_u8; 16], None);
            if kind != 0 {
                self.0.read_exact(&mut peer)?;
                relayed = Some(Relayed::new(IpAddr::from(peer).to_canonical(), kind == TLS_1_3));
            }
            waiting.push((TcpStream::from(socket).try_into()?, relayed));
        }
        Ok((listener.try_into()?, waiting))
    }

    fn receive(&self) -> io::Result<Option<(OwnedFd, u8)>> {
        let (mut byte, mut space) = ([0], nix::cmsg_space!(RawFd));
        let mut data = [IoSliceMut::new(&mut byte)];
        let message = recvmsg::<()>(self.0.as_raw_fd(), &mut data, Some(&mut space), MsgFlags::MSG_CMSG_CLOEXEC)?;
        let Some(ControlMessageOwned::ScmRights(numbers)) = message.cmsgs()?.next() else { return Ok(None) };
        // SAFETY: the kernel has just created this descriptor, and nothing else owns it.
        let socket = numbers.first().map(|number| unsafe { OwnedFd::from_raw_fd(*number) });
        Ok(socket.map(|socket| (socket, byte[0])))
    }
}
