//! Every bound on what arrives from outside or grows, with its argument (docs/internals/invariants.md#limits).
//!
//! A request just inside a bound passes, one just outside is refused with kind `Invalid`; both sides are tested
//! where the bound is enforced. Larger things are striped over objects by the client library.

use std::ops::RangeInclusive;

/// Bytes in one object. Recovery moves objects whole at worst; 128 MiB keeps one move under a second on 1 GbE.
pub const OBJECT_BYTES_MAX: u64 = 128 << 20;
/// Payload bytes of one operation: in its request, in its reply, and in what it writes, including the effects of class
/// methods and copied objects.
///
/// Four such payloads fit the default session permit of 128 MiB.
pub const OPERATION_PAYLOAD_BYTES_MAX: usize = 32 << 20;
/// Sub-operations in one operation. The largest real users (S3 index, block images) send fewer than 20.
pub const SUB_OPERATIONS_MAX: usize = 64;
/// Bytes in a frame's encoded body; bulk data rides in the payload beside it. Holds a full page of omap keys.
pub const FRAME_BODY_BYTES_MAX: usize = 1 << 20;
/// Bytes in a frame's payload: one operation, or one recovery chunk with its attributes and omap.
pub const FRAME_PAYLOAD_BYTES_MAX: usize = OPERATION_PAYLOAD_BYTES_MAX + (16 << 20);
/// Bytes in an object's name. S3 keys have up to 1,024 bytes; escaping may double that.
pub const OBJECT_NAME_BYTES_MAX: usize = 2048;
/// Bytes in a namespace.
pub const NAMESPACE_BYTES_MAX: usize = 256;
/// Bytes in a locator key; it takes the name's place in the hash and so has its bound.
pub const LOCATOR_KEY_BYTES_MAX: usize = OBJECT_NAME_BYTES_MAX;
/// Bytes in an xattr's name.
pub const XATTR_NAME_BYTES_MAX: usize = 256;
/// Bytes in one xattr's value.
pub const XATTR_VALUE_BYTES_MAX: usize = 64 << 10;
/// Bytes of all xattrs of one object, names included: they are read and pushed together.
pub const XATTR_SUM_BYTES_MAX: usize = 1 << 20;
/// Bytes in an omap key.
pub const OMAP_KEY_BYTES_MAX: usize = 4 << 10;
/// Bytes in an omap value.
pub const OMAP_VALUE_BYTES_MAX: usize = 1 << 20;
/// Bytes of keys and values in one omap update.
pub const OMAP_BATCH_BYTES_MAX: usize = 8 << 20;
/// Bytes that each omap entry counts in an operation's payload besides its key and value: what a frame needs for it at most.
pub const OMAP_ENTRY_FRAMING_BYTES: usize = 16;
/// Keys in one page of an omap or object listing.
pub const PAGE_KEYS_MAX: usize = 1000;
/// Bytes in a pool's name.
pub const POOL_NAME_BYTES_MAX: usize = 256;
/// Replicas of a pool.
pub const POOL_SIZE_MAX: u32 = 10;

/// Data shards (k) of an erasure-coded pool. Rebuilding one shard reads k others, so wider codes repair too slowly.
pub const ERASURE_DATA_SHARDS: RangeInclusive<u32> = 2..=16;

/// Parity shards (m) of an erasure-coded pool. Every overwrite changes all of them.
pub const ERASURE_PARITY_SHARDS: RangeInclusive<u32> = 1..=4;

