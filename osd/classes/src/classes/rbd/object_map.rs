//! The object map: which data objects may exist, and between which snapshots they changed.
//!
//! The map is the omap of one object, with one key for each page of 256 objects that was ever touched. A page is a
//! list of layers. Layer `g` records the changes made while the image's snapshot sequence was `g`, so snapshot `s`
//! sees the layers below `s`, and creating a snapshot does not touch the map.

use std::{collections::BTreeMap, ops::Range};

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use types::{Error, Result};

use super::{FORMAT, check_format};
use crate::{Call, encode_json};

/// Objects described by one omap value.
pub const OBJECTS_PER_PAGE: u64 = 256;
const BITMAP_BYTES: usize = 32;
const LAYER_BYTES: usize = 8 + 2 * BITMAP_BYTES;
/// Pages per call of `map_compact`. With a layer for each snapshot they stay below the limit of a call's effects.
const COMPACTED_PAGES_MAX: usize = 64;

/// What happened to an object.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Mark {
    /// The object is about to change, and may exist from this generation on.
    Changed(u64),
    /// The object has been removed in this generation.
    Removed(u64),
    /// The object is about to be copied up from the parent, and may exist in every snapshot.
    CopiedUp,
}

/// The input of `map_change`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct MapChange {
    /// The object's index in the image.
    pub object: u64,
    /// What to record.
    pub mark: Mark,
}

/// The input of `map_compact`. The output is the next value of `after`, or `null` at the end.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Compaction {
    /// The ids of the snapshots that exist.
    pub snapshots: Vec<u64>,
    /// The snapshot sequence when that list was read. Later layers stay unchanged.
    pub sequence: u64,
    /// The last page that is already compacted.
    pub after: Option<u64>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Layer {
    changed: [u8; BITMAP_BYTES],
    /// Meaningful only for changed objects.
    exists: [u8; BITMAP_BYTES],
}

/// The history of 256 consecutive objects. Methods take an object's index in the image.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Page {
    layers: BTreeMap<u64, Layer>,
}

/// The omap key of a page: its number, big-endian.
pub fn page_key(page: u64) -> Vec<u8> {
    page.to_be_bytes().to_vec()
}

/// The page number in an omap key.
pub fn page_number(key: &[u8]) -> Result<u64> {
    let number = key.try_into().map(u64::from_be_bytes).ok().filter(|page| *page < u64::MAX / OBJECTS_PER_PAGE);
    number.ok_or_else(|| Error::damaged("the object map has an invalid key"))
}

/// The byte index and the bit mask of an object in a bitmap.
fn bit(object: u64) -> (usize, u8) {
    let slot = object.to_le_bytes()[0];
    (usize::from(slot / 8), 1 << (slot % 8))
}

impl Page {
    /// Decodes a stored page.
    pub fn decode(bytes: &[u8]) -> Result<Self> {
        let damaged = || Error::damaged("a page of the object map is damaged");
        let (format, rest) = bytes.split_first().ok_or_else(damaged)?;
        check_format("object map", (*format).into())?;
        let mut layers = BTreeMap::new();
        for record in rest.chunks(LAYER_BYTES) {
            let (generation, bitmaps) = record.split_first_chunk().ok_or_else(damaged)?;
            let (changed, exists) = bitmaps.split_first_chunk().ok_or_else(damaged)?;
            let generation = u64::from_le_bytes(*generation);
            if layers.last_key_value().is_some_and(|(last, _)| *last >= generation) {
                return Err(damaged());
            }
            layers.insert(generation, Layer { changed: *changed, exists: exists.try_into().map_err(|_| damaged())? });
        }
        Ok(Self { layers })
    }

    /// The stored form: the format byte, then for each layer its generation (little-endian) and its two bitmaps.
    pub fn encode(&self) -> Bytes {
        let mut bytes = vec![FORMAT];
        for (generation, layer) in &self.layers {
            bytes.extend(generation.to_le_bytes());
            bytes.extend(layer.changed);
            bytes.extend(layer.exists);
        }
        bytes.into()
    }

