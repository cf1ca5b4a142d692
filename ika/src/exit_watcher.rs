//! An OSD's exit watcher: a process that waits for the OSD to exit, and reports to the monitors if the OSD died.
//!
//! The kernel closes the pipe between both when the OSD's last thread is gone, for whatever reason. That is a proof
//! (docs/internals/invariants.md#read-lease): nobody has to wait for the dead OSD's leases (`docs/decisions/0130`).
//!
//! If the watcher dies too, as when a container is killed, or if the OSD hangs, clients wait for the heartbeat grace.

use std::{
    env, io,
    mem::ManuallyDrop,
    os::{fd::AsFd, unix::process::CommandExt},
    process::{Child, ChildStdin, Command, Stdio},
    time::Duration,
};

use anyhow::{Context, Result};
use client::Config;
use net::{Identity, control::ControlClient};
use tokio::{io::AsyncReadExt, net::unix::pipe};
use types::{BootNonce, EntityName};
use wire::{ControlReply, ControlRequest};

use crate::{
    arguments::{
        daemon::LogFormat,
        osd::{RunOsd, WatchExit},
    },
    daemon::{current_thread, hangup_signal, osd::osd_id, shutdown_signal, start_log},
};

/// How long the monitors are tried: after that the OSD's leases have run out, and the others know by themselves.
const TELL_DEADLINE: Duration = Duration::from_secs(5);

/// The OSD's handle on its exit watcher.
pub struct ExitWatcher {
    process: Child,
    /// Only the kernel may close it.
    _pipe: ManuallyDrop<ChildStdin>,
}

impl ExitWatcher {
    /// Starts one for this process. An OSD works without it, too.
    pub fn start(osd: &RunOsd, nonce: BootNonce) -> Option<Self> {
        let started = Self::try_start(osd, nonce);
        started
            .inspect_err(|error| {
                tracing::warn!(
                    error = format!("{error:#}"),
                    "running without an exit watcher; a crash will take longer to detect"
                )
            })
            .ok()
    }

    fn try_start(osd: &RunOsd, nonce: BootNonce) -> Result<Self> {
        let daemon = &osd.daemon;
        let mut command = Command::new(env::current_exe().context("locate the ika executable")?);
        command.args(["osd", "watch-exit", "--id", &daemon.id, "--nonce", &nonce.0.to_string()]);
        command.arg("--config").arg(&daemon.config).arg("--data").arg(&daemon.data);
        if let Some(keyring) = &daemon.keyring {
            command.arg("--keyring").arg(keyring);
        }
        if let Some(log) = &daemon.logging.log {
            command.arg("--log").arg(log);
        }
        if daemon.logging.log_format == LogFormat::Json {
            command.args(["--log-format", "json"]);
        }
        // Its own group: what a terminal sends to the OSD's must not end the watcher first.
        command.stdin(Stdio::piped()).stdout(Stdio::null()).process_group(0);
        let mut process = command.spawn().context("start the exit watcher")?;
        let pipe = process.stdin.take().context("open a pipe to the exit watcher")?;
        Ok(Self { process, _pipe: ManuallyDrop::new(pipe) })
    }

    /// Ends the watcher after the OSD has sent its own shutdown notice.
    pub fn stop(mut self) {
        let ended = self.process.kill().and_then(|()| self.process.wait());
        if let Err(error) = ended {
            tracing::debug!(%error, "the exit watcher had already ended");
        }
    }
}

/// Waits for the end of the process that holds the other end of standard input, and tells the monitors.
pub fn run(arguments: &WatchExit) -> Result<()> {
    let runtime = current_thread()?;
    runtime.block_on(async {
        // Whoever ends all processes of a service ends this one too early; it ends by itself.
        let _ignored = (shutdown_signal()?, hangup_signal()?);
        let pipe = io::stdin().as_fd().try_clone_to_owned().context("duplicate standard input")?;
        let mut pipe = pipe::Receiver::from_owned_fd(pipe)
            .context("standard input is not a pipe; only `ika osd run` starts an exit watcher")?;
        pipe.read_to_end(&mut Vec::new()).await.context("wait for the OSD to exit")
    })?;
    // Only now, because the OSD may have rotated the log in the meantime.
    let daemon = &arguments.daemon;
    start_log("osd", &daemon.id, daemon.logging.log.as_deref(), daemon.logging.log_format)?;
    runtime.block_on(tell(arguments))
}

async fn tell(arguments: &WatchExit) -> Result<()> {
    let daemon = &arguments.daemon;
    let config = Config::load(&daemon.config)?;
    let config = crate::daemon::with_keyring(config, "osd", &daemon.id, daemon.keyring.as_deref()).await?;
    let (osd, nonce) = (osd_id(daemon)?, BootNonce(arguments.nonce));
    let credential = Config { name: EntityName::osd(osd), ..config.clone() }.credential()?;
    let identity = Identity { cluster: config.cluster, entity: EntityName::osd(osd), nonce, credential };
    let monitors = ControlClient::new(identity, config.monitors);
    tracing::warn!("the process of osd.{osd} died; its exit watcher is reporting that to the monitors");
    match monitors.call(ControlRequest::Died { osd, nonce }, TELL_DEADLINE).await {
        Ok(ControlReply::Failed(error)) | Err(error) => {
            tracing::warn!(%error, "no monitor received the report; peer OSDs will detect the failure");
        }
        Ok(_) => {}
    }
    Ok(())
}
