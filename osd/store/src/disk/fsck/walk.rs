//! One way through everything that is stored.

use std::{collections::BTreeMap, sync::Arc};

use types::{Error, ObjectId, Result};

use super::{
    FoundBytes, FsckDepth, FsckProgress, FsckReport, FsckStage, HearProgress, JournaledUnits, ObjectHandle, Problem,
    SegmentPlace, UnitPlace, WalkOutcome, cannot_go_on,
};
use crate::{
    device::{AlignedBuffer, BlockDevice},
    disk::{
        allocation::Allocation,
        keys::{
            all_config, all_headers, all_link_counts, all_omap, all_segments, decode_header_key, decode_link_count_key,
            decode_omap_number, decode_segment_key,
        },
        links::{GENERATION_SLOTS, SegmentKey, index_of_slot},
        metadata::Metadata,
        object::{Header, SEGMENT_UNITS, Segment},
        pack::StoredUnit,
        shared_segments::decode_link_count,
        sources::missing_segment,
        staging::UNIT_LENGTH,
        superblock::Layout,
        units::Unit,
    },
    object_store::UNIT_BYTES,
};

/// Units gathered before they are read in the order of their places: 256 MiB of data, 20 MB of memory.
const BATCH_UNITS: usize = 64 << 10;
/// Neighbours read with one call: 1 MiB.
const READ_UNITS: usize = 256;
/// Things done between two words about the progress.
const PROGRESS_EVERY: u64 = 256;

/// Bit of [`Numbered`] that says that the object has an omap.
const HAS_OMAP: u64 = 1 << 63;

/// An object's number, and in the top bit (never used by numbers: they begin with the record's sequence, which would
/// have to pass 2^47) whether it has an omap.
type Numbered = u64;

/// A unit whose bytes are to be read.
struct Wanted {
    unit: StoredUnit,
    object: ObjectHandle,
    offset: u64,
    segment: SegmentPlace,
}

impl Wanted {
    fn place(&self) -> UnitPlace {
        UnitPlace { object: ObjectId::clone(&self.object), offset: self.offset, segment: self.segment }
    }
}

pub(super) struct Walk<'a, 'b> {
    metadata: &'a Metadata<'a>,
    device: &'a dyn BlockDevice,
    journaled: Option<&'a JournaledUnits<'a>>,
    report: &'a mut FsckReport,
    hear: &'a mut HearProgress<'b>,
    outcome: WalkOutcome,
    numbers: Vec<Numbered>,
    /// The links that the headers so far have to each shared segment.
    links: BTreeMap<SegmentKey, u32>,
}

impl<'a, 'b> Walk<'a, 'b> {
    pub fn new(
        metadata: &'a Metadata<'a>,
        device: &'a dyn BlockDevice,
        layout: &Layout,
        journaled: Option<&'a JournaledUnits<'a>>,
        report: &'a mut FsckReport,
        hear: &'a mut HearProgress<'b>,
    ) -> Self {
        let outcome = WalkOutcome { allocation: Allocation::empty(layout), is_complete: true };
        Self { metadata, device, journaled, report, hear, outcome, numbers: Vec::new(), links: BTreeMap::new() }
    }

    pub fn run(mut self, depth: FsckDepth) -> Result<WalkOutcome> {
        self.check_objects();
        self.check_orphans();
        self.check_link_counts();
        let allocator = &self.outcome.allocation.allocator;
        self.report.units_used = allocator.unit_count() - allocator.free_units();
        if depth == FsckDepth::Data {
            self.check_data()?;
        }
        Ok(self.outcome)
    }

    fn tell(&mut self, stage: FsckStage, done: u64, total: Option<u64>) {
        if done.is_multiple_of(PROGRESS_EVERY) {
            (self.hear)(FsckProgress { stage, done, total });
        }
    }

    /// What could not be read to its end.
    fn note_range(&mut self, what: &'static str, outcome: Result<()>) {
        if let Err(error) = outcome {
            self.outcome.is_complete = false;
            self.report.add(Problem::Range { what, error });
        }
    }

    fn check_objects(&mut self) {
        let metadata = self.metadata;
        let scanned = metadata.scan(&all_headers(), |key, value| {
            let decoded = decode_header_key(key).and_then(|object| Ok((object, Header::decode(value)?)));
            match decoded {
                Ok((object, header)) => {
                    self.report.objects += 1;
                    self.tell(FsckStage::Objects, self.report.objects, None);
                    self.check_object(&Arc::new(object), header);
                }
                Err(error) => {
                    // Its segments and omap must not be taken for leaks.
                    self.outcome.is_complete = false;
                    self.report.add(Problem::Header { key: key.escape_ascii().to_string(), error });
                }
            }
            Ok(())
        });
        self.note_range("headers of objects", scanned);
    }