    /// Records what happened to an object.
    pub fn mark(&mut self, object: u64, mark: Mark) {
        let (byte, mask) = bit(object);
        let generation = match mark {
            Mark::Changed(generation) | Mark::Removed(generation) => generation,
            Mark::CopiedUp => 0,
        };
        let layer = self.layers.entry(generation).or_default();
        layer.changed[byte] |= mask;
        match mark {
            Mark::Changed(_) => layer.exists[byte] |= mask,
            Mark::Removed(_) => layer.exists[byte] &= !mask,
            Mark::CopiedUp => {
                self.layers.values_mut().for_each(|layer| layer.exists[byte] |= layer.changed[byte] & mask)
            }
        }
    }

    /// Whether the object can be written in this generation without another mark.
    pub fn is_writable(&self, object: u64, generation: u64) -> bool {
        let (byte, mask) = bit(object);
        self.layers.get(&generation).is_some_and(|layer| layer.changed[byte] & layer.exists[byte] & mask != 0)
    }

    /// Whether the object may exist at the snapshot of this id. Any id above the sequence means the live image.
    pub fn may_exist(&self, object: u64, snapshot: u64) -> bool {
        let (byte, mask) = bit(object);
        let newest = self.layers.range(..snapshot).rev().find(|(_, layer)| layer.changed[byte] & mask != 0);
        newest.is_some_and(|(_, layer)| layer.exists[byte] & mask != 0)
    }

    /// Whether the object may have changed between two snapshots. The range must not be reversed.
    pub fn may_differ(&self, object: u64, snapshots: Range<u64>) -> bool {
        let (byte, mask) = bit(object);
        self.layers.range(snapshots).any(|(_, layer)| layer.changed[byte] & mask != 0)
    }

    /// Merges the layers up to `sequence` that none of `snapshots` separates.
    pub fn compact(&mut self, snapshots: &[u64], sequence: u64) {
        for (generation, layer) in std::mem::take(&mut self.layers) {
            let kept = snapshots.iter().copied().filter(|snapshot| *snapshot <= generation).max().unwrap_or(0);
            let merged = self.layers.entry(if generation > sequence { generation } else { kept }).or_default();
            for byte in 0..BITMAP_BYTES {
                let changed = layer.changed[byte];
                merged.exists[byte] = (merged.exists[byte] & !changed) | (layer.exists[byte] & changed);
                merged.changed[byte] |= changed;
            }
        }
    }
}

pub(super) fn change(call: &mut Call<'_, '_>, MapChange { object, mark }: MapChange) -> Result<()> {
    call.require_existing()?;
    let key = page_key(object / OBJECTS_PER_PAGE);
    let mut page = call.omap_value(&key)?.map(|bytes| Page::decode(&bytes)).transpose()?.unwrap_or_default();
    page.mark(object, mark);
    call.omap_set_one(key, page.encode())
}

pub(super) fn compact(call: &mut Call<'_, '_>, compaction: &Compaction) -> Result<Bytes> {
    call.require_existing()?;
    if compaction.snapshots.len() > super::SNAPSHOTS_MAX {
        return Err(Error::invalid(format!("an image has at most {} snapshots", super::SNAPSHOTS_MAX)));
    }
    let stored = call.omap_page(&compaction.after.map(page_key).unwrap_or_default(), b"", COMPACTED_PAGES_MAX)?;
    let mut last = None;
    for (key, bytes) in stored.entries {
        last = Some(page_number(&key)?);
        let mut page = Page::decode(&bytes)?;
        page.compact(&compaction.snapshots, compaction.sequence);
        let compacted = page.encode();
        if compacted != bytes {
            call.omap_set_one(key, compacted)?;
        }
    }
    Ok(encode_json(&last.filter(|_| stored.more)))
}
