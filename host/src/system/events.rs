//! The kernel's notifications about files, network addresses and the ends of processes.
//!
//! An event says only that something has changed. The caller reads the state again, so a lost event of an overflowing
//! queue does no harm.

use std::{
    fs::File,
    future::poll_fn,
    io::{self, ErrorKind, Read},
    os::fd::{AsFd, AsRawFd, FromRawFd, OwnedFd, RawFd},
    path::Path,
    task::Poll,
};

use anyhow::{Context, Result};
use nix::{
    errno::Errno,
    libc,
    sys::{
        inotify::{AddWatchFlags, InitFlags, Inotify},
        socket::{AddressFamily, NetlinkAddr, SockFlag, SockProtocol, SockType, bind, socket},
    },
};
use tokio::io::{Interest, unix::AsyncFd};

use super::process::RunningProcess;

/// A write counts only when its file is closed, so that the stores of the daemons cause no events.
const FILE_EVENTS: AddWatchFlags = AddWatchFlags::from_bits_retain(
    libc::IN_CREATE | libc::IN_CLOSE_WRITE | libc::IN_MOVE | libc::IN_DELETE | libc::IN_MOVE_SELF | libc::IN_ONLYDIR,
);
const ADDRESS_EVENTS: i32 = libc::RTMGRP_LINK | libc::RTMGRP_IPV4_IFADDR | libc::RTMGRP_IPV6_IFADDR;

/// A subscription to this host's network addresses, and to the directories and processes that are added to it.
#[derive(Debug)]
pub(crate) struct Events {
    watches: Inotify,
    /// A second descriptor of `watches`.
    files: AsyncFd<File>,
    addresses: AsyncFd<File>,
    exits: Vec<AsyncFd<File>>,
}

impl Events {
    pub fn subscribe() -> Result<Self> {
        let watches =
            Inotify::init(InitFlags::IN_NONBLOCK | InitFlags::IN_CLOEXEC).context("create an inotify instance")?;
        let files = watches.as_fd().try_clone_to_owned().context("duplicate a descriptor")?;
        let flags = SockFlag::SOCK_NONBLOCK | SockFlag::SOCK_CLOEXEC;
        let addresses = socket(AddressFamily::Netlink, SockType::Raw, flags, SockProtocol::NetlinkRoute);
        let addresses = addresses.context("open a netlink socket")?;
        let groups = NetlinkAddr::new(0, ADDRESS_EVENTS.cast_unsigned());
        bind(addresses.as_raw_fd(), &groups).context("subscribe to the network addresses")?;
        Ok(Self { watches, files: register(files)?, addresses: register(addresses)?, exits: Vec::new() })
    }

    /// Adds the entries of a directory, unless it is missing or unreadable. Adding it again changes nothing.
    pub fn add_directory(&self, path: &Path) -> Result<()> {
        match self.watches.add_watch(path, FILE_EVENTS) {
            Ok(_) | Err(Errno::ENOENT | Errno::ENOTDIR | Errno::EACCES | Errno::EIO) => Ok(()),
            Err(error) => Err(error).with_context(|| format!("watch {}", path.display())),
        }
    }

    /// Replaces the processes whose end is an event. One that has already ended may cause none.
    pub fn set_processes(&mut self, processes: impl Iterator<Item = RunningProcess>) -> Result<()> {
        self.exits.clear();
        for process in processes {
            // SAFETY: the call takes no pointer.
            let exit = match Errno::result(unsafe { libc::syscall(libc::SYS_pidfd_open, process.pid, 0) }) {
                Err(Errno::ESRCH) => continue,
                exit => RawFd::try_from(exit.with_context(|| format!("watch process {}", process.pid))?)?,
            };
            // SAFETY: the descriptor is new, and nothing else owns it.
            self.exits.push(register(unsafe { OwnedFd::from_raw_fd(exit) })?);
        }
        Ok(())
    }

    /// Waits for an event since the previous call.
    pub async fn next(&self) -> Result<()> {
        let exit = poll_fn(|context| {
            let has_ended = self.exits.iter().any(|exit| exit.poll_read_ready(context).is_ready());
            if has_ended { Poll::Ready(()) } else { Poll::Pending }
        });
        tokio::select! {
            read = self.files.async_io(Interest::READABLE, drain) => read.context("read the events of files"),
            read = self.addresses.async_io(Interest::READABLE, drain) => read.context("read the events of addresses"),
            () = exit => Ok(()),
        }
    }
}

fn register(descriptor: OwnedFd) -> Result<AsyncFd<File>> {
    // SAFETY: the file owns its descriptor, and is never replaced.
    let registered = unsafe { AsyncFd::register_with_interest(File::from(descriptor), Interest::READABLE) };
    registered.map_err(io::Error::from).context("wait for a descriptor")
}

/// Empties a queue of events. Fails with `WouldBlock` if there was none.
fn drain(mut queue: &File) -> io::Result<()> {
    let mut has_event = false;
    loop {
        match queue.read(&mut [0; 4096]) {
            Err(error) if error.kind() == ErrorKind::WouldBlock && has_event => return Ok(()),
            // Netlink reports an overflow with this error.
            Err(error) if error.raw_os_error() != Some(libc::ENOBUFS) => return Err(error),
            _ => has_event = true,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{
        fs,
        process::{Command, Stdio},
        time::Duration,
    };

    use tokio::time::timeout;

    use super::*;

    const PATIENCE: Duration = Duration::from_secs(60);

    async fn has_file_event(events: &Events) -> bool {
        timeout(Duration::from_millis(50), events.files.async_io(Interest::READABLE, drain)).await.is_ok()
    }

    #[tokio::test]
    async fn a_replaced_file_is_an_event_and_a_read_is_none() {
        let directory = tempfile::tempdir().unwrap();
        let [old, new] = ["ika.toml", "ika.toml.new"].map(|name| directory.path().join(name));
        fs::write(&new, "").unwrap();
        let events = Events::subscribe().unwrap();
        events.add_directory(directory.path()).unwrap();
        events.add_directory(&directory.path().join("missing")).unwrap();
        fs::read(&new).unwrap();
        assert!(!has_file_event(&events).await);
        fs::rename(new, old).unwrap();
        timeout(PATIENCE, events.next()).await.unwrap().unwrap();
    }

    #[tokio::test]
    async fn the_end_of_a_process_is_an_event() {
        let directory = tempfile::tempdir().unwrap();
        let record = directory.path().join("cat");
        let mut child = Command::new("cat").stdin(Stdio::piped()).spawn().unwrap();
        assert!(RunningProcess::record(child.id().cast_signed(), &record).unwrap());
        let process = RunningProcess::find(&record).unwrap().unwrap();
        let mut events = Events::subscribe().unwrap();
        events.set_processes([process].into_iter()).unwrap();
        drop(child.stdin.take());
        timeout(PATIENCE, events.next()).await.unwrap().unwrap();
        assert!(child.wait().unwrap().success());
    }
}
