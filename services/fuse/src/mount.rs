//! The life of a mount: attaching it, serving it, and detaching it.

use std::{
    io,
    path::{Path, PathBuf},
    time::Duration,
};

use filesystem::FileSystem;
use fuser::{Config, MountOption, Session, SessionACL, SessionUnmounter};
use tokio::{process::Command, sync::oneshot};

use crate::{Options, requests::Requests};

/// How long files that are still open are served after a forced unmount.
const LINGER: Duration = Duration::from_secs(10);

/// A mounted file system.
#[derive(Debug)]
pub struct Mount {
    directory: PathBuf,
    unmounter: SessionUnmounter,
    ended: oneshot::Receiver<io::Result<()>>,
}

impl Mount {
    /// Mounts the file system on `directory`, where the mount table lists it as `source`. Needs a tokio runtime.
    pub fn new(fs: &FileSystem, source: &str, directory: &Path, options: &Options) -> io::Result<Self> {
        let directory = directory.canonicalize()?;
        let mut config = Config::default();
        config.acl = if options.allow_other { SessionACL::All } else { SessionACL::Owner };
        // fuser passes `Subtype` to the kernel only through fusermount. A comma would begin another option.
        let (subtype, source) = (MountOption::CUSTOM("subtype=ika".to_owned()), source.replace([',', '\\'], "_"));
        config.mount_options = vec![MountOption::FSName(source), subtype, MountOption::DefaultPermissions];
        config.mount_options.extend(options.kernel_flags());
        let requests = Requests::new(fs.clone());
        let nodes = requests.nodes();
        let mut session = Session::new(requests, &directory, &config)?;
        let (notifier, unmounter) = (session.notifier(), session.unmount_callable());
        fs.set_invalidator(move |id| {
            // This fails if the kernel has already dropped the inode.
            if let Err(error) = notifier.inval_inode(nodes.node(id), 0, 0) {
                tracing::debug!(%error, ino = id.ino, "cannot invalidate the page cache");
            }
        });
        let (end, ended) = oneshot::channel();
        std::thread::Builder::new().name("fuse".to_owned()).spawn(move || drop(end.send(session.run())))?;
        Ok(Self { directory, unmounter, ended })
    }

    /// Serves requests until the file system is unmounted, or unmounts it when `shutdown` resolves. The caller must
    /// then call [`FileSystem::unmount`].
    pub async fn serve(self, shutdown: impl Future<Output = ()>) -> io::Result<()> {
        let Self { directory, mut unmounter, mut ended } = self;
        tokio::select! {
            outcome = &mut ended => return outcome.map_err(io::Error::other)?,
            () = shutdown => {}
        }
        if let Err(error) = tokio::task::spawn_blocking(move || unmounter.unmount()).await? {
            tracing::warn!(%error, "cannot unmount; detaching the mount and serving open files for {LINGER:?}");
            let status = Command::new("umount").arg("--lazy").arg(&directory).status().await?;
            if !status.success() {
                return Err(io::Error::other(format!("`umount --lazy {}` failed: {status}", directory.display())));
            }
        }
        tokio::time::timeout(LINGER, ended).await.map_or(Ok(()), |outcome| outcome.map_err(io::Error::other)?)
    }
}
