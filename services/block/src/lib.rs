//! Block images: thin-provisioned virtual disks with snapshots and clones, stored as objects.
//!
//! ```
//! # testing::run(async |pool| {
//! use block::{CreateOptions, Images, OpenOptions};
//!
//! let images = Images::new(pool.cluster(), "demo", "").await?;
//! images.create("disk", 10 << 30, &CreateOptions::default()).await?;
//! let disk = images.open("disk", &OpenOptions::default()).await?;
//! disk.write(4096, "hello".into()).await?;
//! disk.snapshot_create("first").await?;
//! disk.discard(0, 1 << 20).await?;
//! assert_eq!(disk.at_snapshot("first").await?.read(4096, 5).await?, "hello");
//! disk.close().await
//! # });
//! ```
//!
//! [`Images`] manages the images of a pool and namespace, and [`Image`] is an open image. The formats and protocols are
//! described in `docs/internals/block.md`.
//!
//! Invariants
//! 1. A change is acknowledged only when the cluster has stored it durably, except by [`Image::write_cached`].
//! 2. Only the owner of the exclusive lock, or else the holders of the shared lock, change data objects and the map.
//! 3. The object map may claim that an absent object exists or that an unchanged object changed, never the opposite.
//! 4. A lock permit is held until every operation that was sent under it has been answered.

mod cache;
mod cache_options;
mod defaults;
mod diff;
mod directory;
mod features;
mod gateways;
mod groups;
mod image;
mod images;
mod info;
mod layout;
mod location;
mod lock;
mod maintenance;
mod object_locks;
mod object_map;
mod options;
mod outcomes;
mod ownership;
mod peers;
mod pool_settings;
mod presence;
mod reverts;
mod session;
mod sharing;
mod spec;
mod tasks;
mod throttle;
mod view;
mod write_back;
mod writer;

pub use defaults::Defaults;
pub use diff::{DiffExtent, DiffOptions};
pub use groups::{Group, GroupSnapshot};
pub use image::{Image, OpenOptions, REQUEST_BYTES_MAX};
#[doc(hidden)]
pub use images::guard::{announced_user, guard_command};
pub use images::{
    CreateOptions, DependentSearch, Images, OBJECT_SIZE_DEFAULT, PendingSnapshots, PoolRepair, find_dependent,
    may_have_images,
};
pub use info::{
    BACKUP_SNAPSHOT_PREFIX, ChildInfo, FEATURES, INCOMPLETE_KEY, INCOMPLETE_SUFFIX, ImageEntry, ImageInfo, ImageOption,
    LockOwner, MIGRATION_SNAPSHOT, MIRROR_SNAPSHOT_PREFIX, OPERATION_FEATURES, OptionSource, ParentInfo, SnapshotInfo,
    SnapshotKind, SnapshotRecord, TrashEntry, is_backup_snapshot, is_state_key,
};
pub use layout::nonzero_runs;
pub use spec::ImageSpec;
pub use tasks::Progress;
pub use types::ClientId;
