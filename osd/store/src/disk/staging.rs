//! A transaction in the making: objects as its operations have left them so far, nothing of it visible yet.
//!
//! Invariants
//! 1. Staged data is whole units: parts are completed with what was there before.
//! 2. Bytes of a unit past the object's size are zero.
//! 3. A header's segment set, and its copy of the first, tell what is stored *before* this transaction's segment changes; they
//!    are brought together when the transaction is finished (`placement.rs`).

use std::{collections::BTreeMap, sync::Arc};

use bytes::{Bytes, BytesMut};
use rustc_hash::FxHashMap;
use types::{Compression, Error, Extent, ObjectId, StoreOp};

use super::{
    allocator::Run,
    changes::ChangeWriter,
    few::Few,
    group::{DirectRun, JournaledUnit},
    keys::{config_key, encode_omap_key, encode_segment_key, omap_key, omap_range},
    links::SegmentKey,
    object::{Header, Left, SEGMENT_UNITS, Segment},
    pack::Pack,
    pieces::{Piece, Pieces},
    shared_segments::SharedSegment,
    sources::{Sources, Stop},
    units::Unit,
};
use crate::{
    key_value::KeyChange,
    object_store::{ConfigChanges, UNIT_BYTES},
};

/// [`UNIT_BYTES`] as a length in memory.
pub(crate) const UNIT_LENGTH: usize = 4096;
const _: () = assert!(UNIT_LENGTH as u64 == UNIT_BYTES);
const UNITS_PER_SEGMENT: u64 = SEGMENT_UNITS as u64;
/// Bits of an object's number that tell it from the others which the same record made.
const OBJECTS_BITS: u32 = 16;

/// What a transaction will do besides changing headers and segments.
#[derive(Default)]
pub(crate) struct Effects {
    pub sequence: u64,
    pub changes: ChangeWriter,
    pub units: Few<JournaledUnit>,
    pub runs: Few<Arc<DirectRun>>,
    /// Changes of the number of references to units.
    pub references: FxHashMap<u64, i64>,
    /// Whether it may take units of the reserve: it writes no data, so it must not fail for lack of space.
    pub may_use_reserve: bool,
    /// Units taken from the allocator, given back if the transaction does not come about.
    pub allocated: Few<Run>,
    /// How large pieces of data are compressed, if they are.
    pub compression: Option<Compression>,
    /// Pieces that were to be compressed so far: they are told apart by their number.
    pub compressions: usize,
    /// Packs that this transaction has made, by place, with their data.
    pub packs_made: BTreeMap<u64, (Arc<Pack>, Vec<Bytes>)>,
    /// Packs that segments refer to no longer, by place.
    pub packs_left: BTreeMap<u64, Arc<Pack>>,
    pub shared_segments: BTreeMap<SegmentKey, SharedSegment>,
    /// Whether staged objects may have been given equal segments.
    pub has_cloned: bool,
    created: u64,
}

impl Effects {
    /// Counts references to all units of a segment.
    pub fn refer_all(&mut self, segment: &Segment, change: i64) {
        for unit in segment.stored() {
            *self.references.entry(unit.place).or_default() += change;
        }
        if change < 0 {
            self.packs_left.extend(segment.packs().iter().map(|pack| (pack.place(), Arc::clone(pack))));
        }
    }

    /// Counts what a segment refers to no longer.
    pub fn leave(&mut self, left: Left) {
        match left {
            Left::Nothing => {}
            Left::Place(place) => *self.references.entry(place).or_default() -= 1,
            Left::Pack(pack) => {
                for unit in &pack.stored {
                    *self.references.entry(unit.place).or_default() -= 1;
                }
                self.packs_left.insert(pack.place(), pack);
            }
        }
    }

    /// The bytes of a unit that this transaction itself has given its place, which a clone makes it do early.
    fn placed(&self, segment: &Segment, index: usize) -> Option<Bytes> {
        let Unit { place, packed, .. } = segment.unit(index);
        if packed {
            let (pack, data) = self.packs_made.get(&place)?;
            return data.get(index - pack.first).cloned();
        }
        if let Some(unit) = self.units.iter().rev().find(|unit| unit.place == place) {
            return Some(unit.data.clone());
        }
        self.runs.iter().find_map(|run| run.data.get(place))
    }

