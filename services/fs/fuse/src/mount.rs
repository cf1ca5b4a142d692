//! The life of a mount: attaching it, serving it, and detaching it.

use std::{
    fs::File,
    io,
    os::fd::OwnedFd,
    path::{Path, PathBuf},
    process::{self, Stdio},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    thread,
    time::Duration,
};

use filesystem::FileSystem;
use tokio::{process::Command, runtime, sync::oneshot};

use crate::{
    Options,
    device::Device,
    loop_device::LoopDevice,
    protocol::feature,
    records::Records,
    requests::Requests,
    session::{Session, negotiate},
    standby::Connection,
};

/// How long files that are still open are served after a forced unmount.
const LINGER: Duration = Duration::from_secs(10);

/// A mounted file system.
#[derive(Debug)]
pub struct Mount {
    directory: PathBuf,
    connection: Connection,
    /// Resolves when the kernel has ended the session.
    ended: oneshot::Receiver<io::Result<()>>,
    /// The mount namespace of a `fuseblk` mount.
    _namespace: Option<File>,
}

/// Uses the type `fuseblk` if that is possible and the mount defers changes.
fn attach(fs: &FileSystem, source: &str, directory: &Path, options: &Options) -> io::Result<(Device, Option<File>)> {
    if fs.defers_metadata() {
        match Device::mount_on_block_device(source, directory, options) {
            Ok((device, namespace)) => return Ok((device, Some(namespace))),
            Err(error) => {
                tracing::warn!(%error, "cannot use a loop device, so `umount` will not wait for deferred changes")
            }
        }
    }
    Ok((Device::mount(source, directory, options)?, None))
}

/// Warns unless a `syncfs` reaches the mount. Uses another process, because a thread of this one that waits for its own
/// mount could not be killed.
fn check_syncfs(directory: &Path, has_synced: &AtomicBool) {
    let mut command = process::Command::new("sync");
    let status = command.arg("-f").arg(directory).stdin(Stdio::null()).stdout(Stdio::null()).status();
    if !has_synced.load(Ordering::Relaxed) {
        let directory = directory.display();
        tracing::warn!(
            ?status,
            "`sync` and `syncfs` do not make deferred changes durable here; use `sync {directory}`"
        );
    }
}

impl Mount {
    /// Mounts the file system on `directory`, where the mount table lists it as `source`. Needs a tokio runtime. A file
    /// system that defers metadata is listed with a loop device instead.
    pub fn new(fs: &FileSystem, source: &str, directory: &Path, options: &Options) -> io::Result<Self> {
        let directory = directory.canonicalize()?;
        let records = Arc::new(Records::create()?);
        let (device, namespace) = attach(fs, source, &directory, options)?;
        let device = Arc::new(device);
        let features = negotiate(&device)? | if options.is_interruptible { feature::INTERRUPTIBLE } else { 0 };
        let connection = Connection { features, device, records, takeovers: 0, root: fs.root() };
        let requests = Requests::new(fs, &connection)?;
        let has_synced = Arc::clone(&requests.has_synced);
        let mount = Self { _namespace: namespace, ..Self::start(directory, connection, requests)? };
        if fs.defers_metadata() && runtime::Handle::current().runtime_flavor() == runtime::RuntimeFlavor::MultiThread {
            check_syncfs(&mount.directory, &has_synced);
        }
        Ok(mount)
    }

    /// Whether a file system that defers metadata is mounted from `source` on the canonical path `directory`. The mount
    /// table does not show that.
    pub fn is_deferring_on(source: &str, directory: &Path) -> bool {
        LoopDevice::is_mounted(source, directory)
    }

    pub(crate) fn start(directory: PathBuf, connection: Connection, requests: Requests) -> io::Result<Self> {
        connection.save()?;
        let session = Session::new(Arc::clone(&connection.device), requests);
        let (runtime, (end, ended)) = (runtime::Handle::current(), oneshot::channel());
        let maintenance = Arc::clone(&session).maintain(directory.clone());
        thread::Builder::new().name("fuse".into()).spawn(move || {
            let _runtime = runtime.enter();
            let maintenance = runtime.spawn(maintenance);
            let outcome = session.run();
            maintenance.abort();
            drop(end.send(outcome));
        })?;
        Ok(Self { directory, connection, ended, _namespace: None })
    }

    /// Runs a command that continues the mount through [`Standby`](crate::Standby) if this process is killed. The
    /// returned future restarts the command and never resolves. Dropping it kills the command.
    pub fn start_standby(&self, command: Command) -> io::Result<impl Future<Output = ()> + use<>> {
        self.connection.start_standby(command)
    }

    /// The descriptors for [`Standby::from_descriptors`](crate::Standby::from_descriptors), if the kernel lets another
    /// process continue the mount. While they are open, requests wait for that process.
    pub fn descriptors(&self) -> io::Result<Option<[OwnedFd; 2]>> {
        let Connection { device, records, features, .. } = &self.connection;
        let descriptors = [device.0.try_clone()?.into(), records.0.try_clone()?.into()];
        Ok((features & feature::RESEND != 0).then_some(descriptors))
    }

    /// Serves requests until the file system is unmounted, or unmounts it when `shutdown` resolves. The caller must
    /// then call [`FileSystem::unmount`].
    pub async fn serve(self, shutdown: impl Future<Output = ()>) -> io::Result<()> {
        let Self { directory, mut ended, _namespace, .. } = self;
        tokio::select! {
            biased;
            outcome = &mut ended => return outcome.map_err(|_| io::Error::other("the FUSE thread has panicked"))?,
            () = shutdown => {}
        }
        let detach = async |program: &str, options: &[&str]| {
            Command::new(program).args(options).arg(&directory).status().await.is_ok_and(|status| status.success())
        };
        if !detach("umount", &["--lazy", "--no-canonicalize"]).await && !detach("fusermount3", &["-uz"]).await {
            return Err(io::Error::other(format!(
                "neither umount nor fusermount3 can unmount {}",
                directory.display()
            )));
        }
        if tokio::time::timeout(LINGER, ended).await.is_err() {
            tracing::warn!("files are still open {LINGER:?} after the unmount; further access to them fails");
        }
        Ok(())
    }
}
