//! Where the units of a segment are and what they must be, in little memory: these lists are most of what a store keeps of
//! its objects, and each write and read looks at one of them.

use super::few::Few;

/// Where one unit of data is and what it must be.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Unit {
    /// The unit on the device, or the pack; zero (where the superblock lies) is a hole.
    pub place: u64,
    /// CRC-32 of its bytes; zero in a pack, whose stored units have their own.
    pub crc: u32,
    /// Whether a part of it was overwritten while the rest could not be read.
    pub damaged: bool,
    /// Whether it is one of several in a pack.
    pub packed: bool,
}

impl Unit {
    /// No data.
    pub const HOLE: Self = Self { place: 0, crc: 0, damaged: false, packed: false };

    /// At a place of its own.
    pub fn plain(place: u64, crc: u32) -> Self {
        Self { place, crc, ..Self::HOLE }
    }

    pub fn is_hole(&self) -> bool {
        self.place == 0
    }
}

/// The first place that a unit cannot have: the bits from here on are flags. Devices end long before.
pub(crate) const PLACES_END: u64 = 1 << 62;
const PACKED: u64 = 1 << 62;
const DAMAGED: u64 = 1 << 63;

#[derive(Debug, Clone)]
enum Places {
    /// One after the other from here on, as an object has them that was written in one piece.
    Row(u64),
    /// Each with its flags.
    Each(Vec<u64>),
}

/// Units up to the last that is no hole.
#[derive(Debug, Clone)]
pub(crate) struct Units {
    crcs: Few<u32, 2>,
    places: Places,
}

impl Units {
    pub const EMPTY: Self = Self { crcs: Few::new(), places: Places::Row(0) };

    pub fn len(&self) -> usize {
        self.crcs.len()
    }

    pub fn get(&self, index: usize) -> Unit {
        let Some(crc) = self.crcs.get(index) else { return Unit::HOLE };
        match &self.places {
            Places::Row(first) => Unit::plain(first + index as u64, *crc),
            Places::Each(places) => {
                let (place, flags) = (places[index] % PLACES_END, places[index]);
                Unit { place, crc: *crc, damaged: flags & DAMAGED != 0, packed: flags & PACKED != 0 }
            }
        }
    }

    pub fn iter(&self) -> impl Iterator<Item = Unit> + '_ {
        (0..self.len()).map(|index| self.get(index))
    }

    /// Looks at each line of the processor's cache that they lie in.
    pub fn warm(&self) {
        const LINE_BYTES: usize = 64;
        let places = if let Places::Each(places) = &self.places { &places[..] } else { &[] };
        let crcs = self.crcs.iter().step_by(LINE_BYTES / size_of::<u32>()).map(|crc| u64::from(*crc));
        std::hint::black_box(crcs.chain(places.iter().step_by(LINE_BYTES / size_of::<u64>()).copied()).max());
    }

    /// The checksums of the units from this one on that follow each other on the device and have the same flags.
    pub fn crcs_in_row(&self, index: usize) -> &[u32] {
        let length = match &self.places {
            Places::Row(_) => self.len() - index,
            Places::Each(places) => {
                let follows = |(next, expected): (&u64, u64)| *next == expected;
                places[index..].iter().zip(places[index]..).take_while(|pair| follows(*pair)).count()
            }
        };
        &self.crcs[index..index + length]
    }

    /// Adds units with these checksums from this one and this place on, if all of them make a row then; else `false`.
    pub fn lengthen_row(&mut self, index: usize, place: u64, crcs: &[u32]) -> bool {
        let Places::Row(first) = &mut self.places else { return false };
        if index != self.crcs.len() || (index > 0 && place != *first + index as u64) {
            return false;
        }
        *first = place - index as u64;
        self.crcs.extend_from_slice_copy(crcs);
        true
    }

    /// Puts a unit in the place of another, which it returns.
    pub fn replace(&mut self, index: usize, to: Unit) -> Unit {
        let old = self.get(index);
        if !self.replace_in_row(index, to) {
            self.replace_alone(index, to);
        }
        old
    }

    /// `false` when the units make no row with this one.
    fn replace_in_row(&mut self, index: usize, to: Unit) -> bool {
        if to != Unit::plain(to.place, to.crc) || to.is_hole() {
            return false;
        }
        let stays = matches!(self.places, Places::Row(first) if to.place == first + index as u64);
        match self.crcs.get_mut(index) {
            Some(crc) if stays => *crc = to.crc,
            _ => return self.lengthen_row(index, to.place, &[to.crc]),
        }
        true
    }

    fn replace_alone(&mut self, index: usize, to: Unit) {
        let count = self.len();
        if let Places::Row(first) = self.places {
            self.places = Places::Each((first..).take(count).collect());
        }
        let Places::Each(places) = &mut self.places else { unreachable!("made just above") };
        if index >= count {
            places.resize(index + 1, 0);
            self.crcs.resize(index + 1, 0);
        }
        let flags = if to.damaged { DAMAGED } else { 0 } | if to.packed { PACKED } else { 0 };
        places[index] = to.place | flags;
        self.crcs[index] = to.crc;
        let kept = places.iter().rposition(|place| *place != 0).map_or(0, |last| last + 1);
        places.truncate(kept);
        self.crcs.truncate(kept);
        if kept == 0 {
            *self = Self::EMPTY;
        }
    }

    /// Bytes of memory beside its own, about.
    pub fn weight(&self) -> usize {
        let places = match &self.places {
            Places::Row(_) => 0,
            Places::Each(places) => size_of_val(&places[..]),
        };
        size_of_val(&self.crcs[..]) + places
    }
}

