//! The open operations of a table: by sequence, and those of each lane in the order submitted.
//!
//! By hash and chained, not in trees: nearly every operation is alone in its lane, and comes and goes in a few steps
//! (docs/internals/tuning.md#cache-misses).
//!
//! Invariants
//! 1. An operation stands in its lane from `insert` until `leave_lane` or `remove`; a lane without any is not remembered.
//! 2. Neighbours name each other, and sequences grow along a lane.

use std::collections::hash_map::Entry;

use rustc_hash::FxHashMap;

use crate::operation::{Lane, Operation};

#[derive(Debug)]
struct Chained {
    operation: Operation,
    /// `None` when it has left its lane.
    neighbours: Option<Neighbours>,
}

#[derive(Debug, Clone, Copy)]
struct Neighbours {
    before: Option<u64>,
    behind: Option<u64>,
}

#[derive(Debug, Clone, Copy)]
struct Ends {
    first: u64,
    last: u64,
}

/// Sequences count from one.
#[derive(Debug)]
pub(crate) struct OpenOperations {
    operations: FxHashMap<u64, Chained>,
    lanes: FxHashMap<Lane, Ends>,
    in_lanes: usize,
    lowest: u64,
    next_sequence: u64,
}

impl OpenOperations {
    pub fn new() -> Self {
        let (operations, lanes) = (FxHashMap::default(), FxHashMap::default());
        Self { operations, lanes, in_lanes: 0, lowest: 1, next_sequence: 1 }
    }

    pub fn count(&self) -> usize {
        self.operations.len()
    }

    /// How many stand in a lane.
    pub fn count_in_lanes(&self) -> usize {
        self.in_lanes
    }

    /// What the next one gets.
    pub fn next_sequence(&self) -> u64 {
        self.next_sequence
    }

    /// Gives no operation a sequence below this one: requests to shards have them. Some operation must be open.
    pub fn skip_to(&mut self, sequence: u64) {
        self.next_sequence = self.next_sequence.max(sequence);
    }

    /// The lowest sequence that is open, or else the next.
    pub fn lowest(&self) -> u64 {
        self.lowest
    }

    pub fn get(&self, sequence: u64) -> Option<&Operation> {
        self.operations.get(&sequence).map(|chained| &chained.operation)
    }

    pub fn get_mut(&mut self, sequence: u64) -> Option<&mut Operation> {
        self.operations.get_mut(&sequence).map(|chained| &mut chained.operation)
    }

    /// All with their sequences, in no order.
    pub fn iter(&self) -> impl Iterator<Item = (u64, &Operation)> {
        self.operations.iter().map(|(sequence, chained)| (*sequence, &chained.operation))
    }

    /// The sequences of those that are wanted, ascending.
    pub fn sequences(&self, is_wanted: impl Fn(&Operation) -> bool) -> Vec<u64> {
        let wanted = self.iter().filter(|(_, operation)| is_wanted(operation));
        let mut sequences: Vec<u64> = wanted.map(|(sequence, _)| sequence).collect();
        sequences.sort_unstable();
        sequences
    }

    /// The first of a lane.
    pub fn first_of(&self, lane: Lane) -> Option<u64> {
        self.lanes.get(&lane).map(|ends| ends.first)
    }

    /// The next in the lane of this one.
    pub fn behind(&self, sequence: u64) -> Option<u64> {
        self.operations.get(&sequence)?.neighbours?.behind
    }

    /// All of a lane, in order.
    pub fn lane(&self, lane: Lane) -> impl Iterator<Item = (u64, &Operation)> {
        let sequences = std::iter::successors(self.first_of(lane), |sequence| self.behind(*sequence));
        sequences.map(|sequence| (sequence, &self.operations[&sequence].operation))
    }

    /// Gives it the next sequence, and the last place in its lane.
    pub fn insert(&mut self, operation: Operation) {
        let sequence = self.next_sequence;
        self.next_sequence += 1;
        let before = match self.lanes.entry(operation.lane) {
            Entry::Occupied(mut ends) => Some(std::mem::replace(&mut ends.get_mut().last, sequence)),
            Entry::Vacant(ends) => {
                ends.insert(Ends { first: sequence, last: sequence });
                None
            }
        };
        if let Some(before) = before {
            self.neighbours_of(before).behind = Some(sequence);
        }
        self.in_lanes += 1;
        self.operations.insert(sequence, Chained { operation, neighbours: Some(Neighbours { before, behind: None }) });
    }

    /// It stays open, but nothing waits for it any more.
    pub fn leave_lane(&mut self, sequence: u64) {
        let chained = self.operations.get_mut(&sequence).expect("only open operations leave their lanes");
        if let Some(neighbours) = chained.neighbours.take() {
            let lane = chained.operation.lane;
            self.close_gap(lane, neighbours);
        }
    }

    pub fn remove(&mut self, sequence: u64) -> Option<Operation> {
        let Chained { operation, neighbours } = self.operations.remove(&sequence)?;
        if let Some(neighbours) = neighbours {
            self.close_gap(operation.lane, neighbours);
        }
        if sequence == self.lowest {
            // Millions may have come and gone behind one that was slow.
            let next =
                (sequence + 1..self.next_sequence).take(self.count()).find(|next| self.operations.contains_key(next));
            self.lowest = next.or_else(|| self.operations.keys().copied().min()).unwrap_or(self.next_sequence);
        }
        Some(operation)
    }

    fn close_gap(&mut self, lane: Lane, Neighbours { before, behind }: Neighbours) {
        self.in_lanes -= 1;
        match (before, behind) {
            (None, None) => drop(self.lanes.remove(&lane)),
            (None, Some(first)) => self.ends_of(lane).first = first,
            (Some(last), None) => self.ends_of(lane).last = last,
            (Some(_), Some(_)) => {}
        }
        if let Some(before) = before {
            self.neighbours_of(before).behind = behind;
        }
        if let Some(behind) = behind {
            self.neighbours_of(behind).before = before;
        }
    }

    fn ends_of(&mut self, lane: Lane) -> &mut Ends {
        self.lanes.get_mut(&lane).expect("a lane is remembered while an operation stands in it")
    }

    fn neighbours_of(&mut self, sequence: u64) -> &mut Neighbours {
        let chained = self.operations.get_mut(&sequence);
        chained.and_then(|chained| chained.neighbours.as_mut()).expect("neighbours stand in their lane")
    }

    /// Panics when the lanes or the lowest sequence contradict the operations.
    pub fn assert_invariants(&self) {
        assert_eq!(self.lowest, self.operations.keys().copied().min().unwrap_or(self.next_sequence), "the lowest");
        assert!(self.operations.keys().all(|sequence| *sequence < self.next_sequence), "sequences are given once");
        let mut count = 0;
        for (lane, ends) in &self.lanes {
            let mut before = None;
            for (sequence, operation) in self.lane(*lane) {
                assert!(operation.lane == *lane && before < Some(sequence), "a lane has its own, as they came");
                assert_eq!(self.operations[&sequence].neighbours.map(|neighbours| neighbours.before), Some(before));
                assert!(!operation.is_abandoned(), "what is given up stands in no lane");
                before = Some(sequence);
                count += 1;
            }
            assert_eq!(before, Some(ends.last), "a lane knows its end");
        }
        let waited_for = self.iter().filter(|(_, operation)| !operation.is_abandoned()).count();
        assert_eq!((count, self.in_lanes), (waited_for, waited_for), "each operation stands in one lane");
    }
}
