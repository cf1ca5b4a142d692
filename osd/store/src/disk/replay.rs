//! Opening a store: which half belongs to which, what the journal still has to tell, and where everything is.
//!
//! Order, and why:
//! 1. Superblock and database name one store and one opening of it; anything else is refused
//!    (docs/internals/invariants.md#store-identity).
//! 2. The journal is read from the tail to its end. What is wrong below the highest sequence known to be flushed is
//!    damage, what is wrong above is the end (docs/internals/invariants.md#torn-tail).
//! 3. All metadata changes are carried out, to the end. Only then is it known which units are still mapped.
//! 4. The metadata is walked once: it tells which units are used and shared, and which journaled units are still
//!    mapped with the journal's checksum. Those, and no others, are written back
//!    (docs/internals/invariants.md#journal-replay). The allocation log and the journal's own segments make the walk
//!    unnecessary (`allocation_log.rs`), and so does an orderly end (`allocation.rs`).
//! 5. Everything is flushed, and new superblocks begin behind the old journal, with the next generation. A long
//!    write-back is left to the running store instead, and the tail stays (`backlog.rs`).
//! 6. An empty group at the end makes what was found certain, and overwrites a torn group: it must not come
//!    back to life when its payload is by chance written again.

use std::{
    collections::{HashMap, HashSet},
    ops::Range,
    sync::{Arc, Mutex},
};

use bytes::{Bytes, BytesMut};
use types::{Error, Result};

use super::{
    allocation::{Allocation, Moment},
    allocation_log::{self, AllocationLog, Recovered},
    backlog::{Unreadable, mapped_blocks},
    engine::{Engine, JournalScratch, Signals},
    group::{GroupHeader, Record, decode_group, encode_group},
    keys::{APPLIED_THROUGH, HEADER, IDENTITY, all_segments, decode_segment_key},
    lost_journal::REMEDY,
    object::Segment,
    ring_reader::{RingReader, unreadable},
    staging::UNIT_LENGTH,
    state::{self, Caches, Space, State, WriteBack},
    superblock::{Identity, Layout, Superblock},
};
use crate::{
    device::{AlignedBuffer, BlockDevice, DEVICE_ALIGNMENT, Slabs},
    key_value::{FilteredKeyValue, KeyChange, KeyValue, Lookup, ReadTier, batch_of},
    object_store::UNIT_BYTES,
};

/// Bytes of one request that erases the ring or checks a direct run.
const REQUEST_BYTES: usize = 1 << 20;
/// The unreadable blocks that an opening skips behind the journal's end. More could hide a part of the journal.
const SKIPPED_BLOCKS_MAX: usize = 16;
/// One unit of this many is kept back, so that removals and repairs work on a full device.
const RESERVE_SHARE: u64 = 256;
/// Version of the database's identity value.
const IDENTITY_VERSION: u8 = 1;

/// A group as found in the ring.
pub(crate) struct FoundGroup {
    pub header: GroupHeader,
    pub records: Vec<Record>,
}

/// The newest journaled bytes of a unit: where they are in the ring, and their checksum.
pub(crate) struct Journaled {
    pub position: u64,
    pub crc: u32,
    pub mapped: bool,
}

/// The value under [`IDENTITY`]: version, oldest reader, identity, generation.
pub(crate) fn encode_identity(identity: &Identity, generation: u64) -> Bytes {
    let mut out = vec![IDENTITY_VERSION, IDENTITY_VERSION];
    identity.encode(&mut out);
    out.extend_from_slice(&generation.to_le_bytes());
    out.into()
}

fn decode_identity(bytes: &[u8]) -> Result<(Identity, u64)> {
    let refuse = || Error::damaged("the database's identity has an unknown format");
    let [_, oldest_reader, rest @ ..] = bytes else { return Err(refuse()) };
    if *oldest_reader > IDENTITY_VERSION {
        return Err(Error::invalid(format!("the database needs a program that knows version {oldest_reader}")));
    }
    let (identity, rest) = rest.split_first_chunk().ok_or_else(refuse)?;
    let generation = rest.first_chunk().ok_or_else(refuse)?;
    Ok((Identity::decode(identity), u64::from_le_bytes(*generation)))
}

