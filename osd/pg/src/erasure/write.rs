//! Turns a planned transaction on a whole object into one transaction per shard. Pure.
//!
//! Every shard gets the changes to attributes and clones, the omap holders get the changes to the omap, and the codec
//! divides the changes to data. The primary adds parity deltas to the old parity itself, so a shard only ever stores
//! the bytes that it receives.

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use osd_erasure::{DataOp, Layout, ParityUpdate, ShardData, ShardExtent, ShardMemory, ShardOp, WritePlan};
use types::{
    Error, ErrorCode, Extent, ObjectId, PgId, Result, StoreOp, StoreRead, StoreReadResult, Transaction, limits,
    simulation::{Bug, planted},
};
use wire::{LogEntry, Undo};

use super::{
    gather::Version,
    holds_omap,
    inverse::{Before, UNDO_BYTES_MAX, make_reversible, replaces_whole},
};
use crate::write::{Existing, Loaded, ObjectState};

/// How many more bytes a parity shard may get than the operation writes. Zeroing a part of a stripe writes no data but
/// changes parity. This keeps a shard's transaction within one frame.
const EXTRA_PARITY_BYTES_MAX: u64 = 8 << 20;

/// What one shard commits for a write.
#[derive(Debug, Clone, Default)]
pub(crate) struct ShardWrite {
    pub transaction: Transaction,
    pub undo: Vec<Undo>,
}

/// The content of an object before a write, as far as [`Needs`] names it.
#[derive(Debug, Clone, Default)]
pub struct OldContent {
    data: Arc<ShardData>,
    /// The keys that exist.
    omap: BTreeMap<Vec<u8>, Bytes>,
    /// Whether `omap` has all keys of the ranges that the write removes.
    has_ranges: bool,
}

impl OldContent {
    pub(super) fn set_data(&mut self, data: ShardData) {
        self.data = Arc::new(data);
    }
}

impl Version {
    pub(super) fn of(object: &ObjectId, existing: &Existing) -> Self {
        Self { object: object.clone(), version: existing.info.version, size: existing.meta.size }
    }
}

/// What must be read before a transaction can be encoded.
#[derive(Debug, Default)]
pub(super) struct Needs {
    /// The object from which `data` and `parity` come; `None` if both are empty.
    pub base: Option<Version>,
    /// Logical ranges.
    pub data: Vec<Extent>,
    pub parity: Vec<ShardExtent>,
    /// The omap keys that change, whose old values go into the undo records.
    pub omap_keys: Vec<Vec<u8>>,
    /// The removed omap ranges that remain to be read: the key after which each continues, and its end.
    pub omap_ranges: Vec<(Vec<u8>, Vec<u8>)>,
    /// The size of the last page that was requested from those ranges.
    page_keys: usize,
    /// See [`EXTRA_PARITY_BYTES_MAX`]. Not zero only if `base` is set.
    extra_parity_bytes: u64,
}

impl Needs {
    pub fn of(layout: Layout, object: &ObjectId, transaction: &Transaction, loaded: &Loaded) -> Self {
        let mut needs = Self::default();
        let before = loaded.state.existing.as_ref();
        if let Some((base, plan)) = plan_data(layout, object, transaction, before, loaded) {
            (needs.data, needs.parity) = (plan.reads().to_vec(), plan.parity_reads());
            needs.extra_parity_bytes = plan.parity_bytes().saturating_sub(transaction.data_bytes() as u64);
            needs.base = base.filter(|_| !needs.data.is_empty() || !needs.parity.is_empty());
        }
        let ops = || transaction.ops.iter().filter(|op| op.object() == object);
        if before.is_some() && !ops().any(replaces_whole) {
            for op in ops() {
                match op {
                    StoreOp::OmapSet { entries, .. } => needs.omap_keys.extend(entries.keys().cloned()),
                    StoreOp::OmapRemove { keys, .. } => needs.omap_keys.extend(keys.iter().cloned()),
                    StoreOp::OmapRemoveRange { begin, end, .. } => {
                        needs.omap_keys.extend((!begin.is_empty()).then(|| begin.clone()));
                        needs.omap_ranges.push((begin.clone(), end.clone()));
                    }
                    _ => {}
                }
            }
            needs.omap_keys.sort_unstable();
            needs.omap_keys.dedup();
        }
        needs
    }