    pub fn put_omap(&mut self, number: u64, key: &[u8], value: &[u8]) {
        self.changes.put(|out| encode_omap_key(number, key, out), |out| out.extend_from_slice(value));
    }

    /// A number for a new object: the record's sequence makes it unique for ever.
    pub fn new_number(&mut self) -> Result<u64, Stop> {
        let index = self.created;
        self.created += 1;
        if index >> OBJECTS_BITS != 0 {
            return Err(Error::invalid("one transaction creates more than 65,536 objects; divide it").into());
        }
        Ok(self.sequence << OBJECTS_BITS | index)
    }

    /// Whether the object of this number was made by this transaction, so that nothing of it is stored.
    pub fn has_made(&self, number: u64) -> bool {
        maker_of(number) == self.sequence
    }
}

/// The sequence of the record that has made the object of this number.
pub(crate) fn maker_of(number: u64) -> u64 {
    number >> OBJECTS_BITS
}

/// 64 units of a staged object.
pub(crate) struct StagedSegment {
    pub mapping: Arc<Segment>,
    /// New bytes that have no place yet, by their units in the segment.
    pub data: Pieces,
    /// The shared segment that it came from and, in a finished transaction, the one that stores it.
    pub link: Option<SegmentKey>,
    pub changed: bool,
}

impl StagedSegment {
    fn is_staged(&self, index: usize) -> bool {
        self.data.contains(index as u64)
    }

    /// Stages whole units from this one on.
    fn stage(&mut self, index: usize, bytes: Bytes) {
        self.data.put(Piece { first: index as u64, bytes });
        self.changed = true;
    }

    pub fn drop_unit(&mut self, index: usize, effects: &mut Effects) {
        self.data.remove(index as u64..index as u64 + 1);
        if !self.mapping.unit(index).is_hole() {
            effects.leave(Arc::make_mut(&mut self.mapping).set(index, Unit::HOLE));
            self.changed = true;
        }
    }

    /// The stored bytes of a unit; `None` when they are damaged.
    fn stored(&self, index: usize, sources: &mut Sources<'_>, effects: &Effects) -> Result<Option<Bytes>, Stop> {
        match effects.placed(&self.mapping, index) {
            Some(bytes) => Ok(Some(bytes)),
            None => sources.unit(&self.mapping, index),
        }
    }

    /// Stages what is left of packs of which few units are still needed, so that compressed objects that are
    /// overwritten piece by piece take at most half as much again as they would uncompressed.
    pub fn leave_thin_packs(&mut self, sources: &mut Sources<'_>, effects: &Effects) -> Result<(), Stop> {
        let mut missing = Vec::new();
        for pack in self.mapping.packs().to_vec() {
            let is_needed = |index: &usize| {
                let unit = self.mapping.unit(*index);
                unit.packed && unit.place == pack.place() && !self.is_staged(*index)
            };
            let needed: Vec<usize> = (pack.first..pack.first + pack.count).filter(is_needed).collect();
            if needed.len() * 2 > pack.stored.len() {
                continue;
            }
            for index in needed {
                match self.stored(index, sources, effects) {
                    Ok(Some(bytes)) => self.stage(index, bytes),
                    Ok(None) => {}
                    Err(Stop::Missing(needs)) => missing.extend(needs),
                    Err(stop) => return Err(stop),
                }
            }
        }
        missing.dedup();
        if missing.is_empty() { Ok(()) } else { Err(Stop::Missing(missing)) }
    }

    /// Changes a part of a unit; what is damaged stays so.
    fn patch(
        &mut self,
        index: usize,
        sources: &mut Sources<'_>,
        effects: &Effects,
        change: impl FnOnce(&mut [u8]),
    ) -> Result<(), Stop> {
        let mut bytes = match self.data.get(index as u64) {
            Some(bytes) => BytesMut::from(&bytes[..]),
            None if self.mapping.unit(index).is_hole() => BytesMut::zeroed(UNIT_LENGTH),
            None => match self.stored(index, sources, effects)? {
                Some(bytes) => BytesMut::from(&bytes[..]),
                None => {
                    if !self.mapping.unit(index).damaged {
                        Arc::make_mut(&mut self.mapping).set_damaged(index);
                        self.changed = true;
                    }
                    return Ok(());
                }
            },
        };
        change(&mut bytes);
        self.stage(index, bytes.freeze());
        Ok(())
    }

