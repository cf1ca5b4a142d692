//! A large payload while it comes in: its units are checksummed as they arrive, since by the time the last one is there the first
//! has left the processor's cache.
//!
//! Owns: the payload's memory until it is whole. Does not know: what the checksum should be.

use buffers::{AlignedBuffer, UNIT_LENGTH};
use bytes::Bytes;

/// Bytes that one read may bring: they are still in the cache when they are checksummed.
const READ_BYTES_MAX: usize = 256 << 10;

/// A payload that is coming in, at an address that devices take, so that it goes there without a copy.
#[derive(Debug)]
pub(super) struct IncomingPayload {
    memory: AlignedBuffer,
    length: usize,
    filled: usize,
    /// Of the whole units that are there.
    unit_checksums: Vec<u32>,
}

impl IncomingPayload {
    /// Room for so many bytes.
    pub fn new(length: usize) -> Self {
        let unit_checksums = Vec::with_capacity(length / UNIT_LENGTH);
        Self { memory: AlignedBuffer::recycled(length), length, filled: 0, unit_checksums }
    }

    pub fn is_whole(&self) -> bool {
        self.filled == self.length
    }

    /// Where the next bytes go. Empty only when the payload is whole.
    pub fn target(&mut self) -> &mut [u8] {
        let end = self.length.min(self.filled + READ_BYTES_MAX);
        &mut self.memory[self.filled..end]
    }

    /// So many bytes have been put into the target.
    pub fn advance(&mut self, bytes: usize) {
        self.filled += bytes;
        let checksummed = self.unit_checksums.len() * UNIT_LENGTH;
        let units = self.memory[checksummed..self.filled].chunks_exact(UNIT_LENGTH);
        self.unit_checksums.extend(units.map(crc32fast::hash));
    }

    /// Takes the payload's next bytes from those that came with its header; the number of bytes taken.
    pub fn fill_from(&mut self, bytes: &[u8]) -> usize {
        let mut taken = 0;
        while !self.is_whole() && taken < bytes.len() {
            let target = self.target();
            let count = target.len().min(bytes.len() - taken);
            target[..count].copy_from_slice(&bytes[taken..taken + count]);
            self.advance(count);
            taken += count;
        }
        taken
    }

    /// The payload, whole, with its checksums: whoever sends or stores it need not go over it again.
    pub fn freeze(self) -> Bytes {
        self.memory.freeze_with(self.unit_checksums).slice(..self.length)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_payload_that_comes_in_parts_is_whole_and_checksummed() {
        let bytes: Vec<u8> = (0..1_000_003u32).map(|at| (at / 251).to_le_bytes()[0]).collect();
        let mut payload = IncomingPayload::new(bytes.len());
        let address = payload.target().as_ptr().addr();
        assert_eq!(payload.fill_from(&bytes[..300_001]), 300_001);
        while !payload.is_whole() {
            let from = payload.filled;
            let target = payload.target();
            let count = target.len().min(70_001);
            target[..count].copy_from_slice(&bytes[from..from + count]);
            payload.advance(count);
        }
        assert_eq!(payload.fill_from(b"the next frame"), 0);
        let payload = payload.freeze();
        assert!(address.is_multiple_of(buffers::ALIGNMENT) && payload.as_ptr().addr() == address, "it was not moved");
        assert!(payload == bytes);
        assert_eq!(buffers::checksum_of([&payload[..]]), crc32fast::hash(&bytes));
    }
}
