//! Calls of object classes: which steps they are, and their running beside the object
//! (docs/internals/invariants.md#object-classes).
//!
//! The machine names what is to be run; the shell runs it where the store's answers are, and the machine plans with
//! what came of it. Running is a pure function of the store's answers and the time.

use std::{cell::Cell, collections::BTreeMap};

use bytes::Bytes;

use osd_classes::{Access, Circumstances, Effect, ObjectView, Outcome, Registry, Source};
use types::{Error, Extent, ObjectId, RequestId, Result, ShardId, StoreRead, StoreReadResult, limits};
use wire::{ClientOp, OpFlags, OpSuccess, SubOp, SubOpResult};

use super::ObjectState;

/// The results of an operation's calls.
#[derive(Debug, Clone, Default)]
pub struct CallOutcomes {
    /// By step. Steps behind a call that failed are not run.
    pub(crate) by_step: BTreeMap<usize, Result<Outcome>>,
    /// A method read bytes that have not been fetched from the shards. The calls must run again with them.
    pub(crate) needs: Option<Extent>,
}

impl CallOutcomes {
    /// No call was run.
    pub fn new() -> Self {
        Self::default()
    }

    /// The result of a write that needs no log entry (decision 0825).
    pub(super) fn unlogged_result(&self, op: &ClientOp) -> Option<OpSuccess> {
        if !may_skip_log(op) || self.needs.is_some() {
            return None;
        }
        let result_of = |step| match self.by_step.get(&step)? {
            Ok(outcome) if outcome.effects.is_empty() => Some(SubOpResult::Data(outcome.output.clone())),
            _ => None,
        };
        (0..op.ops.len()).map(result_of).collect::<Option<_>>().map(OpSuccess::unlogged)
    }
}

/// Whether the step may change the object: for a call, whether the method may. A method that does not exist changes
/// nothing.
pub fn may_change(step: &SubOp) -> bool {
    match step {
        SubOp::Call { class, method, .. } => Registry::built_in().access(class, method) == Some(Access::Write),
        _ => step.is_write(),
    }
}

/// Whether the operation is a write.
pub fn writes(op: &ClientOp) -> bool {
    op.ops.iter().any(may_change)
}

/// Whether the write gets no log entry if it changes nothing. A retry always gets one, because its client cannot tell
/// whether further attempts are on their way.
pub(super) fn may_skip_log(op: &ClientOp) -> bool {
    op.flags.contains(OpFlags::SKIP_LOG_IF_UNCHANGED) && op.retried_since().is_none() && writes(op)
}

/// The calls of one operation.
#[derive(Debug, Clone)]
pub struct ClassCalls {
    object: ObjectId,
    known: Option<ObjectState>,
    request: RequestId,
    ops: Vec<SubOp>,
    /// Erasure-coded pools: the logical ranges that have been fetched. The store has only one shard of the data.
    fetched: Option<Vec<(Extent, Result<Bytes>)>>,
}

impl ClassCalls {
    /// The operation's calls; `None` when it has none. `known` is the object where the machine knows it.
    pub(crate) fn of(
        object: &ObjectId,
        shard: ShardId,
        op: &ClientOp,
        known: Option<&ObjectState>,
    ) -> Option<Box<Self>> {
        let calls = op.ops.iter().any(|step| matches!(step, SubOp::Call { .. }));
        calls.then(|| {
            let object = ObjectId { pool: object.pool.of_shard(shard), ..object.clone() };
            Box::new(Self { object, known: known.cloned(), request: op.request, ops: op.ops.clone(), fetched: None })
        })
    }

    /// Methods must not read data from the store.
    pub(crate) fn use_fetched_data(&mut self) {
        self.fetched = Some(Vec::new());
    }

    /// Supplies the bytes of a range, up to the end of the object, or the reason why they cannot be read.
    pub(crate) fn add_fetched(&mut self, extent: Extent, bytes: Result<Bytes>) {
        self.fetched.get_or_insert_default().push((extent, bytes));
    }

    /// Runs the methods in order, each on what the steps before it leave. `source` answers for the store, as of one
    /// moment; `now_ms` is the wall clock in milliseconds since 1970.
    pub fn run(&self, now_ms: u64, source: &Source<'_>) -> CallOutcomes {
        let Some(fetched) = &self.fetched else {
            return CallOutcomes { by_step: self.run_steps(now_ms, source), needs: None };
        };
        let needs = Cell::new(None);
        let source = |read: &StoreRead| {
            let StoreRead::Data { extent, .. } = read else { return source(read) };
            let covering =
                fetched.iter().find(|(known, _)| known.offset <= extent.offset && extent.end() <= known.end());
            let Some((known, bytes)) = covering else {
                needs.set(needs.get().or(Some(*extent)));
                return Err(Error::retry("the data has not been fetched from the shards"));
            };
            let bytes = bytes.clone()?;
            let at = |offset: u64| usize::try_from(offset - known.offset).map_or(bytes.len(), |at| at.min(bytes.len()));
            Ok(StoreReadResult::Data(bytes.slice(at(extent.offset)..at(extent.end()))))
        };
        let by_step = self.run_steps(now_ms, &source);
        CallOutcomes { by_step, needs: needs.get() }
    }