    fn holds(&self, index: usize) -> bool {
        !self.mapping.unit(index).is_hole() || self.is_staged(index)
    }
}

/// An object as the transaction has left it so far.
pub(crate) struct StagedObject {
    pub id: ObjectId,
    pub existed: bool,
    pub header: Option<Header>,
    pub changed: bool,
    /// Where the finished record has its new header among the changes.
    pub header_at: Option<usize>,
    pub segments: BTreeMap<u32, StagedSegment>,
}

impl StagedObject {
    pub fn load(id: &ObjectId, sources: &mut Sources<'_>) -> Result<Self, Stop> {
        let header = sources.header_to_change(id)?;
        let existed = header.is_some();
        Ok(Self { id: id.clone(), existed, header, changed: false, header_at: None, segments: BTreeMap::new() })
    }

    /// Its header, made if there is none.
    pub fn header(&mut self, effects: &mut Effects) -> Result<&mut Header, Stop> {
        if self.header.is_none() {
            self.header = Some(Header { number: effects.new_number()?, ..Header::default() });
            self.changed = true;
        }
        Ok(self.header.as_mut().expect("it was made above if it was not there"))
    }

    /// The same, to be changed.
    pub fn change_header(&mut self, effects: &mut Effects) -> Result<&mut Header, Stop> {
        self.changed = true;
        self.header(effects)
    }

    pub fn segment(
        &mut self,
        index: u32,
        sources: &mut Sources<'_>,
        effects: &mut Effects,
    ) -> Result<&mut StagedSegment, Stop> {
        use std::collections::btree_map::Entry;
        match self.segments.entry(index) {
            Entry::Occupied(entry) => Ok(entry.into_mut()),
            Entry::Vacant(entry) => {
                let (mapping, link) = match &self.header {
                    Some(header) if header.segments.contains(index) => {
                        (sources.lend_segment(header, index)?, header.links.get(index))
                    }
                    _ => (Arc::new(Segment::EMPTY), None),
                };
                if let Some(key) = link {
                    effects.unlink(key, &mapping, sources)?;
                }
                Ok(entry.insert(StagedSegment { mapping, data: Pieces::default(), link, changed: false }))
            }
        }
    }

    /// Stages every stored segment, or names all that must be loaded for it.
    pub fn stage_segments(&mut self, from: u32, sources: &mut Sources<'_>, effects: &mut Effects) -> Result<(), Stop> {
        let Some(header) = &self.header else { return Ok(()) };
        let stored: Vec<u32> = header.segments.iter().filter(|index| *index >= from).collect();
        self.stage_segments_among(stored, sources, effects)
    }

    /// The same for those among these.
    pub fn stage_segments_among(
        &mut self,
        indices: impl IntoIterator<Item = u32>,
        sources: &mut Sources<'_>,
        effects: &mut Effects,
    ) -> Result<(), Stop> {
        let mut missing = Vec::new();
        for index in indices {
            if !self.may_hold(index) {
                continue;
            }
            match self.segment(index, sources, effects) {
                Ok(_) => {}
                Err(Stop::Missing(needs)) => missing.extend(needs),
                Err(stop) => return Err(stop),
            }
        }
        if missing.is_empty() { Ok(()) } else { Err(Stop::Missing(missing)) }
    }

    fn write(
        &mut self,
        offset: u64,
        data: &Bytes,
        sources: &mut Sources<'_>,
        effects: &mut Effects,
    ) -> Result<(), Stop> {
        let size = self.header(effects)?.size;
        let mut position = 0;
        while position < data.len() {
            let (segment, unit, within) = locate(offset + position as u64);
            let staged = self.segment(segment, sources, effects)?;
            let rest = &data[position..];
            if within == 0 && rest.len() >= UNIT_LENGTH {
                let length = (rest.len() / UNIT_LENGTH).min(SEGMENT_UNITS - unit) * UNIT_LENGTH;
                staged.stage(unit, data.slice(position..position + length));
                position += length;
            } else {
                let part = &rest[..rest.len().min(UNIT_LENGTH - within)];
                staged.patch(unit, sources, effects, |bytes| bytes[within..][..part.len()].copy_from_slice(part))?;
                position += part.len();
            }
        }
        let end = offset + data.len() as u64;
        if !data.is_empty() && end > size {
            self.change_header(effects)?.size = end;
        }
        Ok(())
    }

