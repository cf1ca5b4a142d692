//! One process of nfs-ganesha.
//!
//! The MDS keeps the locks of NFS 4 clients for up to five minutes while the server is down. A stopped server delays no
//! other access, and a crashed one does so for at most the session timeout.

use std::{
    env,
    path::{Path, PathBuf},
    process::{ExitStatus, Stdio},
    time::Duration,
};

use anyhow::{Context, Result};
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use tokio::{
    io::{AsyncBufReadExt, BufReader, Split},
    process::{Child, ChildStderr, Command},
};

use crate::Settings;

/// How long Ganesha may take to flush and unmount its exports.
const STOP_TIMEOUT: Duration = Duration::from_secs(25);
const INSTALL: &str = "install the packages nfs-ganesha and nfs-ganesha-ceph";

/// What a line of Ganesha's log, or its end, means to the supervisor.
#[derive(Debug)]
pub(crate) enum Event {
    Ready,
    /// The export with this pseudo path could not be mounted. Ganesha goes on without it.
    ExportFailed(String),
    /// The module for Ceph is not installed.
    ModuleMissing,
    Exited(ExitStatus),
}

pub(crate) fn module_missing() -> anyhow::Error {
    anyhow::anyhow!("nfs-ganesha cannot load its Ceph module; {INSTALL}")
}

/// The first path in ` for (PSEUDO) to (PATH)`.
fn pseudo_path(paths: &str) -> &str {
    let paths = paths.trim_start_matches(" for (");
    paths.split_once(") to (").map_or(paths, |(pseudo, _)| pseudo)
}

/// Finds `ganesha.nfsd`. The error names the packages to install.
pub fn find_program() -> Result<PathBuf> {
    let path = env::var_os("PATH").unwrap_or_default();
    let found = env::split_paths(&path).map(|directory| directory.join("ganesha.nfsd")).find(|file| file.is_file());
    found.with_context(|| format!("ganesha.nfsd is not in PATH; {INSTALL}"))
}

/// What tells one run of Ganesha from others.
#[derive(Debug)]
pub(crate) struct Identity {
    /// The library appends this to the names of Ganesha's sessions.
    pub suffix: String,
    /// The suffix of the sessions that this run ends and succeeds.
    pub previous_suffix: String,
    /// With failover: selects the client records. It is also the boot epoch, by which clients notice a restart.
    pub node: Option<u32>,
}

/// Dropping it kills the process.
pub(crate) struct Ganesha {
    child: Child,
    log: Split<BufReader<ChildStderr>>,
}

impl Ganesha {
    /// `setpriv` makes the kernel end Ganesha if this process is killed.
    pub fn start(program: &Path, settings: &Settings, identity: &Identity) -> Result<Self> {
        let Identity { suffix, previous_suffix, node } = identity;
        let mut command = Command::new("setpriv");
        command.args(["--pdeathsig", "TERM"]).arg(program).args(["-F", "-L", "STDERR"]);
        command.arg("-f").arg(settings.data.join("ganesha.conf")).arg("-p").arg(settings.data.join("ganesha.pid"));
        if let Some(node) = node.map(|node| node.to_string()) {
            command.args(["-I", &node, "-E", &node]);
            // After a freeze, Ganesha could serve requests before this process notices that its lease has expired.
            command.env("IKA_EXIT_AFTER_FREEZE", "1");
        }
        command.env("LD_LIBRARY_PATH", &settings.libraries).env_remove("CEPH_ARGS").process_group(0);
        command.env("IKA_SESSION_SUFFIX", suffix).env("IKA_PREDECESSOR_SUFFIX", previous_suffix);
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped()).kill_on_drop(true);
        let mut child = command.spawn().context("run setpriv, of the package util-linux")?;
        let log = BufReader::new(child.stderr.take().context("standard error is a pipe")?).split(b'\n');
        Ok(Self { child, log })
    }

    /// Copies Ganesha's log into ours until something happens. Safe to cancel.
    pub async fn next_event(&mut self) -> Result<Event> {
        while let Some(line) = self.log.next_segment().await.context("read Ganesha's log")? {
            let line = String::from_utf8_lossy(&line);
            // A line begins with the time, the host, the process and the thread.
            tracing::info!("ganesha: {}", line.split_once("] ").map_or(&*line, |(_, message)| message));
            if line.contains("NFS SERVER INITIALIZED") {
                return Ok(Event::Ready);
            } else if let Some((_, paths)) = line.split_once("Could not create export") {
                return Ok(Event::ExportFailed(pseudo_path(paths).to_owned()));
            } else if line.contains("Could not dlopen module") {
                return Ok(Event::ModuleMissing);
            }
        }
        self.child.wait().await.map(Event::Exited).context("wait for Ganesha")
    }

    fn signal(&self, signal: Signal) -> Result<()> {
        let Some(id) = self.child.id() else { return Ok(()) };
        kill(Pid::from_raw(id.cast_signed()), signal).with_context(|| format!("send {signal} to Ganesha"))
    }

    /// Makes Ganesha read its exports again. Only after [`Event::Ready`].
    pub fn reload(&self) -> Result<()> {
        self.signal(Signal::SIGHUP)
    }

    /// Ends Ganesha. It is killed if it does not exit in time.
    pub async fn stop(mut self) -> Result<()> {
        self.signal(Signal::SIGTERM)?;
        let exit = async {
            while !matches!(self.next_event().await?, Event::Exited(_)) {}
            Ok(())
        };
        tokio::time::timeout(STOP_TIMEOUT, exit).await.context("Ganesha did not exit in time and was killed")?
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_log_names_the_export_that_has_failed() {
        assert_eq!(pseudo_path(" for (/old (2020)) to (/projects)"), "/old (2020)");
    }
}
