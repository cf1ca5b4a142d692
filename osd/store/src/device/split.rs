//! A device that keeps one range on a second device, at the same offsets.
//!
//! A flush covers both devices. A crash between the two flushes loses some unflushed writes and keeps others, which the
//! contract of a single device also allows.

use std::{ops::Range, sync::Arc};

use types::{DeviceCounts, Result};

use super::{AlignedBuffer, BlockDevice, ReadDone, ReadQueue};

/// No request may cross a boundary of `range`.
pub(crate) struct SplitDevice {
    pub main: Arc<dyn BlockDevice>,
    pub second: Arc<dyn BlockDevice>,
    /// The bytes that are on `second`.
    pub range: Range<u64>,
}

impl SplitDevice {
    fn is_on_second(&self, offset: u64, length: u64) -> bool {
        let crosses = |boundary: u64| offset < boundary && boundary < offset.saturating_add(length);
        assert!(!crosses(self.range.start) && !crosses(self.range.end), "a request is for one device");
        self.range.contains(&offset)
    }

    fn route(&self, offset: u64, length: u64) -> &dyn BlockDevice {
        if self.is_on_second(offset, length) { &*self.second } else { &*self.main }
    }
}

impl BlockDevice for SplitDevice {
    fn name(&self) -> String {
        self.main.name()
    }

    fn size_bytes(&self) -> u64 {
        self.main.size_bytes()
    }

    fn read(&self, offset: u64, buffer: &mut [u8]) -> Result<()> {
        self.route(offset, buffer.len() as u64).read(offset, buffer)
    }

    fn reads_alone(&self) -> bool {
        self.main.reads_alone()
    }

    fn begin_read(&self, offset: u64, buffer: AlignedBuffer, queue: Option<&mut ReadQueue>, done: ReadDone) {
        self.route(offset, buffer.len() as u64).begin_read(offset, buffer, queue, done);
    }

    fn write(&self, offset: u64, buffer: &[u8]) -> Result<()> {
        self.route(offset, buffer.len() as u64).write(offset, buffer)
    }

    fn write_many(&self, writes: &[(u64, &[u8])]) -> Result<()> {
        let (second, main): (Vec<_>, Vec<_>) =
            writes.iter().copied().partition(|(offset, buffer)| self.is_on_second(*offset, buffer.len() as u64));
        let batches = [(&self.main, main), (&self.second, second)];
        batches.iter().filter(|(_, batch)| !batch.is_empty()).try_for_each(|(device, batch)| device.write_many(batch))
    }

    fn flush(&self) -> Result<()> {
        self.main.flush()?;
        self.second.flush()
    }

    fn write_durably(&self, offset: u64, buffer: &[u8]) -> Result<()> {
        self.route(offset, buffer.len() as u64).write_durably(offset, buffer)
    }

    fn discard(&self, offset: u64, length: u64) -> Result<()> {
        self.route(offset, length).discard(offset, length)
    }

    fn reserve(&self, offset: u64, length: u64) -> Result<()> {
        self.route(offset, length).reserve(offset, length)
    }

    fn allow_further_files(&self) {
        self.main.allow_further_files();
    }

    fn available_bytes(&self) -> Result<u64> {
        self.main.available_bytes()
    }

    fn counts(&self) -> DeviceCounts {
        super::sum_of_counts(self.main.counts(), self.second.counts())
    }
}