fn get(keys: &dyn KeyValue, key: &[u8]) -> Result<Option<Bytes>> {
    match keys.get(key, ReadTier::Disk)? {
        Lookup::Found(value) => Ok(Some(value)),
        Lookup::Absent | Lookup::NotInMemory => Ok(None),
    }
}

/// Writes an empty store on both halves.
pub(crate) fn format(
    device: &dyn BlockDevice,
    keys: &dyn KeyValue,
    identity: Identity,
    ring_bytes: Option<u64>,
) -> Result<()> {
    format_layout(device, keys, identity, Layout::plan(device.size_bytes(), ring_bytes)?)
}

/// Plans a store whose file grows with the data, and reserves the space before its data area.
pub(super) fn reserve_growing(device: &dyn BlockDevice, ring_bytes: Option<u64>) -> Result<Layout> {
    let layout = Layout::plan_growing(ring_bytes)?;
    device.reserve(0, layout.device_bytes).map(|()| layout)
}

/// Writes an empty ring, the database's identity and the superblocks. It does not touch the data area.
pub(super) fn format_layout(
    device: &dyn BlockDevice,
    keys: &dyn KeyValue,
    identity: Identity,
    layout: Layout,
) -> Result<()> {
    erase(device, 0..layout.data_start)?;
    keys.write(&[
        KeyChange::Put { key: IDENTITY, value: &encode_identity(&identity, 1) },
        KeyChange::Put { key: APPLIED_THROUGH, value: &0u64.to_le_bytes() },
    ])?;
    keys.flush()?;
    let superblock = Superblock {
        identity,
        layout,
        generation: 1,
        writes: 1,
        tail_position: 0,
        tail_sequence: 1,
        flushed_through: 0,
    };
    write_both(device, superblock)
}

/// Writes zeroes to a range of bytes, durably.
pub(super) fn erase(device: &dyn BlockDevice, range: Range<u64>) -> Result<()> {
    let zeroes = AlignedBuffer::zeroed(REQUEST_BYTES);
    for at in range.clone().step_by(REQUEST_BYTES) {
        let length = (range.end - at).min(REQUEST_BYTES as u64);
        device.write(at, &zeroes[..usize::try_from(length).expect("at most REQUEST_BYTES")])?;
    }
    device.flush()
}

/// Writes both copies, one after the other.
pub(super) fn write_both(device: &dyn BlockDevice, mut superblock: Superblock) -> Result<()> {
    for _ in 0..2 {
        superblock.writes += 1;
        superblock.write(device)?;
        device.flush()?;
    }
    Ok(())
}

/// Memory that an engine may use.
#[derive(Debug, Clone, Copy)]
pub(crate) struct EngineMemory {
    /// Of headers and segments.
    pub cache_bytes: usize,
    /// Of the filter that knows which objects do not exist.
    pub filter_bytes: usize,
    /// Of data that was read.
    pub data_bytes: usize,
    /// Of units that wait to be written back.
    pub write_back_bytes: usize,
    /// Of metadata changes that wait for others to be carried out with them.
    pub apply_batch_bytes: usize,
    /// With more journaled blocks than this, an opening keeps them in memory instead of writing them back.
    pub replay_units_max: usize,
}

