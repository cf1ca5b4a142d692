//! Giving staged data its places, and turning a finished staging into a record.
//!
//! Long runs of whole units go straight to freshly allocated units: the device writes them once. Short ones ride in
//! the journal, to the place they had if no other object shares it: the commit is one device write, and several
//! overwrites of one unit are written back once. What goes straight is compressed on the way where that is wanted.
//! Short ones of many transactions may turn out to make a long run, when their group is put together (`straight.rs`).

use std::sync::Arc;

use types::{Compression, Error, Result};

use super::{
    allocator::Run,
    few::Few,
    group::{DirectRun, JournaledUnit, Outside, Record},
    keys::{encode_header_key, encode_segment_key},
    object::SEGMENT_UNITS,
    pack::{PACK_UNITS_MAX, Pack, Packed, StoredUnit},
    pieces::{Piece, Pieces},
    record_summary::write_summary,
    sources::{Lending, Need, Sources, Stop},
    staging::{Effects, Staging, UNIT_LENGTH, length_of},
    state::State,
    superblock::Layout,
    units::Unit,
};
use crate::{device::AlignedBuffer, key_value::KeyChange};

/// Fewest consecutive units that go straight to fresh places, whatever they had: 32 KiB. Objects that shorter ones moved would fall to
/// pieces (decision 0020).
pub(crate) const DIRECT_UNITS_MIN: usize = 8;
/// The longest row that an external journal takes: 64 KiB. The data device is then a hard disk as a rule, which needs far
/// longer for one seek than the journal's device for these bytes.
const EXTERNAL_JOURNAL_UNITS_MAX: usize = 16;

pub(crate) fn direct_units_min(layout: &Layout) -> usize {
    if layout.has_external_journal { EXTERNAL_JOURNAL_UNITS_MAX + 1 } else { DIRECT_UNITS_MIN }
}

/// Takes units. Data stops before the reserve; upkeep (a part of a shared unit zeroed) may use it.
pub(super) fn allocate(sources: &mut Sources<'_>, effects: &mut Effects, count: usize) -> Result<Few<Run>, Stop> {
    let runs = sources.state.space.allocate(count as u64, effects.may_use_reserve).ok_or(Stop::Space)?;
    effects.allocated.extend_from_slice_copy(&runs);
    Ok(runs)
}

impl Staging {
    /// Gives all staged data of one object its places.
    pub fn place(&mut self, object: usize, sources: &mut Sources<'_>) -> Result<(), Stop> {
        let journal_bytes_max = sources.state.journal.record_bytes_max() / 2;
        let object = &mut self.objects[object];
        let mut pending: Few<Piece> = Few::new();
        // What moves out of a pack needs space before the pack gives some back.
        let may_move = !self.effects.may_use_reserve && sources.state.space.has_room_to_move(0);
        for (segment, staged) in &mut object.segments {
            if may_move && !staged.data.is_empty() {
                staged.leave_thin_packs(sources, &self.effects)?;
            }
            let first = u64::from(*segment) * SEGMENT_UNITS as u64;
            pending.extend(staged.data.drain().map(|piece| Piece { first: first + piece.first, ..piece }));
        }
        let mut missing = Vec::new();
        for row in pending.chunk_by_mut(|one, next| one.end() == next.first) {
            let count = unit_count(row);
            let direct = count >= sources.state.journal.direct_units_min()
                || (self.effects.units.len() + count) * UNIT_LENGTH > journal_bytes_max;
            match self.effects.compression {
                Some(how) if count >= DIRECT_UNITS_MIN => {
                    place_compressed(object, &mut each_unit(row), how, sources, &mut self.effects, &mut missing)?;
                }
                _ if direct => place_directly(object, row, sources, &mut self.effects)?,
                _ => place_in_journal(object, &mut each_unit(row), sources, &mut self.effects)?,
            }
        }
        if missing.is_empty() { Ok(()) } else { Err(Stop::Missing(missing)) }
    }

    /// Publishes the transaction if its operations have succeeded and it can be finished. Otherwise changes nothing.
    pub fn conclude(&mut self, applied: Result<(), Stop>, sources: &mut Sources<'_>) -> Result<Record, Stop> {
        let mut outcome = applied.and_then(|()| self.finish(sources));
        match &mut outcome {
            Ok(record) => self.publish(record, sources.state),
            Err(_) => std::mem::take(self).abandon(sources.state, sources.lending),
        }
        outcome
    }