    /// Takes the result of the read of `omap_keys`, or of the page that this function returned last. Returns the next
    /// page to read. Pages double in size, so the cost follows the number of removed keys.
    pub fn read_omap(
        &mut self,
        object: &ObjectId,
        result: &StoreReadResult,
        old: &mut OldContent,
    ) -> Option<StoreRead> {
        if let StoreReadResult::Omap(page) = result {
            let end = self.omap_ranges.pop_if(|_| self.page_keys > 0).map(|(_, end)| end);
            old.omap.extend(page.entries.iter().filter(|(key, _)| end.as_ref().is_none_or(|end| key < end)).cloned());
            let rest = page.entries.last().map(|(last, _)| last.clone()).zip(end);
            self.omap_ranges.extend(rest.filter(|(last, end)| page.more && last < end));
        }
        old.has_ranges = self.omap_ranges.is_empty();
        let (after, _) = self.omap_ranges.last()?;
        let bytes: usize = old.omap.iter().map(|(key, value)| key.len() + value.len()).sum();
        self.page_keys = (old.omap.len() + 2).min(limits::PAGE_KEYS_MAX);
        // More would not fit an undo record. The write then stashes the whole object.
        (bytes <= UNDO_BYTES_MAX).then(|| StoreRead::Omap {
            object: object.clone(),
            after: after.clone(),
            prefix: Vec::new(),
            keys_max: self.page_keys,
        })
    }

    /// Refuses a write whose parity could not be sent. Such a write would block every later write of its PG.
    pub fn check(&self) -> Result<()> {
        if self.extra_parity_bytes <= EXTRA_PARITY_BYTES_MAX {
            return Ok(());
        }
        let message = format!(
            "zeroing parts of stripes would rewrite {} bytes of each parity shard; the limit for one operation is \
             {EXTRA_PARITY_BYTES_MAX}",
            self.extra_parity_bytes
        );
        Err(Error::coded(ErrorCode::TooLarge, message))
    }
}

/// The version on which the transaction's data changes build, and their plan. `None` if no data changes remain.
fn plan_data(
    layout: Layout,
    object: &ObjectId,
    transaction: &Transaction,
    before: Option<&Existing>,
    loaded: &Loaded,
) -> Option<(Option<Version>, WritePlan)> {
    let mut base = before.map(|existing| Version::of(object, existing));
    let mut changes = Vec::new();
    for op in transaction.ops.iter().filter(|op| op.object() == object) {
        match op {
            StoreOp::Write { offset, data, .. } => changes.push(DataOp::Write { offset: *offset, data: data.clone() }),
            StoreOp::Zero { extent, .. } => changes.push(DataOp::Zero(*extent)),
            StoreOp::Truncate { size, .. } => changes.push(DataOp::Truncate(*size)),
            StoreOp::Remove { .. } => (base, changes) = (None, Vec::new()),
            StoreOp::Clone { source, .. } => (base, changes) = (Some(rollback_source(source, loaded)), Vec::new()),
            _ => {}
        }
    }
    let size = base.as_ref().map_or(0, |base| base.size);
    (!changes.is_empty()).then(|| (base, layout.plan_write(size, &changes, ParityUpdate::Delta)))
}

/// The clone to which a snapshot rollback returns. An operation has at most one rollback.
fn rollback_source(clone: &ObjectId, loaded: &Loaded) -> Version {
    let existing = loaded.steps.iter().find_map(|(_, result)| match result {
        StoreReadResult::Meta(meta) => ObjectState::new(meta.clone()).ok()?.existing,
        _ => None,
    });
    Version::of(clone, &existing.expect("a rollback is planned from its clone's metadata"))
}

/// A planned write.
pub(crate) struct Change<'a> {
    pub layout: Layout,
    pub memory: ShardMemory,
    pub pg: PgId,
    /// The entry of a new clone, if the write makes one, and the entry of the written object.
    pub entries: &'a [Arc<LogEntry>],
    pub transaction: &'a Transaction,
    /// The written object, as it was.
    pub before: Option<&'a Existing>,
    pub loaded: &'a Loaded,
}

