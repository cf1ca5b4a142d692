//! The blocks that an opening finds in the journal. Many of them stay there, and are written back while the store serves.
//!
//! The tail then does not move, so a second crash replays the old and the new records as one journal.
//!
//! Invariant: until the next trim, no block is allocated that the old records have journaled or keep their changes in.
//! Their direct runs need no such protection, because the new superblocks record them as flushed.

use std::collections::HashMap;

use bytes::Bytes;
use types::Result;

use super::{
    checkpoint::{UNITS_MAX, WAITING_UNIT_BYTES},
    engine::Engine,
    replay::{EngineMemory, FoundGroup, Journal, Journaled},
    ring_reader::RingReader,
    staging::UNIT_LENGTH,
};
use crate::{device::AlignedBuffer, object_store::UNIT_BYTES};

/// The blocks that an opening writes back itself. A hard disk needs at most 2 s for them.
pub(super) const REPLAY_UNITS_MAX: usize = 512;
/// Blocks that are read from the ring before they are written back, so that a disk does not seek between the two.
const WRITE_BACK_UNITS: usize = 4096;

/// The location of a block, and its newest bytes in the ring.
type Block<'a> = (&'a u64, &'a Journaled);

/// What a failed read of a journaled block means.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Unreadable {
    Refused,
    GivenUp,
}

/// The blocks whose write-back an opening has left to the running store.
pub(super) struct Backlog {
    blocks: Vec<(u64, Bytes)>,
    /// The blocks that a further replay may read or write.
    referenced: Vec<u64>,
}

/// The blocks that the metadata still maps, oldest first.
pub(super) fn mapped_blocks(journaled: &HashMap<u64, Journaled>) -> Vec<Block<'_>> {
    let mut blocks: Vec<_> = journaled.iter().filter(|(_, unit)| unit.mapped).collect();
    blocks.sort_unstable_by_key(|(_, unit)| unit.position);
    blocks
}

impl Journal<'_> {
    /// The blocks must be in the order of the ring.
    fn reader_of(&self, blocks: &[Block<'_>]) -> RingReader<'_> {
        RingReader::new(self, blocks.last().map_or(0, |(_, unit)| unit.position + UNIT_BYTES))
    }

    fn is_written_back(&self, (place, unit): Block<'_>) -> bool {
        let mut bytes = AlignedBuffer::zeroed(UNIT_LENGTH);
        self.device.read(place * UNIT_BYTES, &mut bytes).is_ok() && crc32fast::hash(&bytes) == unit.crc
    }

    /// Whether each block can be read from the ring or from its own location.
    pub(super) fn are_readable(&self, journaled: &HashMap<u64, Journaled>) -> bool {
        let mut blocks = Vec::from_iter(journaled);
        blocks.sort_unstable_by_key(|(_, unit)| unit.position);
        let mut reader = self.reader_of(&blocks);
        blocks.into_iter().all(|block| reader.block(block.1.position).is_ok() || self.is_written_back(block))
    }

    /// Omits a damaged block. Unless it was written back earlier, reads then find its checksum wrong.
    fn load(&self, blocks: &[Block<'_>], unreadable: Unreadable) -> Result<Vec<(u64, Bytes)>> {
        let (mut reader, mut loaded) = (self.reader_of(blocks), Vec::new());
        for some in blocks.chunks(WRITE_BACK_UNITS) {
            let (mut buffer, mut places) = (AlignedBuffer::zeroed(some.len() * UNIT_LENGTH), Vec::new());
            for (place, unit) in some.iter().copied() {
                match reader.block(unit.position) {
                    Ok(bytes) if crc32fast::hash(bytes) == unit.crc => {
                        buffer[places.len() * UNIT_LENGTH..][..UNIT_LENGTH].copy_from_slice(bytes);
                        places.push(*place);
                    }
                    Err(_) if self.is_written_back((place, unit)) => {}
                    Err(error) if unreadable == Unreadable::Refused => return Err(error),
                    _ => tracing::warn!(device = self.device.name(), place, "a block in the journal is damaged"),
                }
            }
            let mut bytes = buffer.freeze();
            loaded.extend(places.into_iter().map(|place| (place, bytes.split_to(UNIT_LENGTH))));
        }
        Ok(loaded)
    }

    pub(super) fn write_back(&self, blocks: &[Block<'_>], unreadable: Unreadable) -> Result<()> {
        for some in blocks.chunks(WRITE_BACK_UNITS) {
            let loaded = self.load(some, unreadable)?;
            let mut writes: Vec<_> = loaded.iter().map(|(place, bytes)| (place * UNIT_BYTES, &bytes[..])).collect();
            writes.sort_unstable_by_key(|(offset, _)| *offset);
            writes.chunks(UNITS_MAX).try_for_each(|some| self.device.write_many(some))?;
        }
        Ok(())
    }

    /// Keeps the newest blocks that fit the memory, and writes back the others. Returns `None` if it has written all,
    /// because they are few or the ring has no room for new commits.
    pub(super) fn defer_write_back(
        &self,
        groups: &[FoundGroup],
        journaled: &HashMap<u64, Journaled>,
        memory: EngineMemory,
    ) -> Result<Option<Backlog>> {
        let blocks = mapped_blocks(journaled);
        let ring_used: u64 = groups.iter().map(|group| group.header.group_bytes() as u64).sum();
        if blocks.len() <= memory.replay_units_max || ring_used > self.layout.ring_bytes / 16 * 15 {
            return self.write_back(&blocks, Unreadable::Refused).map(|()| None);
        }
        let (written, kept) =
            blocks.split_at(blocks.len().saturating_sub(memory.write_back_bytes / WAITING_UNIT_BYTES));
        self.write_back(written, Unreadable::Refused)?;
        let outside = groups.iter().flat_map(|group| &group.records).flat_map(|record| record.outside_runs());
        let outside = outside.flat_map(|run| (run.place..).take(run.crcs.len()));
        let referenced = journaled.keys().copied().chain(outside).collect();
        Ok(Some(Backlog { blocks: self.load(kept, Unreadable::Refused)?, referenced }))
    }
}

impl Engine {
    /// Continues the write-back of a replayed journal. It must precede every allocation.
    pub(super) fn adopt(&self, Backlog { blocks, referenced }: Backlog) {
        let mut state = self.state();
        let (sequence, count) = (state.journal.applied_through(), blocks.len());
        state.write_back.adopt(sequence, blocks);
        state.space.withhold_until_trimmed(sequence, referenced);
        drop(state);
        tracing::info!(blocks = count, "the journal's blocks are written back after the start");
        self.begin_sweep(count);
    }
}
