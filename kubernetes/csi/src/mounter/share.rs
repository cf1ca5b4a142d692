//! Starts and controls the worker that serves one file volume.

use std::{
    ffi::OsString,
    fs, io,
    os::fd::OwnedFd,
    path::{Path, PathBuf},
    time::Duration,
};

use tokio::{
    io::AsyncWriteExt,
    net::UnixStream,
    process::{Child, Command},
    sync::Mutex,
    time::timeout,
};
use tokio_util::sync::CancellationToken;
use tonic::Code;

use super::{
    protocol::Staging,
    worker::{self, Assignment, Reply, staging_mount},
};
use crate::{
    ConfigSource,
    fault::{Fault, Result},
    programs,
};

/// How long an unstage waits for the session to end. A copy of the mount in another namespace keeps it open.
const END_TIMEOUT: Duration = Duration::from_secs(10);
const ZOMBIE_POLL: Duration = Duration::from_secs(1);

/// How workers are started as processes of this executable.
pub(super) struct Processes {
    pub arguments: Vec<OsString>,
    pub keeper: PathBuf,
}

pub(super) struct Share {
    staging: Staging,
    channel: Mutex<UnixStream>,
    ended: CancellationToken,
}

fn spawn(processes: &Processes, channel: UnixStream) -> io::Result<Child> {
    let mut command = Command::new("/proc/self/exe");
    // A signal from a terminal must reach only the mounter, which then suspends its workers.
    command.arg0("ika").args(&processes.arguments).process_group(0).stdin(OwnedFd::from(channel.into_std()?)).spawn()
}

/// A killed worker cannot be reaped while one of its invalidations waits for a request, which its successor serves.
async fn await_death(mut child: Child) {
    let status = format!("/proc/{}/status", child.id().unwrap_or_default());
    let parent = format!("\nPPid:\t{}\n", std::process::id());
    let is_zombie = |text: String| text.contains("\nState:\tZ") && text.contains(&parent);
    while timeout(ZOMBIE_POLL, child.wait()).await.is_err() && !fs::read_to_string(&status).is_ok_and(is_zombie) {}
}

async fn outcome(channel: &mut UnixStream) -> Result<()> {
    let Reply { code, message } = worker::receive(channel).await.map_err(Fault::io("get the worker's reply"))?;
    if Code::from(code) == Code::Ok { Ok(()) } else { Err(Fault::new(code.into(), message)) }
}

impl Share {
    /// Starts a worker that waits for [`Self::mount`]. Without `processes`, the worker is a task.
    pub async fn start(config: ConfigSource, processes: Option<&Processes>, staging: Staging) -> Result<Self> {
        let (mut channel, theirs) = UnixStream::pair().map_err(Fault::io("create a socket pair"))?;
        let ended = CancellationToken::new();
        let (running, volume) = (ended.clone().drop_guard(), staging.volume.clone());
        if let Some(processes) = processes {
            let child = spawn(processes, theirs).map_err(Fault::io("start a worker"))?;
            tokio::spawn(async move {
                await_death(child).await;
                drop(running);
            });
        } else {
            tokio::spawn(async move {
                if let Err(error) = worker::serve(config, theirs).await {
                    tracing::error!(volume, %error, "a mount ended with an error");
                }
                drop(running);
            });
        }
        let keeper = processes.map(|processes| processes.keeper.display().to_string());
        let assignment = Assignment { staging, keeper };
        worker::send(&mut channel, &assignment).await.map_err(Fault::io("write to the worker"))?;
        Ok(Self { staging: assignment.staging, channel: Mutex::new(channel), ended })
    }

    /// Mounts the volume, or continues its mount. May be repeated after a failure.
    pub async fn mount(&self) -> Result<()> {
        self.command(worker::MOUNT).await
    }

    /// Whether the worker is running, and is the one for `staging`.
    pub fn is_for(&self, staging: &Staging) -> bool {
        !self.ended.is_cancelled() && self.staging == *staging
    }

    pub fn is_mounted(&self) -> Result<bool> {
        Ok(!self.ended.is_cancelled() && staging_mount(&self.staging)?.is_some())
    }

    /// Whether the worker has ended and may have left its mount behind.
    pub fn has_crashed(&self) -> bool {
        self.ended.is_cancelled() && staging_mount(&self.staging) != Ok(None)
    }

    async fn command(&self, command: u8) -> Result<()> {
        let mut channel = self.channel.lock().await;
        channel.write_u8(command).await.map_err(Fault::io("write to the worker"))?;
        outcome(&mut channel).await
    }

    /// Waits until the data is durable.
    pub async fn stop(&self) -> Result<()> {
        // The volume may have been resumed since the node service unmounted it.
        if staging_mount(&self.staging)?.is_some() {
            programs::unmount(Path::new(&self.staging.path), false).await?;
        }
        if timeout(END_TIMEOUT, self.ended.cancelled()).await.is_err() {
            tracing::warn!(
                volume = self.staging.volume,
                "the mount is still in use; it is served until its last user ends"
            );
            self.command(worker::SYNC).await?;
        }
        Ok(())
    }

    /// Writes the buffered data and ends the worker.
    pub async fn suspend(&self) -> Result<()> {
        if self.ended.is_cancelled() { Ok(()) } else { self.command(worker::SUSPEND).await }
    }
}
