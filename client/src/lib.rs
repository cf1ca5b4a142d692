//! The client library: clusters, pools, objects, and a striper for what is larger than one object.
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
//! A tour is in `docs/using/client.md`. Code that is not async says `wait()` where `.await` stands: [`blocking`]. The
//! crate `ika-testing` gives tests a cluster in memory; every example here runs on one.
//!
//! Operations wait for the cluster rather than fail: they are sent again after map changes and broken sessions,
//! take effect at most once, and those of one client on one object take effect in the order begun. Dropping a
//! future gives its operation up; what was on its way may still take effect. Bounds on operations and bytes in
//! flight make callers wait (`Options`).
//!
//! Owns: settings, the driver around `client_ops::Table`, sessions, the subscription to maps. Does not know:
//! how daemons do what they promise.

mod backlog;
pub mod blocking;
mod cluster;
mod commands;
mod config;
mod dashboard;
mod driver;
mod file;
mod join;
mod keyring;
mod listing;
mod lock;
mod monitors;
mod object;
mod operation;
mod placement_group;
mod pool;
mod sessions;
mod snapshots;
mod striper;
mod submit;
mod tickets;
mod verify;
mod vocabulary;
mod watch;

pub use cluster::{Cluster, Options};
pub use commands::CommandArguments;
pub use config::{CONFIG_PATH_DEFAULT, CONFIG_VARIABLE, ClusterKey, Config};
pub use dashboard::{PasswordHash, draw_password};
pub use file::ObjectFile;
pub use listing::Slice;
pub use object::{Object, ObjectStat};
pub use operation::OpBuilder;
pub use placement_group::InconsistentObjects;
pub use pool::Pool;
pub use snapshots::{PoolSnapshots, SelfManagedSnapshots, Snapshot, SnapshotContext};
pub use striper::{ObjectForm, PieceExtent, PieceStore, StripeLayout, StripedStat, StripedWriter, Striper};
pub use verify::{Difference, PgVerdict};
pub use vocabulary::{
    AllocationHint, ChecksumKind, CloneRecord, CommandAnswer, Comparison, EntityKey, Error, ErrorCode, ErrorKind,
    InconsistencyFlags, InconsistentCopy, InconsistentObject, JoinToken, NotifyAnswer, ObjectName, OmapPage, OpFailure,
    OpSuccess, PgId, PublishedMap, RecoveryOrder, Result, ScrubOrder, SnapshotId, SubOp, SubOpResult, UnfoundFate,
    Watcher, XattrMap,
};
pub use watch::{Notified, NotifyOutcome, Watch};

/// Gateways listen as daemons do.
pub use net::listen;

/// The arguments and answers of the built-in object classes, for [`Object::call`].
pub use osd_classes as classes;
