//! Bytes of whole units on their way to the device, in as few pieces as they came in: cutting a payload of 4 MiB into its thousand
//! units, and letting go of each, costs more than all else that the store does for it.
//!
//! Does not know: whether units are counted within a segment, an object, or the device.

use std::ops::Range;

use bytes::Bytes;

use super::{few::Few, staging::UNIT_LENGTH};

/// Whole units that follow each other.
#[derive(Debug, Clone)]
pub(crate) struct Piece {
    /// The number of the first.
    pub first: u64,
    pub bytes: Bytes,
}

impl Piece {
    /// The number behind the last.
    pub fn end(&self) -> u64 {
        self.first + (self.bytes.len() / UNIT_LENGTH) as u64
    }

    /// Cuts off so many units from its beginning, or all if it has fewer.
    pub fn take(&mut self, count: u64) -> Self {
        let first = self.first;
        self.first = self.end().min(first + count);
        Self { first, bytes: self.bytes.split_to(length_of_units(self.first - first)) }
    }

    /// Gives its units away one by one.
    pub fn take_each(&mut self) -> impl Iterator<Item = Self> {
        (self.first..self.end()).map(|_| self.take(1))
    }
}

fn length_of_units(count: u64) -> usize {
    usize::try_from(count).expect("they lie in memory") * UNIT_LENGTH
}

/// Pieces in the order of their units; none is empty, and no unit is in two.
#[derive(Debug, Clone, Default)]
pub(crate) struct Pieces(Few<Piece>);

impl Pieces {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn iter(&self) -> impl Iterator<Item = &Piece> {
        self.0.iter()
    }

    pub fn drain(&mut self) -> impl Iterator<Item = Piece> {
        self.0.drain(..)
    }

    /// The index of the piece with this unit, or else of the next.
    fn position(&self, unit: u64) -> usize {
        self.0.partition_point(|piece| piece.end() <= unit)
    }

    fn piece_with(&self, unit: u64) -> Option<&Piece> {
        self.0.get(self.position(unit)).filter(|piece| piece.first <= unit)
    }

    pub fn contains(&self, unit: u64) -> bool {
        self.piece_with(unit).is_some()
    }

    /// The bytes of one unit.
    pub fn get(&self, unit: u64) -> Option<Bytes> {
        let piece = self.piece_with(unit)?;
        let from = length_of_units(unit - piece.first);
        Some(piece.bytes.slice(from..from + UNIT_LENGTH))
    }

    /// Adds a piece in the place of what its units had.
    pub fn put(&mut self, piece: Piece) {
        assert!(!piece.bytes.is_empty() && piece.bytes.len().is_multiple_of(UNIT_LENGTH), "a piece has whole units");
        self.remove(piece.first..piece.end());
        self.0.insert(self.position(piece.first), piece);
    }

    pub fn remove(&mut self, units: Range<u64>) {
        if self.0.last().is_some_and(|last| last.end() > units.start) {
            let within = self.cut(units.start)..self.cut(units.end);
            self.0.drain(within);
        }
    }

    /// Lets no piece go on from before this unit; the index of the first from there on.
    fn cut(&mut self, unit: u64) -> usize {
        let index = self.position(unit);
        let Some(piece) = self.0.get_mut(index).filter(|piece| piece.first < unit) else { return index };
        let before = piece.take(unit - piece.first);
        self.0.insert(index, before);
        index + 1
    }
}

impl FromIterator<Piece> for Pieces {
    fn from_iter<I: IntoIterator<Item = Piece>>(all: I) -> Self {
        let mut pieces = Self::default();
        all.into_iter().for_each(|piece| pieces.put(piece));
        pieces
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use types::{Seed, SeededRandom};

    use super::*;

    #[test]
    fn they_are_what_a_map_of_single_units_would_be() {
        tests_kit::for_each_seed(0..50, |Seed(seed)| {
            let mut random = SeededRandom::new(Seed(seed));
            let (mut pieces, mut model) = (Pieces::default(), BTreeMap::new());
            for step in 0..40 {
                let first = random.below(20);
                let units = first..first + 1 + random.below(9);
                model.retain(|unit, _| !units.contains(unit));
                if random.chance(1, 3) {
                    pieces.remove(units);
                } else {
                    let content = |unit: u64| Bytes::from([unit, step].map(u64::to_le_bytes).concat().repeat(256));
                    model.extend(units.clone().map(|unit| (unit, content(unit))));
                    pieces.put(Piece { first, bytes: units.flat_map(content).collect() });
                }
                for unit in 0..30 {
                    let expected = (model.get(&unit).cloned(), model.contains_key(&unit));
                    assert!((pieces.get(unit), pieces.contains(unit)) == expected, "seed {seed}, step {step}");
                }
                assert_eq!(pieces.is_empty(), model.is_empty());
            }
            let mut all: Vec<Piece> = pieces.drain().collect();
            assert!(all.iter_mut().flat_map(Piece::take_each).map(|unit| (unit.first, unit.bytes)).eq(model));
        });
    }
}