    fn zero(&mut self, extent: Extent, sources: &mut Sources<'_>, effects: &mut Effects) -> Result<(), Stop> {
        let size = self.header(effects)?.size;
        let end = extent.end().min(size);
        let mut at = extent.offset;
        while at < end {
            let (index, unit, within) = locate(at);
            if !self.may_hold(index) {
                at = (u64::from(index) + 1) * UNITS_PER_SEGMENT * UNIT_BYTES;
                continue;
            }
            let unit_start = at - at % UNIT_BYTES;
            let until = end.min(unit_start + UNIT_BYTES);
            let staged = self.segment(index, sources, effects)?;
            if at == unit_start && until == size.min(unit_start + UNIT_BYTES) {
                staged.drop_unit(unit, effects);
            } else if staged.holds(unit) {
                let last = within + length_of(until - at);
                staged.patch(unit, sources, effects, |bytes| bytes[within..last].fill(0))?;
            }
            at = until;
        }
        Ok(())
    }

    fn truncate(&mut self, size: u64, sources: &mut Sources<'_>, effects: &mut Effects) -> Result<(), Stop> {
        let old_size = self.header(effects)?.size;
        if size < old_size {
            let (first, _, within) = locate(size);
            self.stage_segments(first, sources, effects)?;
            let kept = size.div_ceil(UNIT_BYTES);
            for (index, staged) in self.segments.range_mut(first..) {
                for unit in 0..SEGMENT_UNITS {
                    if u64::from(*index) * UNITS_PER_SEGMENT + unit as u64 >= kept {
                        staged.drop_unit(unit, effects);
                    }
                }
            }
            if within != 0 && self.may_hold(first) {
                let (_, unit, _) = locate(size);
                let staged = self.segment(first, sources, effects)?;
                if staged.holds(unit) {
                    staged.patch(unit, sources, effects, |bytes| bytes[within..].fill(0))?;
                }
            }
        }
        if size != old_size {
            self.change_header(effects)?.size = size;
        }
        Ok(())
    }

    pub fn may_hold(&self, index: u32) -> bool {
        self.segments.contains_key(&index) || self.header.as_ref().is_some_and(|header| header.segments.contains(index))
    }

    pub fn remove(&mut self, sources: &mut Sources<'_>, effects: &mut Effects) -> Result<(), Stop> {
        self.stage_segments(0, sources, effects)?;
        let Some(header) = self.header.take() else { return Ok(()) };
        for (index, staged) in std::mem::take(&mut self.segments) {
            effects.refer_all(&staged.mapping, -1);
            // Whoever needs it again, because this does not come about, finds it in the database.
            sources.state.caches.metadata_mut().forget_segment(header.number, index);
            if header.segments.contains(index) && staged.link.is_none() {
                effects.changes.delete(|out| encode_segment_key(header.number, index, out));
            }
        }
        if header.has_omap {
            let (begin, end) = omap_range(header.number);
            effects.changes.add(&KeyChange::DeleteRange { begin, end });
        }
        self.changed = true;
        Ok(())
    }
}

/// Segment, unit within the segment, and byte within the unit of an offset within an object.
pub(crate) fn locate(offset: u64) -> (u32, usize, usize) {
    let unit = offset / UNIT_BYTES;
    let segment = u32::try_from(unit / UNITS_PER_SEGMENT).expect("objects are bounded by OBJECT_BYTES_MAX");
    (segment, length_of(unit % UNITS_PER_SEGMENT), length_of(offset % UNIT_BYTES))
}

/// A length within an object, as a length in memory.
pub(crate) fn length_of(bytes: u64) -> usize {
    usize::try_from(bytes).expect("objects are bounded by OBJECT_BYTES_MAX, which fits memory")
}

/// All objects that a transaction has touched so far, and what it will do besides.
#[derive(Default)]
pub(crate) struct Staging {
    pub objects: Few<StagedObject, 2>,
    pub effects: Effects,
}

