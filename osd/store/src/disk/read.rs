//! Answering reads.
//!
//! A read looks everything up under the lock, and goes to the device without it. What it found may change under it:
//! a unit may be overwritten in place, or be freed and taken by another object. So every published change of an object
//! counts up a number that it shares with few others, and a checksum that is wrong while the number has moved means
//! "again", not "damaged". Omap and listings read a view of the database taken at the moment of the overlay's copy, so they
//! need no number.

use std::{
    ops::Range,
    sync::{Arc, MutexGuard, mpsc::sync_channel},
};

use bytes::Bytes;
use types::{Cursor, Error, Extent, ObjectId, ObjectMeta, OmapPage, Result, StoreRead, StoreReadResult};

use super::{
    clone_cache::Reader,
    engine::Engine,
    few::Few,
    fragments::read_fragmented,
    keys::{OMAP_PREFIX_BYTES, cursor_key, decode_header_key, omap_key, omap_range, prefix_range},
    object::SEGMENT_UNITS,
    overlay::Pending,
    pack::Pack,
    sources::{Lending, Loaded, Need, Sources, Stop},
    staging::{UNIT_LENGTH, length_of},
    state::{State, copies_of_units},
    units::Unit,
};
use crate::{
    device::{AlignedBuffer, ReadQueue},
    key_value::{Lookup, ReadTier, ScanEnd},
    memory::{damaged_error, push_extent},
    object_store::{ReadCallback, TryRead, UNIT_BYTES},
};

/// Units of a read of which all are remembered: larger ones are for the device, which has them at full speed, and would
/// drive out many small ones. Nor do they ask what is remembered: that would cost as much for each of their units.
const REMEMBERED_UNITS_MAX: usize = 16;
/// Units of a checked read that goes into the caller's queue: the checksums of more take longer than waking another thread for them.
const QUEUED_UNITS_MAX: usize = 16;
/// Units from which on a read's checksums are passed on with its bytes: the frame that takes them away needs one of them all.
/// Nor is a smaller read left unchecked.
const CHECKSUMMED_UNITS_MIN: usize = 32;

/// Damaged objects that are remembered between two calls of `take_damaged`.
const DAMAGED_OBJECTS_MAX: usize = 256;

/// Whether what is remembered of earlier reads may answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Memory {
    Counts,
    /// Only what is on its way to the device.
    Passed,
}

/// Whether a read uses the clone cache. Large reads of clients do not, and stay free of copies.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum CloneBlocks {
    Cached,
    Uncached,
}

/// Where the bytes of a unit asked for come from.
enum Origin {
    Hole,
    Memory(Bytes),
    Device(Unit),
    /// The unit with this number in the data of a pack.
    Packed(Arc<FoundPack>, usize),
}

/// A pack, with what is stored of it while that is on its way to the device.
struct FoundPack {
    pack: Arc<Pack>,
    in_memory: Option<Vec<Bytes>>,
}

/// A range as it was found, and the number of changes of its object at that moment.
struct FoundData {
    range: Range<u64>,
    origins: Few<Origin>,
    changes: u64,
    /// Set if the read has used the clone cache, or will fill it.
    reader: Option<Reader>,
}

impl FoundData {
    /// Takes the blocks that an older clone has just read.
    fn use_clone_cache(&mut self, object: &ObjectId, state: &State) {
        if !object.is_clone() && state.caches.clones().is_empty() {
            return;
        }
        let reader = Reader { snapshot: object.snapshot, time: crate::clock::now() };
        let cached = |place, crc| state.caches.clones().get(place, crc, reader);
        let mut is_used = object.is_clone();
        let same_pack = |one: &Origin, next: &Origin| matches!((one, next), (Origin::Packed(one, _), Origin::Packed(next, _)) if Arc::ptr_eq(one, next));
        for origins in self.origins.chunk_by_mut(same_pack) {
            match &origins[0] {
                Origin::Device(unit) if !unit.damaged => {
                    let Some(bytes) = cached(unit.place, unit.crc) else { continue };
                    origins[0] = Origin::Memory(bytes);
                }
                Origin::Packed(found, _) if found.in_memory.is_none() => {
                    let in_memory = found.pack.stored.iter().map(|unit| cached(unit.place, unit.crc)).collect();
                    let found = Arc::new(FoundPack { pack: Arc::clone(&found.pack), in_memory });
                    for origin in origins {
                        if let Origin::Packed(pack, _) = origin {
                            *pack = Arc::clone(&found);
                        }
                    }
                }
                _ => continue,
            }
            is_used = true;
        }
        self.reader = is_used.then_some(reader);
    }

