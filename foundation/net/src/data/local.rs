//! The short way between two processes of one host: a local socket beside each address, which costs less than TCP (decision 0136).
//!
//! The socket's name is made of the address. It lies in the kernel's table of the network namespace and ends with the process, so
//! whoever finds it has found the process that listens at the address, seen from here.
//!
//! Invariants
//! 1. Without a local socket, or where it cannot be reached, the network is used; nothing but the cost differs.
//! 2. Anyone may take a name, even one made of another host's address, and would hear what is not encrypted if he passed it on. So only
//!    a listener of the same user or of root is talked to.
//! 3. Whoever reads is not woken because there is room to write again: the kernel says so after each message that the peer takes.

use std::{
    io,
    net::{Shutdown, SocketAddr},
    os::{fd::AsFd, unix::net::UnixStream},
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

use nix::unistd::Uid;
use socket2::SockRef;
use tokio::{
    io::{AsyncRead, Interest, ReadBuf, unix::AsyncFd},
    net::UnixListener,
};
use types::{Error, Result};

use super::stream::{ReadStream, SendCall, Socket};

/// Bytes under way in one direction; the kernel may allow less. Less than a few reads would make the two ends wait for each other.
const BUFFER_BYTES: usize = 1 << 20;
/// After a read of so many bytes the peer is in the middle of something large, and more is there by the time of the next.
const LARGE_READ_BYTES: usize = 32 << 10;

/// In the kernel's own table of names, not in the file system.
fn name_beside(address: SocketAddr) -> String {
    format!("\0ika/{address}")
}

/// Listens beside an address at which this process listens already. Must be called within the runtime.
pub(super) fn listen_beside(address: SocketAddr) -> Result<UnixListener> {
    UnixListener::bind(name_beside(address)).map_err(|error| match error.kind() {
        io::ErrorKind::AddrInUse => {
            Error::exists(format!("the local socket beside the address {address} is in use by another process"))
        }
        _ => Error::internal(format!("listen at the local socket beside {address}: {error}")),
    })
}

/// A connection to whoever listens beside the address.
///
/// # Errors
/// `PermissionDenied` when that is another user, who could hide the process that the address belongs to.
pub(super) async fn connect_beside(address: SocketAddr) -> io::Result<tokio::net::UnixStream> {
    let stream = tokio::net::UnixStream::connect(name_beside(address)).await?;
    let listener = Uid::from_raw(stream.peer_cred()?.uid());
    if listener.is_root() || listener == Uid::effective() {
        Ok(stream)
    } else {
        Err(io::ErrorKind::PermissionDenied.into())
    }
}

/// Both directions of a connection, each with its own reason to be woken.
pub(super) fn split(stream: tokio::net::UnixStream) -> io::Result<(LocalReader, LocalWriter)> {
    let stream = Arc::new(stream.into_std()?);
    SockRef::from(&*stream).set_send_buffer_size(BUFFER_BYTES)?;
    let reader = LocalReader(watch(stream.clone(), Interest::READABLE)?);
    Ok((reader, LocalWriter { stream, room: None }))
}

/// Wakes tasks for this reason and no other.
fn watch(stream: Arc<UnixStream>, interest: Interest) -> io::Result<AsyncFd<Arc<UnixStream>>> {
    // SAFETY: the stream owns its descriptor, always the same, and is open as long as it lives.
    Ok(unsafe { AsyncFd::register_with_interest(stream, interest) }?)
}

#[derive(Debug)]
pub(super) struct LocalReader(AsyncFd<Arc<UnixStream>>);

impl ReadStream for LocalReader {
    fn follow_runtime(&mut self) -> io::Result<()> {
        self.0 = watch(Arc::clone(self.0.get_ref()), Interest::READABLE)?;
        Ok(())
    }
}

impl AsyncRead for LocalReader {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        loop {
            let mut ready = ready!(self.0.poll_read_ready(context))?;
            // SAFETY: `recv` puts nothing there that is not initialised.
            let room = unsafe { buffer.unfilled_mut() };
            let room_bytes = room.len();
            match SockRef::from(&**ready.get_inner()).recv(room) {
                Ok(bytes) => {
                    // That was all, as a rule: to ask again would cost a call for nothing.
                    if bytes < room_bytes.min(LARGE_READ_BYTES) {
                        ready.clear_ready();
                    }
                    // SAFETY: so many bytes have just been put there.
                    unsafe { buffer.assume_init(bytes) };
                    buffer.advance(bytes);
                    return Poll::Ready(Ok(()));
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => ready.clear_ready(),
                Err(error) => return Poll::Ready(Err(error)),
            }
        }
    }
}

#[derive(Debug)]
pub(super) struct LocalWriter {
    stream: Arc<UnixStream>,
    /// Wakes when there is room again; only there while that is waited for.
    room: Option<AsyncFd<Arc<UnixStream>>>,
}

impl Socket for LocalWriter {
    fn poll_send(&mut self, context: &mut Context<'_>, send: &SendCall<'_>) -> Poll<io::Result<usize>> {
        let Self { stream, room } = self;
        loop {
            match send(stream.as_fd()) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                outcome => {
                    *room = None;
                    return Poll::Ready(outcome);
                }
            }
            let watched = match &mut *room {
                Some(watched) => watched,
                none => none.insert(watch(Arc::new(stream.try_clone()?), Interest::WRITABLE)?),
            };
            let mut ready = ready!(watched.poll_write_ready(context))?;
            match send(stream.as_fd()) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => ready.clear_ready(),
                outcome => return Poll::Ready(outcome),
            }
        }
    }

    fn shut_down(&self, how: Shutdown) -> io::Result<()> {
        self.stream.shutdown(how)
    }
}
