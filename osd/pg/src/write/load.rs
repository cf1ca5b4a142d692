//! What an operation must look at before it can be carried out, and the answers of the store to that.

use smallvec::SmallVec;
use types::{Error, Extent, ObjectId, Result, SnapshotId, StoreRead, StoreReadResult, limits};
use wire::{ClientOp, OpFlags, SnapshotContext, SubOp};

use crate::snapshots::Candidates;

use super::{
    CopyStage, ObjectState,
    calls::{CallOutcomes, writes},
};

/// What the store said, and what class methods did.
#[derive(Debug, Clone, Default)]
pub struct Loaded {
    /// The object.
    pub state: ObjectState,
    /// Which snapshots it preserves, when it is a write: all that the operation and the pool name.
    pub context: SnapshotContext,
    /// The newest clone that is newer than those snapshots, if the object does not exist.
    pub newest_clone: Option<SnapshotId>,
    /// What a rollback may go back to.
    pub candidates: Candidates,
    /// What is copied.
    pub copy: CopyStage,
    /// The answers for steps that asked for more, each with its step, in the order of the questions.
    pub steps: SmallVec<(usize, StoreReadResult), 1>,
    /// Per step that is a call: what it came to.
    pub calls: CallOutcomes,
    /// Erasure-coded pools: the old content that the write needs, once it has been read.
    pub old: Option<Box<crate::erasure::OldContent>>,
}

/// Questions to the store, each with the index of the step that asks. A read has two as a rule.
pub type Questions = SmallVec<(Option<usize>, StoreRead), 2>;

/// The questions of an operation: first the object itself unless it is known, then those of each step that needs more.
pub fn reads_of(object: &ObjectId, op: &ClientOp, is_known: bool, candidates: &Candidates) -> Questions {
    // A write is answered only once: its client could not ask for the bytes again.
    let reader_checks = op.flags.contains(OpFlags::READER_CHECKS) && !writes(op);
    let mut reads = Questions::new();
    if !is_known {
        reads.push((None, StoreRead::Meta { object: object.clone() }));
    }
    for (index, step) in op.ops.iter().enumerate() {
        if let Some(Some(candidate)) = candidates.get(&index)
            && candidate.is_clone()
        {
            reads.push((Some(index), StoreRead::Meta { object: candidate.clone() }));
        }
        ask_for_step(object, step, reader_checks, |read| reads.push((Some(index), read)));
    }
    reads
}

fn ask_for_step(object: &ObjectId, op: &SubOp, reader_checks: bool, mut ask: impl FnMut(StoreRead)) {
    let object = || object.clone();
    let page = |after: &[u8], prefix: &[u8], keys_max: u32| StoreRead::Omap {
        object: object(),
        after: after.to_vec(),
        prefix: prefix.to_vec(),
        keys_max: usize::try_from(keys_max).unwrap_or(usize::MAX).min(limits::PAGE_KEYS_MAX),
    };
    match op {
        SubOp::Read(extent) if reader_checks => ask(StoreRead::Unchecked { object: object(), extent: *extent }),
        SubOp::Read(extent) => ask(StoreRead::Data { object: object(), extent: *extent }),
        SubOp::SparseRead(extent) => {
            ask(StoreRead::Extents { object: object(), extent: *extent });
            ask(StoreRead::Data { object: object(), extent: *extent });
        }
        SubOp::MapExtents(extent) => ask(StoreRead::Extents { object: object(), extent: *extent }),
        SubOp::Checksum { extent, .. } => {
            let length = if extent.length == 0 { limits::OBJECT_BYTES_MAX } else { extent.length };
            ask(StoreRead::Data { object: object(), extent: Extent { offset: extent.offset, length } })
        }
        SubOp::CompareExtent { offset, data } => {
            let extent = Extent { offset: *offset, length: data.len() as u64 };
            ask(StoreRead::Data { object: object(), extent })
        }
        SubOp::OmapGet { after, prefix, keys_max } | SubOp::OmapGetNames { after, prefix, keys_max } => {
            ask(page(after, prefix, *keys_max))
        }
        // One key more tells whether the range goes on behind the page. A page begins behind a key; the first one is asked for
        // by its name.
        SubOp::OmapGetRange { begin, keys_max, .. } => {
            let keys_max = usize::try_from(*keys_max).unwrap_or(usize::MAX).min(limits::PAGE_KEYS_MAX) + 1;
            if !begin.is_empty() {
                ask(StoreRead::OmapKeys { object: object(), keys: vec![begin.clone()] });
            }
            ask(StoreRead::Omap { object: object(), after: begin.clone(), prefix: Vec::new(), keys_max });
        }
        SubOp::TrimClone { clone, .. } => ask(StoreRead::Meta { object: object().at_snapshot(*clone) }),
        SubOp::OmapGetKeys(keys) => ask(StoreRead::OmapKeys { object: object(), keys: keys.clone() }),
        SubOp::CompareOmap { key, .. } => ask(StoreRead::OmapKeys { object: object(), keys: vec![key.clone()] }),
        _ => {}
    }
}

impl Loaded {
    /// Puts the answers to [`reads_of`] where the plan looks for them. `known` is the object when it was not asked for.
    pub fn new(
        reads: &[(Option<usize>, StoreRead)],
        results: Vec<Result<StoreReadResult>>,
        known: Option<ObjectState>,
        calls: CallOutcomes,
    ) -> Result<Self> {
        let mut loaded = Self { state: known.unwrap_or_default(), calls, ..Self::default() };
        if reads.len() != results.len() {
            return Err(Error::internal("the store returned the wrong number of results"));
        }
        for ((step, _), result) in reads.iter().zip(results) {
            match (step, result?) {
                (None, StoreReadResult::Meta(meta)) => loaded.state = ObjectState::new(meta)?,
                (None, StoreReadResult::List { objects, .. }) => {
                    let clones = objects.iter().filter(|listed| listed.generation == types::GENERATION_NONE);
                    loaded.newest_clone = clones.map(|clone| clone.snapshot).max();
                }
                (None, _) => return Err(Error::internal("the store returned an unexpected result")),
                (Some(step), result) => loaded.steps.push((*step, result)),
            }
        }
        Ok(loaded)
    }

    /// The answers to the questions of one step.
    pub fn of_step(&self, step: usize) -> impl Iterator<Item = &StoreReadResult> {
        self.steps.iter().filter(move |(asker, _)| *asker == step).map(|(_, result)| result)
    }
}
