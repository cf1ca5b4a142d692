//! A daemon's shell on a thread of its own, which can be killed like a process: whatever it is doing ends there.

use std::{
    net::SocketAddr,
    thread::{Builder, JoinHandle},
};

use client::{Error, Result};
use tokio::{runtime, sync::oneshot};

/// What a daemon calls when it serves, with its address.
pub(crate) type Serving = Box<dyn FnOnce(SocketAddr) + Send>;

/// A thread that runs one daemon. Dropping it kills the daemon and waits until its sockets are closed.
#[derive(Debug)]
pub(crate) struct Daemon {
    kill: Option<oneshot::Sender<()>>,
    thread: Option<JoinHandle<anyhow::Result<()>>>,
}

impl Daemon {
    /// Runs a daemon and waits until it tells that it serves, and where.
    pub async fn start<F>(name: &str, run: impl FnOnce(Serving) -> F + Send + 'static) -> Result<(Self, SocketAddr)>
    where
        F: Future<Output = anyhow::Result<()>>,
    {
        let (kill, killed) = oneshot::channel();
        let (told, serving) = oneshot::channel();
        let tell: Serving = Box::new(move |address| {
            // Whoever gave up waiting has ended this daemon too.
            let _ = told.send(address);
        });
        let speaker = name.to_owned();
        let live = move || {
            let runtime = runtime::Builder::new_current_thread().enable_all().build()?;
            let ended = runtime.block_on(async {
                tokio::select! {
                    ended = run(tell) => ended,
                    // The sender is dropped at the latest with the daemon's owner.
                    _ = killed => Ok(()),
                }
            });
            if let Err(error) = &ended {
                tracing::error!(daemon = speaker, error = format!("{error:#}"), "a daemon stopped");
            }
            ended
        };
        let failed = |error: &dyn std::fmt::Display| Error::internal(format!("{name} failed to start: {error}"));
        let thread = Builder::new().name(name.to_owned()).spawn(live).map_err(|error| failed(&error))?;
        let mut daemon = Self { kill: Some(kill), thread: Some(thread) };
        match serving.await {
            Ok(address) => Ok((daemon, address)),
            Err(_) => Err(match daemon.thread.take().map(JoinHandle::join) {
                Some(Ok(Err(error))) => failed(&format_args!("{error:#}")),
                _ => failed(&"the daemon exited without an error message"),
            }),
        }
    }

    /// Tells it to end, without waiting.
    pub fn kill(&mut self) {
        self.kill = None;
    }
}

impl Drop for Daemon {
    fn drop(&mut self) {
        self.kill();
        if let Some(thread) = self.thread.take() {
            // How it ended was logged by itself; a panic has been printed.
            drop(thread.join());
        }
    }
}
