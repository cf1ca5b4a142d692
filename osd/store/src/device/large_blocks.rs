//! A device whose blocks are larger than a unit, shown as one that takes units (decision 0142).
//!
//! Invariants
//! 1. The device under it gets whole blocks only. What a write leaves out of a block is read first and written as it was, so a torn
//!    block has the same bytes there whichever of its sectors are new.
//! 2. Nobody else writes between that read and that write.
//! 3. A block that stays unreadable is completed with zeros, which fail their checksums. Only a whole write heals it.

use std::sync::{Mutex, PoisonError};

use types::{DeviceCounts, Result};

use super::{AlignedBuffer, BlockDevice, DEVICE_ALIGNMENT, position};

/// Bytes of one write to the device at most: a commit waits for no more than that of a write-back.
const ROW_BYTES_MAX: usize = 1 << 20;

/// Failed reads of a block before a write gives up its other units.
const READ_ATTEMPTS: usize = 3;

/// A unit with its offset on the device.
type Piece<'a> = (u64, &'a [u8]);

pub(super) struct LargeBlocks<D> {
    device: D,
    block_bytes: usize,
    writing: Mutex<()>,
}

impl<D: BlockDevice> LargeBlocks<D> {
    pub fn new(device: D, block_bytes: usize) -> Self {
        Self { device, block_bytes, writing: Mutex::new(()) }
    }

    fn down(&self, offset: u64) -> u64 {
        offset - offset % self.block_bytes as u64
    }

    fn up(&self, offset: u64) -> u64 {
        offset.next_multiple_of(self.block_bytes as u64)
    }

    /// Fails if another block is unreadable too, because the whole device may then be unavailable for a moment.
    fn read_or_give_up(&self, offset: u64, block: &mut [u8]) -> Result<()> {
        let other = if offset == 0 { self.block_bytes as u64 } else { 0 };
        for _ in 0..READ_ATTEMPTS {
            let Err(error) = self.device.read(offset, block) else { return Ok(()) };
            self.device.read(other, block).map_err(|_| error)?;
        }
        tracing::warn!(device = self.name(), offset, "overwriting an unreadable block");
        block.fill(0);
        Ok(())
    }

