//! Erasure coding as pure functions: the Reed-Solomon codec, the stripe layout, and plans for reads and writes.
//!
//! A shard is named by its position: `0..k` hold data and `k..k + m` hold parity. A *column* is one offset in all shards
//! of an object. This crate knows nothing about OSDs, object versions or I/O. The caller must take all bytes that it
//! passes to one function from the same version of the object.
//!
//! Invariants
//! 1. In every column, the parity shards hold the code of the data shards. Bytes past the end of a shard count as zero.
//! 2. The stored bytes depend only on the [`Layout`], never on the CPU or on which codec ran.

mod codec;
mod layout;
mod memory;
mod read;
mod scrub;
mod shards;
mod write;

pub use layout::Layout;
pub use memory::{Fill, ShardMemory};
pub use scrub::{ParityDigest, Verdict};
pub use shards::{ShardData, ShardExtent, ShardSet, concatenate, data_runs, xor};
pub use write::{DataOp, ParityUpdate, ShardOp, WritePlan};

#[cfg(test)]
mod tests;
