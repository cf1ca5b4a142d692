//! The standby process, which keeps a mount alive when the serving process is killed (decision 0321).
//!
//! Its standard input is the FUSE device, and its standard output is the file of the mount's records.
//!
//! In a takeover, changes in flight fail with `EIO`. So do open files that were written in the last three seconds
//! without a sync, had used locks or had no name. If any open file had used locks, all files that are open for writing
//! fail.

use std::{
    fs::File,
    io,
    os::{
        fd::{AsFd, OwnedFd},
        unix::process::parent_id,
    },
    path::Path,
    sync::Arc,
    time::Duration,
};

use filesystem::{FileSystem, InodeId};
use tokio::process::Command;

use crate::{
    Mount,
    callers::Caller,
    device::Device,
    protocol::feature,
    records::{Records, Table},
    replies::Body,
    requests::Requests,
};

const NOTIFY_RESEND: i32 = 7;
/// How often the standby checks the serving process and the mount.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The time after which the kernel uses no name or attributes from the previous process.
const CACHE_EXPIRY: Duration = Duration::from_millis(1100);
const RESTART_PAUSE: Duration = Duration::from_secs(5);

/// What both processes hold of a mount.
#[derive(Debug, Clone)]
pub(crate) struct Connection {
    pub device: Arc<Device>,
    pub records: Arc<Records>,
    pub features: u64,
    pub takeovers: u64,
    pub root: InodeId,
}

impl Connection {
    pub fn save(&self) -> io::Result<()> {
        Ok(self.records.write(Table::Mount, 0, [self.features, self.takeovers, self.root.ino, self.root.snapshot])?)
    }

    /// Starts the standby, and returns the future that restarts it. Dropping the future ends the standby.
    pub fn start_standby(&self, mut command: Command) -> io::Result<impl Future<Output = ()> + use<>> {
        command.stdin(self.device.0.try_clone()?).stdout(self.records.0.try_clone()?).kill_on_drop(true);
        let mut standby = (self.features & feature::RESEND != 0).then(|| command.spawn());
        Ok(async move {
            while let Some(started) = standby {
                let outcome = async { started?.wait().await }.await;
                platform::pause(RESTART_PAUSE).await;
                tracing::warn!(?outcome, "the standby process has ended; starting another");
                standby = Some(command.spawn());
            }
            tracing::info!("the mount has no standby process, because the kernel is older than Linux 6.9");
            std::future::pending().await
        })
    }
}

/// The mount as a process that [`Mount::start_standby`] has started sees it.
#[derive(Debug)]
pub struct Standby(Connection);

impl Standby {
    /// Takes the mount from the standard streams, and replaces those with `/dev/null`.
    pub fn inherit() -> io::Result<Self> {
        let standby = Self::from_descriptors([
            io::stdin().as_fd().try_clone_to_owned()?,
            io::stdout().as_fd().try_clone_to_owned()?,
        ])?;
        // The process was started as `/proc/self/exe`.
        nix::sys::prctl::set_name(c"ika")?;
        let null = File::options().read(true).write(true).open("/dev/null")?;
        nix::unistd::dup2_stdin(&null).and_then(|()| nix::unistd::dup2_stdout(&null))?;
        Ok(standby)
    }

    /// Takes the mount from the [descriptors](Mount::descriptors) of a process that ran the same executable.
    pub fn from_descriptors([device, records]: [OwnedFd; 2]) -> io::Result<Self> {
        let (device, records) = (Arc::new(Device(device.into())), Arc::new(Records(records.into())));
        let [[features, takeovers, ino, snapshot]] = records.read(Table::Mount)?[..] else {
            return Err(io::Error::other("the inherited file does not hold the records of a mount"));
        };
        Ok(Self(Connection { device, records, features, takeovers: takeovers + 1, root: InodeId { ino, snapshot } }))
    }

    /// Resolves when the file system has been unmounted.
    pub async fn unmounted(&self) {
        while self.0.device.is_connected() {
            platform::pause(POLL_INTERVAL).await;
        }
    }

    /// Resolves when the parent process has died, and its sessions may be ended.
    pub async fn await_death(&self, parent: u32) {
        // A killed process remains while one of its invalidations waits for a request.
        while parent_id() == parent && !Caller::find(parent).is_some_and(|parent| parent.is_zombie()) {
            platform::pause(POLL_INTERVAL).await;
        }
        self.await_caches().await;
    }

    /// Resolves when the sessions of a process that has just died may be ended.
    pub async fn await_caches(&self) {
        platform::pause(CACHE_EXPIRY).await;
        tracing::warn!("the process of the mount has died; taking over");
        self.0.device.notify(NOTIFY_RESEND, Body::default());
    }

    /// Serves the mount on `directory` from now on.
    pub async fn take_over(&self, fs: &FileSystem, directory: &Path) -> io::Result<Mount> {
        if fs.root() != self.0.root {
            return Err(io::Error::other("the mounted path names another directory than before"));
        }
        let requests = Requests::new(fs, &self.0, directory)?;
        requests.handles.reopen(fs).await?;
        Mount::start(directory.to_owned(), self.0.clone(), requests)
    }
}