/// Opens a store on its two halves.
pub(crate) fn open(device: Arc<dyn BlockDevice>, keys: Arc<dyn KeyValue>, memory: EngineMemory) -> Result<Engine> {
    let superblock = Superblock::read(&*device)?;
    let database_generation = check_halves(&superblock, &*keys)?;
    let journal = Journal { device: &*device, layout: superblock.layout, superblock: &superblock };
    let (mut groups, end_position) = journal.find_groups()?;
    let last_sequence = groups.last().map_or(superblock.tail_sequence - 1, |group| group.header.sequence_last());
    let applied = applied_through(&*keys, &superblock, last_sequence)?;
    // The changes of applied records only spare the walk, so damage in them is no error.
    journal.fetch_outside(&mut groups, 0).or_else(|_| journal.fetch_outside(&mut groups, applied))?;

    let layout = superblock.layout.grown_to(device.size_bytes());
    if layout != superblock.layout {
        tracing::info!(from = superblock.layout.device_bytes, to = layout.device_bytes, "the device has grown");
    }
    let mut journaled = journal.newest_units(&groups);
    let recovered =
        allocation_log::recover(&*keys, &layout, &groups, applied, |segment| note_mapped(segment, &mut journaled));
    redo_metadata(&*keys, &groups, applied)?;
    // Without the log, the upgrade gate may be closed, or an offline repair may have changed the journal's segments.
    let may_defer = matches!(recovered, Ok(Some(_)));
    let (allocation, log) = match recovered {
        Ok(Some(Recovered { allocation, log, changes })) => {
            if last_sequence > applied {
                keys.write(&batch_of(&changes))?;
            }
            (allocation, log)
        }
        unusable => {
            if let Err(error) = unusable {
                tracing::warn!(%error, "cannot use the allocation log; reading all segments");
            }
            let moment = Moment { generation: database_generation, sequence: last_sequence };
            let saved = match groups.iter().any(|group| group.header.record_count > 0) {
                true => None,
                false => Allocation::load(&*keys, &layout, moment)?,
            };
            let allocation = saved.map_or_else(|| walk_metadata(&*keys, &layout, &mut journaled), Ok)?;
            let log = AllocationLog::absent(last_sequence, allocation.packs);
            (allocation, log)
        }
    };
    let backlog = match may_defer {
        true => journal.defer_write_back(&groups, &journaled, memory)?,
        false => journal.write_back(&mapped_blocks(&journaled), Unreadable::Refused).map(|()| None)?,
    };
    device.flush()?;
    keys.flush()?;

    let renewed = Superblock {
        // The device is never more than one opening ahead, however often an opening is cut short.
        generation: database_generation + 1,
        layout,
        tail_position: if backlog.is_some() { superblock.tail_position } else { end_position },
        tail_sequence: if backlog.is_some() { superblock.tail_sequence } else { last_sequence + 1 },
        flushed_through: last_sequence,
        ..superblock.clone()
    };
    let (identity, generation) = (renewed.identity, renewed.generation);
    write_both(&*device, renewed.clone())?;
    keys.write(&[KeyChange::Put { key: IDENTITY, value: &encode_identity(&identity, generation) }])?;
    keys.flush()?;

    let header = GroupHeader::of(&[], identity.store_uuid, generation, end_position, last_sequence + 1, last_sequence);
    let group = encode_group(header, &[], &mut Slabs::default());
    device.write(layout.ring_start + end_position % layout.ring_bytes, &group.buffer)?;
    device.flush()?;

    let reserve_units = if layout.is_growing { 16 } else { (layout.data_units / RESERVE_SHARE).max(16) };
    let state = State::new(
        state::Journal::new(&renewed, &group.header),
        WriteBack::new(memory.write_back_bytes),
        Space::new(allocation, reserve_units),
        Caches::new(memory.cache_bytes, memory.data_bytes),
    );
    let engine = Engine {
        device,
        keys: Arc::new(FilteredKeyValue::new(keys, HEADER, memory.filter_bytes)),
        identity,
        generation,
        layout,
        apply_batch_bytes: memory.apply_batch_bytes,
        state: Mutex::new(state),
        signals: Signals::default(),
        journal_gate: Mutex::new(JournalScratch {
            groups: Slabs::keeping(memory.write_back_bytes),
            ..JournalScratch::default()
        }),
        apply_gate: Mutex::default(),
        checkpoint_gate: Mutex::new(()),
        allocation_log: Mutex::new(log),
    };
    if let Some(backlog) = backlog {
        engine.adopt(backlog);
    }
    if layout.is_growing {
        engine.begin_growth()?;
    }
    Ok(engine)
}

/// Refuses halves of different stores, and an old copy of one half. Returns how often the database was opened.
pub(crate) fn check_halves(superblock: &Superblock, keys: &dyn KeyValue) -> Result<u64> {
    let encoded = get(keys, IDENTITY)?
        .ok_or_else(|| Error::invalid("the database directory belongs to no store: it has no identity record"))?;
    let (identity, generation) = decode_identity(&encoded)?;
    let device = &superblock.identity;
    if identity != *device {
        return Err(Error::invalid(format!(
            "the device belongs to osd.{} of cluster {} (osd uuid {}, store uuid {}), the database directory to \
             osd.{} of cluster {} (osd uuid {}, store uuid {}); open the two that belong together",
            device.osd,
            device.cluster,
            device.osd_uuid,
            device.store_uuid,
            identity.osd,
            identity.cluster,
            identity.osd_uuid,
            identity.store_uuid
        )));
    }
    // The superblock is renewed first, so a crash in between leaves the database one opening behind.
    if generation != superblock.generation && generation + 1 != superblock.generation {
        return Err(Error::invalid(format!(
            "the device was opened {} times and the database directory {generation} times; one of them is an old copy",
            superblock.generation
        )));
    }
    Ok(generation)
}