    /// The units, if all are on the device and follow each other there.
    fn row(&self) -> Option<Few<Unit>> {
        let mut row: Few<Unit> = Few::with_capacity(self.origins.len());
        for origin in &self.origins {
            match origin {
                Origin::Device(unit) if row.last().is_none_or(|last| last.place + 1 == unit.place) => row.push(*unit),
                _ => return None,
            }
        }
        (!row.is_empty()).then_some(row)
    }

    /// The location of each block that comes from the device.
    fn places(&self) -> impl ExactSizeIterator<Item = Option<u64>> {
        self.origins.iter().map(|origin| if let Origin::Device(unit) = origin { Some(unit.place) } else { None })
    }

    fn wanted(&self) -> Range<usize> {
        wanted_of(&self.range)
    }
}

/// What was found for a read.
enum Answer {
    Found(StoreReadResult),
    /// The bytes lie in these units, one row on a device that reads alone.
    OnDevice(FoundData, Few<Unit>),
    /// Finding it would wait.
    Waits,
}

/// Where the bytes of a range are in a buffer that begins with its first unit.
fn wanted_of(range: &Range<u64>) -> Range<usize> {
    let skipped = length_of(range.start % UNIT_BYTES);
    skipped..skipped + length_of(range.end - range.start)
}

/// The units of a range, and the packs that some of them are in, each with the number of its segment's first unit.
#[derive(Default)]
pub(super) struct FoundUnits {
    range: Range<u64>,
    pub units: Few<Unit>,
    packs: Vec<(u64, Arc<Pack>)>,
}

impl FoundUnits {
    /// Where each unit's bytes are now.
    fn origins(&self, state: &mut State, memory: Memory) -> Few<Origin> {
        let memory = if self.units.len() > REMEMBERED_UNITS_MAX { Memory::Passed } else { memory };
        let mut without_runs = 0..0;
        let mut last: Option<Arc<FoundPack>> = None;
        let first = self.range.start / UNIT_BYTES;
        let origin = |(number, unit): (u64, &Unit)| {
            if unit.is_hole() {
                return Origin::Hole;
            }
            if unit.damaged {
                return Origin::Device(*unit);
            }
            if unit.packed {
                let place = |(_, pack): &&(u64, Arc<Pack>)| pack.place() == unit.place;
                let (base, pack) = self.packs.iter().find(place).expect("packs of all segments in the range are here");
                let same = last.take().filter(|found| found.pack.place() == pack.place());
                let found = same.unwrap_or_else(|| {
                    Arc::new(FoundPack { pack: Arc::clone(pack), in_memory: state.write_back.pack_bytes(pack) })
                });
                last = Some(Arc::clone(&found));
                return Origin::Packed(found, length_of(number - base) - pack.first);
            }
            if memory == Memory::Passed && !without_runs.contains(&unit.place) {
                without_runs = state.write_back.without_runs_from(unit.place);
            }
            let bytes = match memory {
                Memory::Counts => state.remembered_bytes(unit.place),
                Memory::Passed if without_runs.contains(&unit.place) => {
                    state.write_back.journaled_bytes(unit.place).cloned()
                }
                Memory::Passed => state.write_back.unit_bytes(unit.place),
            };
            bytes.map_or(Origin::Device(*unit), Origin::Memory)
        };
        (first..).zip(&self.units).map(origin).collect()
    }
}

impl Engine {
    /// Answers; waits for the disk where it must.
    pub fn read(&self, read: &StoreRead) -> Result<StoreReadResult> {
        match self.answer(read, ReadTier::Disk)? {
            Answer::Found(result) => Ok(result),
            Answer::OnDevice(..) | Answer::Waits => Err(Error::internal("a blocking read returned no result")),
        }
    }

