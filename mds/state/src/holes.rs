//! The record of which objects of a file exist, as the runs of missing objects (decision 0632).
//!
//! Invariant: no object in a hole exists. The MDS takes objects out of a hole before it grants a write to them.

use std::{ops::Range, sync::Arc};

use serde::{Deserialize, Serialize};

/// Holes that one file records, in at most 28 KiB. Beyond that the smallest count as data, each at most 1/2,048 of the
/// file. The inodes of one rename must fit a journal record.
const HOLES_MAX: usize = 2048;
/// A write into a hole also gets this fraction of the data that directly precedes it, so that a sequential writer needs
/// few grants. That bounds the objects that count as data and do not exist.
const LOOKAHEAD_DIVISOR: u64 = 4;

/// Sorted, disjoint ranges of whole objects in which a file has no data. A write there needs a new grant.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Runs", into = "Runs")]
pub struct Holes(Arc<[Range<u64>]>);

/// The encoded form. In memory the ranges are shared, because each read and write copies the inode.
#[derive(Serialize, Deserialize)]
struct Runs(Vec<Range<u64>>);

impl From<Runs> for Holes {
    fn from(Runs(runs): Runs) -> Self {
        if runs.is_empty() { Self::default() } else { Self(runs.into()) }
    }
}

impl From<Holes> for Runs {
    fn from(holes: Holes) -> Self {
        Self(holes.0.to_vec())
    }
}

impl Holes {
    /// The holes that end at or before an offset, and the others.
    fn split(&self, offset: u64) -> (&[Range<u64>], &[Range<u64>]) {
        self.0.split_at(self.0.partition_point(|hole| hole.end <= offset))
    }

    pub(crate) fn count(&self) -> usize {
        self.0.len()
    }

    /// Whether any byte of the range is in a hole.
    pub fn overlap(&self, range: &Range<u64>) -> bool {
        self.split(range.start).1.first().is_some_and(|hole| hole.start < range.end)
    }

    /// The parts of a range that are in no hole.
    pub fn outside(&self, range: Range<u64>) -> Vec<Range<u64>> {
        let (mut parts, mut from) = (Vec::new(), range.start);
        for hole in self.split(range.start).1.iter().take_while(|hole| hole.start < range.end) {
            parts.push(from..hole.start);
            from = from.max(hole.end);
        }
        parts.push(from..range.end);
        parts.retain(|part| !part.is_empty());
        parts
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
    pub(crate) fn open_window(&mut self, data_end: u64, window: &Range<u64>, unit: u64) {
        let up = |offset: u64| offset.div_ceil(unit).saturating_mul(unit);
        let (tail, start, end) = (up(data_end), window.start - window.start % unit, up(window.end));
        let below = self.0.iter().map(|hole| hole.start..hole.end.min(tail));
        let parts = below.flat_map(|hole| [hole.start..hole.end.min(start), hole.start.max(end)..hole.end]);
        let mut holes: Vec<_> = parts.chain(std::iter::once(tail..start)).filter(|hole| !hole.is_empty()).collect();
        if holes.len() > HOLES_MAX {
            holes.sort_by_key(|hole| std::cmp::Reverse(hole.end - hole.start));
            holes.truncate(HOLES_MAX);
            holes.sort_by_key(|hole| hole.start);
        }
        *self = Runs(holes).into();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_window_is_outside_the_holes_and_the_largest_holes_stay() {
        let mut holes = Holes::default();
        holes.open_window(5, &(100_003..100_004), 10);
        holes.open_window(100_004, &(45..55), 10);
        assert_eq!(holes.outside(3..100_004), [3..10, 40..60, 100_000..100_004]);
        assert!(holes.overlap(&(59..61)) && !holes.overlap(&(40..60)));
        for start in (100..42_000).step_by(20) {
            holes.open_window(100_004, &(start..start + 1), 10);
            assert!(!holes.overlap(&(start..start + 1)) && holes.count() <= HOLES_MAX);
        }
        assert!(holes.overlap(&(50_000..50_001)) && holes.count() == HOLES_MAX);
        holes.open_window(0, &(0..1), 10);
        assert_eq!(holes, Holes::default());
    }
}