/// Whether the database lacks an opening or records that the journal cannot repeat. Fails if its keys are unreadable.
pub(super) fn is_outdated(superblock: &Superblock, keys: &dyn KeyValue) -> Result<bool> {
    let (Some(identity), Some(_)) = (get(keys, IDENTITY)?, get(keys, APPLIED_THROUGH)?) else { return Ok(true) };
    let (identity, generation) = decode_identity(&identity)?;
    let is_behind = generation + 1 < superblock.generation || applied_through(keys, superblock, u64::MAX).is_err();
    Ok(identity == superblock.identity && is_behind)
}

/// How far the database has come; refuses one that does not fit a journal which ends at `last_sequence`.
pub(crate) fn applied_through(keys: &dyn KeyValue, superblock: &Superblock, last_sequence: u64) -> Result<u64> {
    let applied = get(keys, APPLIED_THROUGH)?
        .and_then(|value| value.first_chunk().map(|bytes| u64::from_le_bytes(*bytes)))
        .ok_or_else(|| Error::damaged("the database has no applied sequence number"))?;
    if applied + 1 < superblock.tail_sequence {
        return Err(Error::damaged(format!(
            "the database is at sequence {applied}, but the journal begins at {}: the records in between are lost; \
             the database directory is an old copy",
            superblock.tail_sequence
        )));
    }
    if applied > last_sequence {
        return Err(Error::damaged(format!(
            "the database is at sequence {applied}, but the journal ends at {last_sequence}: the device lost \
             flushed writes, or is an old copy; without a newer copy, {REMEDY}"
        )));
    }
    Ok(applied)
}

/// Carries out the metadata changes that a database which has come to `applied` lacks.
pub(crate) fn redo_metadata(keys: &dyn KeyValue, groups: &[FoundGroup], applied: u64) -> Result<()> {
    for group in groups {
        let mut lacking = group.records.iter().filter(|record| record.sequence > applied).peekable();
        if lacking.peek().is_none() {
            continue;
        }
        let through = group.header.sequence_last().to_le_bytes();
        let changes = lacking.flat_map(|record| record.changes.iter());
        keys.write(&changes.chain([KeyChange::Put { key: APPLIED_THROUGH, value: &through[..] }]).collect::<Vec<_>>())?;
    }
    Ok(())
}

/// Finds out which units are used and shared, and which journaled units the metadata still maps.
pub(super) fn walk_metadata(
    keys: &dyn KeyValue,
    layout: &Layout,
    journaled: &mut HashMap<u64, Journaled>,
) -> Result<Allocation> {
    let mut allocation = Allocation::empty(layout);
    let mut outcome = Ok(());
    let (begin, end) = all_segments();
    keys.view().scan(&begin, &end, ReadTier::Disk, &mut |key, value| {
        outcome = decode_segment_key(key).and_then(|(number, index)| {
            let segment = Segment::decode(value)?;
            if let Some(unit) = segment.stored().find(|unit| !allocation.allocator.contains(unit.place)) {
                return Err(Error::damaged(format!(
                    "segment {index} of object number {number} is at block {}, outside the data area",
                    unit.place
                )));
            }
            allocation.add(&segment);
            note_mapped(&segment, journaled);
            Ok(())
        });
        outcome.is_ok()
    })?;
    outcome?;
    Ok(allocation)
}

/// Marks the journaled units that a current segment maps with the journal's checksum.
fn note_mapped(segment: &Segment, journaled: &mut HashMap<u64, Journaled>) {
    if journaled.is_empty() {
        return;
    }
    for unit in segment.units().filter(|unit| !unit.packed && !unit.damaged) {
        if let Some(found) = journaled.get_mut(&unit.place) {
            found.mapped |= found.crc == unit.crc;
        }
    }
}

/// The ring of a store that is being opened or looked at.
pub(crate) struct Journal<'a> {
    pub device: &'a dyn BlockDevice,
    pub layout: Layout,
    pub superblock: &'a Superblock,
}