    fn check_object(&mut self, object: &ObjectHandle, mut header: Header) {
        let number = header.number;
        self.numbers.push(number | if header.has_omap { HAS_OMAP } else { 0 });
        let metadata = self.metadata;
        let links = header.links.keys().to_vec();
        links.iter().for_each(|key| *self.links.entry(*key).or_default() += 1);
        let scanned = metadata.scan_segments(number, &links, |key, value| {
            let (number, slot) = decode_segment_key(key)?;
            let (place, index) = (SegmentPlace { number, index: slot }, index_of_slot(slot));
            if header.key_of(index) != (number, slot) || !header.segments.remove(index) {
                self.report.add(Problem::SegmentStray { segment: place, object: Some(ObjectId::clone(object)) });
                return Ok(());
            }
            if header.copy_of(index).is_some_and(|copy| copy != value) {
                self.report.add(Problem::SegmentCopy { object: ObjectId::clone(object) });
            }
            match Segment::decode(value) {
                Ok(segment) => self.check_segment(object, header.size, place, &segment),
                Err(error) => {
                    let object = ObjectId::clone(object);
                    self.report.add(Problem::SegmentLost { object, segment: place, error });
                }
            }
            Ok(())
        });
        self.note_range("segments of an object", scanned);
        for (number, index) in header.segments.iter().map(|index| header.key_of(index)) {
            let segment = SegmentPlace { number, index };
            let error = missing_segment(number, index);
            self.report.add(Problem::SegmentLost { object: ObjectId::clone(object), segment, error });
        }
    }

    fn check_segment(&mut self, object: &ObjectHandle, size: u64, segment: SegmentPlace, content: &Segment) {
        let allocation = &mut self.outcome.allocation;
        let mut inside = content.clone();
        for (index, unit) in content.units().enumerate().filter(|(_, unit)| !unit.is_hole()) {
            let offset = offset_of(segment, index);
            let place = || UnitPlace { object: ObjectId::clone(object), offset, segment };
            if offset >= size {
                self.report.add(Problem::UnitPastEnd { unit: place(), size });
            }
            let in_pack = content.pack_of(index).into_iter().flat_map(|pack| &pack.stored).map(|stored| stored.place);
            let mut places = in_pack.chain([unit.place]);
            if let Some(outside) = places.find(|place| !allocation.allocator.contains(*place)) {
                self.report.add(Problem::UnitOutside { unit: place(), place: outside });
                inside.set(index, Unit::HOLE);
            } else if unit.damaged {
                self.report.add(Problem::UnitKnownDamaged { unit: place() });
            }
        }
        self.report.unit_references += inside.stored().count() as u64;
        if self.links.get(&(segment.number, segment.index)).is_none_or(|links| *links == 1) {
            allocation.add(&inside);
        }
    }

    fn check_link_counts(&mut self) {
        let mut found = std::mem::take(&mut self.links);
        let mut compare = |(number, index), links, counted| {
            if Some(links) != counted {
                self.report.add(Problem::LinkCount { segment: SegmentPlace { number, index }, links, counted });
            }
        };
        let scanned = self.metadata.scan(&all_link_counts(), |key, value| {
            let key = decode_link_count_key(key)?;
            compare(key, found.remove(&key).unwrap_or(0), decode_link_count(Some(value)));
            Ok(())
        });
        if scanned.is_ok() {
            found.into_iter().for_each(|(key, links)| compare(key, links, None));
        }
        self.note_range("link counts", scanned);
    }

    /// Everything that hangs on a number which no object has.
    fn check_orphans(&mut self) {
        self.numbers.sort_unstable_by_key(|numbered| numbered & !HAS_OMAP);
        for pair in self.numbers.windows(2).filter(|pair| (pair[0] ^ pair[1]) & !HAS_OMAP == 0) {
            // One of the two headers is wrong, so what hangs on no number may be the other's.
            self.outcome.is_complete = false;
            self.report.add(Problem::SharedNumber { number: pair[0] & !HAS_OMAP });
        }
        let metadata = self.metadata;
        let mut done = 0;
        let scanned = metadata.scan(&all_segments(), |key, _| {
            done += 1;
            self.tell(FsckStage::Orphans, done, None);
            let (number, index) = decode_segment_key(key)?;
            let is_stray = if index < GENERATION_SLOTS {
                self.find(number).is_none()
            } else {
                !self.links.contains_key(&(number, index))
            };
            if is_stray {
                self.report.add(Problem::SegmentStray { segment: SegmentPlace { number, index }, object: None });
            }
            Ok(())
        });
        self.note_range("segments", scanned);
        let mut told = None;
        let scanned = metadata.scan(&all_omap(), |key, _| {
            done += 1;
            self.tell(FsckStage::Orphans, done, None);
            self.report.omap_entries += 1;
            let number = decode_omap_number(key)?;
            if told != Some(number) && self.find(number).is_none_or(|numbered| numbered & HAS_OMAP == 0) {
                told = Some(number);
                self.report.add(Problem::OmapStray { number });
            }
            Ok(())
        });
        self.note_range("omap entries", scanned);
        let scanned = metadata.scan(&all_config(), |_, _| {
            self.report.config_entries += 1;
            Ok(())
        });
        self.note_range("values of the OSD", scanned);
    }

    fn find(&self, number: u64) -> Option<Numbered> {
        let found = self.numbers.binary_search_by_key(&number, |numbered| numbered & !HAS_OMAP);
        found.ok().map(|index| self.numbers[index])
    }