impl Change<'_> {
    /// The write of each shard, by position.
    pub fn encode(&self) -> Vec<ShardWrite> {
        let (entry, clones) = self.entries.split_last().expect("a write has an entry");
        let none = OldContent::default();
        let old = self.loaded.old.as_deref().unwrap_or(&none);
        let data = self.encode_data(&entry.object, old).expect("the old content was read for this very plan");
        assert_eq!(data.len(), self.layout.shards(), "erasure.shards: every shard gets a transaction");
        let encode = |(position, data): (usize, Vec<StoreOp>)| {
            let is_kept = |op: &&StoreOp| match op {
                StoreOp::Write { .. } | StoreOp::Zero { .. } | StoreOp::Truncate { .. } => false,
                StoreOp::OmapSet { object, .. }
                | StoreOp::OmapRemove { object, .. }
                | StoreOp::OmapRemoveRange { object, .. }
                | StoreOp::OmapClear { object }
                | StoreOp::OmapSetHeader { object, .. } => object.is_pg_meta() || holds_omap(self.layout, position),
                _ => true,
            };
            let mut ops: Vec<StoreOp> = self.transaction.ops.iter().filter(is_kept).cloned().chain(data).collect();
            let mut undo: Vec<Undo> =
                clones.iter().map(|clone| make_reversible(self.pg, clone, None, &mut ops)).collect();
            if entry.kind.changes_object() {
                let before = self.before.map(|existing| Before {
                    existing,
                    shard_size: self.layout.shard_size(existing.meta.size, position),
                    position,
                    data: &old.data,
                    omap: &old.omap,
                    has_ranges: old.has_ranges,
                });
                undo.push(make_reversible(self.pg, entry, before, &mut ops));
            }
            let changing = self.entries.iter().filter(|entry| entry.kind.changes_object()).map(|entry| entry.version);
            assert!(
                changing.eq(undo.iter().map(|undo| undo.version)),
                "erasure.reversible: an entry has no undo record"
            );
            ShardWrite { transaction: Transaction { ops, compression: self.transaction.compression }, undo }
        };
        data.into_iter().enumerate().map(encode).collect()
    }

    /// The changes to each shard's data and size.
    fn encode_data(&self, object: &ObjectId, old: &OldContent) -> Result<Vec<Vec<StoreOp>>> {
        let layout = self.layout;
        let Some((base, plan)) = plan_data(layout, object, self.transaction, self.before, self.loaded) else {
            return Ok(vec![Vec::new(); layout.shards()]);
        };
        let (old_size, new_size) = (base.map_or(0, |base| base.size), plan.new_size());
        let read = plan.reads().iter().map(|extent| layout.assemble(old_size, *extent, &old.data));
        let read = read.collect::<Result<Vec<Bytes>>>()?;
        let mut shards = Vec::with_capacity(layout.shards());
        for (shard, changes) in plan.finish(&read, self.memory)?.into_iter().enumerate() {
            let (mut ops, mut is_resized) = (Vec::new(), new_size != old_size);
            for change in changes {
                let object = object.clone();
                ops.push(match change {
                    ShardOp::Truncate(size) if size >= layout.shard_size(old_size, shard) => continue,
                    ShardOp::Truncate(size) => {
                        is_resized = true;
                        StoreOp::Truncate { object, size }
                    }
                    ShardOp::Write { offset, data } => StoreOp::Write { object, offset, data },
                    ShardOp::Zero(extent) => StoreOp::Zero { object, extent },
                    ShardOp::Xor { offset, data: delta } => {
                        let extent = Extent { offset, length: delta.len() as u64 };
                        let parity = layout.rebuild(old_size, ShardExtent { shard, extent }, &old.data)?;
                        let mut data = osd_erasure::xor(&parity, &delta);
                        if planted(Bug::DeltaAppliedTwice) {
                            data = osd_erasure::xor(&data, &delta);
                        }
                        StoreOp::Write { object, offset, data }
                    }
                });
            }
            if is_resized {
                ops.push(StoreOp::Truncate { object: object.clone(), size: new_size });
            }
            let end = layout.shard_size(new_size.max(old_size), shard);
            let is_past_end =
                |op: &StoreOp| matches!(op, StoreOp::Write { offset, data, .. } if offset + data.len() as u64 > end);
            assert!(
                !ops.iter().any(is_past_end),
                "erasure.hole: shard {shard} of {object} is written past its end, {end}"
            );
            shards.push(ops);
        }
        Ok(shards)
    }
}
