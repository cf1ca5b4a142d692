//! Changes of the number of references to runs of blocks. They add up in any order.
//!
//! ```text
//! ( gap:v blocks:v change:v )*    in ascending order; the first gap counts from block 0; the change is zigzag-encoded
//! ```

use types::Result;

use super::{
    allocator::Run,
    codec::{Decoder, encode_varint},
    object::Segment,
    units::PLACES_END,
};

/// Each block of the run gains this many references.
pub(crate) type RunChange = (Run, i64);

#[derive(Debug, Default)]
pub(crate) struct References {
    changes: Vec<RunChange>,
}

impl References {
    /// The number of runs that are held.
    pub fn len(&self) -> usize {
        self.changes.len()
    }

    pub fn add(&mut self, run: Run, change: i64) {
        match self.changes.last_mut() {
            Some((last, same)) if last.end() == run.first && *same == change => last.count += run.count,
            _ => self.changes.push((run, change)),
        }
    }

    pub fn add_segment(&mut self, segment: &Segment, change: i64) {
        segment.stored().for_each(|unit| self.add(Run { first: unit.place, count: 1 }, change));
    }

    pub fn add_encoded(&mut self, bytes: &[u8]) -> Result<()> {
        let (mut decoder, mut end) = (Decoder::new(bytes, "entry of the allocation log"), 0_u64);
        while !decoder.is_empty() {
            let first = end.saturating_add(decoder.take_varint()?);
            let (count, zigzag) = (decoder.take_varint()?, decoder.take_varint()?);
            end = first.saturating_add(count);
            if end > PLACES_END || zigzag >> 33 != 0 {
                return Err(decoder.refuse("a run of blocks has an invalid location or count"));
            }
            self.add(Run { first, count }, (zigzag >> 1).cast_signed() ^ -(zigzag & 1).cast_signed());
        }
        Ok(())
    }

    /// The net changes as the fewest disjoint runs, in ascending order.
    pub fn sum(self) -> Vec<RunChange> {
        let edges = self.changes.into_iter().flat_map(|(run, change)| [(run.first, change), (run.end(), -change)]);
        let mut edges: Vec<(u64, i64)> = edges.collect();
        edges.sort_by_key(|(block, _)| *block);
        let (mut sum, mut first, mut level) = (Self::default(), 0, 0);
        for (block, step) in edges {
            if block > first && level != 0 {
                sum.add(Run { first, count: block - first }, level);
            }
            (first, level) = (block, level + step);
        }
        sum.changes
    }
}

/// The runs must be disjoint and in ascending order.
pub(crate) fn encode_runs(runs: &[RunChange]) -> Vec<u8> {
    let (mut out, mut end) = (Vec::new(), 0);
    for (run, change) in runs {
        let zigzag = ((change << 1) ^ (change >> 63)).cast_unsigned();
        [run.first - end, run.count, zigzag].into_iter().for_each(|number| encode_varint(&mut out, number));
        end = run.end();
    }
    out
}

/// Adds runs to a checksum that is the same however the changes are divided and ordered.
pub(crate) fn add_to_checksum(checksum: u64, runs: &[RunChange]) -> u64 {
    runs.iter().fold(checksum, |checksum, (run, change)| {
        let weight = run.end().wrapping_pow(3).wrapping_sub(run.first.wrapping_pow(3));
        checksum.wrapping_add(weight.wrapping_mul(change.cast_unsigned()))
    })
}
