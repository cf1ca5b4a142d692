//! The messages of a direct read, in which a client reads the data shards of an erasure-coded object (decision 0490).
//!
//! ```text
//! client → primary   the operation, with the flag MAY_REFER
//! primary → client   a referral: the usual reply, with a `Stat` as the result of the `Read`
//! client → shards    one `Read` each, in the shard's offsets, with the flags of `for_shard` and a new request id
//! shards → client    the shard's version of the object, with the results `Stat` and `Data`
//! ```
//!
//! All of this needs `require_osd_release` 4. From 7 on, a replica can be read in the same way, as position 0.

use types::Extent;

use crate::{OpFlags, StepSet, SubOp};

/// The smallest direct read, in bytes. A smaller read does not save what the second round trip costs.
pub const DIRECT_READ_BYTES_MIN: u64 = 256 << 10;

/// A shard's position is in bits 8 to 12 of the flags.
const POSITION_SHIFT: u32 = 8;
const POSITION_MASK: u8 = 0x1f;

impl OpFlags {
    /// The primary may reply with a referral instead of the data.
    pub const MAY_REFER: Self = Self(1 << 6);
    /// The operation is for the shard that [`Self::shard`] names, not for the primary.
    pub const SHARD_READ: Self = Self(1 << 7);
    /// The client repeats the operation because its direct read failed. The primary counts these.
    pub const FALLBACK: Self = Self(1 << 13);

    /// The flags that address the data shard at this position. Panics above 31; a pool has at most 16 data shards.
    pub fn for_shard(position: u8) -> Self {
        assert!(position <= POSITION_MASK, "a shard's position has five bits");
        Self::SHARD_READ.with(Self(u32::from(position) << POSITION_SHIFT))
    }

    /// The position of the addressed shard; `None` if the operation is for the primary.
    pub fn shard(self) -> Option<usize> {
        let position = (self.0 >> POSITION_SHIFT).to_le_bytes()[0] & POSITION_MASK;
        self.contains(Self::SHARD_READ).then_some(position.into())
    }
}

/// The index and the range of the `Read` of an operation that can be a direct read. Such an operation has one `Read`,
/// its other sub-operations need only the object's attributes, and none of them may fail.
pub fn direct_read_of(ops: &[SubOp], may_fail: StepSet) -> Option<(usize, Extent)> {
    let mut found = None;
    for (index, op) in ops.iter().enumerate() {
        match op {
            SubOp::Read(extent) if found.is_none() => found = Some((index, *extent)),
            SubOp::Stat
            | SubOp::GetXattr(_)
            | SubOp::GetXattrs
            | SubOp::AssertExists
            | SubOp::AssertVersion(_)
            | SubOp::CompareXattr { .. }
            | SubOp::CompareXattrNumber { .. } => {}
            _ => return None,
        }
    }
    found.filter(|_| may_fail.is_empty())
}