    fn run_steps(&self, now_ms: u64, source: &Source<'_>) -> BTreeMap<usize, Result<Outcome>> {
        let mut outcomes = BTreeMap::new();
        let state = match self.state(source) {
            Ok(state) => state,
            Err(error) => {
                let first = self.ops.iter().position(|step| matches!(step, SubOp::Call { .. }));
                outcomes.extend(first.map(|first| (first, Err(error))));
                return outcomes;
            }
        };
        let user_version = state.existing.as_ref().map_or(0, |existing| existing.info.user_version);
        let circumstances = Circumstances { now_ms, request: self.request, user_version };
        let mut view = ObjectView::new(self.object.clone(), state.existing.map(|existing| existing.meta), source);
        let mut bytes_left = limits::CALL_EFFECT_BYTES_MAX;
        for (index, step) in self.ops.iter().enumerate() {
            let SubOp::Call { class, method, input } = step else {
                effects_of(step, &view).iter().for_each(|effect| view.apply(effect));
                continue;
            };
            let outcome = Registry::built_in().call((class, method), &mut view, circumstances, input, bytes_left);
            let failed = outcome.is_err();
            if let Ok(outcome) = &outcome {
                bytes_left -= outcome.effects.iter().map(Effect::bytes).sum::<usize>();
            }
            outcomes.insert(index, outcome);
            if failed {
                break;
            }
        }
        outcomes
    }

    fn state(&self, source: &Source<'_>) -> Result<ObjectState> {
        if let Some(known) = &self.known {
            return Ok(known.clone());
        }
        match source(&StoreRead::Meta { object: self.object.clone() })? {
            StoreReadResult::Meta(meta) => ObjectState::new(meta),
            _ => Err(Error::internal("the store returned an unexpected result")),
        }
    }
}

/// What a step that is no call does to the object, for the calls behind it. Whether the step may be done at all is
/// the plan's to say; a plan that refuses it does not look at those calls.
fn effects_of(step: &SubOp, view: &ObjectView<'_>) -> Vec<Effect> {
    match step {
        SubOp::Create { .. } | SubOp::SetAllocationHint(_) => vec![Effect::Create],
        SubOp::Write { offset, data } => vec![Effect::Write { offset: *offset, data: data.clone() }],
        SubOp::WriteSame { extent, data } => {
            let repeats = usize::try_from(extent.length).unwrap_or(0).min(limits::OPERATION_PAYLOAD_BYTES_MAX);
            let data = data.repeat(repeats.checked_div(data.len()).unwrap_or(0));
            vec![Effect::Write { offset: extent.offset, data: data.into() }]
        }
        SubOp::WriteFull(data) => vec![Effect::Truncate(0), Effect::Write { offset: 0, data: data.clone() }],
        SubOp::Append(data) => {
            vec![Effect::Write { offset: view.meta().map_or(0, |meta| meta.size), data: data.clone() }]
        }
        SubOp::Zero(extent) => vec![Effect::Zero(Extent { offset: extent.offset, length: extent.length })],
        SubOp::Truncate(size) => vec![Effect::Truncate(*size)],
        SubOp::Remove => vec![Effect::Remove],
        SubOp::SetXattr { name, value } => vec![Effect::SetXattr { name: name.clone(), value: value.clone() }],
        SubOp::RemoveXattr(name) => vec![Effect::RemoveXattr(name.clone())],
        SubOp::ClearXattrs => {
            let names = view.meta().into_iter().flat_map(|meta| meta.xattrs.keys());
            names.map(|name| Effect::RemoveXattr(name.clone())).collect()
        }
        SubOp::OmapSet(entries) => vec![Effect::OmapSet(entries.clone())],
        SubOp::OmapRemoveKeys(keys) => vec![Effect::OmapRemove(keys.clone())],
        SubOp::OmapRemoveRange(begin, end) => vec![Effect::OmapRemoveRange(begin.clone(), end.clone())],
        SubOp::OmapClear => vec![Effect::OmapClear],
        SubOp::OmapSetHeader(header) => vec![Effect::OmapSetHeader(header.clone())],
        _ => Vec::new(),
    }
}

/// The step that does what a method did.
pub(crate) fn sub_op_of(effect: &Effect) -> SubOp {
    match effect {
        Effect::Create => SubOp::Create { exclusive: false },
        Effect::Write { offset, data } => SubOp::Write { offset: *offset, data: data.clone() },
        Effect::Zero(extent) => SubOp::Zero(*extent),
        Effect::Truncate(size) => SubOp::Truncate(*size),
        Effect::Remove => SubOp::Remove,
        Effect::SetXattr { name, value } => SubOp::SetXattr { name: name.clone(), value: value.clone() },
        Effect::RemoveXattr(name) => SubOp::RemoveXattr(name.clone()),
        Effect::OmapSet(entries) => SubOp::OmapSet(entries.clone()),
        Effect::OmapRemove(keys) => SubOp::OmapRemoveKeys(keys.clone()),
        Effect::OmapRemoveRange(begin, end) => SubOp::OmapRemoveRange(begin.clone(), end.clone()),
        Effect::OmapClear => SubOp::OmapClear,
        Effect::OmapSetHeader(header) => SubOp::OmapSetHeader(header.clone()),
    }
}