/// Bytes in a stripe unit; a multiple of the least value, which is the store's block.
pub const ERASURE_STRIPE_UNIT_BYTES: RangeInclusive<u32> = 4 << 10..=1 << 20;
/// Bytes in the name of an object class or of one of its methods.
pub const CLASS_NAME_BYTES_MAX: usize = 64;
/// Changes that one call of a class's method may make. Each is one change of the store's transaction.
pub const CALL_EFFECTS_MAX: usize = 1024;
/// Bytes that all class methods of one operation may write together: methods are for decisions, not for bulk.
pub const CALL_EFFECT_BYTES_MAX: usize = 8 << 20;
/// Bytes that the class methods of one write may return together.
///
/// They are remembered with the request, so that a retry gets them: 1 KiB for each of the requests remembered are 3 MiB
/// per PG at worst. Ceph's bound is 64 bytes.
pub const CALL_OUTPUTS_REMEMBERED_BYTES_MAX: usize = 1 << 10;
/// Watches of one object.
///
/// They are kept in its info, about 24 bytes each, which fit an attribute's value.
pub const WATCHERS_PER_OBJECT_MAX: usize = 1500;
/// The shortest timeout of a watch. With less, a busy machine would lose its watches.
pub const WATCH_TIMEOUT_MS_MIN: u32 = 1_000;
/// The longest timeout of a watch. Every notification waits that long for a watcher that has died.
pub const WATCH_TIMEOUT_MS_MAX: u32 = 3_600_000;
/// The longest time for which a notification waits for its watchers.
pub const NOTIFY_TIMEOUT_MS_MAX: u32 = 300_000;
/// Bytes of a notification: it is copied to each watcher.
pub const NOTIFY_PAYLOAD_BYTES_MAX: usize = 64 << 10;
/// Bytes of a watcher's reply to a notification. The replies of all watchers fit one message.
pub const NOTIFY_ANSWER_BYTES_MAX: usize = 4 << 10;
/// Snapshots that a write can preserve, and named snapshots of one pool.
///
/// They stand in the attribute of each clone, at most ten bytes each, which fit an attribute's value.
pub const SNAPSHOTS_IN_CONTEXT_MAX: usize = 4096;
/// Bytes in the name of a pool's snapshot.
pub const SNAPSHOT_NAME_BYTES_MAX: usize = 256;
/// Clones of one object in one page of their listing; each names the snapshots it preserves.
pub const CLONES_PAGE_MAX: usize = 100;
/// Ranges that an object is known to share with its newest clone. Beyond it the shortest are forgotten: then more counts as
/// changed than was, never less.
pub const OVERLAP_EXTENTS_MAX: usize = 64;
/// Placement groups of one pool; Ceph's `mon_max_pool_pg_num`.
pub const POOL_PG_NUM_MAX: u32 = 65_536;
/// OSDs of a cluster. The map holds a dense table of their states, so this is also the highest id plus one.
pub const OSD_COUNT_MAX: u32 = 100_000;
/// Entries in one PG's log. A replica that has missed more is backfilled.
pub const PG_LOG_ENTRIES_MAX: usize = 2100;
/// Entries in one PG's log below which nothing is trimmed, so that a short absence recovers by log. What is more is trimmed
/// at once, with one write: the difference is what that write may cost.
pub const PG_LOG_ENTRIES_MIN: usize = 2000;
/// Encoded bytes of one PG's log. 500 PGs per OSD keep logs under 2 GiB of metadata at the very worst.
pub const PG_LOG_BYTES_MAX: usize = 4 << 20;
/// Request ids that a PG remembers beyond its log, in total.
pub const PG_REQUESTS_REMEMBERED_MAX: usize = 3000;
/// Bytes of a recovery push's data chunk.
pub const RECOVERY_CHUNK_BYTES: u64 = 4 << 20;
/// Extents in one part of what changed of an object: as many reads, small enough to be answered together.
pub const CHANGED_EXTENTS_PER_PART_MAX: usize = 256;
/// Objects in one page of a backfill or verify scan.
pub const SCAN_PAGE_OBJECTS: usize = 256;
/// Inconsistent objects in one page of a listing: each names every member's copy, with names of up to 2 KiB.
pub const INCONSISTENT_PAGE_OBJECTS: usize = 50;
/// Inconsistent objects that a placement group remembers one by one; more are only counted.
pub const INCONSISTENT_OBJECTS_MAX: usize = 1000;
/// Map increments sent in one message; a peer that lacks more gets a full map.
pub const MAP_INCREMENTS_PER_MESSAGE_MAX: usize = 100;
/// Bytes of an encoded cluster map or of a control-plane message. 10,000 OSDs with 1,000,000 upmap entries fit.
pub const CONTROL_MESSAGE_BYTES_MAX: usize = 64 << 20;
/// Words and arguments of one monitor command, encoded.
pub const COMMAND_BYTES_MAX: usize = 1 << 20;
/// Bytes of data, keys and class input in one operation that uses the deletion reserve. Enough for a batch of index
/// updates or an object map, too little for bulk data.
pub const RESERVE_OPERATION_BYTES_MAX: usize = 256 << 10;
/// Free bytes on a monitor's disk below which it suspends itself. Write buffers, a compaction of the log and a large
/// snapshot fit into them.
pub const MONITOR_FREE_BYTES_MIN: u64 = 128 << 20;

/// While bytes move over a slow link, a request without a reply is repeated only after this long. A session's queue of
/// 128 MiB takes that time at 3.6 Mbit/s.
pub const SLOW_LINK_PATIENCE: std::time::Duration = std::time::Duration::from_secs(300);