impl Staging {
    pub fn new(sequence: u64, may_use_reserve: bool, compression: Option<Compression>) -> Self {
        let effects = Effects { sequence, may_use_reserve, compression, ..Effects::default() };
        Self { objects: Few::new(), effects }
    }

    /// The staged object's index; a transaction touches few objects, so they are searched in line.
    pub fn index_of(&mut self, id: &ObjectId, sources: &mut Sources<'_>) -> Result<usize, Stop> {
        if let Some(index) = self.objects.iter().position(|object| object.id == *id) {
            return Ok(index);
        }
        self.objects.push(StagedObject::load(id, sources)?);
        Ok(self.objects.len() - 1)
    }

    /// Carries out changes of the OSD's own small values.
    pub fn set_config(&mut self, changes: &ConfigChanges) {
        for (key, value) in changes {
            self.effects.changes.add(&match value {
                Some(value) => KeyChange::Put { key: config_key(key), value: value.clone() },
                None => KeyChange::Delete { key: config_key(key) },
            });
        }
    }

    /// Carries out the operations on the staged objects.
    pub fn apply_all(&mut self, mut ops: &[StoreOp], sources: &mut Sources<'_>) -> Result<(), Stop> {
        loop {
            ops = match ops {
                [] => return Ok(()),
                [StoreOp::Clone { source, target }, StoreOp::Remove { object }, rest @ ..]
                    if object == source && source != target =>
                {
                    self.rename(source, target, sources)?;
                    rest
                }
                [op, rest @ ..] => {
                    self.apply(op, sources)?;
                    rest
                }
            };
        }
    }

    fn apply(&mut self, op: &StoreOp, sources: &mut Sources<'_>) -> Result<(), Stop> {
        match op {
            StoreOp::Clone { source, target } => return self.clone_object(source, target, sources),
            StoreOp::CloneRange { source, target, extent } => {
                return self.clone_range(source, target, *extent, sources);
            }
            _ => {}
        }
        let index = self.index_of(op.object(), sources)?;
        let object = &mut self.objects[index];
        let effects = &mut self.effects;
        match op {
            StoreOp::Remove { .. } => return object.remove(sources, effects),
            StoreOp::Write { offset, data, .. } => return object.write(*offset, data, sources, effects),
            StoreOp::Zero { extent, .. } => return object.zero(*extent, sources, effects),
            StoreOp::Truncate { size, .. } => return object.truncate(*size, sources, effects),
            _ => {}
        }
        let Header { number, has_omap, .. } = *object.header(effects)?;
        match op {
            StoreOp::SetXattrs { xattrs, .. } => {
                let kept = &mut object.change_header(effects)?.xattrs;
                xattrs.iter().for_each(|(name, value)| kept.set(name, value));
            }
            StoreOp::RemoveXattr { name, .. } if object.header(effects)?.xattrs.contains(name) => {
                object.change_header(effects)?.xattrs.remove(name);
            }
            StoreOp::OmapSet { entries, .. } => {
                if !has_omap && !entries.is_empty() {
                    object.change_header(effects)?.has_omap = true;
                }
                entries.iter().for_each(|(key, value)| effects.put_omap(number, key, value));
            }
            StoreOp::OmapRemove { keys, .. } if has_omap => {
                keys.iter().for_each(|key| effects.changes.delete(|out| encode_omap_key(number, key, out)));
            }
            StoreOp::OmapRemoveRange { begin, end, .. } if has_omap && begin < end => {
                let (begin, end) = (omap_key(number, begin), omap_key(number, end));
                effects.changes.add(&KeyChange::DeleteRange { begin, end });
            }
            StoreOp::OmapClear { .. } => {
                if has_omap {
                    let (begin, end) = omap_range(number);
                    effects.changes.add(&KeyChange::DeleteRange { begin, end });
                }
                let header = object.change_header(effects)?;
                header.omap_header = Bytes::new();
                header.has_omap = false;
            }
            StoreOp::OmapSetHeader { header: omap_header, .. } => {
                object.change_header(effects)?.omap_header = Bytes::copy_from_slice(omap_header);
            }
            _ => {}
        }
        Ok(())
    }
}
