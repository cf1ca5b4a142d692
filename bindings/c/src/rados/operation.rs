//! Runs object operations, blocking or asynchronous. A simple call such as `rados_read` is an operation of one step.

use std::{
    ffi::c_int,
    sync::{Mutex, atomic::Ordering},
};

use bytes::BytesMut;
use client::{Object, OpBuilder, OpFailure, OpSuccess, SubOp, SubOpResult};
use futures::future::try_join_all;
use types::{Extent, limits};

use super::{
    aio::Aio,
    ioctx::{Io, IoContext},
    step::{Sink, Step},
};
use crate::{
    callbacks::lock,
    completion::Outcome,
    errno::{Errno, Result, fit},
    executor::Admission,
    export::catch,
    pointers::{Handle, Text},
};

const STEP_EXCLUSIVE: c_int = 1;
const STEP_MAY_FAIL: c_int = 2;
const ORDER_READS_WRITES: c_int = 4;
/// `LIBRADOS_OPERATION_FULL_TRY` and `LIBRADOS_OPERATION_FULL_FORCE`. A client cannot force a write on a full cluster.
const FULL_TRY: c_int = 64 | 128;
/// `LIBRADOS_OPERATION_ORDERSNAP`. The remaining flags are hints or concern cache tiers.
const ORDER_SNAPSHOTS: c_int = 512;

/// The size of the parts of a read that exceeds the payload limit.
const READ_PART_BYTES: u64 = limits::OPERATION_PAYLOAD_BYTES_MAX as u64 / 2;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Form {
    /// Returns the result of its only step.
    Simple,
    /// Returns whether the whole operation succeeded. Each step reports its own result.
    Compound,
}

pub(super) struct Operation {
    steps: Vec<Step>,
    form: Form,
    flags: c_int,
    pub modified_ms: Option<u64>,
}

/// The steps of a `rados_write_op_t` or `rados_read_op_t`. The functions that add steps return nothing, so an invalid
/// argument is kept and fails the whole operation.
pub(crate) struct Compound(Mutex<Result<Vec<Step>>>);

impl Compound {
    pub(super) fn create() -> Result<Handle<Self>> {
        Ok(Handle::new(Self(Mutex::new(Ok(Vec::new())))))
    }
}

impl Handle<Compound> {
    pub(super) fn add(self, build: impl FnOnce() -> Result<Step>) -> Result<()> {
        let compound = self.get()?;
        let mut steps = lock(&compound.0);
        match (&mut *steps, catch(build)) {
            (Ok(steps), Ok(step)) => steps.push(step),
            (Ok(_), Err(errno)) => *steps = Err(errno),
            (Err(_), _) => {}
        }
        Ok(())
    }

    /// Applies `LIBRADOS_OP_FLAG_*` to the last step.
    pub(super) fn set_flags(self, flags: c_int) -> Result<()> {
        let compound = self.get()?;
        if let Some(last) = lock(&compound.0).as_mut().ok().and_then(|steps| steps.last_mut()) {
            last.may_fail = flags & STEP_MAY_FAIL != 0;
            if let SubOp::Create { exclusive } = &mut last.op {
                *exclusive |= flags & STEP_EXCLUSIVE != 0;
            }
        }
        Ok(())
    }

    pub(super) fn operation(self, flags: c_int) -> Result<Operation> {
        if flags & ORDER_SNAPSHOTS != 0 {
            return Err(Errno::UNSUPPORTED);
        }
        // Ceph: running an operation empties it, and programs then add the steps of the next one.
        let steps = std::mem::replace(&mut *lock(&self.get()?.0), Ok(Vec::new()))?;
        Ok(Operation { steps, form: Form::Compound, flags, modified_ms: None })
    }
}

impl From<Step> for Operation {
    fn from(step: Step) -> Self {
        Self { steps: vec![step], form: Form::Simple, flags: 0, modified_ms: None }
    }
}

impl From<SubOp> for Operation {
    fn from(op: SubOp) -> Self {
        Step::from(op).into()
    }
}

impl Io {
    /// Runs an operation and waits for it.
    pub(super) fn run(self, name: Text, operation: impl Into<Operation>) -> Result<c_int> {
        let io = self.get()?;
        let outcome = io.connection.block_on(operation.into().prepare(&io, name)?)?;
        if let Some(version) = outcome.version {
            io.last_version.store(version, Ordering::Relaxed);
        }
        Ok(outcome.value)
    }

    /// Submits an operation.
    pub(super) fn start(self, name: Text, completion: Aio, operation: impl Into<Operation>) -> Result<c_int> {
        let (io, completion, operation) = (self.get()?, completion.get()?, operation.into());
        let admission = Admission {
            bytes: Some(operation.steps.iter().map(Step::payload_bytes).sum()),
            writer: operation.steps.iter().any(|step| step.op.is_write()).then_some(io.number),
        };
        io.start(completion, admission, operation.prepare(&io, name)?)
    }
}

