//! Measures the space of a range of objects from their metadata (decision 0350).

use std::collections::BTreeSet;

use bytes::Bytes;
use types::{Cursor, GENERATION_NONE, ObjectId, Result};

use super::{
    keys::{OMAP_PREFIX_BYTES, cursor_key, decode_header_key, omap_range, segment_key, segment_range},
    object::{Header, Segment},
};
use crate::{
    SpaceSample, UNIT_BYTES,
    key_value::{KeyValueView, ReadTier},
};

/// A sample ends once it has this many database keys and [`OBJECTS_MIN`] objects.
const KEYS_MIN: u64 = 50_000;
/// Keeps a few large omaps from making up the whole sample.
const OBJECTS_MIN: u64 = 256;

/// Visits a range until `visit` returns `false` or fails.
fn scan(
    view: &dyn KeyValueView,
    (begin, end): (Bytes, Bytes),
    mut visit: impl FnMut(&[u8], &[u8]) -> Result<bool>,
) -> Result<()> {
    let mut outcome = Ok(true);
    view.scan(&begin, &end, ReadTier::Disk, &mut |key, value| {
        outcome = visit(key, value);
        outcome == Ok(true)
    })?;
    outcome.map(drop)
}

pub(super) fn measure(view: &dyn KeyValueView, begin: &Cursor, end: &Cursor) -> Result<SpaceSample> {
    let (mut sample, mut keys) = (SpaceSample::default(), 0);
    // Only the clones and the head of one name share blocks, and they are adjacent.
    let (mut previous, mut blocks) = (None::<ObjectId>, BTreeSet::new());
    let mut shared = BTreeSet::new();
    scan(view, (cursor_key(begin), cursor_key(end)), |key, value| {
        let object = decode_header_key(key)?;
        if object.is_pg_meta() || object.generation != GENERATION_NONE {
            return Ok(true);
        }
        if !previous.as_ref().is_some_and(|previous| previous.is_of_same_name(&object)) {
            if keys >= KEYS_MIN && sample.objects >= OBJECTS_MIN {
                sample.is_partial = true;
                return Ok(false);
            }
            blocks.clear();
            shared.clear();
        }
        let header = Header::decode_outline(value)?;
        keys += 1;
        let mut add_segment = |encoded: &[u8]| {
            let segment = Segment::decode(encoded)?;
            let is_new = |block| if object.is_clone() { blocks.insert(block) } else { !blocks.contains(&block) };
            let count: u64 = segment.stored().map(|unit| unit.place).map(is_new).map(u64::from).sum();
            sample.data_bytes += count * UNIT_BYTES;
            keys += 1;
            Ok(true)
        };
        match (header.segments.iter().count(), header.copy_of(0)) {
            (0, _) => {}
            (1, Some(only)) => add_segment(only).map(drop)?,
            _ => scan(view, segment_range(header.number), |_, encoded| add_segment(encoded))?,
        }
        for (number, slot) in header.links.keys().iter().filter(|key| shared.insert(**key)) {
            if let Some(encoded) = view.get(&segment_key(*number, *slot), ReadTier::Disk)?.on_disk()? {
                add_segment(&encoded)?;
            }
        }
        if header.has_omap {
            scan(view, omap_range(header.number), |key, value| {
                sample.omap_bytes += (key.len() - OMAP_PREFIX_BYTES + value.len()) as u64;
                keys += 1;
                Ok(true)
            })?;
        }
        if !object.is_clone() {
            sample.objects += 1;
            sample.logical_bytes += header.size;
        }
        previous = Some(object);
        Ok(true)
    })?;
    Ok(sample)
}
