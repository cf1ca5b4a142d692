//! Buckets in the format of releases 1 and 2, which have hash shards, and their conversion to an ordered index.

mod buckets;
pub mod conversion;
pub mod garbage;
pub(crate) mod objects;
pub mod shards;
pub mod storage;