impl Operation {
    /// Returns a future that submits the operation on its first poll.
    fn prepare(self, io: &IoContext, name: Text) -> Result<impl Future<Output = Outcome> + Send + use<>> {
        let view = io.view();
        let object = view.object(name)?;
        let read_snapshot = view.pool.read_snapshot();
        let changes = |step: &Step| step.op.is_write() && !matches!(step.op, SubOp::Call { .. });
        if read_snapshot.is_some() && self.steps.iter().any(changes) {
            return Err(Errno(libc::EROFS));
        }
        // The client library fetches a map for an unknown snapshot before it submits. Later calls would overtake.
        let written = if self.steps.iter().any(|step| step.op.is_write()) { view.write_sequence } else { 0 };
        let newest = read_snapshot.map_or(0, |snapshot| snapshot.0).max(written);
        if newest > 0 {
            let pool = view.pool.id();
            io.connection.find(|map| (map.map().pools.get(&pool)?.snapshot_sequence >= newest).then_some(()))?;
        }
        let mut terms = io.connection.timed(OpBuilder::new());
        if self.flags & FULL_TRY != 0 || io.full_try.load(Ordering::Relaxed) {
            terms = terms.full_try();
        }
        if self.flags & ORDER_READS_WRITES != 0 {
            terms = terms.order_with_writes();
        }
        if let Some(modified_ms) = self.modified_ms {
            terms = terms.modified_at(modified_ms);
        }
        Ok(async move {
            let result = match &self.steps[..] {
                [] => return Outcome::default(),
                [Step { op: SubOp::Read(extent), may_fail: false, .. }]
                    if extent.length > limits::OPERATION_PAYLOAD_BYTES_MAX as u64 =>
                {
                    read_in_parts(&object, &terms, *extent).await
                }
                steps => object.operate(steps.iter().fold(terms, add_step)).await,
            };
            match result {
                Ok(success) => Outcome { version: Some(success.user_version), ..self.deliver(success.results).into() },
                Err(failure) => Err(self.fail(&failure)).into(),
            }
        })
    }

    fn deliver(&self, results: Vec<SubOpResult>) -> Result<c_int> {
        if results.len() != self.steps.len() {
            return Err(Errno::IO);
        }
        let mut value = Ok(0);
        for (step, result) in self.steps.iter().zip(results) {
            let finished = step.finish(result);
            value = match (self.form, finished) {
                (Form::Simple, finished) => finished.and_then(fit),
                // Without a status argument, the caller has no other way to learn that a result is missing.
                (Form::Compound, Err(errno)) if step.status.is_null() && !step.may_fail => value.and(Err(errno)),
                (Form::Compound, _) => value,
            };
        }
        // In Ceph, a read operation that ends with a successful xattr comparison returns 1.
        let is_read = !self.steps.iter().any(|step| step.op.is_write());
        match self.steps.last() {
            Some(Step { op: SubOp::CompareXattr { .. }, may_fail: false, .. }) if is_read => value.and(Ok(1)),
            _ => value,
        }
    }

    fn fail(&self, failure: &OpFailure) -> Errno {
        let culprit =
            failure.step.and_then(|index| usize::try_from(index).ok()).filter(|index| *index < self.steps.len());
        let errno = culprit.map_or_else(|| (&failure.error).into(), |index| self.steps[index].errno(&failure.error));
        for (index, step) in self.steps.iter().enumerate() {
            match (&step.sink, culprit) {
                // Ceph reports a structured result that did not arrive as an I/O error.
                (Sink::Stat { .. } | Sink::Entries { .. }, _) => step.fail(Errno::IO),
                (Sink::None, Some(culprit)) if index < culprit && !step.op.is_write() => step.status.set(0),
                (_, Some(culprit)) if index != culprit => step.fail(Errno::CANCELED),
                _ => step.fail(errno),
            }
        }
        errno
    }
}

fn add_step(builder: OpBuilder, step: &Step) -> OpBuilder {
    let builder = builder.sub_op(step.op.clone());
    if step.may_fail { builder.may_fail() } else { builder }
}

/// Submits all parts at once, so later calls cannot overtake any. Reads again if another client wrote in between.
async fn read_in_parts(object: &Object, terms: &OpBuilder, extent: Extent) -> Result<OpSuccess, OpFailure> {
    let end = extent.offset.saturating_add(extent.length.min(limits::OBJECT_BYTES_MAX));
    loop {
        let starts = (0..limits::OBJECT_BYTES_MAX / READ_PART_BYTES)
            .map(|part| extent.offset.saturating_add(part * READ_PART_BYTES));
        let reads = starts
            .filter(|start| *start < end || *start == extent.offset)
            .map(|start| object.operate(terms.clone().read(start..end.min(start.saturating_add(READ_PART_BYTES)))));
        let parts = try_join_all(reads).await?;
        if parts.iter().all(|part| part.user_version == parts[0].user_version) {
            let mut data = BytesMut::new();
            parts
                .iter()
                .filter_map(|part| part.results.first()?.bulk())
                .for_each(|bytes| data.extend_from_slice(bytes));
            return Ok(OpSuccess { results: vec![SubOpResult::Data(data.freeze())], ..parts[0].clone() });
        }
    }
}
