//! The transaction that reverses one log entry on one shard. Pure.
//!
//! Old attributes and omap values go into the inverse transaction, and so do the old bytes of a small overwrite if the
//! primary has read them. Other old data stays in the store: the write first shares the blocks that it replaces with a
//! *stash* object. A write that replaces the whole object, or whose inverse would be too large, stashes the whole object.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use osd_erasure::{ShardData, data_runs};
use types::{
    Extent, ObjectId, PgId, StoreOp, Transaction,
    simulation::{Bug, planted},
};
use wire::{LogEntry, Undo, encode_object_info, encode_undo};

use crate::{
    blocks::BLOCK_BYTES,
    recovery::union,
    snapshots::index,
    write::{Existing, OBJECT_INFO_XATTR},
};

/// The largest undo record. It is one omap value, and it travels in the write's frame.
pub(super) const UNDO_BYTES_MAX: usize = 256 << 10;
/// The most old data in an undo record. The store moves a much longer overwrite to new blocks anyway.
const COPIED_BYTES_MAX: usize = 16 << 10;

/// An object as it was on one shard.
#[derive(Clone, Copy)]
pub(super) struct Before<'a> {
    pub existing: &'a Existing,
    /// The bytes past this offset are a hole.
    pub shard_size: u64,
    pub position: usize,
    /// The ranges of all shards that the primary has read for the write.
    pub data: &'a ShardData,
    /// Of the omap keys that the write sets or removes, those that existed.
    pub omap: &'a BTreeMap<Vec<u8>, Bytes>,
    /// Whether `omap` also has all keys of the ranges that the write removes.
    pub has_ranges: bool,
}

/// Whether only the whole old object can reverse the change.
pub(super) fn replaces_whole(op: &StoreOp) -> bool {
    matches!(op, StoreOp::Remove { .. } | StoreOp::Clone { .. } | StoreOp::OmapClear { .. })
}

/// A stash has an empty name, so listings, scans and scrubs skip it. It has the object's hash, so a split moves both.
fn stash_of(pg: PgId, entry: &LogEntry) -> ObjectId {
    ObjectId { hash: entry.object.hash, generation: entry.version.number, ..ObjectId::pg_meta(pg) }
}

/// Returns the undo record for an entry, and inserts the changes that fill its stash into the shard's `ops`.
pub(super) fn make_reversible(pg: PgId, entry: &LogEntry, before: Option<Before<'_>>, ops: &mut Vec<StoreOp>) -> Undo {
    let (object, stash) = (&entry.object, stash_of(pg, entry));
    let undo = |restore, stash| Undo { version: entry.version, object: object.clone(), restore, stash };
    let Some(before) = before else {
        return undo(Transaction::of(vec![StoreOp::Remove { object: object.clone() }]), None);
    };
    let own: Vec<&StoreOp> = ops.iter().filter(|op| op.object() == object).collect();
    let is_unknown = |op: &StoreOp| matches!(op, StoreOp::OmapRemoveRange { .. }) && !before.has_ranges;
    let partial = (!own.iter().any(|op| replaces_whole(op) || is_unknown(op))).then(|| {
        let (keep, mut restore) = reverse_data(object, &stash, before, &own);
        restore.extend(reverse_metadata(object, before, &own));
        let record = undo(Transaction::of(restore), (!keep.is_empty()).then(|| stash.clone()));
        (keep, record)
    });
    let partial = partial.filter(|(_, record)| encode_undo(record).len() <= UNDO_BYTES_MAX);
    let (keep, mut record) = partial.unwrap_or_else(|| {
        let mut restore = Transaction::new();
        restore.rename(stash.clone(), object.clone());
        (vec![StoreOp::Clone { source: object.clone(), target: stash.clone() }], undo(restore, Some(stash.clone())))
    });
    // A trim also takes the clone out of the snapshot index.
    record.restore.ops.extend(index::enter(pg, object, &before.existing.info));
    // Directly before a removal, the store runs the clone as a rename.
    let first = ops.iter().position(|op| op.object() == object).unwrap_or(ops.len());
    ops.splice(first..first, keep);
    record
}

fn blocks(begin: u64, end: u64) -> Extent {
    let offset = begin / BLOCK_BYTES * BLOCK_BYTES;
    Extent { offset, length: if begin < end { end.next_multiple_of(BLOCK_BYTES) - offset } else { 0 } }
}

