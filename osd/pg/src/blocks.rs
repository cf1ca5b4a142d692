//! Ranges in whole blocks: the unit in which the store allocates, shares and verifies data.

use types::Extent;

pub const BLOCK_BYTES: u64 = 4096;

/// The range from `begin` to `end`; empty if `end` is not above `begin`.
pub fn span(begin: u64, end: u64) -> Extent {
    Extent { offset: begin, length: end.saturating_sub(begin) }
}

/// The whole blocks that a range touches.
pub fn covering(extent: Extent) -> Extent {
    span(extent.offset / BLOCK_BYTES * BLOCK_BYTES, extent.end().next_multiple_of(BLOCK_BYTES))
}

/// The block boundary in the middle of a range; `None` if the range lies within one block.
pub fn middle(extent: Extent) -> Option<u64> {
    let (first, end) = (extent.offset / BLOCK_BYTES, extent.end().div_ceil(BLOCK_BYTES));
    (end > first + 1).then(|| first.midpoint(end) * BLOCK_BYTES)
}
