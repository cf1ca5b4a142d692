//! The life of a mount: attaching it, serving it, and detaching it.

use std::{
    convert::Infallible,
    io,
    path::{Path, PathBuf},
    time::Duration,
};

use filesystem::FileSystem;
use fuser::{Config, MountOption, Session, SessionACL};
use tokio::{process::Command, sync::oneshot};

use crate::{Options, requests::Requests};

/// How long files that are still open are served after a forced unmount.
const LINGER: Duration = Duration::from_secs(10);

/// A mounted file system.
#[derive(Debug)]
pub struct Mount {
    directory: PathBuf,
    /// Fails when the kernel has ended the session.
    ended: oneshot::Receiver<Infallible>,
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
        let (end, ended) = oneshot::channel();
        let requests = Requests::new(fs.clone(), end);
        let nodes = requests.nodes();
        let session = Session::new(requests, &directory, &config)?.spawn()?;
        let notifier = session.notifier();
        // Dropping it would unmount the directory even after `umount`, and so remove whatever is mounted there by then.
        std::mem::forget(session);
        fs.set_invalidator(move |id| {
            // This fails if the kernel has already dropped the inode.
            if let Err(error) = notifier.inval_inode(nodes.node(id), 0, 0) {
                tracing::debug!(%error, ino = id.ino, "cannot invalidate the page cache");
            }
        });
        Ok(Self { directory, ended })
    }

    /// Serves requests until the file system is unmounted, or unmounts it when `shutdown` resolves. The caller must
    /// then call [`FileSystem::unmount`].
    pub async fn serve(self, shutdown: impl Future<Output = ()>) -> io::Result<()> {
        let Self { directory, mut ended } = self;
        tokio::select! {
            biased;
            _ = &mut ended => return Ok(()),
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
