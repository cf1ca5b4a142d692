//! The witness beside an OSD: a process that does nothing but wait for the OSD's end, and tells the monitors if it died.
//!
//! The kernel closes the pipe between both when the OSD's last thread is gone, for whatever reason. That is a proof
//! (docs/internals/invariants.md#read-lease): nobody has to wait for the dead OSD's leases (`docs/decisions/0130`).

use std::{
    env, io,
    mem::ManuallyDrop,
    os::{fd::AsFd, unix::process::CommandExt},
    process::{Child, ChildStdin, Command, Stdio},
    time::Duration,
};

use anyhow::{Context, Result};
use client::Config;
use net::{ClusterKey, Identity, control::ControlClient};
use tokio::{io::AsyncReadExt, net::unix::pipe};
use types::{BootNonce, EntityName};
use wire::{ControlReply, ControlRequest};

use crate::{
    arguments::{LogFormat, RunOsd, WitnessOsd},
    daemon::{current_thread, osd_id, shutdown_signal, start_log},
};

/// How long the monitors are tried: after that the OSD's leases have run out, and the others know by themselves.
const TELL_DEADLINE: Duration = Duration::from_secs(5);

/// The OSD's hold on its witness.
pub struct Witness {
    process: Child,
    /// Only the kernel may close it.
    _pipe: ManuallyDrop<ChildStdin>,
}

impl Witness {
    /// Starts one for this process. An OSD works without it, too.
    pub fn start(osd: &RunOsd, nonce: BootNonce) -> Option<Self> {
        let started = Self::try_start(osd, nonce);
        started.inspect_err(|error| tracing::warn!(error = format!("{error:#}"), "no witness of this OSD's end")).ok()
    }

    fn try_start(osd: &RunOsd, nonce: BootNonce) -> Result<Self> {
        let daemon = &osd.daemon;
        let mut command = Command::new(env::current_exe().context("find this program")?);
        command.args(["osd", "witness", "--id", &daemon.id, "--nonce", &nonce.0.to_string()]);
        command.arg("--config").arg(&daemon.config).arg("--data").arg(&daemon.data);
        if let Some(log) = &daemon.log {
            command.arg("--log").arg(log);
        }
        if daemon.log_format == LogFormat::Json {
            command.args(["--log-format", "json"]);
        }
        // Its own group: what a terminal sends to the OSD's must not end the witness first.
        command.stdin(Stdio::piped()).stdout(Stdio::null()).process_group(0);
        let mut process = command.spawn().context("start it")?;
        let pipe = process.stdin.take().context("it has a pipe")?;
        Ok(Self { process, _pipe: ManuallyDrop::new(pipe) })
    }

    /// The OSD has said farewell itself.
    pub fn dismiss(mut self) {
        let ended = self.process.kill().and_then(|()| self.process.wait());
        if let Err(error) = ended {
            tracing::debug!(%error, "the witness had ended");
        }
    }
}

/// Waits for the end of the process that holds the other end of standard input, and tells the monitors.
pub fn witness(arguments: &WitnessOsd) -> Result<()> {
    current_thread()?.block_on(async {
        // Whoever ends all processes of a service ends this one too early; it ends by itself.
        let _unheard = shutdown_signal()?;
        let pipe = io::stdin().as_fd().try_clone_to_owned().context("take the pipe")?;
        let mut pipe =
            pipe::Receiver::from_owned_fd(pipe).context("standard input is no pipe; `ika osd run` makes one")?;
        pipe.read_to_end(&mut Vec::new()).await.context("wait for the OSD's end")?;
        tell(arguments).await
    })
}

async fn tell(arguments: &WitnessOsd) -> Result<()> {
    // Not before: until now both files were the OSD's.
    let daemon = &arguments.daemon;
    start_log("osd", &daemon.id, daemon.log.as_deref(), daemon.log_format)?;
    let config = Config::load(&daemon.config)?;
    let (osd, nonce) = (osd_id(daemon)?, BootNonce(arguments.nonce));
    let credential = ClusterKey::new(config.cluster_key()?.0).into();
    let identity = Identity { cluster: config.cluster, entity: EntityName::osd(osd), nonce, credential };
    let monitors = ControlClient::new(identity, config.monitors);
    tracing::warn!("the process of osd.{osd} has died; its witness tells the monitors");
    match monitors.call(ControlRequest::Died { osd, nonce }, TELL_DEADLINE).await {
        Ok(ControlReply::Failed(error)) | Err(error) => {
            tracing::warn!(%error, "no monitor heard it; the other OSDs will find out");
        }
        Ok(_) => {}
    }
    Ok(())
}
