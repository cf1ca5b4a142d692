//! The values everyone shares: ids, versions, names, time, errors, limits, and store transactions as data.
//!
//! Owns: newtypes with their order and their text forms, and the header of versioned records. Does not know: what is
//! stored or sent, sockets, clocks, randomness. Everything here is plain data; nothing here waits or fails except
//! constructors and decoders that validate.
//!
//! Invariants
//! 1. `ObjectId` sorts by pool, bit-reversed hash, namespace, key, name, snapshot, generation, shard: one
//!    placement group is one contiguous range, for every `pg_num`.
//! 2. `LogVersion` sorts by epoch first, then by number.
//! 3. No value here carries a hidden default that means "unknown"; absence is an `Option`.

mod backoff;
mod cluster_time;
pub mod config_keys;
mod counts;
mod error;
mod error_code;
#[doc(hidden)]
pub mod error_text;
mod flags;
mod id;
pub mod limits;
mod object;
mod pem;
mod pg;
mod pool_names;
mod record;
mod release;
pub mod simulation;
mod snapshot;
mod store;
mod text_file;
mod time;
mod units;
mod version;

pub use backoff::Backoff;
pub use cluster_time::{ClusterTime, TimeReading};
pub use counts::{CacheCounts, DeviceCounts, KeyValueCounts, StoreCounts};
pub use error::{Error, ErrorKind, Result};
pub use error_code::ErrorCode;
pub use id::{
    BootNonce, ClientId, ClusterId, EntityKind, EntityName, MonGroup, MonId, MonUuid, OsdId, OsdUuid, PoolId,
    RequestId, SnapshotId, StoreUuid, Uuid, VolumeId,
};
pub use object::{Cursor, GENERATION_NONE, ObjectId, ObjectName, ShardId};
pub use pem::separate_pem_blocks;
pub use pg::{PgId, PgRange, ShardedPgId, stable_modulo};
pub use pool_names::JOBS_POOL;
pub use record::RecordFormat;
pub use release::Release;
pub use snapshot::{SnapshotRange, SnapshotRanges};
pub use store::{
    Compression, CompressionAlgorithm, Extent, ObjectMeta, OmapPage, StoreOp, StoreRead, StoreReadResult, StoreUsage,
    Transaction, XattrMap,
};
pub use text_file::decode_text;
pub use time::{Seed, SeededRandom, Time};
pub use units::{format_count, format_size, parse_duration, parse_size};
pub use version::{Epoch, LogVersion};
