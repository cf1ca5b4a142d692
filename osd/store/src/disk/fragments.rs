//! Reads the blocks of a fragmented range with few device reads, which run concurrently.
//!
//! An overwrite of shared data moves single blocks away, and leaves the others in order around them. One read covers
//! those others, and the blocks in its gaps are discarded. Moved blocks that are close on the device share a read too.

use std::{cell::RefCell, sync::mpsc};

use types::{Error, Result};

use super::staging::{UNIT_LENGTH, length_of};
use crate::{
    device::{AlignedBuffer, BlockDevice, ReadQueue},
    object_store::UNIT_BYTES,
};

/// Fewer runs are read one after the other, without a copy.
const RUNS_MIN: usize = 5;
/// The largest gap that one read spans, in blocks.
const GAP_MAX: u64 = 16;

thread_local! {
    /// The reading thread's own queue. The device's thread repeats reads too, so it must never be waited for.
    static QUEUE: RefCell<Option<ReadQueue>> = const { RefCell::new(None) };
}

/// Blocks that follow each other in the range and on the device.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Run {
    /// The number of the first block in the range.
    index: usize,
    place: u64,
    count: usize,
}

impl Run {
    fn end(self) -> usize {
        self.index + self.count
    }

    fn end_place(self) -> u64 {
        self.place + self.count as u64
    }
}

/// `places` has the device's block for each block of the range that is read from the device.
fn runs(places: impl Iterator<Item = Option<u64>>) -> Vec<Run> {
    let mut runs = Vec::<Run>::new();
    for (index, place) in places.enumerate().filter_map(|(index, place)| Some((index, place?))) {
        match runs.last_mut() {
            Some(last) if last.end() == index && last.end_place() == place => last.count += 1,
            _ => runs.push(Run { index, place, count: 1 }),
        }
    }
    runs
}

/// Groups the runs into device reads, in device order. No read is longer than twice the blocks that it needs.
fn plan(mut runs: Vec<Run>) -> Vec<Vec<Run>> {
    runs.sort_unstable_by_key(|run| run.place);
    let mut reads = Vec::<Vec<Run>>::new();
    let mut needed = 0;
    for run in runs {
        let joins = |read: &&mut Vec<Run>| {
            // Runs overlap if a range was cloned within its object.
            let gap = run.place.checked_sub(read[read.len() - 1].end_place());
            gap.is_some_and(|gap| gap <= GAP_MAX) && run.end_place() - read[0].place <= 2 * (needed + run.count) as u64
        };
        if let Some(read) = reads.last_mut().filter(joins) {
            read.push(run);
            needed += run.count;
        } else {
            reads.push(vec![run]);
            needed = run.count;
        }
    }
    reads
}

/// The device reads that a fragmented range with these places takes.
pub(super) fn count_reads(places: impl Iterator<Item = Option<u64>>) -> usize {
    plan(runs(places)).len()
}

/// Fills the blocks of `buffer` that have a place, without checking them. Returns `false` if the caller must read them
/// itself: the range is not fragmented, or a read has failed, possibly only in a gap.
pub(super) fn read_fragmented(
    device: &dyn BlockDevice,
    places: impl ExactSizeIterator<Item = Option<u64>>,
    buffer: &mut [u8],
) -> bool {
    let runs = if places.len() < RUNS_MIN { Vec::new() } else { runs(places) };
    runs.len() >= RUNS_MIN
        && QUEUE
            .with_borrow_mut(|queue| read_together(device, queue, &plan(runs), buffer))
            .inspect_err(|error| tracing::debug!(%error, "reading a fragmented range run by run"))
            .is_ok()
}

