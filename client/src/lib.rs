//! The client library: clusters, pools, objects, and a striper for data larger than one object.
//!
//! ```
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> client::Result<()> {
//! # let (memory, _) = testing::Cluster::with_pool("demo").await?;
//! # let config = memory.config();
//! let cluster = client::Cluster::connect(config).await?; // from `Config::load("ika.toml".as_ref())?`
//! let pool = cluster.pool("demo").await?;
//! pool.object("greeting").write_full("hello").await?;
//! assert_eq!(pool.object("greeting").read_all().await?, "hello");
//! # Ok(())
//! # }
//! ```
//!
//! `docs/using/client.md` has a tour. Synchronous code calls `wait()` instead of `.await`: see [`blocking`]. The crate
//! `ika-testing` provides an in-memory cluster for tests, and every example here runs on one.
//!
//! By default an operation waits for the cluster instead of failing: the client resends it after a map change or a
//! broken session. An operation takes effect at most once, and the operations of one client on one object take effect
//! in submission order. Dropping a future cancels its operation, but a request that was already sent may still take
//! effect. After a long outage, a write can end with an [unknown outcome](is_outcome_unknown). Callers wait when the
//! limits on operations and bytes in flight are reached ([`Options`]).
//!
//! This crate holds the configuration, the driver around `client_ops::Table`, the sessions and the map subscription.

mod announcement;
mod backlog;
pub mod blocking;
#[doc(hidden)]
pub mod ceph;
pub mod classes;
mod clock;
mod cluster;
mod commands;
mod config;
mod dashboard;
mod deprecated;
mod direct_reads;
mod driver;
mod fencing;
mod file;
mod input;
mod join;
mod key_rotation;
mod keyring;
mod listing;
mod lock;
mod lost_omap;
#[doc(hidden)]
pub mod mds;
mod messages;
mod monitors;
mod object;
mod operation;
mod placement_group;
mod pool;
mod record_store;
mod sessions;
mod snapshots;
mod striper;
mod submit;
mod tickets;
mod verify;
mod vocabulary;
mod watch;

pub use announcement::Announcement;
pub use client_ops::DirectReadCounts;
pub use clock::{ClusterClock, ClusterTime};
pub use cluster::{Cluster, Options};
pub use commands::CommandArguments;
pub use config::{CONFIG_PATH_DEFAULT, CONFIG_VARIABLE, ClusterKey, Config};
pub use dashboard::{DashboardRole, DashboardUser, PasswordHash, generate_password};
#[expect(deprecated, reason = "existing programs import these names from the crate root")]
pub use deprecated::{
    CommandAnswer, InconsistentCopy, Notified, NotifyAnswer, PieceExtent, PieceStore, RecoveryOrder, ScrubOrder,
    UnfoundFate, draw_password,
};
pub use fencing::{ClientId, Epoch};
pub use file::ObjectFile;
pub use input::{
    INPUT_BYTES_MAX, read_input, read_pem_file, read_pem_input, read_text_file, read_text_input, read_text_line,
};
pub use listing::Slice;
pub use lost_omap::LOST_OMAP_XATTR;
pub use object::{Object, ObjectStat};
pub use operation::{OpBuilder, RESERVE_OPERATION_BYTES_MAX, is_outcome_unknown};
pub use placement_group::InconsistentObjects;
pub use pool::Pool;
#[doc(hidden)]
pub use record_store::{Record, decode_record};
#[doc(hidden)]
pub use records;
pub use snapshots::{PoolSnapshots, SelfManagedSnapshots, Snapshot, SnapshotContext};
pub use striper::{ObjectForm, StripeExtent, StripeLayout, StripeStore, StripedStat, StripedWriter, Striper};
pub use verify::{Difference, PgVerdict};
pub use vocabulary::{
    AllocationHint, ChecksumKind, CloneRecord, CommandReply, Comparison, EntityKey, Error, ErrorCode, ErrorKind,
    InconsistencyFlags, InconsistentObject, InconsistentReplica, JoinToken, NotifyReply, ObjectName, OmapPage,
    OpFailure, OpSuccess, PgId, PublishedMap, RecoveryRequest, Result, ScrubRequest, SnapshotId, SubOp, SubOpResult,
    UnfoundAction, Watcher, XattrMap,
};
pub use watch::{Notification, NotifyOutcome, Watch};

#[doc(hidden)]
pub use net::control::RawCodec;
#[doc(hidden)]
pub use net::data::probe as probe_osd;
/// Opens a listening socket with the options that the daemons use. Intended for gateways.
pub use net::listen;
#[doc(hidden)]
pub use wire::{CommandId, ConditionReport, ControlMessage, MessageReply, RecordRequest, is_unknown_message};
