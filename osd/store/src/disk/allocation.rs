//! What all segments together say of the data area: which units are used, how often, and by how much compressed data.
//!
//! The truth is in the segments, and a walk over them finds it again. A store that has no allocation log
//! (`allocation_log.rs`) writes it down at an orderly end, in the format of releases 1 to 5:
//!
//! ```text
//! B            version:1 oldest_reader:1 generation:8 sequence:8 first_unit:8 unit_count:8 data_units:8
//!              stored_units:8 crc:4 of all values below, in key order
//! B part:4     the bitmap of 262,144 units (1 GiB), a bit for each, in words of 8 bytes; left out where all are free
//! R group:8    references beyond the first to 64 units, 4 bytes each
//! ```
//!
//! It counts for one opening only: the one that finds the database in the generation and at the sequence which are
//! written here. That opening begins the next generation before anything can change.

use bytes::Bytes;
use types::{Error, Result};

use super::{
    allocator::{Allocator, Run},
    engine::Engine,
    keys::{BITMAP, SHARED, bitmap_key, shared_key},
    object::Segment,
    shared_units::SharedUnits,
    state::PackTotals,
    superblock::Layout,
};
use crate::key_value::{KeyChange, KeyValue, Lookup, ReadTier, batch_of};

const VERSION: u8 = 1;
/// Words of the bitmap in one value.
const PART_WORDS: usize = 4096;
/// Bytes written to the database with one batch, about.
const BATCH_BYTES: usize = 4 << 20;
const HEADER_BYTES: usize = 54;

/// The three of them.
pub(crate) struct Allocation {
    pub allocator: Allocator,
    pub shared: SharedUnits,
    pub packs: PackTotals,
}

/// The moment at which an allocation was, or is to be, true.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Moment {
    /// How often the database was opened.
    pub generation: u64,
    /// The last record, carried out and trimmed.
    pub sequence: u64,
}

impl Allocation {
    /// That of a store without objects.
    pub fn empty(layout: &Layout) -> Self {
        Self {
            allocator: Allocator::new(layout.first_unit(), layout.data_units),
            shared: SharedUnits::default(),
            packs: PackTotals::default(),
        }
    }

    /// Counts a segment's references. All of it lies in the data area.
    pub fn add(&mut self, segment: &Segment) {
        for pack in segment.packs().iter().filter(|pack| !self.allocator.is_used(pack.place())) {
            self.packs.add(pack);
        }
        for unit in segment.stored() {
            if !self.allocator.set_used(unit.place) {
                self.shared.set_further(unit.place, self.shared.further(unit.place) + 1);
            }
        }
    }

    /// Counts the references of `new` instead of those of `old`. Returns `false` if either does not fit.
    pub fn replace(&mut self, old: &Segment, new: &Segment) -> bool {
        if !old.stored().chain(new.stored()).all(|unit| self.allocator.contains(unit.place)) {
            return false;
        }
        for unit in old.stored() {
            match self.shared.further(unit.place) {
                0 if !self.allocator.is_used(unit.place) => return false,
                0 => self.allocator.free(Run { first: unit.place, count: 1 }),
                further => self.shared.set_further(unit.place, further - 1),
            }
        }
        for pack in old.packs().iter().filter(|pack| !self.allocator.is_used(pack.place())) {
            self.packs.remove(pack);
        }
        self.add(new);
        true
    }

    /// Adds `change` references to each block of a run. Returns `false` if a block or its new count is impossible.
    pub fn change_references(&mut self, run: Run, change: i64) -> bool {
        (run.first..run.end()).all(|unit| {
            if !self.allocator.contains(unit) {
                return false;
            }
            let old = i64::from(self.allocator.is_used(unit)) + i64::from(self.shared.further(unit));
            let Ok(count) = u32::try_from(old + change) else { return false };
            self.shared.set_further(unit, count.saturating_sub(1));
            if count > 0 {
                self.allocator.set_used(unit);
            } else if old > 0 {
                self.allocator.free(Run { first: unit, count: 1 });
            }
            true
        })
    }

    /// Sets the references to a free run. Returns `false` if the run or the count is impossible.
    pub fn set_references(&mut self, run: Run, count: i64) -> bool {
        let Ok(further) = u32::try_from(count - 1) else { return false };
        if !self.allocator.contains(run.first) || !self.allocator.contains(run.end() - 1) {
            return false;
        }
        self.allocator.take(run);
        if further > 0 {
            self.shared.share(run, further);
        }
        true
    }

