//! The large holes of a sparse file. They spare truncation and deletion one operation per missing object.

use std::ops::Range;

use serde::{Deserialize, Serialize};

/// Holes that one file records. The smallest are forgotten, which costs only time.
const HOLES_MAX: usize = 32;

/// Sorted, disjoint ranges of whole objects in which a file has no data. A write there needs a new grant.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Holes(Vec<Range<u64>>);

impl Holes {
    /// Whether any byte of the range is in a hole.
    pub fn overlap(&self, range: &Range<u64>) -> bool {
        self.0.iter().any(|hole| hole.start < range.end && range.start < hole.end)
    }

    /// The parts of a range that are in no hole.
    pub fn outside(&self, range: Range<u64>) -> Vec<Range<u64>> {
        let (mut parts, mut from) = (Vec::new(), range.start);
        for hole in &self.0 {
            parts.push(from..hole.start.min(range.end));
            from = from.max(hole.end);
        }
        parts.push(from..range.end);
        parts.retain(|part| !part.is_empty());
        parts
    }

    /// Prepares for writes within `window`, in a file that has no data from `data_end` on. Holes are multiples of `unit`.
    pub(crate) fn open_window(&mut self, data_end: u64, window: &Range<u64>, unit: u64) {
        let up = |offset: u64| offset.div_ceil(unit).saturating_mul(unit);
        let (tail, start, end) = (up(data_end), window.start - window.start % unit, up(window.end));
        let below = self.0.iter().map(|hole| hole.start..hole.end.min(tail));
        let parts = below.flat_map(|hole| [hole.start..hole.end.min(start), hole.start.max(end)..hole.end]);
        self.0 = parts.chain(std::iter::once(tail..start)).filter(|hole| !hole.is_empty()).collect();
        if self.0.len() > HOLES_MAX {
            self.0.sort_by_key(|hole| std::cmp::Reverse(hole.end - hole.start));
            self.0.truncate(HOLES_MAX);
            self.0.sort_by_key(|hole| hole.start);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_window_is_outside_the_holes_and_the_largest_holes_stay() {
        let mut holes = Holes::default();
        holes.open_window(5, &(10_003..10_004), 10);
        holes.open_window(10_004, &(45..55), 10);
        assert_eq!(holes.outside(3..10_004), [3..10, 40..60, 10_000..10_004]);
        assert!(holes.overlap(&(59..61)) && !holes.overlap(&(40..60)));
        for start in (100..2000).step_by(20) {
            holes.open_window(10_004, &(start..start + 1), 10);
            assert!(!holes.overlap(&(start..start + 1)) && holes.0.len() <= HOLES_MAX);
        }
        assert!(holes.overlap(&(5000..5001)));
        holes.open_window(0, &(0..1), 10);
        assert_eq!(holes, Holes::default());
    }
}