    /// Makes the record: every object placed, headers and segments among the changes.
    fn finish(&mut self, sources: &mut Sources<'_>) -> Result<Record, Stop> {
        for index in 0..self.objects.len() {
            self.place(index, sources)?;
        }
        let may_share = self.effects.has_cloned && sources.state.shares_segments;
        if may_share || !self.effects.shared_segments.is_empty() {
            self.link_equal_segments(may_share);
        }
        let mut changes = std::mem::take(&mut self.effects.changes);
        for object in &mut self.objects {
            let Some(header) = &mut object.header else {
                if object.existed {
                    changes.delete(|out| encode_header_key(&object.id, out));
                }
                continue;
            };
            for (index, staged) in &object.segments {
                if !staged.changed {
                    continue;
                }
                let number = header.number;
                let key = |out: &mut Vec<u8>| encode_segment_key(number, *index, out);
                let old_link = header.links.get(*index);
                if old_link != staged.link {
                    header.links.replace(*index, staged.link);
                    object.changed = true;
                }
                if staged.link.is_none() && !staged.mapping.is_empty() {
                    changes.put(key, |out| {
                        let start = out.len();
                        staged.mapping.encode(out);
                        object.changed |= header.note_segment(*index, &out[start..]);
                    });
                    continue;
                }
                if header.note_segment(*index, &[]) && old_link.is_none() {
                    object.changed = true;
                    changes.delete(key);
                }
                if staged.link.is_some() {
                    header.segments.insert(*index);
                }
            }
            if object.changed {
                object.header_at = Some(changes.next_offset());
                changes.put(|out| encode_header_key(&object.id, out), |out| header.encode(out));
            }
        }
        let effects = &mut self.effects;
        // The same upgrade gate allows summaries. A fast device needs none.
        if sources.state.pacing.is_slow() && sources.state.shares_segments {
            write_summary(effects, effects.pack_totals(&sources.state.space), &mut changes);
        }
        let mut record = Record {
            sequence: effects.sequence,
            changes: changes.finish(&mut sources.state.scratch.changes),
            outside: None,
            units: std::mem::take(&mut effects.units),
            runs: std::mem::take(&mut effects.runs),
            freed: Vec::new(),
            done: None,
        };
        if record.ring_bytes() > sources.state.journal.record_bytes_max() {
            put_outside(&mut record, sources, effects)?;
            check_record(&record, sources.state)?;
        }
        Ok(record)
    }

    /// Makes a finished staging visible: from here on reads see it.
    fn publish(&mut self, record: &mut Record, state: &mut State) {
        state.space.publish(record, &self.effects);
        state.overlay.add(record.sequence, &record.changes);
        state.caches.publish(record, !self.effects.shared_segments.is_empty());
        state.write_back.publish(record);
        for object in &mut self.objects {
            state.caches.note_change(&object.id);
            let Some(header) = &object.header else {
                // Few ask for what was removed, and the database says quickly that it is not there.
                state.caches.metadata_mut().forget_header(&object.id);
                continue;
            };
            for (index, staged) in std::mem::take(&mut object.segments) {
                state.caches.metadata_mut().keep_segment(header, index, staged.mapping);
            }
            if let Some(offset) = object.header_at {
                let KeyChange::Put { value, .. } = record.changes.at(offset) else { unreachable!("a header is put") };
                state.caches.metadata_mut().keep_header(&object.id, value);
            }
        }
    }

    /// Undoes what a staging that does not come about has taken.
    fn abandon(self, state: &mut State, lending: Lending) {
        state.space.undo_allocation(&self.effects);
        if lending == Lending::Refused {
            return;
        }
        // What was lent goes back as it was; what has changed is found in the database again.
        for object in self.objects {
            for (index, staged) in object.segments {
                let Some(header) = &object.header else { break };
                if staged.changed {
                    state.caches.metadata_mut().forget_segment(header.number, index);
                } else {
                    state.caches.metadata_mut().keep_segment(header, index, staged.mapping);
                }
            }
        }
    }
}

