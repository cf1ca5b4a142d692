//! Random vectors of steps: most of them make sense for what the object is, some do not.

use std::collections::BTreeMap;

use bytes::Bytes;
use types::{Extent, ObjectName, SnapshotId};
use wire::{AllocationHint, ChecksumKind, Comparison, StepSet, SubOp};

use super::{
    super::{Draw, words},
    model::Content,
};
use crate::scenario::STRIPE_UNIT;

/// The largest offset of a write, in bytes.
const OFFSET_MAX: u32 = 300;
/// Attributes and omap keys that there are.
const NAMES: u32 = 6;
/// The key that only class methods write.
const COUNTER: &str = "counter";

/// Everything that can be read of an object: more than it ever has.
pub(super) const WHOLE: Extent = Extent { offset: 0, length: 1 << 20 };

/// An operation that only looks.
pub(super) fn looks(draw: &mut Draw<'_>, content: Option<&Content>) -> Vec<SubOp> {
    (0..1 + draw.below(3)).map(|_| look(draw, content)).collect()
}

/// An operation that can be a direct read.
pub(super) fn data_read(draw: &mut Draw<'_>) -> Vec<SubOp> {
    match draw.below(3) {
        0 => vec![SubOp::Read(extent(draw))],
        1 => vec![SubOp::Stat, SubOp::Read(WHOLE), SubOp::GetXattrs],
        _ => vec![SubOp::Read(WHOLE)],
    }
}

/// Everything of an object.
pub(super) fn look_at_all() -> Vec<SubOp> {
    let omap = SubOp::OmapGet { after: Vec::new(), prefix: Vec::new(), keys_max: 1000 };
    vec![SubOp::Read(WHOLE), SubOp::GetXattrs, omap, SubOp::OmapGetHeader]
}

/// An operation that changes the object, perhaps with guards and looks in front. `version` is the object's, if it is known.
pub(super) fn changes(draw: &mut Draw<'_>, content: Option<&Content>, version: Option<u64>) -> Vec<SubOp> {
    let mut ops = Vec::new();
    if let Some(version) = version
        && draw.below(6) == 0
    {
        let wrong = u64::from(draw.below(5) == 0);
        ops.push(SubOp::AssertVersion(version + wrong));
    }
    if draw.below(4) == 0 {
        ops.push(look(draw, content));
    }
    for _ in 0..1 + draw.below(3) {
        ops.push(change(draw, content));
    }
    // Behind a change some looks are refused, and then nothing of the operation happens.
    if draw.below(10) == 0 {
        ops.push(look(draw, content));
    }
    ops
}

fn name(draw: &mut Draw<'_>) -> Vec<u8> {
    vec![b'a' + u8::try_from(draw.below(NAMES)).expect("few names")]
}

fn extent(draw: &mut Draw<'_>) -> Extent {
    Extent { offset: offset(draw), length: 1 + u64::from(draw.below(100 * draw.scale)) }
}

/// In scaled worlds, one offset in three is at the boundary of a stripe unit.
fn offset(draw: &mut Draw<'_>) -> u64 {
    let offset = u64::from(draw.below(OFFSET_MAX * draw.scale));
    if draw.scale > 1 && draw.below(3) == 0 { offset.next_multiple_of(STRIPE_UNIT.into()) } else { offset }
}

/// Bytes to write. In scaled worlds they differ from word to word, so that a misplaced range shows, and they cover a
/// part of a stripe unit, a part of a stripe, or whole stripe units.
fn data(draw: &mut Draw<'_>) -> Bytes {
    if draw.scale == 1 {
        return words(draw.number, 1 + draw.below(4));
    }
    let count = match draw.below(4) {
        0 => 1 + draw.below(4),
        1 => 1 + draw.below(4 * draw.scale),
        2 => 1 + draw.below(24 * draw.scale),
        _ => (1 + draw.below(draw.scale / 16)) * STRIPE_UNIT / 8,
    };
    let word = |index: u32| (draw.number << 32 | u64::from(index)).wrapping_mul(0x9e37_79b9_7f4a_7c15).to_le_bytes();
    (0..count).map(word).collect::<Vec<_>>().into_flattened().into()
}

fn comparison(draw: &mut Draw<'_>) -> Comparison {
    use Comparison::{Equal, Greater, GreaterOrEqual, Less, LessOrEqual, NotEqual};
    [Equal, Equal, Equal, NotEqual, Greater, GreaterOrEqual, Less, LessOrEqual][draw.below(8) as usize]
}

fn look(draw: &mut Draw<'_>, content: Option<&Content>) -> SubOp {
    let size = content.map_or(0, |content| content.bytes.len() as u64);
    match draw.below(20) {
        0..=4 => SubOp::Read(WHOLE),
        5 => SubOp::Read(extent(draw)),
        6 => SubOp::SparseRead(extent(draw)),
        7 => SubOp::MapExtents(WHOLE),
        8 => {
            let offset = u64::from(draw.below(40)).min(size);
            let length = if draw.below(5) == 0 { size + 1 } else { size - offset };
            let (kind, seed) = (ChecksumKind::Crc32c, u64::from(draw.below(1000)));
            SubOp::Checksum { kind, seed, extent: Extent { offset, length }, chunk: 0 }
        }
        9 => SubOp::Stat,
        10 => SubOp::GetXattr(name(draw)),
        11 => SubOp::GetXattrs,
        12 => SubOp::OmapGet { after: name(draw), prefix: Vec::new(), keys_max: 1 + draw.below(4) },
        13 => SubOp::OmapGetNames { after: Vec::new(), prefix: Vec::new(), keys_max: 1 + draw.below(8) },
        14 => SubOp::OmapGetRange { begin: name(draw), end: name(draw), keys_max: 1 + draw.below(4) },
        15 => SubOp::OmapGetKeys(vec![name(draw), name(draw)]),
        16 => SubOp::OmapGetHeader,
        _ => guard(draw, content),
    }
}

