//! Listening sockets: TCP and Unix.

use std::{
    fs::{self, Permissions},
    io::{self, ErrorKind},
    net::SocketAddr,
    os::{
        fd::AsFd,
        unix::fs::{FileTypeExt, PermissionsExt},
    },
    path::{Path, PathBuf},
    time::Duration,
};

use client::{Error, Result};
use nix::libc;
use socket2::{Domain, SockAddr, SockRef, Socket, TcpKeepalive, Type};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::{TcpListener, UnixListener},
};

/// The port that IANA assigns to NBD.
pub const PORT_DEFAULT: u16 = 10809;
/// Connections that wait to be accepted on a Unix socket.
const BACKLOG: i32 = 128;
/// Idle time after which the kernel probes a client. A paused client answers the probes; a dead host does not.
const KEEPALIVE_IDLE: Duration = Duration::from_secs(60);

/// How often a connection checks whether its client has gone.
const PROBE_INTERVAL: Duration = Duration::from_millis(500);

/// A second descriptor of a connection's socket. It notices a dead client behind requests that have not been read.
#[derive(Debug)]
pub(crate) struct Probe(Socket);

impl Probe {
    pub fn of(socket: &impl AsFd) -> io::Result<Self> {
        SockRef::from(socket).try_clone().map(Self)
    }

    /// Completes when nothing can be sent to the client any more.
    pub async fn broken(&self) -> io::Error {
        loop {
            platform::pause(PROBE_INTERVAL).await;
            if let Some(error) = self.error() {
                return error;
            }
        }
    }

    /// Why nothing can be sent to the client any more, if that is so.
    pub fn error(&self) -> Option<io::Error> {
        let error = self.0.send_with_flags(&[], libc::MSG_NOSIGNAL | libc::MSG_DONTWAIT).err();
        error.filter(|error| !matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted))
    }
}

/// A new connection.
pub(crate) struct Accepted {
    pub stream: Box<dyn Stream>,
    pub probe: Probe,
    pub peer: String,
}

pub(crate) trait Stream: AsyncRead + AsyncWrite + Unpin + Send {}
impl<T: AsyncRead + AsyncWrite + Unpin + Send> Stream for T {}

/// A socket on which the server accepts connections.
#[derive(Debug)]
pub struct Listener(Kind);

#[derive(Debug)]
enum Kind {
    Tcp(TcpListener, SocketAddr),
    Unix(UnixListener, PathBuf),
}

impl Listener {
    /// Listens on a TCP address; port 0 picks a free port.
    ///
    /// # Errors
    /// When the address cannot be bound.
    pub fn tcp(address: SocketAddr) -> Result<Self> {
        let (listener, bound) = client::listen(address)?;
        Ok(Self(Kind::Tcp(listener, bound)))
    }

    /// Listens on a Unix socket that only its owner can use. Replaces the socket of a server that has died.
    ///
    /// # Errors
    /// When the path is another kind of file, is in use, or cannot be bound.
    pub fn unix(path: &Path) -> Result<Self> {
        let listen = || {
            let path = std::path::absolute(path)?;
            remove_dead_socket(&path)?;
            let socket = Socket::new(Domain::UNIX, Type::STREAM, None)?;
            socket.bind(&SockAddr::unix(&path)?)?;
            // No client can connect before `listen`, so the mode of the umask is never in effect.
            fs::set_permissions(&path, Permissions::from_mode(0o600))?;
            socket.listen(BACKLOG)?;
            socket.set_nonblocking(true)?;
            io::Result::Ok(Self(Kind::Unix(UnixListener::from_std(std::os::fd::OwnedFd::from(socket).into())?, path)))
        };
        listen().map_err(|error| Error::invalid(format!("listen on {}: {error}", path.display())))
    }

    /// The NBD URI of the server, without an export name.
    pub fn uri(&self, has_tls: bool) -> String {
        let scheme = if has_tls { "nbds" } else { "nbd" };
        match &self.0 {
            Kind::Tcp(_, address) => format!("{scheme}://{address}"),
            Kind::Unix(_, path) => format!("{scheme}+unix:///?socket={}", path.display()),
        }
    }

    pub(crate) async fn accept(&self) -> io::Result<Accepted> {
        match &self.0 {
            Kind::Tcp(listener, _) => {
                let (stream, peer) = listener.accept().await?;
                stream.set_nodelay(true)?;
                SockRef::from(&stream).set_tcp_keepalive(&TcpKeepalive::new().with_time(KEEPALIVE_IDLE))?;
                Ok(Accepted { probe: Probe::of(&stream)?, stream: Box::new(stream), peer: peer.to_string() })
            }
            Kind::Unix(listener, path) => {
                let (stream, _) = listener.accept().await?;
                Ok(Accepted { probe: Probe::of(&stream)?, stream: Box::new(stream), peer: path.display().to_string() })
            }
        }
    }
}

impl Drop for Listener {
    fn drop(&mut self) {
        if let Kind::Unix(_, path) = &self.0
            && let Err(error) = fs::remove_file(path)
        {
            tracing::warn!(path = %path.display(), %error, "failed to remove the socket");
        }
    }
}

fn remove_dead_socket(path: &Path) -> io::Result<()> {
    match fs::symlink_metadata(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        Err(error) => Err(error),
        Ok(found) if !found.file_type().is_socket() => Err(io::Error::other("the file exists and is not a socket")),
        Ok(_) => match std::os::unix::net::UnixStream::connect(path) {
            Ok(_) => Err(io::Error::other("another server is listening there")),
            Err(error) if error.kind() == ErrorKind::ConnectionRefused => fs::remove_file(path),
            Err(error) => Err(error),
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_socket_is_private_and_replaces_only_a_dead_socket() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("nbd.sock");
        fs::write(&path, "data").unwrap();
        assert!(Listener::unix(&path).unwrap_err().message.contains("not a socket"));
        fs::remove_file(&path).unwrap();

        drop(std::os::unix::net::UnixListener::bind(&path).unwrap());
        let listener = Listener::unix(&path).unwrap();
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        assert!(Listener::unix(&path).unwrap_err().message.contains("another server"));
        drop(listener);
        assert!(!path.exists());
    }
}
