//! The record of which objects of a file exist, as the runs of missing objects (decision 0632).
//!
//! Beyond about 8,000 holes, the unit in which a file records them doubles as needed, up to 16 MiB per TiB of its size.
//!
//! Invariant: no object in a hole exists. The MDS takes objects out of a hole before it grants a write to them.

mod packing;

use std::{cmp::Reverse, ops::Range, sync::Arc};

use serde::{Deserialize, Serialize};

/// Holes that are encoded as a plain list, in at most 28 KiB.
const PLAIN_HOLES_MAX: usize = 2048;
/// Holes of a packed list that an earlier release sees.
const VISIBLE_HOLES: usize = 256;
/// A write into a hole also gets this fraction of the data that directly precedes it, so that a sequential writer needs
/// few grants. That bounds the objects that count as data and do not exist.
const LOOKAHEAD_DIVISOR: u64 = 4;

/// Sorted, disjoint ranges of whole objects in which a file has no data. A write there needs a new grant.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "Runs", into = "Runs")]
pub struct Holes(Arc<[Range<u64>]>);

/// The encoded form. In memory the ranges are shared, because each read and write copies the inode.
#[derive(Serialize, Deserialize)]
struct Runs(Vec<Range<u64>>);

impl TryFrom<Runs> for Holes {
    type Error = &'static str;

    fn try_from(Runs(runs): Runs) -> Result<Self, Self::Error> {
        let Some(first) = runs.iter().position(packing::is_carrier) else { return Ok(Self::of(&runs)) };
        packing::unpack(&runs[first..]).map(|holes| Self::of(&holes)).ok_or("invalid packed holes")
    }
}

impl From<Holes> for Runs {
    fn from(holes: Holes) -> Self {
        match holes.is_packed().then(|| packing::pack(&holes.0)).flatten() {
            Some(carriers) => Self([largest(&holes.0, VISIBLE_HOLES), carriers].concat()),
            None => Self(holes.0.to_vec()),
        }
    }
}

/// The `count` largest of more holes, in order.
fn largest(holes: &[Range<u64>], count: usize) -> Vec<Range<u64>> {
    let mut holes = holes.to_vec();
    holes.select_nth_unstable_by_key(count, |hole| (Reverse(hole.end.saturating_sub(hole.start)), hole.start));
    holes.truncate(count);
    holes.sort_unstable_by_key(|hole| hole.start);
    holes
}

impl Holes {
    fn of(runs: &[Range<u64>]) -> Self {
        if runs.is_empty() { Self::default() } else { Self(runs.into()) }
    }

    /// The holes that end at or before an offset, and the others.
    fn split(&self, offset: u64) -> (&[Range<u64>], &[Range<u64>]) {
        self.0.split_at(self.0.partition_point(|hole| hole.end <= offset))
    }

    pub(crate) fn count(&self) -> usize {
        self.0.len()
    }

    pub(crate) fn is_packed(&self) -> bool {
        self.count() > PLAIN_HOLES_MAX
    }

    /// The largest holes that a plain list can hold.
    pub(crate) fn largest(&self) -> Self {
        if self.is_packed() { Self::of(&largest(&self.0, PLAIN_HOLES_MAX)) } else { self.clone() }
    }

    /// The bytes below an offset that are in no hole.
    pub fn data_bytes(&self, end: u64) -> u64 {
        let below = self.0.iter().map(|hole| hole.end.min(end).saturating_sub(hole.start));
        end.saturating_sub(below.fold(0, u64::wrapping_add))
    }

    /// The first part of a range that is in no hole.
    pub fn first_outside(&self, range: Range<u64>) -> Option<Range<u64>> {
        self.parts_outside(range).next()
    }

    /// Whether any byte of the range is in a hole.
    pub fn overlap(&self, range: &Range<u64>) -> bool {
        self.split(range.start).1.first().is_some_and(|hole| hole.start < range.end)
    }

    /// The parts of a range that are in no hole.
    pub fn outside(&self, range: Range<u64>) -> Vec<Range<u64>> {
        self.parts_outside(range).collect()
    }

    fn parts_outside(&self, Range { start, end }: Range<u64>) -> impl Iterator<Item = Range<u64>> {
        let (holes, mut from) = (self.split(start).1.iter().take_while(move |hole| hole.start < end), start);
        holes.cloned().chain(std::iter::once(end..end)).filter_map(move |hole| {
            let part = from..hole.start;
            from = from.max(hole.end);
            (!part.is_empty()).then_some(part)
        })
    }

    /// The highest end of a window for `write` that takes no needless objects out of the holes below `data_end`.
    pub(crate) fn window_limit(&self, data_end: u64, write: &Range<u64>, unit: u64) -> u64 {
        let (before, after) = self.split(write.start);
        let entered = after.first().filter(|hole| (write.start - write.start % unit..write.end).contains(&hole.start));
        let preceding = entered.map_or(0, |hole| hole.start.saturating_sub(before.last().map_or(0, |last| last.end)));
        let end = (write.end.div_ceil(unit) + preceding / unit / LOOKAHEAD_DIVISOR).saturating_mul(unit);
        let next_missing = self.split(end).1.first().map(|hole| hole.start.max(end));
        next_missing.filter(|&missing| missing < data_end).unwrap_or(u64::MAX)
    }