impl Journal<'_> {
    fn ring_end(&self) -> u64 {
        self.superblock.tail_position + self.layout.ring_bytes
    }

    /// Reads from a position on.
    pub fn read(&self, position: u64, buffer: &mut [u8]) -> Result<()> {
        let offset = position % self.layout.ring_bytes;
        let until_end = usize::try_from(self.layout.ring_bytes - offset).unwrap_or(usize::MAX);
        let (first, second) = {
            let middle = buffer.len().min(until_end);
            buffer.split_at_mut(middle)
        };
        self.device.read(self.layout.ring_start + offset, first)?;
        if second.is_empty() { Ok(()) } else { self.device.read(self.layout.ring_start, second) }
    }

    /// The header at a position, if it is one of this store and says that it belongs there.
    fn header_of(&self, position: u64, bytes: &[u8]) -> Option<GroupHeader> {
        let header = GroupHeader::decode(bytes)?;
        let room = self.ring_end() - position;
        let fits = header.position == position
            && header.store_uuid == self.superblock.identity.store_uuid
            && header.meta_bytes <= REQUEST_BYTES.max(usize::try_from(self.layout.ring_bytes).ok()?)
            && header.payload_units as u64 <= room / UNIT_BYTES
            && header.group_bytes() as u64 <= room;
        fits.then_some(header)
    }

    /// The whole group at a position, if there is one with the sequence expected.
    fn group_at(
        &self,
        reader: &mut RingReader<'_>,
        position: u64,
        sequence: Option<u64>,
    ) -> Result<Option<FoundGroup>> {
        let is_expected = |header: &GroupHeader| sequence.is_none_or(|sequence| header.sequence_first == sequence);
        let Some(header) = self.header_of(position, reader.block(position)?).filter(is_expected) else {
            return Ok(None);
        };
        let mut meta = BytesMut::with_capacity(header.payload_offset());
        for at in (position..position + header.payload_offset() as u64).step_by(DEVICE_ALIGNMENT) {
            meta.extend_from_slice(reader.block(at)?);
        }
        Ok(decode_group(&header, &meta.freeze()).map(|records| FoundGroup { header, records }))
    }

    /// The commit batches from the tail to the first invalid or unreadable one.
    pub fn valid_groups(&self) -> Vec<FoundGroup> {
        self.scan(&mut RingReader::new(self, self.ring_end())).0
    }

    /// The valid commit batches, and the position behind them or the error of its read.
    fn scan(&self, reader: &mut RingReader<'_>) -> (Vec<FoundGroup>, Result<u64>) {
        let mut groups: Vec<FoundGroup> = Vec::new();
        let mut position = self.superblock.tail_position;
        let mut sequence = self.superblock.tail_sequence;
        while position < self.ring_end() {
            let group = match self.group_at(reader, position, Some(sequence)) {
                Ok(Some(group)) => group,
                ended => return (groups, ended.map(|_| position)),
            };
            position += group.header.group_bytes() as u64;
            sequence = group.header.sequence_last() + 1;
            groups.push(group);
        }
        (groups, Ok(position))
    }

    /// All groups from the tail to the end of the journal, and where that is.
    pub fn find_groups(&self) -> Result<(Vec<FoundGroup>, u64)> {
        let reader = &mut RingReader::new(self, self.ring_end());
        let (mut groups, end) = self.scan(reader);
        let mut position = end?;
        let sequence = groups.last().map_or(self.superblock.tail_sequence, |group| group.header.sequence_last() + 1);
        let known =
            groups.iter().map(|group| group.header.flushed_through).fold(self.superblock.flushed_through, u64::max);
        // What was read so far ends here; a later group that is whole tells whether the journal does, too.
        let flushed_through = known.max(self.flushed_through_behind(reader, position)?);
        if flushed_through >= sequence {
            return Err(Error::damaged(format!(
                "the journal is damaged at record {sequence} (ring position {position}), although records up to \
                 {flushed_through} were flushed; {REMEDY}"
            )));
        }
        while let Some(group) = groups.last()
            && group.header.record_count > 0
            && group.header.sequence_last() > flushed_through
            && !self.has_whole_payload(reader, group)?
        {
            position = group.header.position;
            groups.pop();
        }
        Ok((groups, position))
    }

    /// Fetches the changes that lie outside of the ring, of records that a database which has come to `applied` lacks.
    /// Those of others are not asked for: their units may have been used again.
    pub fn fetch_outside(&self, groups: &mut [FoundGroup], applied: u64) -> Result<()> {
        let records = groups.iter_mut().flat_map(|group| &mut group.records);
        for record in records.filter(|record| record.sequence > applied) {
            let Some(outside) = record.outside else { continue };
            let damaged = |why: &str| {
                Error::damaged(format!("the journal is damaged at record {}: {why}; {REMEDY}", record.sequence))
            };
            let mut bytes = BytesMut::new();
            let mut unit_bytes = AlignedBuffer::zeroed(UNIT_LENGTH);
            for run in record.outside_runs() {
                for (place, crc) in (run.place..).zip(&run.crcs) {
                    self.device.read(place * UNIT_BYTES, &mut unit_bytes).map_err(unreadable)?;
                    if crc32fast::hash(&unit_bytes) != *crc {
                        return Err(damaged(&format!(
                            "block {place} does not hold the changes that were written to it"
                        )));
                    }
                    bytes.extend_from_slice(&unit_bytes);
                }
            }
            let length = usize::try_from(outside.length).ok().filter(|length| *length <= bytes.len());
            bytes.truncate(length.ok_or_else(|| damaged("its changes are shorter than their stated length"))?);
            record.decode_outside(bytes.freeze())?;
        }
        Ok(())
    }

    /// The highest `flushed_through` of the whole groups behind a position, in this lap.
    fn flushed_through_behind(&self, reader: &mut RingReader<'_>, position: u64) -> Result<u64> {
        let (mut highest, mut skipped) = (0, 0);
        for at in (position + UNIT_BYTES..self.ring_end()).step_by(DEVICE_ALIGNMENT) {
            match self.group_at(reader, at, None) {
                Ok(found) => highest = highest.max(found.map_or(0, |group| group.header.flushed_through)),
                Err(error) if skipped == SKIPPED_BLOCKS_MAX => return Err(error),
                Err(_) => skipped += 1,
            }
        }
        if skipped > 0 {
            tracing::warn!(
                device = self.device.name(),
                blocks = skipped,
                "unused blocks of the journal are unreadable"
            );
        }
        Ok(highest)
    }

    /// Whether all data of a group that was perhaps not flushed is there: in the ring and at its places.
    ///
    /// A unit written straight to its place and then again, through the journal, by a later record of the same group
    /// may have been written back already; its bytes in the ring count.
    fn has_whole_payload(&self, reader: &mut RingReader<'_>, group: &FoundGroup) -> Result<bool> {
        let journaled: HashSet<u64> =
            group.records.iter().flat_map(|record| &record.units).map(|unit| unit.place).collect();
        let mut position = group.header.position + group.header.payload_offset() as u64;
        for unit in group.records.iter().flat_map(|record| &record.units) {
            if crc32fast::hash(reader.block(position)?) != unit.crc {
                return Ok(false);
            }
            position += UNIT_BYTES;
        }
        for run in group.records.iter().flat_map(|record| &record.runs) {
            let units_max = REQUEST_BYTES / UNIT_LENGTH;
            for (first, crcs) in (run.place..).step_by(units_max).zip(run.crcs.chunks(units_max)) {
                if (first + crcs.len() as u64) * UNIT_BYTES > self.layout.device_bytes {
                    return Ok(false);
                }
                let mut buffer = AlignedBuffer::zeroed(crcs.len() * UNIT_LENGTH);
                self.device.read(first * UNIT_BYTES, &mut buffer).map_err(unreadable)?;
                let mut units = (first..).zip(crcs).zip(buffer.chunks_exact(UNIT_LENGTH));
                if !units.all(|((place, crc), bytes)| journaled.contains(&place) || crc32fast::hash(bytes) == *crc) {
                    return Ok(false);
                }
            }
        }
        Ok(true)
    }

    /// For every journaled unit, its newest bytes.
    pub fn newest_units(&self, groups: &[FoundGroup]) -> HashMap<u64, Journaled> {
        let mut newest = HashMap::new();
        for group in groups {
            let mut position = group.header.position + group.header.payload_offset() as u64;
            for unit in group.records.iter().flat_map(|record| &record.units) {
                newest.insert(unit.place, Journaled { position, crc: unit.crc, mapped: false });
                position += UNIT_BYTES;
            }
        }
        newest
    }
}
