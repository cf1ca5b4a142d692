//! Pooled and aligned buffers for the shards of large erasure-coded writes (docs/internals/tuning.md#payload-buffers).

use osd_pg::ShardMemory;
use store::AlignedBuffer;

/// The allocator reuses smaller buffers without page faults.
const POOLED_BYTES_MIN: usize = 128 << 10;

/// Data shards keep the checksums with which their bytes arrived.
pub(crate) const POOLED: ShardMemory = ShardMemory {
    concatenate: net::data::concatenate,
    build: |count, length, fill| {
        if length < POOLED_BYTES_MIN {
            return (ShardMemory::HEAP.build)(count, length, fill);
        }
        let mut buffers: Vec<_> = (0..count).map(|_| AlignedBuffer::zeroed(length)).collect();
        fill(&mut buffers.iter_mut().map(|buffer| &mut buffer[..length]).collect::<Vec<_>>());
        // Unlike `freeze`, this allows zero-copy send. The sender or the store computes the checksums.
        buffers.into_iter().map(|buffer| buffer.freeze_with(Vec::new()).slice(..length)).collect()
    },
};

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn parity_buffers_are_aligned_zeroed_and_reused() {
        let length = (3 << 20) + 1;
        let mut addresses = BTreeSet::new();
        for _ in 0..3 {
            let parity = (POOLED.build)(2, length, &mut |buffers| {
                for buffer in buffers {
                    assert!(buffer.len() == length && buffer.iter().all(|byte| *byte == 0));
                    buffer.fill(7);
                }
            });
            assert!(parity.iter().all(|shard| *shard == vec![7; length]));
            addresses.extend(parity.iter().map(|shard| shard.as_ptr().addr()));
        }
        assert_eq!(addresses.len(), 2);
        assert!(addresses.iter().all(|address| address.is_multiple_of(store::DEVICE_ALIGNMENT)));
    }
}
