//! A set of byte ranges.

use std::{collections::BTreeMap, ops::Range};

/// Disjoint ranges, each stored as start and end.
#[derive(Debug, Clone, Default)]
pub struct Ranges(BTreeMap<u64, u64>);

impl Ranges {
    /// Adds a range.
    pub fn insert(&mut self, range: Range<u64>) {
        if !range.is_empty() {
            self.remove(&range);
            self.0.insert(range.start, range.end);
        }
    }

    /// Takes a range out.
    pub fn remove(&mut self, range: &Range<u64>) {
        let before_end = self.0.range(..range.end).rev().map(|(&start, &end)| (start, end));
        let overlapping: Vec<_> = before_end.take_while(|&(_, end)| end > range.start).collect();
        for (start, end) in overlapping {
            self.0.remove(&start);
            self.0.extend([(start, range.start), (range.end, end)].into_iter().filter(|(start, end)| start < end));
        }
    }

    /// In ascending order. Adjacent ranges are not joined.
    pub fn iter(&self) -> impl Iterator<Item = Range<u64>> {
        self.0.iter().map(|(&start, &end)| start..end)
    }

    /// The difference of two sets.
    #[must_use]
    pub fn without(mut self, other: &Self) -> Self {
        other.iter().for_each(|range| self.remove(&range));
        self
    }
}

impl Extend<Range<u64>> for Ranges {
    fn extend<I: IntoIterator<Item = Range<u64>>>(&mut self, ranges: I) {
        ranges.into_iter().for_each(|range| self.insert(range));
    }
}

impl FromIterator<Range<u64>> for Ranges {
    fn from_iter<I: IntoIterator<Item = Range<u64>>>(ranges: I) -> Self {
        let mut set = Self::default();
        set.extend(ranges);
        set
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn removal_cuts_and_splits() {
        let mut ranges = Ranges::default();
        for range in [0..10, 20..30, 25..40, 50..60, 70..70] {
            ranges.insert(range);
        }
        ranges.remove(&(3..5));
        ranges.remove(&(8..55));
        assert_eq!(ranges.iter().collect::<Vec<_>>(), [0..3, 5..8, 55..60]);
    }
}