    /// Writes blocks that follow each other, each given by its new units.
    fn write_row(&self, row: &[&[Piece<'_>]]) -> Result<()> {
        let begin = self.down(row[0][0].0);
        let mut buffer = AlignedBuffer::recycled(row.len() * self.block_bytes);
        let _writing = self.writing.lock().unwrap_or_else(PoisonError::into_inner);
        for (pieces, block) in row.iter().zip(buffer.chunks_exact_mut(self.block_bytes)) {
            let block_offset = self.down(pieces[0].0);
            if pieces.len() * DEVICE_ALIGNMENT < self.block_bytes {
                self.read_or_give_up(block_offset, block)?;
            }
            for (offset, unit) in *pieces {
                block[position(offset - block_offset)..][..DEVICE_ALIGNMENT].copy_from_slice(unit);
            }
        }
        self.device.write(begin, &buffer)
    }
}

impl<D: BlockDevice> BlockDevice for LargeBlocks<D> {
    fn name(&self) -> String {
        self.device.name()
    }

    fn size_bytes(&self) -> u64 {
        self.down(self.device.size_bytes())
    }

    fn read(&self, offset: u64, buffer: &mut [u8]) -> Result<()> {
        let (begin, end) = (self.down(offset), self.up(offset + buffer.len() as u64));
        if position(end - begin) == buffer.len() {
            return self.device.read(offset, buffer);
        }
        let mut blocks = AlignedBuffer::recycled(position(end - begin));
        self.device.read(begin, &mut blocks)?;
        buffer.copy_from_slice(&blocks[position(offset - begin)..][..buffer.len()]);
        Ok(())
    }

    fn write(&self, offset: u64, buffer: &[u8]) -> Result<()> {
        self.write_many(&[(offset, buffer)])
    }

    fn write_many(&self, writes: &[(u64, &[u8])]) -> Result<()> {
        let mut pieces: Vec<Piece<'_>> = writes
            .iter()
            .flat_map(|(offset, buffer)| (*offset..).step_by(DEVICE_ALIGNMENT).zip(buffer.chunks(DEVICE_ALIGNMENT)))
            .collect();
        pieces.sort_unstable_by_key(|(offset, _)| *offset);
        let blocks: Vec<_> = pieces.chunk_by(|one, next| self.down(one.0) == self.down(next.0)).collect();
        let rows = blocks.chunk_by(|one, next| self.up(one[0].0 + 1) == self.down(next[0].0));
        rows.flat_map(|row| row.chunks(ROW_BYTES_MAX / self.block_bytes)).try_for_each(|row| self.write_row(row))
    }

    fn flush(&self) -> Result<()> {
        self.device.flush()
    }

    /// Only whole blocks: the others have units that somebody needs.
    fn discard(&self, offset: u64, length: u64) -> Result<()> {
        let (begin, end) = (self.up(offset), self.down(offset + length));
        if begin < end { self.device.discard(begin, end - begin) } else { Ok(()) }
    }

    fn reserve(&self, offset: u64, length: u64) -> Result<()> {
        self.device.reserve(self.down(offset), self.up(offset + length) - self.down(offset))
    }

    fn allow_further_files(&self) {
        self.device.allow_further_files();
    }

    fn available_bytes(&self) -> Result<u64> {
        self.device.available_bytes()
    }

    fn counts(&self) -> DeviceCounts {
        self.device.counts()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use types::{Seed, SeededRandom};

    use super::*;
    use crate::{
        device::MemoryDevice,
        tape::{CrashStyle, Tape, TapeEvent},
    };

    const UNITS: usize = 640;
    const UNIT: usize = DEVICE_ALIGNMENT;

    fn filled(units: usize, byte: u8) -> AlignedBuffer {
        let mut buffer = AlignedBuffer::zeroed(units * UNIT);
        buffer.fill(byte);
        buffer
    }

    /// First unit and number of units of a range within these.
    fn any_range(random: &mut SeededRandom, within: std::ops::Range<usize>) -> (usize, usize) {
        let first = within.start + position(random.below(within.len() as u64));
        let most = if random.chance(1, 4) { UNITS } else { 5 };
        (first, 1 + position(random.below(most.min(within.end - first) as u64)))
    }

    #[test]
    fn only_whole_blocks_are_written_and_no_crash_changes_a_neighbour() {
        tests_kit::for_each_seed(0..12, |Seed(seed)| {
            let block_bytes = [8 << 10, 16 << 10, 64 << 10][usize::try_from(seed % 3).expect("an index")];
            let mut random = SeededRandom::new(Seed(seed));
            let mut model = vec![0; UNITS * UNIT];
            let tape = Tape::new(model.clone(), Vec::new());
            let device = LargeBlocks::new(MemoryDevice::recorded(model.clone(), Arc::clone(&tape)), block_bytes);
            for byte in 1..=20 {
                let flushed = model.clone();
                let ranges = [any_range(&mut random, 300..UNITS), any_range(&mut random, 0..300)];
                let writes = ranges.map(|(first, count)| (first * UNIT, filled(count, byte)));
                writes.iter().for_each(|(at, data)| model[*at..][..data.len()].copy_from_slice(data));
                device.write_many(&writes.each_ref().map(|(at, data)| (*at as u64, &data[..]))).expect("write");

                let image = tape.crash_image(tape.length(), CrashStyle::Scramble, &mut random).0.content();
                let mut sectors = image.chunks(512).zip(flushed.chunks(512).zip(model.chunks(512)));
                assert!(sectors.all(|(found, (old, new))| found == old || found == new), "seed {seed}");
                device.flush().expect("flush");

                let (first, count) = any_range(&mut random, 0..UNITS);
                let mut found = filled(count, 0xff);
                device.read((first * UNIT) as u64, &mut found).expect("read");
                assert!(found[..] == model[first * UNIT..][..count * UNIT], "seed {seed}");
            }
            assert!(device.device.content() == model, "seed {seed}");
            let is_wrong = |event: &TapeEvent| {
                let TapeEvent::DeviceWrite { offset, data } = event else { return false };
                !(position(*offset) | data.len()).is_multiple_of(block_bytes) || data.len() > ROW_BYTES_MAX
            };
            assert_eq!(tape.positions(is_wrong), [0; 0], "seed {seed}");
        });
    }

    #[test]
    fn threads_that_write_neighbours_lose_nothing_of_each_other() {
        let device = LargeBlocks::new(MemoryDevice::new(16 * UNIT), 16 * UNIT);
        // Between the read of a block and its write.
        device.device.set_hook(std::thread::yield_now);
        std::thread::scope(|scope| {
            for offset in (0..4).map(|unit| (unit * UNIT) as u64) {
                let device = &device;
                scope.spawn(move || {
                    let mut found = filled(1, 0);
                    for byte in 1..=100 {
                        device.read(offset, &mut found).expect("read");
                        assert_eq!(found[0], byte - 1);
                        device.write(offset, &filled(1, byte)).expect("write");
                    }
                });
            }
        });
    }

    #[test]
    fn a_write_into_an_unreadable_block_heals_it_unless_the_device_fails() {
        let (device, offset) = (LargeBlocks::new(MemoryDevice::new(12 * UNIT), 4 * UNIT), 5 * UNIT as u64);
        device.device.make_unreadable(offset + UNIT as u64);
        device.write(offset, &filled(1, 7)).expect("write");
        let mut found = filled(2, 0xff);
        device.read(offset, &mut found).expect("read");
        assert_eq!((found[0], found[UNIT]), (7, 0));
        [0, offset].into_iter().for_each(|offset| device.device.make_unreadable(offset));
        assert!(device.write(offset, &filled(1, 8)).is_err());
    }

    #[test]
    fn a_discard_spares_blocks_that_it_covers_in_part() {
        let device = LargeBlocks::new(MemoryDevice::new(13 * UNIT), 4 * UNIT);
        assert_eq!(device.size_bytes(), 12 * UNIT as u64);
        device.discard(UNIT as u64, 2 * UNIT as u64).expect("discard");
        device.discard(UNIT as u64, 10 * UNIT as u64).expect("discard");
        let content = device.device.content();
        let discarded = content.chunks(UNIT).enumerate().filter(|(_, unit)| unit[0] != 0);
        assert!(discarded.map(|(index, _)| index).eq(4..8));
    }
}
