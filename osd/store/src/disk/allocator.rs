//! Which units of the data area are free.
//!
//! Owns: one bit per unit. `allocation_log.rs` and `allocation.rs` restore it when a store opens.
//! Does not know: when a freed unit may be used again; the checkpoint tells it
//! (docs/internals/invariants.md#journal-replay).
//!
//! Invariants
//! 1. `free_units` is the number of zero bits below `unit_count`.
//! 2. A unit with further references is used.

use std::{iter::successors, ops::Range};

use super::{bitmap::Bitmap, few::Few};

/// Consecutive units on the device.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Run {
    pub first: u64,
    pub count: u64,
}

impl Run {
    pub fn end(&self) -> u64 {
        self.first + self.count
    }
}

/// The blocks of one word of the bitmap: 256 KiB. A growing store reserves and punches whole granules.
pub(crate) const GRANULE_UNITS: u64 = 64;

/// Words of the bitmap searched for long runs before short ones are taken: 1 GiB of device, some microseconds.
const LONG_SEARCH_WORDS: usize = 4096;
/// Free runs that [`Allocator::seek_run`] examines from one starting point.
const SEEK_RUNS_MAX: usize = 1024;
/// A write of at least a granule gets runs of 1 MiB if there are any. A hard disk reads that in the time of one seek.
const LONG_RUN_UNITS: u64 = 256;
/// The free run that a growing store keeps ready once it receives large writes: 4 MiB, the usual object.
const LOOKAHEAD_UNITS: u64 = 1024;

/// The bitmap, next-fit: it goes on where it last found space, so that what is written together lies together.
#[derive(Debug, Clone)]
pub(crate) struct Allocator {
    first_unit: u64,
    unit_count: u64,
    used: Bitmap,
    free_units: u64,
    cursor: u64,
    /// Large writes have their own cursor, so that small writes still fill the gaps that large ones skip.
    long_cursor: u64,
    /// No search finds a run of this length until another granule is free.
    lacking_run_units: u64,
}

impl Allocator {
    /// All of `unit_count` units from `first_unit` on are free.
    pub fn new(first_unit: u64, unit_count: u64) -> Self {
        let mut allocator = Self {
            first_unit,
            unit_count: 0,
            used: Bitmap::default(),
            free_units: 0,
            cursor: 0,
            long_cursor: 0,
            lacking_run_units: u64::MAX,
        };
        allocator.extend(unit_count);
        allocator
    }

    pub fn memory_bytes(&self) -> usize {
        self.used.memory_bytes()
    }

    pub fn unit_count(&self) -> u64 {
        self.unit_count
    }

    pub fn free_units(&self) -> u64 {
        self.free_units
    }

    pub fn contains(&self, unit: u64) -> bool {
        unit >= self.first_unit && unit - self.first_unit < self.unit_count
    }

    pub fn is_used(&self, unit: u64) -> bool {
        let (word, bit) = Self::position(unit - self.first_unit);
        self.used.word(word) >> bit & 1 != 0
    }

    /// Units that are used here and free there, or the other way round. Both are of one data area.
    pub fn differences(&self, other: &Self) -> impl Iterator<Item = u64> {
        let words = 0..self.word_count().min(other.word_count());
        let different = words.map(|index| (index as u64, self.used.word(index) ^ other.used.word(index)));
        let different = different.filter(|(_, bits)| *bits != 0);
        let units = different
            .flat_map(|(index, bits)| (0..64).filter(move |bit| bits >> bit & 1 != 0).map(move |bit| index * 64 + bit));
        units.map(|unit| unit + self.first_unit)
    }