    /// What an orderly end has written down at this moment; `None` when the segments must be asked.
    pub fn load(keys: &dyn KeyValue, layout: &Layout, moment: Moment) -> Result<Option<Self>> {
        let Lookup::Found(header) = keys.get(BITMAP, ReadTier::Disk)? else { return Ok(None) };
        let mut allocation = Self::empty(layout);
        if header.len() != HEADER_BYTES || header[..34] != encode_header(layout, moment, PackTotals::default(), 0)[..34]
        {
            return Ok(None);
        }
        let long = |at: usize| u64::from_le_bytes(std::array::from_fn(|index| header[at + index]));
        allocation.packs = PackTotals { data_units: long(34), stored_units: long(42) };
        let mut crc = crc32fast::Hasher::new();
        let mut fits = true;
        let view = keys.view();
        view.scan(&bitmap_key(0), &[BITMAP[0] + 1], ReadTier::Disk, &mut |key, value| {
            crc.update(value);
            let part = key.get(1..).and_then(|part| part.try_into().ok()).map(u32::from_be_bytes);
            fits = part.is_some_and(|part| allocation.allocator.set_words(part as usize * PART_WORDS, value));
            fits
        })?;
        view.scan(&[SHARED], &[SHARED + 1], ReadTier::Disk, &mut |key, value| {
            crc.update(value);
            let group = key.get(1..).and_then(|group| group.try_into().ok()).map(u64::from_be_bytes);
            fits &= group.is_some_and(|group| allocation.shared.set_group(group, value));
            fits
        })?;
        let is_whole = fits && header[50..] == crc.finalize().to_le_bytes();
        if !is_whole {
            tracing::warn!("the saved allocation map is damaged; rebuilding it");
        }
        Ok(is_whole.then_some(allocation))
    }
}

fn encode_header(layout: &Layout, moment: Moment, packs: PackTotals, crc: u32) -> Vec<u8> {
    let mut out = vec![VERSION, VERSION];
    let numbers = [
        moment.generation,
        moment.sequence,
        layout.first_unit(),
        layout.data_units,
        packs.data_units,
        packs.stored_units,
    ];
    numbers.iter().for_each(|number| out.extend_from_slice(&number.to_le_bytes()));
    out.extend_from_slice(&crc.to_le_bytes());
    assert_eq!(out.len(), HEADER_BYTES, "the drawing above and this function agree");
    out
}

/// The change after which nobody believes what was written down.
pub(crate) fn forget_allocation() -> KeyChange<&'static [u8]> {
    KeyChange::Delete { key: BITMAP }
}

impl Engine {
    /// Writes the allocation down, for an end at which everything submitted is carried out, trimmed and free. Nothing may
    /// be submitted any more.
    pub fn save_allocation(&self) -> Result<()> {
        self.end_growth();
        let (moment, packs, parts, groups) = {
            let state = self.state();
            if state.journal.tail().sequence != state.journal.next_sequence() || state.space.awaits_trim() {
                return Err(Error::internal("the allocation map was saved while writes were in progress"));
            }
            let moment = Moment { generation: self.generation, sequence: state.journal.applied_through() };
            (
                moment,
                state.space.packs(),
                state.space.allocator().word_count().div_ceil(PART_WORDS),
                state.space.shared().group_numbers(),
            )
        };
        if self.end_allocation_log() {
            return self.keys.flush();
        }
        let all = |first: &'static [u8]| KeyChange::DeleteRange {
            begin: Bytes::from_static(first),
            end: Bytes::copy_from_slice(&[first[0] + 1]),
        };
        let mut batch = vec![all(BITMAP), all(&[SHARED])];
        let mut bytes = 0;
        let mut crc = crc32fast::Hasher::new();
        let mut put = |key: Bytes, value: Vec<u8>| -> Result<()> {
            crc.update(&value);
            bytes += value.len();
            batch.push(KeyChange::Put { key, value: value.into() });
            if bytes >= BATCH_BYTES {
                self.keys.write(&batch_of(&std::mem::take(&mut batch)))?;
                bytes = 0;
            }
            Ok(())
        };
        for part in 0..parts {
            let words = self.state().space.allocator().words(part * PART_WORDS, PART_WORDS);
            if let Some(words) = words {
                put(bitmap_key(u32::try_from(part).expect("a part is 1 GiB of a device")), words)?;
            }
        }
        for group in groups {
            let counts = self.state().space.shared().group(group);
            put(shared_key(group), counts)?;
        }
        let header = encode_header(&self.current_layout(&self.state()), moment, packs, crc.finalize());
        batch.push(KeyChange::Put { key: Bytes::from_static(BITMAP), value: header.into() });
        self.keys.write(&batch_of(&batch))?;
        self.keys.flush()
    }
}
