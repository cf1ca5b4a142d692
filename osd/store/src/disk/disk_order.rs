//! Reads many small objects in one sweep of the disk.
//!
//! Sorting shortens the seeks, but each read would still wait half a rotation. So neighbouring reads are queued together,
//! and the disk picks the sector that comes first. The queue drains before it is refilled, because the disk would
//! otherwise keep postponing a client's distant read.

use types::{Result, StoreRead, StoreReadResult};

use super::engine::Engine;
use crate::object_store::UNIT_BYTES;

/// The queue depth of a SATA disk.
const QUEUED_MAX: usize = 32;
/// The limit for reads that lie far apart. Either queue takes a hard disk about 60 ms.
const QUEUED_DISTANT_MAX: usize = 8;
/// Within 64 GiB, a seek takes less than half a rotation.
const NEAR_UNITS: u64 = (64 << 30) / UNIT_BYTES;

/// How many of the first of these sorted block numbers are queued together.
fn queue_depth(places: &[u64]) -> usize {
    let near = places.partition_point(|place| place - places[0] < NEAR_UNITS);
    near.clamp(QUEUED_DISTANT_MAX, QUEUED_MAX).min(places.len())
}

impl Engine {
    /// Returns the results in the order of `reads`.
    pub fn read_in_disk_order(&self, reads: &[StoreRead]) -> Vec<Result<StoreReadResult>> {
        let mut order: Vec<usize> = (0..reads.len()).collect();
        // The objects of a name stay together, oldest first, so that their shared blocks are read once.
        order.sort_by_key(|index| reads[*index].object());
        let same_name = |one: &usize, next: &usize| {
            reads[*one].object().zip(reads[*next].object()).is_some_and(|(one, next)| one.is_of_same_name(next))
        };
        let mut names: Vec<(u64, &[usize])> =
            order.chunk_by(same_name).map(|name| (self.first_place(&reads[name[0]]).unwrap_or(0), name)).collect();
        names.sort_by_key(|(place, _)| *place);
        let places: Vec<u64> = names.iter().map(|(place, _)| *place).collect();
        let (mut results, mut next) = (Vec::with_capacity(reads.len()), 0);
        while next < names.len() {
            let together = &names[next..next + queue_depth(&places[next..])];
            next += together.len();
            let mut queued = Vec::new();
            for (_, name) in together {
                for &index in *name {
                    queued.push((index, if name.len() == 1 { self.queue_read(&reads[index]) } else { None }));
                }
            }
            for (index, wait) in queued {
                // The plain read also tells a concurrent write from damage, and reports the damage.
                results.push((index, wait.and_then(|wait| wait()).map_or_else(|| self.read(&reads[index]), Ok)));
            }
        }
        results.sort_unstable_by_key(|(index, _)| *index);
        results.into_iter().map(|(_, result)| result).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fewer_reads_are_queued_the_further_they_lie_apart() {
        for (count, gap, depth) in
            [(256, 9, 32), (25, 9, 25), (256, NEAR_UNITS / 16, 16), (25, NEAR_UNITS, 8), (1, 0, 1)]
        {
            assert_eq!(queue_depth(&(1..=count).map(|number| number * gap).collect::<Vec<u64>>()), depth);
        }
    }
}