    /// Reads every unit once, in batches sorted by place.
    fn check_data(&mut self) -> Result<()> {
        let metadata = self.metadata;
        let mut batch: Vec<Wanted> = Vec::new();
        metadata
            .scan(&all_headers(), |key, value| {
                // What does not decode was told in the walk before.
                let Ok(object) = decode_header_key(key).map(Arc::new) else { return Ok(()) };
                let Ok(header) = Header::decode(value) else { return Ok(()) };
                let told = metadata.scan_segments(header.number, header.links.keys(), |key, value| {
                    let (number, index) = decode_segment_key(key)?;
                    let Ok(content) = Segment::decode(value) else { return Ok(()) };
                    if !header.segments.contains(index_of_slot(index)) {
                        return Ok(());
                    }
                    let segment = SegmentPlace { number, index };
                    let allocator = &self.outcome.allocation.allocator;
                    let wanted = readable_units(&content).filter(|(_, unit)| allocator.contains(unit.place));
                    batch.extend(wanted.map(|(index, unit)| {
                        let offset = offset_of(segment, index);
                        Wanted { unit, object: Arc::clone(&object), offset, segment }
                    }));
                    Ok(())
                });
                if batch.len() >= BATCH_UNITS {
                    self.read_batch(&mut batch);
                }
                told
            })
            .map_err(|error| cannot_go_on("walk the objects for their data", &error))?;
        self.read_batch(&mut batch);
        Ok(())
    }

    fn read_batch(&mut self, batch: &mut Vec<Wanted>) {
        batch.sort_by_key(|wanted| wanted.unit.place);
        let mut buffer = AlignedBuffer::zeroed(READ_UNITS * UNIT_LENGTH);
        let mut rest = &batch[..];
        while let Some(first) = rest.first() {
            let first = first.unit.place;
            // Units shared by clones stand in the batch more than once, one behind the other.
            let in_read = rest.iter().take_while(|wanted| wanted.unit.place < first + READ_UNITS as u64);
            let mut last = first;
            let count = in_read.take_while(|wanted| {
                let follows = wanted.unit.place <= last + 1;
                last = last.max(wanted.unit.place);
                follows
            });
            let (wanted, after) = rest.split_at(count.count());
            rest = after;
            let last = wanted.last().map_or(first, |wanted| wanted.unit.place);
            let length = usize::try_from(last - first + 1).expect("at most READ_UNITS") * UNIT_LENGTH;
            let read = self.device.read(first * UNIT_BYTES, &mut buffer[..length]);
            for wanted in wanted {
                let at = usize::try_from(wanted.unit.place - first).expect("at most READ_UNITS") * UNIT_LENGTH;
                let bytes = &mut buffer[at..at + UNIT_LENGTH];
                // One bad sector must not take its neighbours with it: then each is read alone.
                let alone = read.is_err().then(|| self.device.read(wanted.unit.place * UNIT_BYTES, bytes));
                self.check_unit(wanted, alone.unwrap_or(Ok(())), bytes);
            }
        }
        batch.clear();
    }

    fn check_unit(&mut self, wanted: &Wanted, read: Result<(), Error>, bytes: &mut [u8]) {
        self.report.units_read += 1;
        self.tell(FsckStage::Data, self.report.units_read, Some(self.report.unit_references));
        let expected = wanted.unit.crc;
        let found = match read {
            Ok(()) => FoundBytes::Checksum(crc32fast::hash(bytes)),
            Err(error) => FoundBytes::Unreadable(error),
        };
        let in_ring = |bytes: &mut [u8]| {
            self.journaled.is_some_and(|journaled| journaled.holds(wanted.unit.place, expected, bytes))
        };
        if found == FoundBytes::Checksum(expected) {
            return;
        }
        // A scratch of its own: the buffer's bytes may be another reference's as well.
        if in_ring(&mut AlignedBuffer::zeroed(UNIT_LENGTH)) {
            return;
        }
        self.report.add(Problem::UnitDamaged { unit: wanted.place(), expected, found });
    }
}

fn offset_of(segment: SegmentPlace, index: usize) -> u64 {
    (u64::from(index_of_slot(segment.index)) * SEGMENT_UNITS as u64 + index as u64) * UNIT_BYTES
}

/// Units of the device that a segment refers to and that are not known to be damaged, each with the first unit of the
/// object that needs it.
fn readable_units(segment: &Segment) -> impl Iterator<Item = (usize, StoredUnit)> {
    let readable = segment.units().enumerate().filter(|(_, unit)| !unit.is_hole() && !unit.damaged);
    let plain = readable.filter(|(_, unit)| !unit.packed);
    let plain = plain.map(|(index, unit)| (index, StoredUnit { place: unit.place, crc: unit.crc }));
    let packed = segment.packs().iter().flat_map(|pack| {
        let is_readable = |unit: Unit| unit.packed && unit.place == pack.place() && !unit.damaged;
        let first = segment.units().position(is_readable);
        first.into_iter().flat_map(|first| pack.stored.iter().map(move |unit| (first, *unit)))
    });
    plain.chain(packed)
}
