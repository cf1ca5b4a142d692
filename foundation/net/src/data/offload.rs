//! Moves the socket copies, encryption and checksums of large frames to other threads (decision 0690).
//!
//! Invariants
//! 1. A job owns one direction of its connection until it ends, so frames keep their order.
//! 2. A job ends with the half of the session that started it.

use std::{
    io,
    pin::Pin,
    task::{Context, Poll},
};

use tokio::{runtime::Handle, task::JoinHandle};

/// Where a session transfers its large frames.
#[derive(Debug, Clone)]
pub struct Offload {
    runtime: Handle,
    bytes_min: usize,
}

impl Offload {
    /// Transfers of at least `bytes_min` run on `runtime`, which needs I/O and timers and must not be the session's
    /// own. After its shutdown, such a transfer ends the session.
    pub fn new(runtime: Handle, bytes_min: usize) -> Self {
        Self { runtime, bytes_min }
    }

    pub(super) fn takes(&self, bytes: usize) -> bool {
        bytes >= self.bytes_min
    }

    pub(super) fn start<T: Send + 'static>(&self, work: impl Future<Output = T> + Send + 'static) -> Job<T> {
        Job(self.runtime.spawn(work))
    }
}

/// A running transfer. Dropping it cancels the transfer.
#[derive(Debug)]
pub(super) struct Job<T>(JoinHandle<T>);

impl<T> Future for Job<T> {
    type Output = io::Result<T>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        Pin::new(&mut self.0).poll(context).map_err(|error| match error.try_into_panic() {
            Ok(panic) => std::panic::resume_unwind(panic),
            Err(_) => io::Error::other("the threads for large frames have stopped"),
        })
    }
}

impl<T> Drop for Job<T> {
    fn drop(&mut self) {
        self.0.abort();
    }
}
