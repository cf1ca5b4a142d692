//! Keeps the descriptors of FUSE mounts in the node service, so that the mounts outlive the mounter's container
//! (decision 0390).
//!
//! A connection carries one [`Label`] in each direction. A request with descriptors stores them. A request without
//! fetches them, or closes them if they are from another build.
//!
//! A mount ends when no process holds it. Therefore a stopping keeper stays until a worker has deposited each mount
//! again, and does not confirm those deposits, so that a stopping worker waits for the next keeper.

use std::{
    collections::{HashMap, HashSet},
    io::{self, IoSlice, IoSliceMut},
    os::{
        fd::{AsFd, AsRawFd, FromRawFd, OwnedFd, RawFd},
        unix::net::UnixStream,
    },
    path::PathBuf,
    sync::Arc,
    time::Duration,
};

use nix::{
    poll::{PollFd, PollFlags, PollTimeout, poll},
    sys::socket::{ControlMessage, ControlMessageOwned, MsgFlags, recvmsg, sendmsg},
};
use platform::listener::next_connection;
use prost::Message;
use tokio::{
    task::spawn_blocking,
    time::{Instant, timeout},
};
use tokio_util::sync::CancellationToken;

use crate::Socket;

/// The keeper's socket, within the state directory.
pub(crate) const SOCKET: &str = "keeper.sock";
/// How long a stopping keeper or worker waits for another process to hold its mounts.
pub(crate) const HANDOVER_TIMEOUT: Duration = Duration::from_secs(60);
pub(crate) const HANDOVER_POLL: Duration = Duration::from_millis(500);
const TIMEOUT: Duration = Duration::from_secs(5);
const FAILURE_PAUSE: Duration = Duration::from_millis(100);
const LABEL_BYTES_MAX: usize = 1024;

/// The FUSE device, and the file of the mount's records.
pub(crate) type Descriptors = [OwnedFd; 2];

#[derive(Clone, Message)]
pub(crate) struct Label {
    /// `MAJOR:MINOR` of the mount.
    #[prost(string, tag = "1")]
    pub mount: String,
    /// Identifies the executable that can read the records.
    #[prost(string, tag = "2")]
    pub build: String,
    /// The name of the mount's MDS sessions.
    #[prost(string, tag = "3")]
    pub session: String,
}

fn send(stream: &UnixStream, label: &Label, descriptors: Option<&Descriptors>) -> io::Result<()> {
    let numbers = descriptors.map(|both| both.each_ref().map(AsRawFd::as_raw_fd));
    let (rights, bytes) = (numbers.as_ref().map(|both| ControlMessage::ScmRights(both)), label.encode_to_vec());
    sendmsg::<()>(stream.as_raw_fd(), &[IoSlice::new(&bytes)], rights.as_slice(), MsgFlags::MSG_NOSIGNAL, None)?;
    Ok(())
}

fn receive(stream: &UnixStream) -> io::Result<(Label, Option<Descriptors>)> {
    stream.set_nonblocking(false).and_then(|()| stream.set_read_timeout(Some(TIMEOUT)))?;
    let (mut bytes, mut space) = ([0; LABEL_BYTES_MAX], nix::cmsg_space!([RawFd; 2]));
    let mut data = [IoSliceMut::new(&mut bytes)];
    let message = recvmsg::<()>(stream.as_raw_fd(), &mut data, Some(&mut space), MsgFlags::MSG_CMSG_CLOEXEC)?;
    let (length, mut descriptors) = (message.bytes, Vec::new());
    if let Some(ControlMessageOwned::ScmRights(numbers)) = message.cmsgs()?.next() {
        // SAFETY: the kernel has just created these descriptors, and nothing else owns them.
        descriptors.extend(numbers.into_iter().map(|number| unsafe { OwnedFd::from_raw_fd(number) }));
    }
    if length == 0 {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    Ok((Label::decode(&bytes[..length]).map_err(io::Error::other)?, descriptors.try_into().ok()))
}

/// Sends one request to the keeper.
pub(crate) async fn exchange(
    socket: PathBuf,
    label: Label,
    descriptors: Option<Arc<Descriptors>>,
) -> io::Result<(Label, Option<Descriptors>)> {
    let exchange = move || {
        let stream = UnixStream::connect(socket)?;
        send(&stream, &label, descriptors.as_deref()).and_then(|()| receive(&stream))
    };
    spawn_blocking(exchange).await?
}

/// Only the error condition of an unmounted device ends a poll for no events.
pub(crate) fn is_mounted([device, _]: &Descriptors) -> bool {
    poll(&mut [PollFd::new(device.as_fd(), PollFlags::empty())], PollTimeout::ZERO) != Ok(1)
}

#[derive(Default)]
struct Keeper {
    /// By `MAJOR:MINOR`.
    kept: HashMap<String, (Label, Descriptors)>,
    stop: CancellationToken,
    /// The mounts that a running worker has deposited since the keeper began to stop.
    handed_over: HashSet<String>,
}

impl Keeper {
    async fn handle(&mut self, accepted: tokio::net::UnixStream) {
        if let Err(error) = async { self.reply(accepted.into_std()?).await }.await {
            tracing::warn!(%error, "cannot exchange the descriptors of a mount");
            platform::pause(FAILURE_PAUSE).await;
        }
    }

    async fn reply(&mut self, stream: UnixStream) -> io::Result<()> {
        let (request, stream) = spawn_blocking(move || (receive(&stream), stream)).await?;
        let (label, descriptors) = request?;
        let is_handover = self.stop.is_cancelled() && descriptors.is_some();
        if let Some(descriptors) = descriptors.filter(is_mounted) {
            self.kept.insert(label.mount.clone(), (label.clone(), descriptors));
        }
        self.kept.retain(|mount, (own, held)| is_mounted(held) && (*mount != label.mount || own.build == label.build));
        match self.kept.get(&label.mount).filter(|_| !is_handover) {
            Some((label, descriptors)) => send(&stream, label, Some(descriptors))?,
            None => send(&stream, &label, None)?,
        }
        self.handed_over.extend(is_handover.then_some(label.mount));
        Ok(())
    }

    /// The number of mounts that may have no other holder.
    fn count_at_risk(&self) -> usize {
        self.kept.iter().filter(|(mount, (_, held))| !self.handed_over.contains(*mount) && is_mounted(held)).count()
    }
}

/// Serves until `stop` is cancelled, and then until workers hold all mounts or [`HANDOVER_TIMEOUT`] has passed.
pub(crate) async fn serve(socket: Socket, stop: &CancellationToken) {
    let accept = async || next_connection(|| socket.0.accept()).await.0;
    let mut keeper = Keeper { stop: stop.clone(), ..Keeper::default() };
    while let Some(accepted) = stop.run_until_cancelled(accept()).await {
        keeper.handle(accepted).await;
    }
    let deadline = Instant::now() + HANDOVER_TIMEOUT;
    while let mounts @ 1.. = keeper.count_at_risk() {
        if Instant::now() > deadline {
            return tracing::error!(mounts, "no mounter has taken the mounts; recreate the pods that use them");
        }
        if let Ok(accepted) = timeout(HANDOVER_POLL, accept()).await {
            keeper.handle(accepted).await;
        }
    }
}