    /// Starts a read if it is a single request to the device. The returned function waits for the verified bytes, and gives
    /// `None` if they are unreadable or wrong.
    pub(super) fn queue_read(&self, read: &StoreRead) -> Option<impl FnOnce() -> Option<StoreReadResult>> {
        let Ok(Answer::OnDevice(found, units)) = self.answer(read, ReadTier::Memory) else { return None };
        let (done, filled) = sync_channel(1);
        let buffer = AlignedBuffer::recycled(units.len() * UNIT_LENGTH);
        self.device.begin_read(units[0].place * UNIT_BYTES, buffer, None, Box::new(move |read| drop(done.send(read))));
        Some(move || self.pass_checked(read, &found, &units, filled.recv().ok()?.ok()?))
    }

    /// Where a read of stored bytes begins on the device. The read itself reports an error of this lookup.
    pub(super) fn first_place(&self, read: &StoreRead) -> Option<u64> {
        let StoreRead::Stored { object, extent } = read else { return None };
        let found = self.look_up(object, ReadTier::Disk, |sources| units_of(object, *extent, sources)).ok()??;
        found.units.iter().find(|unit| !unit.is_hole()).map(|unit| unit.place)
    }

    /// Answers from memory, or tells the way to the answer.
    pub fn try_read(self: &Arc<Self>, read: &StoreRead) -> TryRead {
        match self.answer(read, ReadTier::Memory) {
            Ok(Answer::Found(result)) => TryRead::Answer(Ok(result)),
            Err(error) => TryRead::Answer(Err(error)),
            Ok(Answer::OnDevice(found, units)) => {
                let (engine, read) = (Arc::clone(self), read.clone());
                TryRead::OnDevice(Box::new(move |queue, done| engine.begin_read(read, found, units, queue, done)))
            }
            Ok(Answer::Waits) => TryRead::Waits,
        }
    }

