//! The device under a store: the few things that are asked of it, in one trait.
//!
//! Contract of every device: a write that has returned is seen by reads at once. It survives a loss of power only
//! after a `flush` that was called later has returned; until then it may be lost, may be there in part (each 512
//! bytes whole or not), and may be there without writes that came before it. Nothing else ever changes.

mod chain;
mod file;
mod large_blocks;
mod memory;
mod profile;
mod read_queue;
mod read_ring;
mod ring;
mod split;
mod tally;

pub use buffers::AlignedBuffer;
pub(crate) use buffers::{SlabPiece, Slabs};
pub use file::FileDevice;
pub use memory::MemoryDevice;
pub(crate) use profile::BLOCK_BYTES_MAX;
pub use profile::{DeviceProfile, WriteCache};
pub use read_queue::ReadQueue;
pub(crate) use split::SplitDevice;

use std::{path::Path, sync::Arc};

use types::{DeviceCounts, Error, Result};

/// Alignment of every offset, length and memory address given to a device. Those with larger blocks are made to take it.
pub const DEVICE_ALIGNMENT: usize = buffers::ALIGNMENT;

/// Called exactly once, with the filled buffer or why it could not be filled. Holds up other reads while it runs.
pub type ReadDone = Box<dyn FnOnce(Result<AlignedBuffer>) + Send>;

/// Opens and locks a device of the operating system, whatever the size of its blocks.
pub(crate) fn open_device(path: &Path) -> Result<(Arc<dyn BlockDevice>, DeviceProfile)> {
    let device = FileDevice::open(path)?;
    let profile = device.profile()?;
    let device = chain::Chain::open(device, path)?;
    if profile.block_bytes == DEVICE_ALIGNMENT {
        return Ok((Arc::new(device), profile));
    }
    Ok((Arc::new(large_blocks::LargeBlocks::new(device, profile.block_bytes)), profile))
}

fn read_at_once(device: &(impl BlockDevice + ?Sized), offset: u64, mut buffer: AlignedBuffer, done: ReadDone) {
    let read = device.read(offset, &mut buffer);
    done(read.map(|()| buffer));
}

/// A block device, a file that serves as one, or a twin in memory.
///
/// Offsets and lengths are multiples of [`DEVICE_ALIGNMENT`], and so are the addresses of buffers. Methods may be
/// called from many threads at once. Errors have kind `Closed` and name the device and what the system said.
pub trait BlockDevice: Send + Sync {
    /// What an operator calls it.
    fn name(&self) -> String;

    /// Its size, rounded down to whole units of the alignment.
    fn size_bytes(&self) -> u64;

    /// Fills the buffer from this offset.
    fn read(&self, offset: u64, buffer: &mut [u8]) -> Result<()>;

    /// Whether [`Self::begin_read`] holds nobody up.
    fn reads_alone(&self) -> bool {
        false
    }

    /// Begins to fill the buffer from this offset; `done` gets it back, from the caller's queue where that has room, else from a
    /// thread of the device. A device that does not read alone does it at once, on the caller's thread.
    fn begin_read(&self, offset: u64, buffer: AlignedBuffer, _queue: Option<&mut ReadQueue>, done: ReadDone) {
        read_at_once(self, offset, buffer, done);
    }

    /// Writes the buffer at this offset.
    fn write(&self, offset: u64, buffer: &[u8]) -> Result<()>;

    /// Carries out many writes; in any order and side by side, where the device can. The ranges do not overlap.
    fn write_many(&self, writes: &[(u64, &[u8])]) -> Result<()> {
        writes.iter().try_for_each(|(offset, buffer)| self.write(*offset, buffer))
    }

    /// Makes every write that returned before this call durable.
    fn flush(&self) -> Result<()>;

    /// Writes the buffer at this offset; when it returns, this write is durable. Others may not be.
    fn write_durably(&self, offset: u64, buffer: &[u8]) -> Result<()> {
        self.write(offset, buffer)?;
        self.flush()
    }

    /// Tells the device that the content of a range is not needed. What is read there afterwards is anything. An error
    /// means that it takes no such hints.
    fn discard(&self, offset: u64, length: u64) -> Result<()>;

    /// Allocates a range of a file, and extends the file if the range ends behind it. It changes no content, and is
    /// durable after the next flush. After an error, a part of the range may be allocated.
    fn reserve(&self, _offset: u64, _length: u64) -> Result<()> {
        Err(Error::invalid(format!("device {} cannot grow", self.name())))
    }

    /// Lets [`Self::reserve`] continue in further files beyond the largest file size. Release 5 cannot open such a device.
    fn allow_further_files(&self) {}

    /// The bytes that [`Self::reserve`] can still allocate.
    fn available_bytes(&self) -> Result<u64> {
        Ok(0)
    }

    /// What was done with it since it was opened.
    fn counts(&self) -> DeviceCounts;
}

/// An offset on a device, as a position in the memory that holds this part of it.
fn position(offset: u64) -> usize {
    usize::try_from(offset).expect("what lies in memory is smaller than memory")
}

fn sum_of_counts(one: DeviceCounts, other: DeviceCounts) -> DeviceCounts {
    DeviceCounts {
        reads: one.reads + other.reads,
        read_bytes: one.read_bytes + other.read_bytes,
        writes: one.writes + other.writes,
        written_bytes: one.written_bytes + other.written_bytes,
        flushes: one.flushes + other.flushes,
    }
}