    /// Takes exactly `count` units, in as few runs as a short search finds; `None` when there are not as many.
    pub fn allocate(&mut self, count: u64) -> Option<Few<Run>> {
        if count > self.free_units {
            return None;
        }
        let mut runs = Few::new();
        let mut missing = count;
        while count >= GRANULE_UNITS
            && missing > 0
            && let Some(run) = self.find_long(missing.min(LONG_RUN_UNITS), missing)
        {
            self.mark(run, true);
            missing -= run.count;
            self.long_cursor = run.end();
            runs.push(Run { first: run.first + self.first_unit, count: run.count });
        }
        if count >= LONG_RUN_UNITS {
            // Looks ahead, so that a growing store has a run for the next such write.
            self.find_long(LOOKAHEAD_UNITS, LOOKAHEAD_UNITS);
        }
        let mut searched_words = 0;
        let mut at = self.cursor;
        let mut wrapped = false;
        while missing > 0 {
            let Some(run) = self.find_free(at, missing) else {
                assert!(!wrapped, "the bitmap holds as many free units as it counts");
                wrapped = true;
                at = 0;
                continue;
            };
            searched_words += usize::try_from((run.first - at) / 64).unwrap_or(usize::MAX) + 1;
            at = run.end();
            if run.count < missing.min(16) && searched_words < LONG_SEARCH_WORDS && !wrapped && missing > 1 {
                continue;
            }
            self.mark(run, true);
            missing -= run.count;
            runs.push(Run { first: run.first + self.first_unit, count: run.count });
        }
        self.cursor = at;
        Some(runs)
    }

    /// The next free run if it has `count_min` units, and otherwise the next such run of whole granules.
    fn find_long(&mut self, count_min: u64, count_max: u64) -> Option<Run> {
        let long_at = |from| self.find_free(from, count_max).filter(|run| run.count >= count_min);
        let next = long_at(self.long_cursor);
        if next.is_some() || count_min >= self.lacking_run_units {
            return next;
        }
        let (words, _) = Self::position(count_min.next_multiple_of(GRANULE_UNITS));
        let search = |from| long_at(self.used.next_zeros(Self::position(from).0, words)? as u64 * GRANULE_UNITS);
        let found = search(self.long_cursor).or_else(|| search(0));
        if found.is_none() {
            self.lacking_run_units = count_min;
        }
        found
    }

    /// Whether a search for a long run has failed, and no granule has become free since.
    pub fn lacks_long_runs(&self) -> bool {
        self.lacking_run_units <= LOOKAHEAD_UNITS
    }

    /// Makes the next allocation of `count` units take a single run. Returns `false` if a short search finds none.
    pub fn seek_run(&mut self, count: u64) -> bool {
        let long = self.find_long(count, count);
        let runs_from = |from| {
            let runs = successors(self.find_free(from, count), |run| self.find_free(run.end(), count));
            runs.take(SEEK_RUNS_MAX)
        };
        let found = long.or_else(|| [self.cursor, 0].into_iter().flat_map(runs_from).find(|run| run.count == count));
        let cursor = if count < GRANULE_UNITS { &mut self.cursor } else { &mut self.long_cursor };
        *cursor = found.map_or(*cursor, |run| run.first);
        found.is_some()
    }

    /// Appends free blocks.
    pub fn extend(&mut self, count: u64) {
        self.lacking_run_units = u64::MAX;
        self.unit_count += count;
        self.free_units += count;
        self.used.grow_to(Self::position(self.unit_count.next_multiple_of(64)).0);
    }

    /// Takes the granules of a range that are entirely free, after skipping `kept` of them. The data area must consist
    /// of whole granules.
    pub fn take_free_granules(&mut self, granules: Range<usize>, kept: &mut u64) -> Vec<Run> {
        let mut runs: Vec<Run> = Vec::new();
        for granule in granules {
            if self.used.word(granule) != 0 {
                continue;
            }
            if *kept > 0 {
                *kept -= 1;
                continue;
            }
            let first = granule as u64 * GRANULE_UNITS;
            self.mark(Run { first, count: GRANULE_UNITS }, true);
            match runs.last_mut() {
                Some(last) if last.end() == self.first_unit + first => last.count += GRANULE_UNITS,
                _ => runs.push(Run { first: self.first_unit + first, count: GRANULE_UNITS }),
            }
        }
        runs
    }

    /// Searches from the beginning again, so that tests see units used again as early as that may happen.
    #[cfg(test)]
    pub fn rewind(&mut self) {
        (self.cursor, self.long_cursor) = (0, 0);
    }

    /// Words of the bitmap.
    pub fn word_count(&self) -> usize {
        self.used.word_count()
    }