/// The writes that restore the old bytes of a small overwrite, if all of them are known. Without a stash the blocks are
/// not shared, so the store overwrites them in place and the object does not fragment.
fn copy_overwritten(object: &ObjectId, before: Before<'_>, ops: &[&StoreOp]) -> Option<Vec<StoreOp>> {
    let mut restore = Vec::new();
    let mut room = COPIED_BYTES_MAX;
    for op in ops {
        match op {
            StoreOp::Write { offset, data, .. } => {
                room = room.checked_sub(data.len())?;
                let extent = Extent { offset: *offset, length: data.len() as u64 };
                let old = before.data.get(before.position, extent).filter(|_| extent.end() <= before.shard_size)?;
                // A block of zeros may be a hole, which only a stash restores.
                let (_, data) = data_runs(*offset, &old).pop().filter(|(_, run)| run.len() == old.len())?;
                restore.push(StoreOp::Write { object: object.clone(), offset: *offset, data });
            }
            StoreOp::Zero { .. } | StoreOp::Truncate { .. } => return None,
            _ => {}
        }
    }
    Some(restore)
}

/// The changes that stash the replaced blocks, and the changes that restore the data and the size.
fn reverse_data(
    object: &ObjectId,
    stash: &ObjectId,
    before: Before<'_>,
    ops: &[&StoreOp],
) -> (Vec<StoreOp>, Vec<StoreOp>) {
    if let Some(restore) = copy_overwritten(object, before, ops).filter(|_| !planted(Bug::RollbackSkipsData)) {
        return (Vec::new(), restore);
    }
    let changed = ops.iter().filter_map(|op| match op {
        StoreOp::Write { offset, data, .. } => Some(blocks(*offset, offset + data.len() as u64)),
        StoreOp::Zero { extent, .. } => Some(blocks(extent.offset, extent.end())),
        StoreOp::Truncate { size, .. } => Some(blocks(*size, before.shard_size)),
        _ => None,
    });
    let changed: Vec<Extent> = changed.collect();
    let is_changed = !changed.is_empty();
    let old_end = before.shard_size.next_multiple_of(BLOCK_BYTES);
    let (mut keep, mut restore) = (Vec::new(), Vec::new());
    for extent in union(changed.into_iter().filter(|extent| extent.length > 0).collect()) {
        let (old, new) =
            (blocks(extent.offset, extent.end().min(old_end)), blocks(extent.offset.max(old_end), extent.end()));
        if old.length > 0 && !planted(Bug::RollbackSkipsData) {
            keep.push(StoreOp::CloneRange { source: object.clone(), target: stash.clone(), extent: old });
            restore.push(StoreOp::CloneRange { source: stash.clone(), target: object.clone(), extent: old });
        }
        if new.length > 0 {
            restore.push(StoreOp::Zero { object: object.clone(), extent: new });
        }
    }
    if is_changed {
        restore.push(StoreOp::Truncate { object: object.clone(), size: before.existing.meta.size });
    }
    (keep, restore)
}

/// The changes that restore attributes and omap.
fn reverse_metadata(object: &ObjectId, before: Before<'_>, ops: &[&StoreOp]) -> Vec<StoreOp> {
    let (mut names, mut keys, mut restore) = (BTreeSet::new(), BTreeSet::new(), Vec::new());
    let (meta, object) = (&before.existing.meta, || object.clone());
    for op in ops {
        match op {
            StoreOp::SetXattrs { xattrs, .. } => names.extend(xattrs.keys()),
            StoreOp::RemoveXattr { name, .. } => names.extend([name]),
            StoreOp::OmapSet { entries, .. } => keys.extend(entries.keys()),
            StoreOp::OmapRemove { keys: removed, .. } => keys.extend(removed),
            StoreOp::OmapRemoveRange { begin, end, .. } => {
                keys.extend(before.omap.keys().filter(|key| (begin..end).contains(key)))
            }
            _ => {}
        }
    }
    if ops.iter().any(|op| matches!(op, StoreOp::OmapSetHeader { .. })) {
        restore.push(StoreOp::OmapSetHeader { object: object(), header: meta.omap_header.clone() });
    }
    let (mut xattrs, added) =
        split_by_existence(names.into_iter().filter(|name| *name != OBJECT_INFO_XATTR), &meta.xattrs);
    xattrs.insert(OBJECT_INFO_XATTR.to_vec(), encode_object_info(&before.existing.info));
    restore.extend(added.into_iter().map(|name| StoreOp::RemoveXattr { object: object(), name }));
    restore.push(StoreOp::SetXattrs { object: object(), xattrs });
    let (entries, added) = split_by_existence(keys.into_iter(), before.omap);
    if !added.is_empty() {
        restore.push(StoreOp::OmapRemove { object: object(), keys: added });
    }
    if !entries.is_empty() {
        restore.push(StoreOp::OmapSet { object: object(), entries });
    }
    restore
}

type Values = BTreeMap<Vec<u8>, Bytes>;

/// The old values of the keys that existed, and the keys that did not.
fn split_by_existence<'k>(keys: impl Iterator<Item = &'k Vec<u8>>, old: &Values) -> (Values, Vec<Vec<u8>>) {
    let (mut existed, mut added) = (Values::new(), Vec::new());
    for key in keys {
        match old.get(key) {
            Some(value) => drop(existed.insert(key.clone(), value.clone())),
            None => added.push(key.clone()),
        }
    }
    (existed, added)
}
