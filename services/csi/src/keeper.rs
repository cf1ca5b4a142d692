//! Keeps the descriptors of FUSE mounts in the node service, so that the mounts outlive the mounter's container
//! (decision 0390).
//!
//! A connection carries one [`Label`] in each direction. A request with descriptors stores them. A request without
//! fetches them, or closes them if they are from another build.

use std::{
    collections::HashMap,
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
use prost::Message;
use tokio::{
    task::spawn_blocking,
    time::{Instant, sleep_until},
};

use crate::{Socket, fault::Result};

/// The keeper's socket, within the state directory.
pub(crate) const SOCKET: &str = "keeper.sock";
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
fn is_mounted([device, _]: &Descriptors) -> bool {
    poll(&mut [PollFd::new(device.as_fd(), PollFlags::empty())], PollTimeout::ZERO) != Ok(1)
}

/// Serves until the future is dropped.
pub(crate) async fn serve(socket: Socket) -> Result<()> {
    let mut kept: HashMap<String, (Label, Descriptors)> = HashMap::new();
    loop {
        let served = async {
            let stream = socket.0.accept().await?.0.into_std()?;
            let (request, stream) = spawn_blocking(move || (receive(&stream), stream)).await?;
            let (label, descriptors) = request?;
            if let Some(descriptors) = descriptors.filter(is_mounted) {
                kept.insert(label.mount.clone(), (label.clone(), descriptors));
            }
            kept.retain(|mount, (own, held)| is_mounted(held) && (*mount != label.mount || own.build == label.build));
            match kept.get(&label.mount) {
                Some((label, descriptors)) => send(&stream, label, Some(descriptors)),
                None => send(&stream, &label, None),
            }
        };
        if let Err(error) = served.await {
            tracing::warn!(%error, "cannot exchange the descriptors of a mount");
            sleep_until(Instant::now() + FAILURE_PAUSE).await;
        }
    }
}