    /// Some words of the bitmap as bytes; `None` when all their units are free.
    pub fn words(&self, from: usize, count: usize) -> Option<Vec<u8>> {
        let words = (from..self.word_count().min(from + count)).map(|index| self.used.word(index));
        words.clone().any(|word| word != 0).then(|| words.flat_map(u64::to_le_bytes).collect())
    }

    /// Takes words of the bitmap, of units that are all free here; `false` when they do not fit.
    pub fn set_words(&mut self, from: usize, bytes: &[u8]) -> bool {
        if from.saturating_add(bytes.len() / 8) > self.word_count() {
            return false;
        }
        for (index, bytes) in (from..).zip(bytes.chunks_exact(8)) {
            let word = u64::from_le_bytes(bytes.try_into().expect("chunks of eight"));
            self.used.set_word(index, word);
            self.free_units = self.free_units.saturating_sub(word.count_ones().into());
        }
        let (last, bits) = Self::position(self.unit_count);
        bits == 0 || self.used.word(last) >> bits == 0
    }

    /// Marks a unit as used; `false` when it already was.
    pub fn set_used(&mut self, unit: u64) -> bool {
        if self.is_used(unit) {
            return false;
        }
        self.mark(Run { first: unit - self.first_unit, count: 1 }, true);
        true
    }

    /// Marks a free run as used.
    pub fn take(&mut self, run: Run) {
        self.mark(Run { first: run.first - self.first_unit, count: run.count }, true);
    }

    /// Gives units back.
    pub fn free(&mut self, run: Run) {
        self.mark(Run { first: run.first - self.first_unit, count: run.count }, false);
    }

    /// The first free run at or behind `from`, at most `count_max` long. Relative unit numbers.
    fn find_free(&self, from: u64, count_max: u64) -> Option<Run> {
        let mut at = from;
        while at < self.unit_count {
            let (word, bit) = Self::position(at);
            let free = !self.used.word(word) >> bit;
            if free == 0 {
                at = self.used.next_unfilled(word + 1) as u64 * 64;
                continue;
            }
            at += u64::from(free.trailing_zeros());
            if at >= self.unit_count {
                return None;
            }
            let mut end = at;
            while end < self.unit_count && end - at < count_max {
                let (word, bit) = Self::position(end);
                let used = self.used.word(word) >> bit;
                let step = u64::from(used.trailing_zeros()).min(64 - u64::from(bit));
                if step == 0 {
                    break;
                }
                end += step;
            }
            let end = end.min(self.unit_count).min(at + count_max);
            return Some(Run { first: at, count: end - at });
        }
        None
    }

    fn mark(&mut self, run: Run, used: bool) {
        let mut at = run.first;
        while at < run.end() {
            let (word, bit) = Self::position(at);
            let length = (64 - u64::from(bit)).min(run.end() - at);
            let mask = if length == 64 { u64::MAX } else { ((1 << length) - 1) << bit };
            let old = self.used.word(word);
            let clean = if used { old & mask == 0 } else { old & mask == mask };
            assert!(clean, "units {at}+{length} of the data area change to used={used} once, not twice");
            self.used.set_word(word, old ^ mask);
            if old == mask {
                self.lacking_run_units = u64::MAX;
            }
            at += length;
        }
        if used {
            self.free_units -= run.count;
        } else {
            self.free_units += run.count;
        }
    }

    fn position(relative: u64) -> (usize, u32) {
        let word = usize::try_from(relative / 64).expect("the bitmap is in memory");
        (word, (relative % 64) as u32)
    }
}

