//! Units that ride in the journal: their newest bytes, until these are at their places.
//!
//! Invariants
//! 1. Every journaled unit whose bytes may not be at their place is here, with one version for each time that a record wrote
//!    it. A version is forgotten when it is written back, or when a newer one or the freeing of the unit is
//!    *carried out*: earlier, a crash could still need it (docs/internals/invariants.md#journal-trim and
//!    #journal-replay).
//! 2. Of a unit's versions the older ones are forgotten first. `newest` names exactly the units that have one which is not.
//!
//! Versions lie in the order in which they came, which is the order in which they are committed, carried out and forgotten: only
//! readers need them by place (docs/internals/tuning.md#cache-misses).

use std::collections::{VecDeque, hash_map::Entry};

use bytes::Bytes;
use rustc_hash::FxHashMap;

/// Versions looked at under one hold of the state's lock: some ten microseconds.
const VERSIONS_AT_ONCE: usize = 256;

/// What a record wrote to a unit.
#[derive(Debug)]
struct Version {
    place: u64,
    sequence: u64,
    /// `None` once it is forgotten.
    bytes: Option<Bytes>,
    /// The number of the unit's version before.
    older: Option<u64>,
}

/// All of them, numbered as they came.
#[derive(Debug, Default)]
pub(crate) struct Unwritten {
    /// From the oldest that is not forgotten.
    versions: VecDeque<Version>,
    first_number: u64,
    /// Numbers by place.
    newest: FxHashMap<u64, u64>,
}

impl Unwritten {
    /// Versions that take memory. A forgotten one does as long as older ones keep the buffer of its group.
    pub fn version_count(&self) -> usize {
        self.versions.len()
    }

    /// The newest record writes a unit. Says the number of that version.
    pub fn add(&mut self, place: u64, sequence: u64, bytes: Bytes) -> u64 {
        let number = self.first_number + self.versions.len() as u64;
        let older = self.newest.insert(place, number);
        self.versions.push_back(Version { place, sequence, bytes: Some(bytes), older });
        number
    }

    fn index_of(&self, number: u64) -> Option<usize> {
        usize::try_from(number.checked_sub(self.first_number)?).ok()
    }

    /// A version that is not forgotten.
    fn kept(&mut self, number: u64) -> Option<&mut Version> {
        let index = self.index_of(number)?;
        self.versions.get_mut(index).filter(|version| version.bytes.is_some())
    }

    /// The newest bytes of a unit.
    pub fn newest(&self, place: u64) -> Option<&Bytes> {
        self.versions[self.index_of(*self.newest.get(&place)?)?].bytes.as_ref()
    }

    /// The bytes of a version lie elsewhere from now on.
    pub fn move_to(&mut self, number: u64, bytes: Bytes) {
        if let Some(version) = self.kept(number) {
            version.bytes = Some(bytes);
        }
    }

    /// Forgets the versions that this one replaces.
    pub fn forget_before(&mut self, number: u64) {
        let older = self.kept(number).and_then(|version| version.older);
        self.forget_from(older, u64::MAX);
    }

    /// Forgets what this record and those before it wrote to a unit.
    pub fn forget_through(&mut self, place: u64, sequence: u64) {
        let Some(newest) = self.newest.get(&place).copied() else { return };
        self.forget_from(Some(newest), sequence);
        if self.kept(newest).is_none() {
            self.newest.remove(&place);
        }
    }

    /// Forgets a version and those before it, as far as records up to `through` wrote them.
    fn forget_from(&mut self, mut next: Option<u64>, through: u64) {
        while let Some(version) = next.and_then(|number| self.kept(number)) {
            next = version.older;
            if version.sequence <= through {
                version.bytes = None;
            }
        }
        self.drop_forgotten();
    }

    fn drop_forgotten(&mut self) {
        while self.versions.pop_front_if(|version| version.bytes.is_none()).is_some() {
            self.first_number += 1;
        }
    }

