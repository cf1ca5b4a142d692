//! Freezes a process with SIGSTOP.

use std::fs;

use anyhow::{Context, Result};
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};

use crate::wait_until;

/// Returns once the process stands still. SIGCONT lets it continue.
///
/// The kernel gives the signal to one thread, which stops the others when it next runs. On a busy machine, they can
/// answer requests until then. One stopped thread shows that this has happened; others may still wait for a disk.
pub async fn freeze(pid: i32) -> Result<()> {
    kill(Pid::from_raw(pid), Signal::SIGSTOP).with_context(|| format!("send SIGSTOP to process {pid}"))?;
    let has_stopped = || {
        let threads = fs::read_dir(format!("/proc/{pid}/task")).with_context(|| format!("process {pid} has ended"))?;
        // A thread may end while the threads are listed.
        let mut states = threads.flatten().filter_map(|thread| fs::read_to_string(thread.path().join("status")).ok());
        Ok(states.any(|status| status.contains("\nState:\tT")))
    };
    wait_until(&format!("process {pid} has stopped"), has_stopped).await
}