    /// The state with everything submitted so far for this object, or for any; `None` when that is to be waited for and must not be.
    fn prepared_state(&self, object: Option<&ObjectId>, tier: ReadTier) -> Result<Option<MutexGuard<'_, State>>> {
        let state = match tier {
            ReadTier::Disk => self.wait_prepared_for(object),
            ReadTier::Memory => self.state(),
        };
        if let Some(refusal) = &state.refusal {
            return Err(refusal.clone());
        }
        Ok((tier == ReadTier::Disk || state.intake.has_prepared(state.intake.ticket_for(object))).then_some(state))
    }

    fn answer(&self, read: &StoreRead, tier: ReadTier) -> Result<Answer> {
        let found = match read {
            StoreRead::Meta { object } => self.read_meta(object, tier)?.map(StoreReadResult::Meta),
            StoreRead::Data { object, extent } => {
                return self.read_data(object, *extent, tier, Memory::Counts, CloneBlocks::Cached);
            }
            StoreRead::Unchecked { object, extent } => {
                return self.read_data(object, *extent, tier, Memory::Counts, CloneBlocks::Uncached);
            }
            StoreRead::Stored { object, extent } => {
                return self.read_data(object, *extent, tier, Memory::Passed, CloneBlocks::Cached);
            }
            StoreRead::Extents { object, extent } => {
                self.read_extents(object, *extent, tier)?.map(StoreReadResult::Extents)
            }
            StoreRead::Omap { object, after, prefix, keys_max } => {
                self.read_omap(object, after, prefix, *keys_max, tier)?.map(StoreReadResult::Omap)
            }
            StoreRead::OmapKeys { object, keys } => self.read_omap_keys(object, keys, tier)?.map(StoreReadResult::Omap),
            StoreRead::List { begin, end, objects_max } => self.read_list(begin, end, *objects_max, tier)?,
        };
        Ok(found.map_or(Answer::Waits, Answer::Found))
    }

    /// Runs `work` under the lock, with what it misses loaded in between.
    fn look_up<T>(
        &self,
        object: &ObjectId,
        tier: ReadTier,
        work: impl FnMut(&mut Sources<'_>) -> Result<T, Stop>,
    ) -> Result<Option<T>> {
        let Some(state) = self.prepared_state(Some(object), tier)? else { return Ok(None) };
        self.look_up_in(state, object, tier, work)
    }

    /// The same in the state as it is, whatever waits to be prepared.
    pub fn look_up_in<'a, T>(
        &'a self,
        mut state: MutexGuard<'a, State>,
        object: &ObjectId,
        tier: ReadTier,
        mut work: impl FnMut(&mut Sources<'_>) -> Result<T, Stop>,
    ) -> Result<Option<T>> {
        let mut loaded = Loaded::default();
        let mut keys = (tier == ReadTier::Memory).then_some(&*self.keys);
        loop {
            let needs = match work(&mut Sources { state: &mut state, keys, loaded: &loaded, lending: Lending::Refused })
            {
                Ok(found) => return Ok(Some(found)),
                Err(Stop::Refused(error)) => return Err(error),
                Err(Stop::Missing(_)) if tier == ReadTier::Memory => return Ok(None),
                Err(Stop::Missing(needs)) => needs,
                Err(Stop::Space) => return Err(Error::internal("a read asked for space")),
            };
            let changes = state.caches.changes_of(object);
            drop(state);
            let outcome = self.load(needs, &mut loaded);
            state = self.state();
            if let Some(refusal) = &state.refusal {
                return Err(refusal.clone());
            }
            if changes == state.caches.changes_of(object) {
                outcome?;
            } else {
                // What was found may be old, and what was not may have been removed.
                loaded = Loaded::default();
                // The database has it in memory now, and under the lock no busy object can overtake this again.
                keys = Some(&*self.keys);
            }
        }
    }

    fn read_meta(&self, object: &ObjectId, tier: ReadTier) -> Result<Option<Option<ObjectMeta>>> {
        self.look_up(object, tier, |sources| {
            Ok(sources.header(object)?.map(|header| ObjectMeta {
                size: header.size,
                xattrs: header.xattrs.into_map(),
                omap_header: header.omap_header,
            }))
        })
    }

    fn read_extents(&self, object: &ObjectId, extent: Extent, tier: ReadTier) -> Result<Option<Vec<Extent>>> {
        self.look_up(object, tier, |sources| {
            let FoundUnits { range, units, .. } = units_of(object, extent, sources)?;
            let mut extents = Vec::new();
            for (unit, at) in units.iter().zip((range.start / UNIT_BYTES..).map(|unit| unit * UNIT_BYTES)) {
                if !unit.is_hole() {
                    push_extent(&mut extents, at.max(range.start), (at + UNIT_BYTES).min(range.end));
                }
            }
            Ok(extents)
        })
    }

    /// Where the bytes of a range are.
    fn find_data(
        &self,
        object: &ObjectId,
        extent: Extent,
        tier: ReadTier,
        memory: Memory,
        clones: CloneBlocks,
    ) -> Result<Option<FoundData>> {
        self.look_up(object, tier, |sources| {
            let changes = sources.state.caches.changes_of(object);
            let found = units_of(object, extent, sources)?;
            let origins = found.origins(sources.state, memory);
            let mut found = FoundData { range: found.range, origins, changes, reader: None };
            let is_remembered = memory == Memory::Counts && found.origins.len() <= REMEMBERED_UNITS_MAX;
            if clones == CloneBlocks::Cached && !is_remembered {
                found.use_clone_cache(object, sources.state);
            }
            Ok(found)
        })
    }

    /// Begins a read whose bytes lie in a row of units on the device.
    fn begin_read(
        self: Arc<Self>,
        read: StoreRead,
        found: FoundData,
        units: Few<Unit>,
        queue: Option<&mut ReadQueue>,
        done: ReadCallback,
    ) {
        let is_unchecked = matches!(read, StoreRead::Unchecked { .. }) && units.len() >= CHECKSUMMED_UNITS_MIN;
        let queue = queue.filter(|_| is_unchecked || units.len() <= QUEUED_UNITS_MAX);
        let is_queued = queue.is_some();
        let place = units[0].place * UNIT_BYTES;
        let buffer = AlignedBuffer::recycled(units.len() * UNIT_LENGTH);
        let engine = Arc::clone(&self);
        let finish = move |filled: Result<AlignedBuffer>| {
            let answer = filled.ok().and_then(|buffer| {
                if is_unchecked {
                    pass_unchecked(buffer, &units, found.wanted())
                } else {
                    engine.pass_checked(&read, &found, &units, buffer)
                }
            });
            match answer {
                Some(answer) => done(Ok(answer)),
                // A bad sector may take seconds, which the queue's thread does not have.
                None if is_queued => engine.begin_read(read, found, units, None, done),
                // Changed meanwhile, or damaged: rare, and the other way tells one from the other.
                None => done(engine.read(&read)),
            }
        };
        self.device.begin_read(place, buffer, queue, Box::new(finish));
    }

    /// The answer, if each unit in the buffer is right.
    fn pass_checked(
        &self,
        read: &StoreRead,
        found: &FoundData,
        units: &[Unit],
        buffer: AlignedBuffer,
    ) -> Option<StoreReadResult> {
        if !buffer.chunks_exact(UNIT_LENGTH).zip(units).all(|(bytes, unit)| is_right(*unit, bytes)) {
            return None;
        }
        let bytes = freeze_checked(buffer, units.iter().map(|unit| unit.crc));
        if let StoreRead::Data { object, .. } | StoreRead::Unchecked { object, .. } = read
            && units.len() <= REMEMBERED_UNITS_MAX
        {
            let apart: Few<Bytes> =
                if units.len() == 1 { [bytes.clone()].into() } else { copies_of_units(&bytes).collect() };
            self.state().caches.remember(object, found.changes, units[0].place, apart);
        }
        Some(StoreReadResult::Data(bytes.slice(found.wanted())))
    }

    fn read_data(
        &self,
        object: &ObjectId,
        extent: Extent,
        tier: ReadTier,
        memory: Memory,
        clones: CloneBlocks,
    ) -> Result<Answer> {
        loop {
            let Some(found) = self.find_data(object, extent, tier, memory, clones)? else { return Ok(Answer::Waits) };
            // Decompressing is no work for threads that must not wait, either.
            let takes_time = found.reader.is_some()
                || found.origins.iter().any(|origin| matches!(origin, Origin::Device(_) | Origin::Packed(..)));
            if takes_time && tier == ReadTier::Memory {
                let units = found.row().filter(|_| self.device.reads_alone() && found.reader.is_none());
                return Ok(units.map_or(Answer::Waits, |units| Answer::OnDevice(found, units)));
            }
            match self.fetch(object, &found, memory) {
                Ok(bytes) => {
                    if takes_time && (memory == Memory::Passed || self.is_worth_rewriting(object, found.places())) {
                        self.defragment(object, found.changes, found.range.start, &bytes);
                    }
                    return Ok(Answer::Found(StoreReadResult::Data(bytes)));
                }
                Err(error) if self.state().caches.changes_of(object) == found.changes => {
                    let mut state = self.state();
                    // A device that has lost data gets no writes that it does not need.
                    state.defragmentation.is_enabled = false;
                    state.caches.clear_clones();
                    let damaged = &mut state.damaged;
                    if damaged.len() < DAMAGED_OBJECTS_MAX && !damaged.contains(object) {
                        damaged.push(object.clone());
                    }
                    return Err(error);
                }
                Err(_) => {}
            }
        }
    }

    /// Puts the units together in one buffer, which becomes the answer without a further copy.
    fn fetch(&self, object: &ObjectId, found: &FoundData, memory: Memory) -> Result<Bytes> {
        let FoundData { range, origins, changes, reader } = found;
        if range.is_empty() {
            return Ok(Bytes::new());
        }
        let wanted = found.wanted();
        if let [Origin::Memory(bytes)] = &origins[..] {
            return Ok(bytes.slice(wanted));
        }
        let object_start = range.start - range.start % UNIT_BYTES;
        let mut buffer = AlignedBuffer::recycled(origins.len() * UNIT_LENGTH);
        let is_read = read_fragmented(&*self.device, found.places(), &mut buffer);
        // Of the units from the first on, as long as they come from the device and were compared.
        let mut checksums = Vec::new();
        let keeper = reader.filter(|_| object.is_clone());
        let mut verified = Vec::<(u64, Bytes)>::new();
        let mut index = 0;
        while index < origins.len() {
            match &origins[index] {
                Origin::Hole => {
                    buffer[index * UNIT_LENGTH..(index + 1) * UNIT_LENGTH].fill(0);
                    index += 1;
                }
                Origin::Memory(bytes) => {
                    buffer[index * UNIT_LENGTH..(index + 1) * UNIT_LENGTH].copy_from_slice(bytes);
                    index += 1;
                }
                Origin::Packed(found, first) => {
                    let same = |(number, origin): &(usize, &Origin)| matches!(origin, Origin::Packed(other, unit) if Arc::ptr_eq(other, found) && unit == number);
                    let count = (*first..).zip(&origins[index..]).take_while(same).count();
                    let offset = object_start + (index * UNIT_LENGTH) as u64;
                    let (stored, data) = self.unpack(object, offset, found)?;
                    if keeper.is_some() && found.in_memory.is_none() {
                        verified.extend(found.pack.stored.iter().map(|unit| unit.place).zip(copies_of_units(&stored)));
                    }
                    buffer[index * UNIT_LENGTH..(index + count) * UNIT_LENGTH]
                        .copy_from_slice(&data[first * UNIT_LENGTH..(first + count) * UNIT_LENGTH]);
                    index += count;
                }
                Origin::Device(first) => {
                    let follows = |(place, origin): &(u64, &Origin)| matches!(origin, Origin::Device(unit) if unit.place == *place);
                    let count = (first.place..).zip(&origins[index..]).take_while(follows).count();
                    let target = &mut buffer[index * UNIT_LENGTH..(index + count) * UNIT_LENGTH];
                    let at = |unit: usize| object_start + (unit * UNIT_LENGTH) as u64;
                    if !is_read && let Err(error) = self.device.read(first.place * UNIT_BYTES, target) {
                        let message = format!("object {object} at offset {}: {error}", at(index));
                        return Err(Error::damaged(message));
                    }
                    for (offset, origin) in origins[index..index + count].iter().enumerate() {
                        if let Origin::Device(unit) = origin {
                            let bytes = &target[offset * UNIT_LENGTH..(offset + 1) * UNIT_LENGTH];
                            check_unit(object, at(index + offset), *unit, bytes)?;
                            if checksums.len() == index + offset {
                                checksums.push(unit.crc);
                            }
                        }
                    }
                    if memory == Memory::Counts && origins.len() <= REMEMBERED_UNITS_MAX {
                        self.state().caches.remember(object, *changes, first.place, copies_of_units(target));
                    } else if keeper.is_some() {
                        verified.extend((first.place..).zip(copies_of_units(target)));
                    }
                    index += count;
                }
            }
        }
        if let Some(reader) = keeper {
            let verified = verified.into_iter().map(|(place, bytes)| (place, crc32fast::hash(&bytes), bytes)).collect();
            let mut state = self.state();
            if state.caches.keep_for_clones(object, *changes, reader, verified) {
                state.fit_caches();
            }
        }
        Ok(freeze_checked(buffer, checksums.into_iter()).slice(wanted))
    }

    /// The stored bytes and the data of a pack that holds the unit at this offset of an object.
    fn unpack(&self, object: &ObjectId, offset: u64, found: &FoundPack) -> Result<(Bytes, Bytes)> {
        let at = |error: Error| Error::damaged(format!("object {object} at offset {offset}: {}", error.message));
        let stored = match &found.in_memory {
            Some(pieces) => Bytes::from(pieces.concat()),
            None => found.pack.read(&*self.device).map_err(at)?.freeze(),
        };
        match found.pack.find_damage(&stored) {
            Some((expected, is)) => Err(damaged_error(object, offset, expected, is)),
            None => found.pack.unpack(&stored).map(|data| (stored, data)).map_err(at),
        }
    }

    fn read_omap(
        &self,
        object: &ObjectId,
        after: &[u8],
        prefix: &[u8],
        keys_max: usize,
        tier: ReadTier,
    ) -> Result<Option<OmapPage>> {
        let found = self.look_up(object, tier, |sources| {
            let Some(header) = sources.outline(object)?.filter(|header| header.has_omap) else { return Ok(None) };
            let begin = if !after.is_empty() && after >= prefix {
                let mut next = after.to_vec();
                next.push(0);
                omap_key(header.number, &next)
            } else {
                omap_key(header.number, prefix)
            };
            let (_, end) = prefix_range(&omap_key(header.number, prefix));
            if !sources.loaded.is_applied && sources.state.overlay.is_crowded(&begin, &end) {
                return Err(Need::Applied.into());
            }
            sources.state.overlay.put_in_order(&begin, &end);
            Ok(Some((sources.state.overlay.part(&begin, &end), self.keys.view(), begin, end)))
        })?;
        let Some(found) = found else { return Ok(None) };
        let Some((part, view, begin, end)) = found else { return Ok(Some(OmapPage::default())) };
        let mut page = OmapPage::default();
        let scanned = part.scan(&*view, &begin, &end, tier, &mut |key, value| {
            if page.entries.len() == keys_max {
                page.more = true;
                return Ok(false);
            }
            page.entries.push((key[OMAP_PREFIX_BYTES..].to_vec(), Bytes::copy_from_slice(value)));
            Ok(true)
        })?;
        Ok((scanned == ScanEnd::Done).then_some(page))
    }

    fn read_omap_keys(&self, object: &ObjectId, keys: &[Vec<u8>], tier: ReadTier) -> Result<Option<OmapPage>> {
        let mut wanted: Vec<&Vec<u8>> = keys.iter().collect();
        wanted.sort_unstable();
        wanted.dedup();
        let found = self.look_up(object, tier, |sources| {
            let Some(header) = sources.outline(object)?.filter(|header| header.has_omap) else { return Ok(None) };
            let (begin, end) = omap_range(header.number);
            sources.state.overlay.put_in_order(&begin, &end);
            let pending = wanted.iter().map(|key| {
                let stored = omap_key(header.number, key);
                (sources.state.overlay.get(&stored), stored)
            });
            Ok(Some((pending.collect::<Vec<_>>(), self.keys.view())))
        })?;
        let Some(found) = found else { return Ok(None) };
        let Some((pending, view)) = found else { return Ok(Some(OmapPage::default())) };
        let mut page = OmapPage::default();
        for (key, (pending, stored)) in wanted.into_iter().zip(pending) {
            let value = match pending {
                Pending::Value(value) => Some(value),
                Pending::Absent => None,
                Pending::Unknown => match view.get(&stored, tier)? {
                    Lookup::Found(value) => Some(value),
                    Lookup::Absent => None,
                    Lookup::NotInMemory => return Ok(None),
                },
            };
            page.entries.extend(value.map(|value| (key.clone(), value)));
        }
        Ok(Some(page))
    }

    fn read_list(
        &self,
        begin: &Cursor,
        end: &Cursor,
        objects_max: usize,
        tier: ReadTier,
    ) -> Result<Option<StoreReadResult>> {
        let (first, last) = (cursor_key(begin), cursor_key(end));
        let (part, view) = {
            let Some(mut state) = self.prepared_state(None, tier)? else { return Ok(None) };
            if state.overlay.is_crowded(&first, &last) {
                if tier == ReadTier::Memory {
                    return Ok(None);
                }
                drop(state);
                self.step_apply();
                state = self.state();
            }
            state.overlay.put_in_order(&first, &last);
            (state.overlay.part(&first, &last), self.keys.view())
        };
        let mut objects = Vec::new();
        let mut next = end.clone();
        let scanned = part.scan(&*view, &first, &last, tier, &mut |key, _| {
            let object = decode_header_key(key)?;
            if objects.len() == objects_max {
                next = Cursor::Before(object);
                return Ok(false);
            }
            objects.push(object);
            Ok(true)
        })?;
        Ok((scanned == ScanEnd::Done).then_some(StoreReadResult::List { objects, next }))
    }
}