    /// Adds places and bytes of some versions that the records up to `through` wrote, from this number on. Says with which to go on.
    pub fn gather(&self, from: u64, through: u64, units: &mut Vec<(u64, Bytes)>) -> Option<u64> {
        let from = from.max(self.first_number);
        let some = self.versions.range(self.index_of(from)?.min(self.versions.len())..).take(VERSIONS_AT_ONCE);
        let mut count = 0;
        for version in some.take_while(|version| version.sequence <= through) {
            units.extend(version.bytes.clone().map(|bytes| (version.place, bytes)));
            count += 1;
        }
        (count == VERSIONS_AT_ONCE).then_some(from + count as u64)
    }

    /// Forgets some of what the records up to `through` wrote. `false` when nothing of it is left.
    pub fn forget_some(&mut self, through: u64) -> bool {
        let is_due = |version: &mut Version| version.sequence <= through;
        for _ in 0..VERSIONS_AT_ONCE {
            let Some(version) = self.versions.pop_front_if(is_due) else { break };
            if let Entry::Occupied(newest) = self.newest.entry(version.place)
                && *newest.get() == self.first_number
            {
                newest.remove();
            }
            self.first_number += 1;
        }
        self.drop_forgotten();
        self.versions.front_mut().is_some_and(is_due)
    }
}

#[cfg(test)]
mod tests {
    use types::{Seed, SeededRandom};

    use super::*;

    fn bytes(number: u64) -> Bytes {
        Bytes::copy_from_slice(&number.to_le_bytes())
    }

    fn gathered(unwritten: &Unwritten, through: u64) -> Vec<(u64, Bytes)> {
        let mut units = Vec::new();
        std::iter::successors(Some(0), |from| unwritten.gather(*from, through, &mut units)).for_each(drop);
        units
    }

    /// What is not forgotten, in a plain list.
    struct Kept {
        number: u64,
        place: u64,
        sequence: u64,
        bytes: Bytes,
    }

    #[test]
    fn each_version_is_kept_until_it_is_forgotten() {
        tests_kit::for_each_seed(0..30, |Seed(seed)| {
            let places = [3, 40, 2000][usize::try_from(seed % 3).expect("an index")];
            let mut random = SeededRandom::new(Seed(seed));
            let (mut unwritten, mut model) = (Unwritten::default(), Vec::<Kept>::new());
            for step in 0..3000 {
                let (place, sequence) = (random.below(places), step / 2);
                let through = random.below(sequence + 1);
                let any = usize::try_from(random.below(model.len().max(1) as u64)).expect("an index");
                match (random.below(1000), model.get_mut(any)) {
                    (0, _) => {
                        while unwritten.forget_some(through) {}
                        model.retain(|kept| kept.sequence > through);
                    }
                    (1..100, _) => {
                        unwritten.forget_through(place, through);
                        model.retain(|kept| kept.place != place || kept.sequence > through);
                    }
                    (100..200, Some(&mut Kept { number, place, .. })) => {
                        unwritten.forget_before(number);
                        model.retain(|kept| kept.place != place || kept.number >= number);
                    }
                    (200..300, Some(kept)) => {
                        kept.bytes = bytes(step);
                        unwritten.move_to(kept.number, bytes(step));
                    }
                    _ => {
                        let number = unwritten.add(place, sequence, bytes(step));
                        model.push(Kept { number, place, sequence, bytes: bytes(step) });
                    }
                }
                let newest = model.iter().rfind(|kept| kept.place == place);
                assert_eq!(unwritten.newest(place), newest.map(|kept| &kept.bytes), "seed {seed}, step {step}");
                if step % 100 == 0 {
                    let due = model.iter().filter(|kept| kept.sequence <= through);
                    assert!(
                        gathered(&unwritten, through).into_iter().eq(due.map(|kept| (kept.place, kept.bytes.clone())))
                    );
                }
            }
            while unwritten.forget_some(u64::MAX) {}
            assert_eq!((unwritten.version_count(), unwritten.newest.len()), (0, 0), "seed {seed}");
        });
    }
}