    /// Prepares for writes within `window`, in a file that has no data from `data_end` on. Holes are multiples of `unit`.
    pub(crate) fn open_window(&mut self, data_end: u64, window: &Range<u64>, unit: u64, may_pack: bool) {
        let up = |offset: u64| offset.div_ceil(unit).saturating_mul(unit);
        let (tail, start, end) = (up(data_end), window.start - window.start % unit, up(window.end));
        let below = self.0.iter().map(|hole| hole.start..hole.end.min(tail));
        let parts = below.flat_map(|hole| [hole.start..hole.end.min(start), hole.start.max(end)..hole.end]);
        let mut holes: Vec<Range<u64>> = Vec::with_capacity(self.count() + 2);
        for hole in parts.chain(std::iter::once(tail..start)).filter(|hole| !hole.is_empty()) {
            match holes.last_mut() {
                Some(last) if last.end == hole.start => last.end = hole.end,
                _ => holes.push(hole),
            }
        }
        *self = if may_pack { Self::coarsened(holes, unit) } else { Self::of(&holes).largest() };
    }

    /// Doubles the unit until the holes fit an inode. A unit with any data counts as data.
    fn coarsened(mut holes: Vec<Range<u64>>, mut unit: u64) -> Self {
        while holes.len() > PLAIN_HOLES_MAX && !packing::fits(&holes) {
            unit = (unit + 1).next_power_of_two();
            let down = |offset: u64| offset & !(unit - 1);
            holes.retain_mut(|hole| {
                *hole = down(hole.start.saturating_add(unit - 1))..down(hole.end);
                hole.start < hole.end
            });
        }
        Self::of(&holes)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use types::{Seed, SeededRandom};

    use super::*;
    use crate::{OBJECT_BYTES, format};

    #[test]
    fn scattered_objects_count_as_a_bounded_multiple_of_their_size() {
        tests_kit::for_each_seed(1..2, check_scattered_objects);
    }

    fn check_scattered_objects(seed: Seed) {
        let mut random = SeededRandom::new(seed);
        let cases = [(1, 8000, 1), (1, 40_000, 4), (4, 8000, 1), (4, 40_000, 16), (16, 8000, 1), (16, 40_000, 64)];
        for (tebibytes, writes, factor) in cases {
            let size: u64 = tebibytes << 40;
            let starts = BTreeSet::from_iter((0..writes).map(|_| random.draw() % size / OBJECT_BYTES * OBJECT_BYTES));
            let objects = Vec::from_iter(starts.into_iter().map(|start| start..start + OBJECT_BYTES));
            let mut holes = Holes::of(&Holes::of(&objects[20..]).outside(0..size));
            objects[..20].iter().for_each(|object| holes.open_window(size, object, OBJECT_BYTES, true));
            assert!(!objects.iter().any(|object| holes.overlap(object)));
            let counted = holes.data_bytes(size) / OBJECT_BYTES;
            assert!(counted <= factor * objects.len() as u64, "{writes} writes in {tebibytes} TiB: {counted}");

            let stored = format::encode(&holes);
            assert!(stored.len() < 32 << 10);
            assert_eq!(format::decode(&stored), Ok(holes.clone()));

            // An earlier release takes the carriers for holes.
            let mut earlier = Holes::of(&format::decode::<Runs>(&stored).unwrap().0);
            assert_eq!(earlier.outside(0..size), Holes::of(&largest(&holes.0, VISIBLE_HOLES)).outside(0..size));
            earlier.open_window(size, &objects[0], OBJECT_BYTES, false);
            assert_eq!(earlier.count(), VISIBLE_HOLES);
        }
    }

    #[test]
    fn every_window_is_outside_the_holes_and_the_largest_holes_stay_without_packing() {
        let mut holes = Holes::default();
        holes.open_window(5, &(100_003..100_004), 10, false);
        holes.open_window(100_004, &(45..55), 10, false);
        assert_eq!(holes.outside(3..100_004), [3..10, 40..60, 100_000..100_004]);
        assert!(holes.overlap(&(59..61)) && !holes.overlap(&(40..60)));
        for start in (100..42_000).step_by(20) {
            holes.open_window(100_004, &(start..start + 1), 10, false);
            assert!(!holes.overlap(&(start..start + 1)) && holes.count() <= PLAIN_HOLES_MAX);
        }
        assert!(holes.overlap(&(50_000..50_001)) && holes.count() == PLAIN_HOLES_MAX);
        holes.open_window(0, &(0..1), 10, false);
        assert_eq!(holes, Holes::default());
    }
}