/// The part of a range below an object's end, and the units that hold it.
pub(super) fn units_of(object: &ObjectId, extent: Extent, sources: &mut Sources<'_>) -> Result<FoundUnits, Stop> {
    let Some(header) = sources.outline(object)? else { return Ok(FoundUnits::default()) };
    let range = extent.offset..extent.end().min(header.size);
    if range.is_empty() {
        return Ok(FoundUnits::default());
    }
    let mut packs = Vec::new();
    let mut units = Few::with_capacity(length_of(range.end.div_ceil(UNIT_BYTES) - range.start / UNIT_BYTES));
    let mut missing = Vec::new();
    let mut unit = range.start / UNIT_BYTES;
    let end = range.end.div_ceil(UNIT_BYTES);
    while unit < end {
        let index = u32::try_from(unit / SEGMENT_UNITS as u64).expect("objects are bounded by OBJECT_BYTES_MAX");
        let first = length_of(unit % SEGMENT_UNITS as u64);
        let count = length_of(end - unit).min(SEGMENT_UNITS - first);
        if header.segments.contains(index) {
            match sources.segment(&header, index) {
                Ok(segment) => {
                    units.extend((first..first + count).map(|index| segment.unit(index)));
                    packs.extend(segment.packs().iter().map(|pack| (unit - first as u64, Arc::clone(pack))));
                }
                Err(Stop::Missing(needs)) => missing.extend(needs),
                Err(stop) => return Err(stop),
            }
        } else {
            units.extend(std::iter::repeat_n(Unit::HOLE, count));
        }
        unit += count as u64;
    }
    if missing.is_empty() { Ok(FoundUnits { range, units, packs }) } else { Err(Stop::Missing(missing)) }
}

