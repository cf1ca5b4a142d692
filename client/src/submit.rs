//! From a caller's future to the driver and back.
//!
//! Owns: the permits that bound what is in flight, and the numbers that name operations to the table. Does not know: maps, OSDs.
//!
//! Invariants
//! 1. A permit is held from before the driver hears of an operation until the table has forgotten its caller.
//! 2. A future that is dropped gives up its operation.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use client_ops::{Submission, Target, check_operation};
use tokio::sync::{Semaphore, oneshot};
use tracing::Instrument;
use types::{PoolId, SnapshotId};
use wire::{OpFailure, OpFlags, OpSuccess, SnapshotContext, StepSet, SubOp};

use crate::driver::{Caller, Driver, closed};

/// The unit in which bytes in flight are counted, so that a semaphore's 32 bits count them.
const PERMIT_BYTES: usize = 4096;

pub(crate) type Outcome = Result<OpSuccess, OpFailure>;

/// What every pool and object of a cluster sends its operations through.
#[derive(Debug)]
pub(crate) struct Submitter {
    pub driver: Arc<Driver>,
    operations: Arc<Semaphore>,
    bytes: Arc<Semaphore>,
    bytes_permits: usize,
    next_handle: AtomicU64,
    timeout: Option<Duration>,
}

/// How an operation is to be carried out.
#[derive(Debug, Clone)]
pub(crate) struct Terms {
    pub flags: OpFlags,
    /// Which snapshot is read; `HEAD` is the live object.
    pub read: SnapshotId,
    /// Which snapshots a write preserves.
    pub preserved: SnapshotContext,
    /// In place of the connection's.
    pub timeout: Option<Duration>,
    /// Steps that may fail.
    pub may_fail: StepSet,
    /// When the object is said to be modified, in place of now.
    pub modified_ms: Option<u64>,
}

impl Default for Terms {
    fn default() -> Self {
        Self {
            flags: OpFlags::default(),
            read: SnapshotId::HEAD,
            preserved: SnapshotContext::default(),
            timeout: None,
            may_fail: StepSet::default(),
            modified_ms: None,
        }
    }
}

/// An operation that somebody waits for.
struct Waiting<'a> {
    handle: u64,
    /// Until the answer is there.
    driver: Option<&'a Driver>,
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        if let Some(driver) = self.driver {
            driver.cancel(self.handle);
        }
    }
}

impl Submitter {
    pub fn new(driver: Arc<Driver>, operations_max: usize, bytes_max: usize, timeout: Option<Duration>) -> Self {
        let bytes_permits = bytes_max.div_ceil(PERMIT_BYTES);
        Self {
            driver,
            operations: Arc::new(Semaphore::new(operations_max)),
            bytes: Arc::new(Semaphore::new(bytes_permits)),
            bytes_permits,
            next_handle: AtomicU64::new(1),
            timeout,
        }
    }

    /// Carries out one operation. What it is lies in one place from the beginning: futures are moved, and so are all that wait
    /// for them.
    pub fn submit(
        &self,
        pool: PoolId,
        target: Target,
        ops: Vec<SubOp>,
        terms: Terms,
    ) -> impl Future<Output = Outcome> + Send + use<'_> {
        let span = tracing::debug_span!("operation", %pool, %target, steps = ops.len());
        let submission = Box::new(Submission {
            handle: self.next_handle.fetch_add(1, Ordering::Relaxed),
            pool,
            target,
            ops,
            may_fail: terms.may_fail,
            flags: terms.flags,
            snapshot: terms.read,
            snapshot_context: terms.preserved,
            modified_ms: terms.modified_ms.unwrap_or_else(telemetry::clock::wall_clock_milliseconds),
            deadline: terms.timeout.or(self.timeout).map(|timeout| telemetry::clock::boot_clock_now() + timeout),
        });
        self.carry_out(submission).instrument(span)
    }

    async fn carry_out(&self, submission: Box<Submission>) -> Outcome {
        let failed = |error| OpFailure { error, step: None };
        let bytes = check_operation(&submission.target, &submission.ops).map_err(failed)?;
        // More than all permits would wait for ever; the table counts the same way.
        let permits = u32::try_from(bytes.div_ceil(PERMIT_BYTES).min(self.bytes_permits)).unwrap_or(u32::MAX);
        let gone = || failed(closed());
        let bytes = Arc::clone(&self.bytes).acquire_many_owned(permits).await.map_err(|_| gone())?;
        let operation = Arc::clone(&self.operations).acquire_owned().await.map_err(|_| gone())?;

        let (answer, outcome) = oneshot::channel();
        let mut waiting = Waiting { handle: submission.handle, driver: Some(&self.driver) };
        self.driver.submit(submission, Caller { answer, permits: [bytes, operation] });
        let outcome = outcome.await;
        waiting.driver = None;
        outcome.unwrap_or_else(|_| Err(gone()))
    }
}
