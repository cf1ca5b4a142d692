//! The threads that copy, encrypt and checksum large frames for all sessions (decision 0690).

use anyhow::{Context, Result};
use net::data::Offload;
use tokio::runtime::{Builder, Runtime};

/// Bytes from which a transfer costs the main thread several times as much as two thread switches.
const OFFLOAD_BYTES_MIN: usize = 512 << 10;
/// With more threads, the main thread is the limit again.
const THREADS_MAX: usize = 4;

/// Has no threads in a process with one CPU. Dropping it cancels the transfers.
pub(crate) struct TransferThreads(Option<Runtime>);

impl TransferThreads {
    pub fn start() -> Result<Self> {
        let threads = std::thread::available_parallelism().map_or(1, usize::from).min(THREADS_MAX);
        let build = || Builder::new_multi_thread().worker_threads(threads).thread_name("transfer").enable_all().build();
        Ok(Self((threads > 1).then(build).transpose().context("start the transfer threads")?))
    }

    pub fn offload(&self) -> Option<Offload> {
        self.0.as_ref().map(|runtime| Offload::new(runtime.handle().clone(), OFFLOAD_BYTES_MIN))
    }
}

impl Drop for TransferThreads {
    fn drop(&mut self) {
        // Dropping a runtime blocks, which a task must not do.
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}
