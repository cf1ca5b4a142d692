//! Units that ride in the journal: their newest bytes, until these are at their places.
//!
//! Invariants
//! 1. Every journaled unit whose bytes may not be at their place is here, with one version for each record that wrote
//!    it. A version goes when it or a newer one is written back, or when a newer one or the freeing of the unit is
//!    *carried out*: earlier, a crash could still need it (FOUNDATIONS 1 and 2).
//! 2. `ready` names the units of all records that are carried out, but for those written back since.
//!
//! By hash, not by place: each unit is looked up three times on its way, among tens of thousands, and the order is only
//! needed once, when all are written back together.

use std::collections::{HashMap, hash_map::Entry};

use bytes::Bytes;
use rustc_hash::FxBuildHasher;

/// What a record wrote to a unit.
#[derive(Debug, Clone)]
pub(crate) struct Version {
    pub sequence: u64,
    pub bytes: Bytes,
}

#[derive(Debug)]
struct Versions {
    newest: Version,
    /// Ascending; nearly always none.
    older: Vec<Version>,
}

/// All of them, by place.
#[derive(Debug, Default)]
pub(crate) struct Unwritten {
    units: HashMap<u64, Versions, FxBuildHasher>,
    version_count: usize,
    ready: Vec<u64>,
}

impl Unwritten {
    /// Versions that take memory.
    pub fn version_count(&self) -> usize {
        self.version_count
    }

    /// A record writes a unit. `true` when an older version of it is still here.
    pub fn add(&mut self, place: u64, version: Version) -> bool {
        self.version_count += 1;
        match self.units.entry(place) {
            Entry::Occupied(mut entry) => {
                let versions = entry.get_mut();
                versions.older.push(std::mem::replace(&mut versions.newest, version));
                true
            }
            Entry::Vacant(entry) => {
                entry.insert(Versions { newest: version, older: Vec::new() });
                false
            }
        }
    }

    /// The newest bytes of a unit.
    pub fn newest(&self, place: u64) -> Option<&Bytes> {
        self.units.get(&place).map(|versions| &versions.newest.bytes)
    }

    /// The newest version that this record or one before it wrote.
    pub fn newest_through(&self, place: u64, sequence: u64) -> Option<&Version> {
        let versions = self.units.get(&place)?;
        let mut newest_first = std::iter::once(&versions.newest).chain(versions.older.iter().rev());
        newest_first.find(|version| version.sequence <= sequence)
    }

    /// What a record wrote to a unit lies elsewhere from now on; its last bytes, if it wrote there twice.
    pub fn move_to(&mut self, place: u64, sequence: u64, bytes: Bytes) {
        if let Some(versions) = self.units.get_mut(&place) {
            let mut all = std::iter::once(&mut versions.newest).chain(versions.older.iter_mut().rev());
            if let Some(version) = all.find(|version| version.sequence == sequence) {
                version.bytes = bytes;
            }
        }
    }

    /// Forgets what this record and those before it wrote to a unit.
    pub fn forget_through(&mut self, place: u64, sequence: u64) {
        let Entry::Occupied(mut entry) = self.units.entry(place) else { return };
        let versions = entry.get_mut();
        let count = versions.older.len();
        versions.older.retain(|version| version.sequence > sequence);
        self.version_count -= count - versions.older.len();
        if versions.newest.sequence <= sequence {
            self.version_count -= 1;
            entry.remove();
        }
    }

    /// The records that wrote these units are carried out, and so are all before them.
    pub fn make_ready(&mut self, places: Vec<u64>) {
        self.ready.extend(places);
    }

    /// The units to write back now, as their records came; one that was written again is named again.
    pub fn take_ready(&mut self) -> Vec<u64> {
        std::mem::take(&mut self.ready)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn version(sequence: u64) -> Version {
        Version { sequence, bytes: Bytes::copy_from_slice(&sequence.to_le_bytes()) }
    }

    #[test]
    fn each_record_keeps_its_version_until_it_is_forgotten() {
        let mut unwritten = Unwritten::default();
        assert!(!unwritten.add(7, version(1)));
        assert!(unwritten.add(7, version(3)) && unwritten.add(7, version(5)));
        assert!(!unwritten.add(8, version(5)));
        assert_eq!(unwritten.version_count(), 4);
        let through =
            |unwritten: &Unwritten, sequence| unwritten.newest_through(7, sequence).map(|version| version.sequence);
        assert_eq!(
            [0, 2, 3, 4, 9].map(|sequence| through(&unwritten, sequence)),
            [None, Some(1), Some(3), Some(3), Some(5)]
        );
        unwritten.move_to(7, 3, Bytes::from_static(b"three"));
        assert_eq!(unwritten.newest_through(7, 4).expect("there").bytes, "three");
        unwritten.forget_through(7, 3);
        assert_eq!((through(&unwritten, 4), through(&unwritten, 5), unwritten.version_count()), (None, Some(5), 2));
        assert_eq!(unwritten.newest(7), Some(&version(5).bytes));
        unwritten.forget_through(7, 9);
        unwritten.forget_through(7, 9);
        assert_eq!((unwritten.newest(7), unwritten.version_count()), (None, 1));
    }
}
