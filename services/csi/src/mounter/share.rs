//! Serves one file volume as a FUSE mount on its staging path.

use std::{
    fs,
    path::{Path, PathBuf},
    time::Duration,
};

use filesystem::{Errno, FileSystem, MountOptions};
use tokio_util::sync::CancellationToken;
use tonic::Code;

use super::protocol::{Staging, share_source};
use crate::{
    ConfigSource,
    capability::fuse_options,
    driver::connect,
    fault::{Fault, Result},
    ids::VolumeId,
    mount_table, programs,
};

const MOUNT_TIMEOUT: Duration = Duration::from_secs(60);
/// How long an unstage waits for the session to end. A copy of the mount in another namespace keeps it open.
const END_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) struct Share {
    file_system: FileSystem,
    path: PathBuf,
    source: String,
    ended: CancellationToken,
}

fn is_mounted(source: &str, path: &Path) -> Result<bool> {
    Ok(mount_table::find(path)?.is_some_and(|mount| mount.source == Path::new(source)))
}

fn write_back_failed(errno: Errno) -> Fault {
    Fault::new(Code::Internal, format!("cannot write the buffered data: {errno}"))
}

impl Share {
    /// Mounts the volume, in place of the dead mount of an earlier mounter if there is one.
    pub async fn start(config: &ConfigSource, staging: &Staging) -> Result<Self> {
        let (volume, options) = (VolumeId::parse(&staging.volume)?, fuse_options(&staging.options)?);
        let (source, path) = (share_source(&volume), PathBuf::from(&staging.path));
        let mut wanted = MountOptions::default();
        (wanted.path, wanted.read_only) = (format!("/volumes/{}", volume.name), options.is_read_only());
        let cluster = connect(config, None).await?;
        let late = |_| Fault::new(Code::Unavailable, format!("no metadata server has replied in {MOUNT_TIMEOUT:?}"));
        let mounting = FileSystem::mount(&cluster, &volume.location, wanted);
        let file_system = tokio::time::timeout(MOUNT_TIMEOUT, mounting).await.map_err(late)??;
        if is_mounted(&source, &path)? {
            programs::unmount(&path, true).await?;
        }
        let share = Self {
            file_system: file_system.clone(),
            path: path.clone(),
            source: source.clone(),
            ended: CancellationToken::new(),
        };
        let served = file_system.clone();
        let mount =
            move || fs::create_dir_all(&path).and_then(|()| fuse::Mount::new(&served, &source, &path, &options));
        let mount =
            tokio::task::spawn_blocking(mount).await?.map_err(Fault::io(format!("mount on {}", staging.path)))?;
        let ended = share.ended.clone().drop_guard();
        tokio::spawn(async move {
            let served = mount.serve(std::future::pending()).await.map_err(Fault::io("serve the mount"));
            if let Err(error) = served.and(file_system.unmount().await.map_err(write_back_failed)) {
                tracing::error!(%volume, %error, "a mount ended with an error");
            }
            drop(ended);
        });
        Ok(share)
    }

    pub fn is_mounted(&self) -> Result<bool> {
        Ok(!self.ended.is_cancelled() && is_mounted(&self.source, &self.path)?)
    }

    /// Waits until the data is durable. The node service has unmounted the staging path.
    pub async fn stop(&self) -> Result<()> {
        if tokio::time::timeout(END_TIMEOUT, self.ended.cancelled()).await.is_err() {
            tracing::warn!(source = self.source, "the mount is still in use; it is served until its last user ends");
            self.file_system.sync().await.map_err(write_back_failed)?;
        }
        Ok(())
    }

    /// Writes the buffered data and ends the session. The mount then fails every call.
    pub async fn suspend(&self) -> Result<()> {
        if self.ended.is_cancelled() { Ok(()) } else { self.file_system.unmount().await.map_err(write_back_failed) }
    }
}