/// Puts the changes of a record outside of the ring, which is too small for them: into free units, written with its group.
fn put_outside(record: &mut Record, sources: &mut Sources<'_>, effects: &mut Effects) -> Result<(), Stop> {
    let encoded = record.encode_outside();
    let runs = allocate(sources, effects, encoded.len().div_ceil(UNIT_LENGTH))?;
    let mut buffer = AlignedBuffer::zeroed(encoded.len());
    buffer[..encoded.len()].copy_from_slice(&encoded);
    let run_count = u32::try_from(runs.len()).expect("a device has fewer runs than units");
    record.runs.extend(spread(&mut [Piece { first: 0, bytes: buffer.freeze() }], &runs));
    record.outside = Some(Outside { length: encoded.len() as u64, run_count });
    Ok(())
}

/// Refuses what does not fit the ring even so (docs/internals/invariants.md#limits). Nothing that fits the device does:
/// a run takes 16 bytes for a unit at worst, so those of all units take a 256th of the device, which is what a record
/// has.
fn check_record(record: &Record, state: &State) -> Result<()> {
    let (bytes, bytes_max) = (record.ring_bytes(), state.journal.record_bytes_max());
    if bytes <= bytes_max {
        return Ok(());
    }
    Err(Error::invalid(format!(
        "the transaction needs {bytes} bytes in the journal; the limit of this store is {bytes_max}"
    )))
}

/// Pieces that follow each other in their object.
type Row = [Piece];
/// The same where each piece is one unit.
type SingleUnits = [Piece];

fn unit_count(row: &Row) -> usize {
    row.iter().map(|piece| piece.bytes.len() / UNIT_LENGTH).sum()
}

fn each_unit(row: &mut Row) -> Few<Piece> {
    row.iter_mut().flat_map(Piece::take_each).collect()
}

/// Gives the bytes of a row to runs that have as many units.
pub(super) fn spread(row: &mut Row, runs: &[Run]) -> impl Iterator<Item = Arc<DirectRun>> {
    let mut rest = row.iter_mut().peekable();
    runs.iter().map(move |run| {
        let (mut data, mut first) = (Pieces::default(), run.first);
        while first < run.end() {
            let next = rest.peek_mut().expect("the runs have as many units as the row");
            let piece = Piece { first, ..next.take(run.end() - first) };
            first = piece.end();
            data.put(piece);
            rest.next_if(|next| next.bytes.is_empty());
        }
        // Known as a rule, since the session that received the data had to look at it.
        let crcs = buffers::checksums_of_units(data.iter().map(|piece| &piece.bytes[..])).into();
        Arc::new(DirectRun { place: run.first, crcs, data })
    })
}

fn place_directly(
    object: &mut super::staging::StagedObject,
    row: &mut Row,
    sources: &mut Sources<'_>,
    effects: &mut Effects,
) -> Result<(), Stop> {
    let runs = allocate(sources, effects, unit_count(row))?;
    let mut unit = row[0].first;
    for run in spread(row, &runs) {
        map_units(object, unit, run.place, &run.crcs, effects);
        unit += run.crcs.len() as u64;
        effects.runs.push(run);
    }
    Ok(())
}

/// Places each 64 KiB of an object on its own: in fewer units, where it has been compressed and that saves enough. What
/// is not compressed yet is named, since that takes longer than anybody may hold the state.
fn place_compressed(
    object: &mut super::staging::StagedObject,
    data: &mut SingleUnits,
    how: Compression,
    sources: &mut Sources<'_>,
    effects: &mut Effects,
    missing: &mut Vec<Need>,
) -> Result<(), Stop> {
    let loaded = sources.loaded;
    let piece_of = |unit: &Piece| unit.first / PACK_UNITS_MAX as u64;
    for piece in data.chunk_by_mut(|one, next| piece_of(one) == piece_of(next)) {
        let index = effects.compressions;
        effects.compressions += 1;
        let bytes = || piece.iter().map(|unit| &unit.bytes);
        // Compared, because nothing but this order says that the piece of this number is still the same.
        match loaded.packed.get(&index).filter(|(data, _)| bytes().eq(data)) {
            Some((_, Some(packed))) => place_pack(object, piece, (how, packed), sources, effects)?,
            Some((_, None)) => place_directly(object, piece, sources, effects)?,
            None => missing.push(Need::Packed { index, data: bytes().cloned().collect(), how }),
        }
    }
    Ok(())
}