/// Shares what was read; a large read with the checksums of its first units, which were compared.
fn freeze_checked(buffer: AlignedBuffer, checksums: impl ExactSizeIterator<Item = u32>) -> Bytes {
    if checksums.len() < CHECKSUMMED_UNITS_MIN { buffer.freeze() } else { buffer.freeze_with(checksums.collect()) }
}

/// The wanted bytes of a buffer of several units, with the checksum that they must have (decision 0147). Only units that are wanted in
/// part are looked at, since what is stored says nothing of parts. `None` when a unit is known to be wrong.
fn pass_unchecked(buffer: AlignedBuffer, units: &[Unit], wanted: Range<usize>) -> Option<StoreReadResult> {
    let whole = wanted.start.div_ceil(UNIT_LENGTH)..wanted.end / UNIT_LENGTH;
    let may_be_right = |(index, (bytes, unit)): (usize, (&[u8], &Unit))| {
        if whole.contains(&index) { !unit.damaged } else { is_right(*unit, bytes) }
    };
    if !buffer.chunks_exact(UNIT_LENGTH).zip(units).enumerate().all(may_be_right) {
        return None;
    }
    let checksums: Vec<u32> = units.iter().map(|unit| unit.crc).collect();
    let (head, tail) = (&buffer[wanted.start..whole.start * UNIT_LENGTH], &buffer[whole.end * UNIT_LENGTH..wanted.end]);
    let checksum = buffers::checksum_around(head, &checksums[whole], tail);
    Some(StoreReadResult::Unchecked { data: buffer.freeze_with(checksums).slice(wanted), checksum })
}

fn is_right(unit: Unit, bytes: &[u8]) -> bool {
    !unit.damaged && crc32fast::hash(bytes) == unit.crc
}

/// Compares what was read with what it must be.
fn check_unit(object: &ObjectId, offset: u64, unit: Unit, bytes: &[u8]) -> Result<()> {
    let found = crc32fast::hash(bytes);
    if unit.damaged {
        return Err(Error::damaged(format!(
            "object {object} at offset {offset}: part of the block was overwritten while the rest was damaged \
             (expected checksum {:08x}, found {found:08x} now); it must be written whole",
            unit.crc
        )));
    }
    if found == unit.crc { Ok(()) } else { Err(damaged_error(object, offset, unit.crc, found)) }
}
