//! The cluster map: one value, numbered by epoch, changed only by increments; and where objects live by it.
//!
//! Owns: pools, OSD states, exceptions to CRUSH, membership of monitors and managers, the persisted and published
//! encodings of all that with their checksums. Does not know: who sends maps to whom, or what is stored where.
//!
//! Invariants
//! 1. A map changes only by `ClusterMap::apply`, which raises the epoch by exactly one and compares the checksum
//!    that the increment names with the one the result has.
//! 2. Equal maps have equal bytes: encoding is canonical, so a checksum comparison finds any divergence.
//! 3. Placement is a pure function of (map, object): everybody who holds the epoch computes the same OSDs.

mod apply;
mod balance;
mod blocklist;
mod capacity;
mod check;
mod cluster;
mod cluster_network;
mod compression;
mod configuration;
mod conversion;
mod difference;
mod encoding;
mod erasure;
mod first;
mod follower;
mod footprint;
pub mod fs;
mod gate;
mod history;
mod idle_disks;
mod idle_reports;
mod increment;
mod lineage;
mod lost_pgs;
mod mapping;
mod movement;
mod pg_temp;
mod placement;
mod pool;
mod published;
mod remap;
mod removed_snapshots;
mod rooms;
mod s3_fallback;
mod safety;
mod scrub_window;
mod stale;
mod subnets;
pub mod tool;
pub mod views;

pub use balance::{UpmapGoal, balance};
pub use capacity::available_bytes;
pub use check::{Breach, ERASURE_SHARDS_MAX, HOST_NAME_BYTES_MAX, POOLS_MAX, UPMAP_ITEMS_PER_PG_MAX, breaches, check};
pub use cluster::{
    BlocklistEntry, ClusterFlags, ClusterMap, FullRatios, HOLE, ManagerEntry, Managers, MonitorEntry, OsdState, Weight,
};
pub use cluster_network::{CLUSTER_NETWORK, ClusterAddress};
pub use compression::{
    COMPRESSION_ALGORITHM, COMPRESSION_MODE, COMPRESSION_OPTIONS, COMPRESSION_REQUIRED_RATIO, CompressionMode,
    PoolCompression, check_compression_option,
};
pub use configuration::{
    CONFIG_TEXT_BYTES_MAX, CONFIG_VALUES_MAX, ConfigOption, ConfigSubject, ConfigTarget, Configuration, DeclaredOption,
    EffectiveSettings, Mask, OptionScope, OptionSpec, Takes, Unit, Who,
};
pub use difference::Difference;
pub use encoding::{
    CHANGES_MAX, LaterFields, decode_increment, decode_map, encode_increment, encode_map, increment_release,
};
pub use erasure::{ERASURE_MATRIX, ErasureLayout, STRIPE_UNIT_DEFAULT};
pub use follower::MapFollower;
pub use gate::{EXTENSION_NAME_BYTES_MAX, EXTENSION_VALUE_BYTES_MAX, EXTENSIONS_MAX};
pub use history::MapHistory;
pub use idle_disks::IDLE_DISK_SLEEP;
#[doc(hidden)]
pub use idle_reports::ReportPacer;
pub use increment::{Change, Death, Increment};
pub use lost_pgs::LostPg;
pub use mapping::{Mapping, MappingPart, MappingWork};
pub use movement::{Movement, OsdMovement, Volume, copies_by_osd, movement, rule_weights};
pub use placement::Placement;
pub use pool::{Merge, Pool, PoolFlags, PoolKind, PoolOptions, Resizing};
pub use published::{FULL_CHECK_EVERY, Placer, PublishedMap};
pub use remap::Remapper;
pub use removed_snapshots::RemovedSnapshots;
pub use rooms::ROOM_DETOUR_BYTES_MIN;
pub use safety::{DestroyReport, PgCondition, StopReport, ok_to_stop, safe_to_destroy};
pub use stale::stale_exceptions;
pub use subnets::Subnets;

#[cfg(test)]
mod sample;