fn place_pack(
    object: &mut super::staging::StagedObject,
    data: &mut SingleUnits,
    (how, packed): (Compression, &Packed),
    sources: &mut Sources<'_>,
    effects: &mut Effects,
) -> Result<(), Stop> {
    let mut stored = Vec::with_capacity(packed.crcs.len());
    for run in allocate(sources, effects, packed.crcs.len())? {
        let from = stored.len();
        stored.extend(
            (run.first..run.end()).zip(&packed.crcs[from..]).map(|(place, crc)| StoredUnit { place, crc: *crc }),
        );
        let bytes = packed.bytes.slice(from * UNIT_LENGTH..stored.len() * UNIT_LENGTH);
        effects.runs.push(Arc::new(DirectRun {
            place: run.first,
            crcs: packed.crcs[from..stored.len()].into(),
            data: Pieces::from_iter([Piece { first: run.first, bytes }]),
        }));
    }
    let (segment, first) = position(data[0].first);
    let (algorithm, length) = (how.algorithm, packed.length);
    let pack = Arc::new(Pack { first, count: data.len(), algorithm, length, stored });
    let staged = object.segments.get_mut(&segment).expect("its data came from this segment");
    Arc::make_mut(&mut staged.mapping).set_pack(Arc::clone(&pack), |left| effects.leave(left));
    staged.changed = true;
    let data = data.iter_mut().map(|unit| std::mem::take(&mut unit.bytes)).collect();
    effects.packs_made.insert(pack.place(), (pack, data));
    Ok(())
}

fn place_in_journal(
    object: &mut super::staging::StagedObject,
    data: &mut SingleUnits,
    sources: &mut Sources<'_>,
    effects: &mut Effects,
) -> Result<(), Stop> {
    let keeps_place = |old: Unit, state: &State, effects: &Effects| {
        let change = effects.references.get(&old.place).copied().unwrap_or(0);
        !old.is_hole()
            && !old.damaged
            && !old.packed
            && i64::from(state.space.shared().further(old.place)) + change == 0
    };
    let moving = data.iter().filter(|unit| !keeps_place(mapped(object, unit.first), sources.state, effects)).count();
    let runs = if moving == 0 { Few::new() } else { allocate(sources, effects, moving)? };
    let mut places = runs.iter().flat_map(|run| run.first..run.end());
    for Piece { first: unit, bytes } in data {
        let old = mapped(object, *unit);
        let is_new = moving > 0 && !keeps_place(old, sources.state, effects);
        let place = if is_new {
            places.next().expect("as many were allocated as units move, and references change below only for others")
        } else {
            old.place
        };
        let crc = crc32fast::hash(bytes);
        effects.units.push(JournaledUnit { place, crc, data: std::mem::take(bytes), is_new, version: 0 });
        map_units(object, *unit, place, &[crc], effects);
    }
    Ok(())
}

pub(super) fn position(unit: u64) -> (u32, usize) {
    let segment = u32::try_from(unit / SEGMENT_UNITS as u64).expect("objects are bounded by OBJECT_BYTES_MAX");
    (segment, length_of(unit % SEGMENT_UNITS as u64))
}

fn mapped(object: &super::staging::StagedObject, unit: u64) -> Unit {
    let (segment, index) = position(unit);
    object.segments[&segment].mapping.unit(index)
}

/// Gives the units of an object from this one on, one for each checksum, the places from this one on.
fn map_units(object: &mut super::staging::StagedObject, first: u64, place: u64, crcs: &[u32], effects: &mut Effects) {
    let mut done = 0;
    while done < crcs.len() {
        let (segment, index) = position(first + done as u64);
        let within = &crcs[done..crcs.len().min(done + SEGMENT_UNITS - index)];
        let staged = object.segments.get_mut(&segment).expect("its data came from this segment");
        staged.changed = true;
        Arc::make_mut(&mut staged.mapping).set_row(index, place + done as u64, within, |left| effects.leave(left));
        done += within.len();
    }
}
