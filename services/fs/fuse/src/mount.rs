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
    readahead,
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
    namespace: Option<File>,
    warning: Option<String>,
}

/// Whether a `syncfs` reaches the mount. Uses another process, because a thread of this one that waits for its own mount
/// could not be killed.
fn check_syncfs(directory: &Path, has_synced: &AtomicBool) -> Result<(), String> {
    if runtime::Handle::current().runtime_flavor() != runtime::RuntimeFlavor::MultiThread {
        return Err("a runtime with one thread cannot test whether `syncfs` reaches the mount".to_owned());
    }
    let mut command = process::Command::new("sync");
    match command.arg("-f").arg(directory).stdin(Stdio::null()).stdout(Stdio::null()).status() {
        _ if has_synced.load(Ordering::Relaxed) => Ok(()),
        Ok(_) => Err("the kernel does not pass `sync` and `syncfs` on to the mount".to_owned()),
        Err(error) => Err(format!("`sync -f` cannot test whether `syncfs` reaches the mount: {error}")),
    }
}

impl Mount {
    /// Mounts the file system on `directory`, where the mount table lists it as `source`. Needs a tokio runtime. A file
    /// system that defers metadata is listed with a loop device instead.
    ///
    /// The mount follows its volume's setting `nowsync` only if `syncfs` and `umount` can make its changes durable.
    pub fn new(fs: &FileSystem, source: &str, directory: &Path, options: &Options) -> io::Result<Self> {
        let directory = directory.canonicalize()?;
        let records = Arc::new(Records::create()?);
        let is_explicit = fs.defers_metadata();
        let wants_deferral = is_explicit || (fs.volume_defers_metadata() && options.may_inherit_deferral());
        let on_block_device = wants_deferral.then(|| Device::mount_on_block_device(source, &directory, options));
        let (device, namespace) = match on_block_device {
            Some(Ok((device, namespace))) => (device, Some(Ok(namespace))),
            Some(Err(error)) => (Device::mount(source, &directory, options)?, Some(Err(error))),
            None => (Device::mount(source, &directory, options)?, None),
        };
        let device = Arc::new(device);
        let features = negotiate(&device, options)?;
        if !options.bypasses_caches
            && let Err(error) = readahead::enlarge(&directory)
        {
            tracing::info!(%error, "the mount keeps the kernel's default readahead");
        }
        let connection = Connection { features, device, records, takeovers: 0, root: fs.root() };
        let requests = Requests::new(fs, &connection, &directory)?;
        let has_synced = Arc::clone(&requests.has_synced);
        let mut mount = Self::start(directory, connection, requests)?;
        let checked = match namespace {
            Some(Ok(namespace)) => {
                mount.namespace = Some(namespace);
                check_syncfs(&mount.directory, &has_synced)
            }
            Some(Err(error)) => Err(format!("`syncfs` and `umount` reach only a mount on a loop device: {error}")),
            None => return Ok(mount),
        };
        fs.inherit_deferral(checked.is_ok());
        mount.warning = checked.err().map(|cause| match is_explicit {
            true => format!("{cause}; run `sync {}` to make deferred changes durable", mount.directory.display()),
            false => format!("the mount does not use its volume's setting `nowsync`, because {cause}"),
        });
        if let Some(warning) = &mount.warning {
            tracing::warn!("{warning}");
        }
        Ok(mount)
    }

    /// Why deferred metadata is not used, or is less safe than usual.
    pub fn warning(&self) -> Option<&str> {
        self.warning.as_deref()
    }

    /// Whether the mount has the type `fuseblk`.
    pub fn is_on_loop_device(&self) -> bool {
        self.namespace.is_some()
    }

    /// The source of a mount that the mount table lists with a loop device. `device` is its `MAJOR:MINOR`.
    pub fn source_on_loop_device(device: &str) -> Option<String> {
        platform::mount_table::source_on_loop_device(device)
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
        let maintenance = Arc::clone(&session).maintain();
        thread::Builder::new().name("fuse".into()).spawn(move || {
            let _runtime = runtime.enter();
            let maintenance = runtime.spawn(maintenance);
            let outcome = session.run();
            maintenance.abort();
            drop(end.send(outcome));
        })?;
        Ok(Self { directory, connection, ended, namespace: None, warning: None })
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
        let Self { directory, mut ended, namespace: _namespace, .. } = self;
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
