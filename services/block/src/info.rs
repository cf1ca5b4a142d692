//! Descriptions of images, snapshots and locks. Times are in milliseconds since 1970, and sizes in bytes.

use client::{Error, ErrorCode, Result, classes::rbd::Header};
use types::{ClientId, ClusterTime};

use crate::ImageSpec;

/// Ceph's names of the features that an image has unless they are disabled.
pub const FEATURES: &[&str] = &["layering", "exclusive-lock", "object-map", "fast-diff", "deep-flatten"];

/// Ceph's names of the relations that an image can be in, in the order of their `RBD_OPERATION_FEATURE_*` bits.
pub const OPERATION_FEATURES: &[&str] = &["clone-parent", "clone-child", "group", "snap-trash"];

/// Begins the name of the snapshot that a backup keeps as the base of the next one.
pub const BACKUP_SNAPSHOT_PREFIX: &str = "ika-backup-";

/// Whether a backup took this snapshot of an image or a volume. The name has the repository's short id and a time.
pub fn is_backup_snapshot(name: &str) -> bool {
    let parts = name.strip_prefix(BACKUP_SNAPSHOT_PREFIX).and_then(|rest| rest.split_once('-'));
    parts.is_some_and(|(repository, time)| {
        repository.len() == 8
            && repository.bytes().all(|digit| digit.is_ascii_hexdigit())
            && time.parse::<u64>().is_ok()
    })
}

/// The metadata key of an image that a transfer is still filling. Its value is the name that the image will get.
/// A crash can leave the key on a complete image, so it counts only while the name is its value and
/// [`INCOMPLETE_SUFFIX`].
pub const INCOMPLETE_KEY: &str = "ika_incomplete";
/// Appended to the name of an image while a transfer fills it.
pub const INCOMPLETE_SUFFIX: &str = ".incomplete";

/// Whether a metadata key holds the state of a mirror or a transfer, which clones and copies must not inherit.
pub fn is_state_key(key: &str) -> bool {
    key == INCOMPLETE_KEY || key.starts_with("ika_mirror_")
}

/// A listed image.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ImageEntry {
    /// The image's name.
    pub name: String,
    /// Stays the same across renames.
    pub id: String,
}

/// An image in the trash.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TrashEntry {
    /// Names the image while it is in the trash.
    pub id: String,
    /// The image's last name.
    pub name: String,
    /// When the image was moved to the trash.
    pub deleted_ms: u64,
    /// Until then only a forced removal removes the image.
    pub expires_ms: u64,
}

impl TrashEntry {
    /// How long only a forced removal still removes the image.
    pub fn protected_for_ms(&self, time: ClusterTime) -> u64 {
        // An image without a delay is not protected, even if the clock that stamped it was ahead.
        if self.expires_ms == self.deleted_ms { 0 } else { self.expires_ms.saturating_sub(time.earliest_ms()) }
    }
}

/// The properties of an open image or snapshot.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ImageInfo {
    /// Stays the same across renames.
    pub id: String,
    /// The size of the opened snapshot, or of the live image.
    pub size: u64,
    /// Base-2 logarithm of the object size.
    pub order: u8,
    /// The size of a full data object.
    pub object_size: u64,
    /// The number of data objects of a fully written image.
    pub objects: u64,
    /// Data objects are named by this prefix, a dot, and their index as 16 hexadecimal digits.
    pub block_name_prefix: String,
    /// The pool of the data objects, if it is not the image's pool.
    pub data_pool: Option<String>,
    /// The snapshot that the image is a clone of.
    pub parent: Option<ParentInfo>,
    /// The number of snapshots.
    pub snapshot_count: usize,
    /// When the image was created.
    pub created_ms: u64,
    /// When a client last took the lock in order to change the image.
    pub modified_ms: u64,
    /// The enabled [`FEATURES`], and `data-pool` if the image has one.
    pub features: Vec<&'static str>,
}

/// The parent of a clone.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ParentInfo {
    /// The parent's current name, with the snapshot.
    pub spec: ImageSpec,
    /// The parent's image id.
    pub id: String,
    /// Whether the parent image is in the trash.
    pub in_trash: bool,
    /// The clone inherits data below this offset.
    pub overlap: u64,
}

/// A clone of a snapshot.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ChildInfo {
    /// The clone's current name.
    pub spec: ImageSpec,
    /// The clone's image id.
    pub id: String,
    /// Whether the clone is in the trash.
    pub in_trash: bool,
}

/// A snapshot of an image.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SnapshotInfo {
    /// Higher than the ids of the image's earlier snapshots.
    pub id: u64,
    /// The snapshot's name.
    pub name: String,
    /// The image size at the snapshot.
    pub size: u64,
    /// When the snapshot was created.
    pub created_ms: u64,
    /// A protected snapshot cannot be removed.
    pub protected: bool,
    /// The number of clones.
    pub children: u32,
}

/// The owner of an image's exclusive lock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LockOwner {
    /// The client id of the owner's open image.
    pub client: ClientId,
    /// When the owner took the lock.
    pub since_ms: u64,
}

/// Begins the name of a snapshot that a mirror took.
pub const MIRROR_SNAPSHOT_PREFIX: &str = ".mirror.";
/// Begins the name of an image's part of a group snapshot.
pub(crate) const GROUP_SNAPSHOT_PREFIX: &str = ".group-snapshot.";

/// The snapshot at which the two images of a migration are equal.
pub const MIGRATION_SNAPSHOT: &str = ".ika-migration";

pub(crate) fn check_not_migrating(header: &Header) -> Result<()> {
    let message = "the image is part of a migration; run `migration commit` or `migration abort` first";
    header.snapshot_named(MIGRATION_SNAPSHOT).map_or(Ok(()), |_| Err(Error::coded(ErrorCode::Busy, message)))
}

/// What a snapshot belongs to. Users list and change only their own snapshots.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum SnapshotKind {
    /// An ordinary snapshot.
    User,
    /// A point to which a mirror was synced.
    Mirror,
    /// A part of a group snapshot.
    Group,
    /// The start of a migration.
    Migration,
    /// A removed snapshot that clones still need.
    Trash,
}

impl SnapshotKind {
    /// The kind of a snapshot with this name.
    pub fn of(name: &str) -> Self {
        if name.starts_with(MIRROR_SNAPSHOT_PREFIX) {
            Self::Mirror
        } else if name.starts_with(GROUP_SNAPSHOT_PREFIX) {
            Self::Group
        } else if name == MIGRATION_SNAPSHOT {
            Self::Migration
        } else {
            Self::User
        }
    }

    /// Ceph's name of the snapshot namespace.
    pub fn name(self) -> &'static str {
        match self {
            Self::User => "user",
            Self::Mirror => "mirror",
            Self::Group => "group",
            Self::Migration => "migration",
            Self::Trash => "trash",
        }
    }
}

/// A snapshot of any kind.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct SnapshotRecord {
    /// The snapshot's properties.
    pub info: SnapshotInfo,
    /// What the snapshot belongs to.
    pub kind: SnapshotKind,
    /// A random number that survives renames. A mirror gives its copy of the snapshot the same one.
    pub token: u64,
}

/// A configuration option as it applies to an open image or to a pool.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ImageOption {
    /// Such as `rbd_qos_iops_limit`.
    pub name: String,
    /// The value in effect.
    pub value: String,
    /// Whether the value is stored in the image.
    pub is_stored: bool,
    /// Where the value comes from.
    pub source: OptionSource,
}

/// Where an option is set. Each level overrides those before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum OptionSource {
    /// The client's configuration.
    Config,
    /// The image's pool.
    Pool,
    /// The image.
    Image,
}
