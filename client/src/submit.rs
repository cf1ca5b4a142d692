//! From a caller's future to the driver and back.
//!
//! Owns: the client id and the timeout that operations get. Does not know: maps, OSDs.
//!
//! Invariant: a future that is dropped gives up its operation.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use client_ops::{DirectRead, Submission, Target, check_operation};
use tokio::sync::oneshot;
use tracing::Instrument;
use types::{ClientId, PoolId, SnapshotId};
use wire::{OpFailure, OpFlags, OpSuccess, SnapshotContext, StepSet, SubOp};

use crate::{
    backlog::Queued,
    driver::{Driver, closed},
};

/// Bytes of a read from which on the OSD may leave their checksums to the session here, which goes over them anyway (decision 0147).
const CHECKED_HERE_BYTES_MIN: u64 = 128 << 10;

pub(crate) type Outcome = Result<OpSuccess, OpFailure>;

/// How an operation has ended.
pub(crate) enum Completion {
    Reply(Outcome),
    /// The caller's task joins the parts, so that the driver's lock is not held during the copy.
    Direct(Box<DirectRead>),
}

/// What every pool and object of a cluster sends its operations through.
#[derive(Debug)]
pub(crate) struct Submitter {
    pub driver: Arc<Driver>,
    pub client: ClientId,
    count: AtomicU64,
    pub timeout: Option<Duration>,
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
    pub fn new(driver: Arc<Driver>, client: ClientId, timeout: Option<Duration>) -> Self {
        Self { driver, client, count: AtomicU64::new(0), timeout }
    }

    pub fn count(&self) -> u64 {
        self.count.load(Ordering::Relaxed)
    }

    /// What an operation is, in one place from the beginning: futures are moved, and so are all that wait for them.
    pub fn describe(&self, pool: PoolId, target: Target, ops: Vec<SubOp>, terms: Terms) -> Box<Submission> {
        let is_large_read =
            |step: &SubOp| matches!(step, SubOp::Read(extent) if extent.length >= CHECKED_HERE_BYTES_MIN);
        let flags = if ops.iter().any(is_large_read) { terms.flags.with(OpFlags::READER_CHECKS) } else { terms.flags };
        self.count.fetch_add(1, Ordering::Relaxed);
        Box::new(Submission {
            handle: self.driver.new_handle(),
            pool,
            target,
            ops,
            may_fail: terms.may_fail,
            flags,
            snapshot: terms.read,
            snapshot_context: terms.preserved,
            modified_ms: terms.modified_ms.unwrap_or_else(telemetry::clock::wall_clock_milliseconds),
            deadline: terms.timeout.or(self.timeout).map(|timeout| telemetry::clock::boot_clock_now() + timeout),
        })
    }

    /// Carries out one operation.
    pub fn submit(&self, submission: Box<Submission>) -> impl Future<Output = Outcome> + Send + use<'_> {
        self.submit_into(submission, None)
    }

    /// Carries out one operation. With `chunks`, a direct read puts its data there and leaves its result empty.
    pub fn submit_into<'a>(
        &'a self,
        submission: Box<Submission>,
        chunks: Option<&'a mut Vec<Bytes>>,
    ) -> impl Future<Output = Outcome> + Send + use<'a> {
        let Submission { pool, target, ops, .. } = &*submission;
        let span = tracing::debug_span!("operation", %pool, %target, steps = ops.len());
        self.carry_out(submission, chunks).instrument(span)
    }

    async fn carry_out(&self, submission: Box<Submission>, chunks: Option<&mut Vec<Bytes>>) -> Outcome {
        let failed = |error| OpFailure { error, step: None };
        let bytes = check_operation(&submission.target, &submission.ops).map_err(failed)?;
        let (answer, outcome) = oneshot::channel();
        let mut waiting = Waiting { handle: submission.handle, driver: Some(&self.driver) };
        self.driver.submit(Queued { client: self.client, submission, payload_bytes: bytes }, answer);
        let outcome = outcome.await;
        waiting.driver = None;
        match outcome {
            Ok(Completion::Reply(outcome)) => outcome,
            Ok(Completion::Direct(read)) => Ok(read.finish(|parts| {
                let Some(chunks) = chunks else { return net::data::concatenate(parts) };
                chunks.extend_from_slice(parts);
                Bytes::new()
            })),
            Err(_) => Err(failed(closed())),
        }
    }
}