fn guard(draw: &mut Draw<'_>, content: Option<&Content>) -> SubOp {
    let stored = |values: Option<&BTreeMap<Vec<u8>, Bytes>>, name: &Vec<u8>| {
        values.and_then(|values| values.get(name)).cloned().unwrap_or_default()
    };
    match draw.below(5) {
        0 => SubOp::AssertExists,
        1 => {
            let bytes = content.map_or(&[][..], |content| &content.bytes);
            let from = (draw.below(OFFSET_MAX * draw.scale) as usize).min(bytes.len());
            let data = Bytes::copy_from_slice(&bytes[from..bytes.len().min(from + 8)]);
            SubOp::CompareExtent { offset: from as u64, data }
        }
        2 => {
            let (name, comparison) = (name(draw), comparison(draw));
            let value = stored(content.map(|content| &content.xattrs), &name);
            SubOp::CompareXattr { name, comparison, value }
        }
        3 => SubOp::CompareXattrNumber { name: name(draw), comparison: comparison(draw), value: draw.number / 2 },
        _ => {
            let (key, comparison) = (name(draw), comparison(draw));
            let value = stored(content.map(|content| &content.omap), &key);
            SubOp::CompareOmap { key, comparison, value }
        }
    }
}

fn change(draw: &mut Draw<'_>, content: Option<&Content>) -> SubOp {
    let data = data(draw);
    let value = Bytes::from(draw.number.to_string());
    let offset = offset(draw);
    match draw.below(40) {
        0..=4 => SubOp::WriteFull(data),
        5..=10 => SubOp::Write { offset, data },
        11 | 12 => SubOp::Append(data),
        13 => {
            let length = data.len() as u64 * u64::from(1 + draw.below(4));
            SubOp::WriteSame { extent: Extent { offset, length }, data }
        }
        14 | 15 => SubOp::Zero(extent(draw)),
        16 | 17 => SubOp::Truncate(offset),
        18 => SubOp::Create { exclusive: content.is_none() || draw.below(3) == 0 },
        19..=21 => SubOp::Remove,
        22..=24 => SubOp::SetXattr { name: name(draw), value },
        25 => SubOp::RemoveXattr(name(draw)),
        26 => SubOp::ClearXattrs,
        27 => SubOp::SetAllocationHint(AllocationHint { object_bytes: draw.number, write_bytes: 8, flags: 16 }),
        28..=31 => SubOp::OmapSet((0..1 + draw.below(3)).map(|_| (name(draw), value.clone())).collect()),
        32 => SubOp::OmapSetHeader(value),
        33 => SubOp::OmapRemoveKeys(vec![name(draw), name(draw)]),
        34 => {
            let (one, other) = (name(draw), name(draw));
            SubOp::OmapRemoveRange(one.clone().min(other.clone()), one.max(other))
        }
        35 => SubOp::OmapClear,
        _ => {
            let (method, operand) = if draw.below(4) == 0 { ("mul", 3) } else { ("add", draw.below(100)) };
            let input = format!(r#"{{"key": "{COUNTER}", "value": "{operand}"}}"#);
            SubOp::Call { class: "numeric".to_owned(), method: method.to_owned(), input: input.into() }
        }
    }
}

/// Steps of a change that may fail: mostly none.
pub(super) fn leave_to_fail(draw: &mut Draw<'_>, steps: usize) -> StepSet {
    let mut may_fail = StepSet::default();
    if draw.below(5) == 0 {
        (0..steps).filter(|_| draw.below(2) == 0).for_each(|step| may_fail.insert(step));
    }
    may_fail
}

/// An operation that makes the object a copy, and perhaps something else of it.
pub(super) fn copy(draw: &mut Draw<'_>, source: ObjectName, snapshot: SnapshotId) -> Vec<SubOp> {
    let mut ops = vec![SubOp::CopyFrom { source, snapshot, version: None }];
    if draw.below(3) == 0 {
        ops.push(SubOp::SetXattr { name: name(draw), value: Bytes::from(draw.number.to_string()) });
    }
    ops
}

/// An operation that goes back to a snapshot, and perhaps on from there.
pub(super) fn way_back(draw: &mut Draw<'_>, snapshot: SnapshotId) -> Vec<SubOp> {
    let mut ops = vec![SubOp::Rollback(snapshot)];
    if draw.below(3) == 0 {
        // No method of a class runs in such an operation.
        ops.extend(Some(change(draw, None)).filter(|step| !matches!(step, SubOp::Call { .. })));
    }
    ops
}