/// Sorted unit numbers as runs.
pub(crate) fn runs_of(units: &mut [u64]) -> Vec<Run> {
    units.sort_unstable();
    let mut runs: Vec<Run> = Vec::new();
    for unit in units.iter() {
        match runs.last_mut() {
            Some(last) if last.end() == *unit => last.count += 1,
            _ => runs.push(Run { first: *unit, count: 1 }),
        }
    }
    runs
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use types::{Seed, SeededRandom};

    use super::*;

    #[test]
    fn never_gives_a_unit_twice_and_gives_the_last_one() {
        tests_kit::for_each_seed(3..4, |seed| {
            let mut random = SeededRandom::new(seed);
            for unit_count in [1, 63, 64, 65, 1000] {
                let mut allocator = Allocator::new(10, unit_count);
                let mut held: BTreeSet<u64> = BTreeSet::new();
                for _ in 0..2000 {
                    if random.chance(1, 2) {
                        let count = 1 + random.below(unit_count.min(40));
                        let Some(runs) = allocator.allocate(count) else {
                            assert!(allocator.free_units() < count);
                            continue;
                        };
                        assert_eq!(runs.iter().map(|run| run.count).sum::<u64>(), count);
                        for unit in runs.iter().flat_map(|run| run.first..run.end()) {
                            assert!(allocator.contains(unit) && held.insert(unit));
                        }
                    } else {
                        let mut given: Vec<u64> = held.iter().copied().filter(|_| random.chance(1, 3)).collect();
                        for run in runs_of(&mut given) {
                            allocator.free(run);
                            (run.first..run.end()).for_each(|unit| assert!(held.remove(&unit)));
                        }
                    }
                    assert_eq!(allocator.free_units(), unit_count - held.len() as u64);
                }
            }
        });
    }

    /// Of 4 GiB, 80 % stay used while twenty times as much is written; what goes is drawn by chance. Small objects between the large
    /// ones are what breaks free space up.
    #[test]
    fn an_aged_area_still_gives_large_objects_long_runs() {
        const UNITS: u64 = 1 << 20;
        const LARGE: u64 = 1024;
        let mut random = SeededRandom::new(Seed(5));
        let (mut allocator, mut objects) = (Allocator::new(1, UNITS), Vec::<Few<Run>>::new());
        let (mut written, mut pieces) = (0, Vec::new());
        while written < 20 * UNITS {
            while allocator.free_units() < UNITS / 5 {
                let index = usize::try_from(random.below(objects.len() as u64)).expect("below a length");
                objects.swap_remove(index).into_iter().for_each(|run| allocator.free(run));
            }
            let count = if random.chance(1, 100) { LARGE } else { 1 + random.below(4) };
            let runs = allocator.allocate(count).expect("a fifth is free");
            written += count;
            if count == LARGE && written > 19 * UNITS {
                pieces.push(runs.len());
            }
            objects.push(runs);
        }
        let mean = pieces.iter().sum::<usize>() / pieces.len();
        println!("an object of 4 MiB lies in {mean} pieces");
        assert!(mean <= 32, "{mean} pieces have less than 128 KiB each");
    }

    /// A bit for each block would take 582 MiB.
    #[test]
    fn a_disk_of_20_terabytes_with_large_objects_takes_less_than_64_mebibytes() {
        // Not a multiple of a word, so that every free range has two mixed words.
        const OBJECT_UNITS: u64 = 1025;
        let unit_count = 20_000_000_000_000 / 4096;
        let mut allocator = Allocator::new(0, unit_count);
        assert!(allocator.allocate(unit_count).is_some());
        let mut random = SeededRandom::new(Seed(7));
        for object in (0..unit_count / OBJECT_UNITS).filter(|_| random.chance(1, 3)) {
            allocator.free(Run { first: object * OBJECT_UNITS, count: OBJECT_UNITS });
        }
        assert!(allocator.memory_bytes() < 64 << 20, "{} bytes", allocator.memory_bytes());
    }

    #[test]
    fn a_long_run_is_found_behind_short_ones_and_before_the_cursor() {
        let mut allocator = Allocator::new(100, 1000);
        assert!(allocator.allocate(1000).is_some());
        allocator.free(Run { first: 110, count: 20 });
        allocator.free(Run { first: 200, count: 40 });
        assert!(!allocator.seek_run(41) && allocator.seek_run(40));
        assert_eq!(allocator.allocate(40), Some([Run { first: 200, count: 40 }].into()));
    }

    #[test]
    fn an_empty_area_gives_one_run() {
        let mut allocator = Allocator::new(100, 10_000);
        assert_eq!(allocator.allocate(1024), Some([Run { first: 100, count: 1024 }].into()));
        assert_eq!(allocator.allocate(3), Some([Run { first: 1124, count: 3 }].into()));
    }
}