fn read_together(
    device: &dyn BlockDevice,
    queue: &mut Option<ReadQueue>,
    reads: &[Vec<Run>],
    buffer: &mut [u8],
) -> Result<()> {
    if queue.is_none() && device.reads_alone() {
        *queue = Some(ReadQueue::new().map_err(|error| Error::closed(format!("create an io_uring: {error}")))?);
    }
    let (sender, results) = mpsc::sync_channel(reads.len());
    for (number, read) in reads.iter().enumerate() {
        let length = length_of(read[read.len() - 1].end_place() - read[0].place) * UNIT_LENGTH;
        let sender = sender.clone();
        let done = Box::new(move |filled| sender.send((number, filled)).expect("the receiver outlives the reads"));
        queue.iter_mut().filter(|queue| !queue.has_room()).for_each(ReadQueue::finish);
        device.begin_read(read[0].place * UNIT_BYTES, AlignedBuffer::recycled(length), queue.as_mut(), done);
    }
    queue.iter_mut().for_each(ReadQueue::finish);
    drop(sender);
    for _ in reads {
        let (number, filled) = results.recv().map_err(|_| Error::closed("the device has dropped a read"))?;
        let filled = filled?;
        for run in &reads[number] {
            let source =
                &filled[length_of(run.place - reads[number][0].place) * UNIT_LENGTH..][..run.count * UNIT_LENGTH];
            buffer[run.index * UNIT_LENGTH..run.end() * UNIT_LENGTH].copy_from_slice(source);
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use types::{Seed, SeededRandom};

    use super::*;
    use crate::device::MemoryDevice;

    const BLOCKS: u64 = 512;

    fn device(random: &mut SeededRandom) -> MemoryDevice {
        let blocks = (0..BLOCKS).flat_map(|_| random.draw().to_le_bytes().repeat(UNIT_LENGTH / 8));
        MemoryDevice::with_content(blocks.collect())
    }

    #[test]
    fn each_block_comes_from_its_place_and_at_most_twice_as_many_are_read() {
        tests_kit::for_each_seed(5..6, |seed| {
            let mut random = SeededRandom::new(seed);
            let device = device(&mut random);
            let content = device.content();
            for _ in 0..200 {
                let starts = [0; 3].map(|_| random.below(BLOCKS - 64));
                let mut place = |index: u64| match random.below(8) {
                    0 => None,
                    1 => Some(random.below(BLOCKS)),
                    2 => Some(starts[1] + index),
                    3 => Some(starts[2] + index),
                    _ => Some(starts[0] + index),
                };
                let places: Vec<_> = (0..64).map(&mut place).collect();
                let mut buffer = vec![7; places.len() * UNIT_LENGTH];
                let before = device.counts().read_bytes;
                assert!(read_fragmented(&device, places.iter().copied(), &mut buffer));
                assert!(device.counts().read_bytes - before <= 2 * places.iter().flatten().count() as u64 * UNIT_BYTES);
                for (place, block) in places.iter().zip(buffer.chunks(UNIT_LENGTH)) {
                    let stored = place.and_then(|place| content.chunks(UNIT_LENGTH).nth(place.try_into().unwrap()));
                    assert!(block == stored.unwrap_or(&[7; UNIT_LENGTH]), "{places:?}");
                }
            }
        });
    }

    #[test]
    fn the_blocks_around_overwritten_ones_take_one_read() {
        for (distance, reads) in [(100, 1 + 60), (1, 1 + 1)] {
            let place = |index: u64| Some(if index % 17 == 9 { 50_000 - index / 17 * distance } else { 100 + index });
            let runs = runs((0..1024).map(place));
            assert_eq!(runs.len(), 121);
            assert_eq!(plan(runs).len(), reads);
        }
    }

    #[test]
    fn a_file_is_read_concurrently_and_a_failed_read_leaves_the_range_to_the_caller() {
        let content = device(&mut SeededRandom::new(Seed(6))).content();
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, &content).unwrap();
        let (device, _) = crate::device::open_device(file.path()).unwrap();
        let mut buffer = vec![0; content.len() / 4];
        let apart = (0..u32::try_from(BLOCKS).unwrap()).rev().step_by(4).map(|place| Some(place.into()));
        assert_eq!(count_reads(apart.clone()), 128);
        assert!(read_fragmented(&*device, apart, &mut buffer));
        assert!(buffer.chunks(UNIT_LENGTH).eq(content.chunks(UNIT_LENGTH).rev().step_by(4)));
        let beyond_the_end = [3, 1, 9, 7, BLOCKS].map(Some);
        assert!(!read_fragmented(&*device, beyond_the_end.into_iter(), &mut buffer));

        // The engine repeats a read that a write has overtaken in its completion, on the device's own thread.
        let (sender, outcome) = mpsc::sync_channel(1);
        let inner = std::sync::Arc::clone(&device);
        let repeat =
            move |_| sender.send(read_fragmented(&*inner, [3, 1, 9, 7, 5].map(Some).into_iter(), &mut buffer)).unwrap();
        device.begin_read(0, AlignedBuffer::recycled(UNIT_LENGTH), None, Box::new(repeat));
        assert!(outcome.recv().unwrap());
    }
}
