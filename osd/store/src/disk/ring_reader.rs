//! Reads the journal's ring forward in large requests, and around its bad sectors.

use std::ops::Range;

use types::{Error, Result};

use super::{
    lost_journal::REMEDY,
    replay::Journal,
    staging::{UNIT_LENGTH, length_of},
};
use crate::device::AlignedBuffer;

/// The bytes of one request. No ring is smaller.
const WINDOW_BYTES: usize = 1 << 20;

pub(super) struct RingReader<'a> {
    journal: &'a Journal<'a>,
    /// No request extends beyond this position.
    end: u64,
    /// The positions of the last large request.
    window: Range<u64>,
    buffer: AlignedBuffer,
    /// If that request has failed, its blocks are read one by one.
    is_filled: bool,
}

impl<'a> RingReader<'a> {
    pub fn new(journal: &'a Journal<'a>, end: u64) -> Self {
        Self { journal, end, window: 0..0, buffer: AlignedBuffer::zeroed(WINDOW_BYTES), is_filled: false }
    }

    /// The block at a position before the end. A failed read is an error of the kind `Damaged`.
    pub fn block(&mut self, position: u64) -> Result<&[u8]> {
        if !self.window.contains(&position) {
            self.window = position..self.end.min(position + WINDOW_BYTES as u64);
            let length = length_of(self.window.end - position);
            self.is_filled = self.journal.read(position, &mut self.buffer[..length]).is_ok();
        }
        let block = &mut self.buffer[length_of(position - self.window.start)..][..UNIT_LENGTH];
        if !self.is_filled {
            self.journal.read(position, block).map_err(unreadable)?;
        }
        Ok(block)
    }
}

/// The error for a block that a replay needs. The failure may be temporary, so only the operator gives the block up.
pub(super) fn unreadable(error: Error) -> Error {
    let Error { message, .. } = error;
    Error::damaged(format!(
        "the journal is unreadable: {message}. Check the disk and its cable; if the error remains, {REMEDY}"
    ))
}
