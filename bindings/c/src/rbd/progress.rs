//! The progress callbacks of long operations.

use std::ffi::c_int;

use tokio::sync::watch;

use crate::{
    connection::Connection,
    errno::{Errno, Result},
    pointers::Opaque,
};

/// `librbd_progress_fn_t`.
pub(super) type ProgressCallback = Option<extern "C" fn(u64, u64, Opaque) -> c_int>;

/// A callback with its argument.
#[derive(Clone, Copy)]
pub(super) struct Reporter(pub ProgressCallback, pub Opaque);

impl Reporter {
    pub const SILENT: Self = Self(None, Opaque::NULL);

    /// Runs a long operation. The callback runs on the calling thread and outside the runtime, so it may make blocking
    /// calls. A negative result from the callback stops the operation and becomes its error.
    pub fn run<T>(
        self,
        connection: &Connection,
        operation: impl AsyncFnOnce(block::Progress<'_>) -> client::Result<T>,
    ) -> Result<T> {
        let (sender, mut reports) = watch::channel((0, 0));
        // Callbacks divide by the total, so work of size zero is reported as one finished step.
        let progress = |done, total| {
            sender.send_replace(if total == 0 { (1, 1) } else { (done, total) });
        };
        let mut operation = Box::pin(operation(&progress));
        let Self(Some(callback), argument) = self else { return connection.run(operation) };
        loop {
            let outcome = connection.block_on(async {
                tokio::select! {
                    biased;
                    _ = reports.changed() => None,
                    outcome = &mut operation => Some(outcome),
                }
            })?;
            let has_news = outcome.is_none() || reports.has_changed().unwrap_or(false);
            let (done, total) = *reports.borrow_and_update();
            let verdict = if has_news { callback(done, total, argument) } else { 0 };
            match outcome {
                Some(outcome) => return Ok(outcome?),
                None if verdict < 0 => return Err(Errno(verdict.saturating_neg())),
                None => {}
            }
        }
    }
}
