//! The references to blocks beyond the first.
//!
//! Each bit of the counts has its own [`Bitmap`]. Memory is thus needed only where the counts of adjacent blocks differ.
//!
//! Invariant: each region has a plane, and its last plane is not empty.

use std::collections::{BTreeMap, BTreeSet};

use super::{allocator::Run, bitmap::Bitmap};

/// The groups of 64 blocks in a region: 1 GiB.
const REGION_GROUPS: u16 = 4096;
/// What a plane costs beyond its bitmap's pages, with its share of the tree.
const PLANE_BYTES: usize = 128;

#[derive(Debug, Clone, Default)]
pub(crate) struct SharedUnits {
    /// Plane `n` has bit `n` of the counts.
    regions: BTreeMap<u64, Vec<Bitmap>>,
    memory_bytes: usize,
}

/// A group's region, and its word in the planes.
fn position(group: u64) -> (u64, usize) {
    let word = usize::try_from(group % u64::from(REGION_GROUPS)).expect("a region is small");
    (group / u64::from(REGION_GROUPS), word)
}

fn memory_of(planes: &[Bitmap]) -> usize {
    planes.iter().map(|plane| PLANE_BYTES + plane.memory_bytes()).sum()
}

impl SharedUnits {
    pub fn memory_bytes(&self) -> usize {
        self.memory_bytes
    }

    /// References beyond the first.
    pub fn further(&self, unit: u64) -> u32 {
        let (region, word) = position(unit / 64);
        let Some(planes) = self.regions.get(&region) else { return 0 };
        planes.iter().rev().fold(0, |count, plane| count << 1 | u32::from(plane.word(word) >> (unit % 64) & 1 != 0))
    }

    /// The groups of 64 blocks that have shared ones, in ascending order.
    pub fn group_numbers(&self) -> Vec<u64> {
        let groups = self.regions.iter().flat_map(|(region, planes)| {
            let words = (0..REGION_GROUPS).filter(|word| planes.iter().any(|plane| plane.word((*word).into()) != 0));
            words.map(move |word| region * u64::from(REGION_GROUPS) + u64::from(word))
        });
        groups.collect()
    }

    /// The counts of a group, four bytes each.
    pub fn group(&self, group: u64) -> Vec<u8> {
        (group * 64..(group + 1) * 64).flat_map(|unit| self.further(unit).to_le_bytes()).collect()
    }

    /// Loads the result of [`Self::group`]. Returns `false` if its length is wrong.
    pub fn set_group(&mut self, group: u64, bytes: &[u8]) -> bool {
        if bytes.len() != 64 * 4 {
            return false;
        }
        let mut first = 0;
        for equal in bytes.as_chunks::<4>().0.chunk_by(|one, next| one == next) {
            self.set_masked(group, u64::MAX >> (64 - equal.len()) << first, u32::from_le_bytes(equal[0]));
            first += equal.len();
        }
        true
    }

    /// The blocks whose counts differ.
    pub fn differences(&self, other: &Self) -> Vec<u64> {
        let groups: BTreeSet<u64> = self.group_numbers().into_iter().chain(other.group_numbers()).collect();
        let units = groups.into_iter().flat_map(|group| group * 64..(group + 1) * 64);
        units.filter(|unit| self.further(*unit) != other.further(*unit)).collect()
    }

    /// Gives each block of a run this many references beyond the first.
    pub fn share(&mut self, run: Run, count: u32) {
        for group in run.first / 64..run.end().div_ceil(64) {
            let (first, last) = (run.first.max(group * 64), (run.end() - 1).min(group * 64 + 63));
            self.set_masked(group, (u64::MAX << (first % 64)) & (u64::MAX >> (63 - last % 64)), count);
        }
    }

    pub fn set_further(&mut self, unit: u64, count: u32) {
        self.set_masked(unit / 64, 1 << (unit % 64), count);
    }

    fn set_masked(&mut self, group: u64, mask: u64, count: u32) {
        let (region, word) = position(group);
        if count == 0 && !self.regions.contains_key(&region) {
            return;
        }
        let planes = self.regions.entry(region).or_default();
        self.memory_bytes -= memory_of(planes);
        while u64::from(count) >> planes.len() != 0 {
            let mut plane = Bitmap::default();
            plane.grow_to(REGION_GROUPS.into());
            planes.push(plane);
        }
        for (bit, plane) in planes.iter_mut().enumerate() {
            let others = plane.word(word) & !mask;
            plane.set_word(word, if count >> bit & 1 == 0 { others } else { others | mask });
        }
        while planes.pop_if(|plane| plane.is_zero()).is_some() {}
        self.memory_bytes += memory_of(planes);
        if planes.is_empty() {
            self.regions.remove(&region);
        }
    }
}

#[cfg(test)]
mod tests {
    use types::SeededRandom;

    use super::*;

    #[test]
    fn the_counts_are_those_of_a_map_and_take_no_memory_once_they_are_zero() {
        tests_kit::for_each_seed(1..2, |seed| {
            let mut random = SeededRandom::new(seed);
            let (mut shared, mut model) = (SharedUnits::default(), BTreeMap::new());
            let start = u64::from(REGION_GROUPS) * 64 - 300;
            for _ in 0..500 {
                let run = Run { first: start + random.below(400), count: 1 + random.below(200) };
                let count = u32::try_from(random.draw() >> 32 >> random.below(40)).unwrap();
                shared.share(run, count);
                model.extend((run.first..run.end()).map(|unit| (unit, count)));
                assert!(
                    (start..start + 700).all(|unit| shared.further(unit) == model.get(&unit).copied().unwrap_or(0))
                );
            }
            let mut loaded = SharedUnits::default();
            assert!(shared.group_numbers().into_iter().all(|group| loaded.set_group(group, &shared.group(group))));
            assert!(loaded.differences(&shared).is_empty() && !loaded.set_group(0, &[0; 255]));
            model.into_keys().for_each(|unit| shared.set_further(unit, 0));
            assert_eq!((shared.regions.len(), shared.memory_bytes()), (0, 0));
        });
    }
}
