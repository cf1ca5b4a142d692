//! Places for recovery and backfill: a bounded number of placement groups heal here at once, the most urgent first.
//!
//! Invariants
//! 1. As many groups that this OSD leads have a place as `places_max` says, and as many that it is a member of.
//! 2. Of two that wait on one side the more urgent goes first; of two equally urgent ones the one that asked first.

use std::collections::{BTreeMap, BTreeSet};

use osd_pg::RecoverySide;
use types::ShardedPgId;
use wire::Urgency;

const SIDES: [RecoverySide; 2] = [RecoverySide::Leading, RecoverySide::Receiving];

/// Who has a place and who waits for one, on both sides.
#[derive(Debug)]
pub(crate) struct Reservations {
    places_max: usize,
    leading: Side,
    receiving: Side,
}

#[derive(Debug, Default)]
struct Side {
    held: BTreeSet<ShardedPgId>,
    /// How urgent it is, and the count of those who asked before.
    waiting: BTreeMap<ShardedPgId, (Urgency, u64)>,
    asked: u64,
}

impl Reservations {
    /// Nobody holds a place.
    pub fn new(places_max: usize) -> Self {
        assert!(places_max > 0, "without a place nothing ever heals");
        Self { places_max, leading: Side::default(), receiving: Side::default() }
    }

    fn side(&mut self, side: RecoverySide) -> &mut Side {
        match side {
            RecoverySide::Leading => &mut self.leading,
            RecoverySide::Receiving => &mut self.receiving,
        }
    }

    /// From now on so many places on each side. Nobody loses one that he holds.
    pub fn set_places(&mut self, places_max: usize) {
        self.places_max = places_max.max(1);
    }

    /// Asks for a place, or says how urgent it is by now. A holder that asks is told again by `grant`.
    pub fn request(&mut self, side: RecoverySide, pg: ShardedPgId, urgency: Urgency) {
        let side = self.side(side);
        side.asked += 1;
        side.waiting.entry(pg).or_insert((urgency, side.asked)).0 = urgency;
    }

    /// Gives a place back, or stops waiting.
    pub fn release(&mut self, side: RecoverySide, pg: ShardedPgId) {
        let side = self.side(side);
        side.held.remove(&pg);
        side.waiting.remove(&pg);
    }

    /// The group is gone.
    pub fn forget(&mut self, pg: ShardedPgId) {
        SIDES.into_iter().for_each(|side| self.release(side, pg));
    }

    /// The next one that has a place now.
    pub fn grant(&mut self) -> Option<(RecoverySide, ShardedPgId)> {
        let places_max = self.places_max;
        SIDES.into_iter().find_map(|side| Some((side, self.side(side).grant(places_max)?)))
    }
}

impl Side {
    fn grant(&mut self, places_max: usize) -> Option<ShardedPgId> {
        if self.waiting.is_empty() {
            return None;
        }
        // This is asked after every event of the OSD, while most groups may wait: they are looked at only for a free place.
        let told_again = self.held.iter().find(|pg| self.waiting.contains_key(pg)).copied();
        let next = || {
            if self.held.len() >= places_max {
                return None;
            }
            let most_urgent = self.waiting.iter().max_by_key(|(_, (urgency, asked))| (*urgency, u64::MAX - asked));
            most_urgent.map(|(pg, _)| *pg)
        };
        let pg = told_again.or_else(next)?;
        self.waiting.remove(&pg);
        self.held.insert(pg);
        Some(pg)
    }
}

#[cfg(test)]
mod tests {
    use RecoverySide::{Leading, Receiving};
    use types::PoolId;

    use super::*;

    fn pg(seed: u32) -> ShardedPgId {
        ShardedPgId::from(types::PgId { pool: PoolId(1), seed })
    }

    #[test]
    fn places_are_bounded_and_given_in_order() {
        let mut reservations = Reservations::new(2);
        for seed in 0..4 {
            reservations.request(Leading, pg(seed), Urgency(3));
        }
        assert_eq!(reservations.grant(), Some((Leading, pg(0))));
        assert_eq!(reservations.grant(), Some((Leading, pg(1))));
        assert_eq!(reservations.grant(), None);
        reservations.release(Leading, pg(2));
        reservations.release(Leading, pg(0));
        assert_eq!(reservations.grant(), Some((Leading, pg(3))));
        assert_eq!(reservations.grant(), None);
    }

    #[test]
    fn the_most_urgent_goes_first_also_when_it_became_so_while_it_waited() {
        let mut reservations = Reservations::new(1);
        for (seed, urgency) in [(0, 1), (1, 5), (2, 5), (3, 0)] {
            reservations.request(Leading, pg(seed), Urgency(urgency));
        }
        reservations.request(Leading, pg(3), Urgency(9));
        for seed in [3, 1, 2, 0] {
            assert_eq!(reservations.grant(), Some((Leading, pg(seed))));
            assert_eq!(reservations.grant(), None);
            reservations.release(Leading, pg(seed));
        }
    }

    #[test]
    fn who_leads_takes_no_place_from_who_receives() {
        let mut reservations = Reservations::new(1);
        reservations.request(Leading, pg(0), Urgency(0));
        reservations.request(Receiving, pg(1), Urgency(0));
        assert_eq!(reservations.grant(), Some((Leading, pg(0))));
        assert_eq!(reservations.grant(), Some((Receiving, pg(1))));
        reservations.forget(pg(1));
        reservations.request(Receiving, pg(2), Urgency(0));
        assert_eq!(reservations.grant(), Some((Receiving, pg(2))));
    }

    #[test]
    fn a_holder_that_asks_again_is_told_again() {
        let mut reservations = Reservations::new(1);
        reservations.request(Leading, pg(0), Urgency(0));
        assert_eq!(reservations.grant(), Some((Leading, pg(0))));
        reservations.request(Leading, pg(1), Urgency(0));
        reservations.request(Leading, pg(0), Urgency(0));
        assert_eq!(reservations.grant(), Some((Leading, pg(0))));
        assert_eq!(reservations.grant(), None);
    }
}
