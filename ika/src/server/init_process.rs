//! Process 1 of a container. It runs the server as its child, forwards signals, and reaps orphaned processes.
//!
//! The server cannot reap orphans itself: it would take the exit statuses that its own threads wait for.

use std::{
    os::unix::process::CommandExt,
    process::{Command, ExitCode},
};

use anyhow::{Context, Result};
use nix::{
    sys::{
        signal::{SigSet, Signal, kill},
        wait::{WaitPidFlag, WaitStatus, waitpid},
    },
    unistd::Pid,
};

use crate::local_cluster::own_program;

/// Returns the server's exit code. The process must have one thread.
pub(super) fn run() -> Result<ExitCode> {
    let signals = SigSet::from_iter([Signal::SIGTERM, Signal::SIGINT, Signal::SIGHUP, Signal::SIGCHLD]);
    signals.thread_block().context("block signals")?;
    let mut command = Command::new(own_program()?);
    // SAFETY: the closure only calls `pthread_sigmask`, which is async-signal-safe.
    unsafe { command.pre_exec(move || Ok(signals.thread_unblock()?)) };
    let server = command.args(std::env::args_os().skip(1)).spawn().context("start the server")?;
    let server = Pid::from_raw(server.id().cast_signed());
    loop {
        let signal = signals.wait().context("wait for a signal")?;
        if signal != Signal::SIGCHLD {
            kill(server, signal).context("signal the server")?;
        }
        loop {
            let code = match waitpid(None, Some(WaitPidFlag::WNOHANG)).context("reap a process")? {
                WaitStatus::StillAlive => break,
                WaitStatus::Exited(pid, code) if pid == server => code,
                WaitStatus::Signaled(pid, signal, _) if pid == server => 128 + signal as i32,
                _ => continue,
            };
            return Ok(u8::try_from(code).map_or(ExitCode::FAILURE, ExitCode::from));
        }
    }
}