/// By what is in them, not by how it is kept.
impl PartialEq for Units {
    fn eq(&self, other: &Self) -> bool {
        self.iter().eq(other.iter())
    }
}

impl Eq for Units {}

#[cfg(test)]
#[expect(clippy::cast_possible_truncation, reason = "random draws are bounded far below every type's limit")]
mod tests {
    use types::SeededRandom;

    use super::*;

    #[test]
    fn they_are_what_a_plain_list_would_be() {
        tests_kit::for_each_seed(1..2, |seed| {
            let mut random = SeededRandom::new(seed);
            for _ in 0..300 {
                let (mut units, mut list) = (Units::EMPTY, Vec::new());
                for step in 0..100u64 {
                    let index = if random.chance(1, 2) { step } else { random.below(64) } as usize % 64;
                    let place = if random.chance(7, 8) { 100 + index as u64 } else { random.below(3) * 50 };
                    let flag = |random: &mut SeededRandom| place > 0 && random.chance(1, 40);
                    let (damaged, packed) = (flag(&mut random), flag(&mut random));
                    let crc = if place > 0 { random.below(9) as u32 } else { 0 };
                    let to = Unit { place, crc, damaged, packed };
                    if list.len() <= index {
                        list.resize(index + 1, Unit::HOLE);
                    }
                    assert_eq!(units.replace(index, to), std::mem::replace(&mut list[index], to));
                    while list.last().is_some_and(Unit::is_hole) {
                        list.pop();
                    }
                    assert!(units.iter().eq(list.iter().copied()), "{units:?} for {list:?}");
                    assert_eq!(units.get(64), Unit::HOLE);
                    let mut at = 0;
                    while at < units.len() {
                        let row = units.crcs_in_row(at);
                        let expected = (0..).map(|ahead| Unit { place: list[at].place + ahead, ..list[at] });
                        let is_next = |(unit, expected): (&Unit, Unit)| Unit { crc: expected.crc, ..*unit } == expected;
                        let length = list[at..].iter().zip(expected).take_while(|pair| is_next(*pair)).count();
                        assert_eq!(row.len(), length);
                        at += length;
                    }
                }
            }
        });
    }

    #[test]
    fn a_row_takes_a_third_of_the_memory() {
        let mut units = Units::EMPTY;
        for index in 0..64 {
            units.replace(index, Unit::plain(500 + index as u64, 7));
        }
        assert_eq!(units.weight(), 64 * 4);
        units.replace(3, Unit::plain(9, 7));
        assert_eq!(units.weight(), 64 * 12);
    }
}
