//! The header of an image: one JSON record in the object's data, with metadata and clones in its omap.

use std::ops::RangeInclusive;

use serde::{Deserialize, Serialize};
use types::{ClientId, Epoch, Error, ErrorCode, PoolId, Result, SnapshotId};

use super::{FORMAT, NAME_BYTES_MAX, check_name, decode_record, sharing::SHARED_FORMAT};
use crate::{Call, encode_json};

/// The size of an image's objects as a power of two, which is 4 KiB to 32 MiB.
pub const ORDERS: RangeInclusive<u8> = 12..=25;
/// Bytes in an image.
pub const SIZE_MAX: u64 = 1 << 60;
/// Snapshots of one image, including removed snapshots that still have clones.
pub const SNAPSHOTS_MAX: usize = 1000;
/// Bytes of an encoded header. The maximum number of snapshots with the longest names fits.
pub const HEADER_BYTES_MAX: u64 = 1 << 20;
/// Prefix of the omap keys that hold user metadata.
pub const METADATA_PREFIX: &str = "meta/";
/// Prefix of the omap keys that hold a [`ChildLink`].
pub const CHILD_PREFIX: &str = "child/";

/// Metadata keys of an image.
const METADATA_KEYS_MAX: u32 = 1000;
/// Bytes in a metadata value of an image.
const METADATA_VALUE_BYTES_MAX: usize = 64 << 10;
/// Clones of one snapshot.
const CHILDREN_MAX: u32 = 100_000;

/// Everything about an image except its name, its metadata and its data.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Header {
    /// The version of this record.
    pub format: u8,
    /// Increases with every change.
    pub revision: u64,
    /// Whether the image can be opened.
    pub stage: Stage,
    /// Base-2 logarithm of the object size.
    pub order: u8,
    /// In bytes.
    pub size: u64,
    /// The pool of the data objects, if it is not the header's pool.
    pub data_pool: Option<PoolId>,
    /// In milliseconds since 1970.
    pub created_ms: u64,
    /// When a client last took the lock, in milliseconds since 1970.
    pub modified_ms: u64,
    /// The snapshot that this image is a clone of.
    pub parent: Option<Parent>,
    /// Absent objects read from the parent below this offset.
    pub overlap: u64,
    /// The highest snapshot id that the image ever had, or zero.
    pub sequence: u64,
    /// Oldest first.
    pub snapshots: Vec<Snapshot>,
    /// The owner of the exclusive lock.
    pub lock: Option<LockHolder>,
    /// A map epoch that blocklists every client whose lock was broken.
    pub barrier: Epoch,
    /// Work that the lock owner must finish before any other change.
    pub pending: Option<Pending>,
    /// Only clients that override the protection may change the data, the size or the snapshots.
    pub write_protected: bool,
    /// The number of metadata keys in the omap.
    pub metadata_keys: u32,
}

/// The life cycle of an image.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Stage {
    /// The object map or the link from the parent may be missing.
    Creating,
    /// The image can be opened.
    Ready,
    /// Data may be missing. The only possible operation is to finish the removal.
    Removing,
}

/// Identifies an image in the cluster, independent of renames.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ImageRef {
    /// The pool of the header.
    pub pool: PoolId,
    /// Empty for the default namespace.
    pub namespace: String,
    /// The image id.
    pub id: String,
}

/// A clone's link to its parent.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Parent {
    /// The parent image.
    pub image: ImageRef,
    /// The parent's snapshot.
    pub snapshot: SnapshotId,
    /// The clone has all the data, but the parent may still list the clone.
    pub flattened: bool,
}

/// A parent's link to a clone, and the input of `child_attach` and `child_detach`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ChildLink {
    /// The parent's snapshot.
    pub snapshot: SnapshotId,
    /// The clone.
    pub child: ImageRef,
}

/// A snapshot of an image.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Snapshot {
    /// A self-managed snapshot of the data pool.
    pub id: SnapshotId,
    /// Unique among the snapshots that are not removed.
    pub name: String,
    /// The image size at the snapshot.
    pub size: u64,
    /// The parent overlap at the snapshot.
    pub overlap: u64,
    /// In milliseconds since 1970.
    pub created_ms: u64,
    /// Identifies the request that created the snapshot, so that a retry through another lock owner succeeds.
    pub token: u64,
    /// A protected snapshot cannot be removed.
    pub protected: bool,
    /// Hidden from users; freed when it has no clones.
    pub removed: bool,
    /// The number of clones.
    pub children: u32,
}

/// The owner of the exclusive lock.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LockHolder {
    /// The client id of the open image.
    pub client: ClientId,
    /// In milliseconds since 1970.
    pub since_ms: u64,
}

/// A change that the header already shows, but the data objects may not.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum Pending {
    /// The image shrank, and data beyond its end must be removed.
    Trim {
        /// The size before the image shrank.
        size: u64,
        /// The parent overlap before the image shrank.
        overlap: u64,
    },
    /// The data objects must be rolled back to this snapshot.
    Rollback(SnapshotId),
}

/// The input of `header_change`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct HeaderChange {
    /// What to change.
    pub change: Change,
    /// Whether the change also applies to a write-protected image.
    pub overrides_protection: bool,
}

/// An atomic change of a header.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum Change {
    /// Completes the creation.
    Ready,
    /// Starts the removal. The image must have no snapshots and no lock owner.
    BeginRemoval,
    /// Takes the lock if it is free.
    Lock,
    /// Releases the lock if the caller owns it.
    Unlock,
    /// Frees the lock of a fenced client.
    BreakLock {
        /// The client that must own the lock.
        owner: ClientId,
        /// An epoch whose map blocklists the owner.
        barrier: Epoch,
    },
    /// Sets the size. Needs the lock.
    Resize(u64),
    /// Starts a rollback to the named snapshot. Needs the lock.
    BeginRollback(String),
    /// Records that the pending work is done. Needs the lock.
    FinishPending,
    /// Records that the image and its snapshots no longer read from the parent. Needs the lock.
    Flattened,
    /// Sets [`Header::write_protected`]. Needs the lock.
    WriteProtect(bool),
    /// Drops the link to the parent of a flattened image.
    ForgetParent,
    /// Adds a snapshot. Needs the lock.
    AddSnapshot {
        /// Higher than every earlier snapshot id.
        id: SnapshotId,
        /// The snapshot's name.
        name: String,
        /// See [`Snapshot::token`].
        token: u64,
    },
    /// Renames a snapshot.
    RenameSnapshot {
        /// The current name.
        from: String,
        /// The new name.
        to: String,
    },
    /// Protects the named snapshot.
    Protect(String),
    /// Unprotects the named snapshot.
    Unprotect(String),
    /// Hides the named snapshot.
    RemoveSnapshot(String),
    /// Drops the record of a removed snapshot that has been freed.
    ForgetSnapshot(SnapshotId),
}

/// The input of `metadata_change`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct MetadataChange {
    /// The key.
    pub key: String,
    /// `None` removes the key.
    pub value: Option<String>,
}

impl Header {
    /// The header of an empty image that is being created.
    pub fn new(size: u64, order: u8, created_ms: u64) -> Self {
        Self {
            format: FORMAT,
            revision: 1,
            stage: Stage::Creating,
            order,
            size,
            data_pool: None,
            created_ms,
            modified_ms: created_ms,
            parent: None,
            overlap: 0,
            sequence: 0,
            snapshots: Vec::new(),
            lock: None,
            barrier: Epoch::ZERO,
            pending: None,
            write_protected: false,
            metadata_keys: 0,
        }
    }

    /// Decodes and validates a stored header.
    pub fn decode(bytes: &[u8]) -> Result<Self> {
        let header: Self = decode_record("image header", SHARED_FORMAT, bytes)?;
        header.check().map_err(|error| Error::damaged(format!("the image header is damaged: {error}")))?;
        Ok(header)
    }

    /// Checks the limits that offset arithmetic and snapshot lookups rely on.
    pub fn check(&self) -> Result<()> {
        if !ORDERS.contains(&self.order) {
            return Err(Error::invalid(format!("invalid object order {}: expected 12 to 25", self.order)));
        }
        let trimmed = match self.pending {
            Some(Pending::Trim { size, overlap }) => Some((size, overlap)),
            _ => None,
        };
        let snapshots = self.snapshots.iter().map(|snapshot| (snapshot.size, snapshot.overlap));
        for (size, overlap) in snapshots.chain(trimmed).chain([(self.size, self.overlap)]) {
            if size > SIZE_MAX {
                let message = format!("invalid image size {size}: expected at most {SIZE_MAX} bytes (1 EiB)");
                return Err(Error::coded(ErrorCode::TooLarge, message));
            }
            if overlap > size || (overlap > 0 && self.live_parent().is_none()) {
                return Err(Error::invalid(format!("invalid parent overlap {overlap}")));
            }
        }
        let is_newest_known = self.snapshots.last().is_none_or(|newest| newest.id.0 <= self.sequence);
        if !is_newest_known || !self.snapshots.is_sorted_by(|older, newer| older.id < newer.id) {
            return Err(Error::invalid("the snapshot ids are out of order"));
        }
        Ok(())
    }

    /// Fails unless the image can be opened.
    pub fn check_ready(&self) -> Result<()> {
        match self.stage {
            Stage::Ready => Ok(()),
            Stage::Creating => Err(busy("the image is not completely created; if creation was interrupted, remove it")),
            Stage::Removing => {
                Err(Error::not_found("the image is being removed; if removal was interrupted, remove it again"))
            }
        }
    }

    /// Fails with `ReadOnly` if the image is write-protected and the caller does not override that.
    pub fn check_protection(&self, overrides_protection: bool) -> Result<()> {
        if self.write_protected && !overrides_protection {
            return Err(Error::coded(ErrorCode::ReadOnly, "the image is write-protected"));
        }
        Ok(())
    }

    /// Fails unless a snapshot of this name can be added.
    pub fn check_new_snapshot(&self, name: &str) -> Result<()> {
        self.check_snapshot_name(name)?;
        if self.snapshots.len() >= SNAPSHOTS_MAX {
            let message = format!("the image already has {SNAPSHOTS_MAX} snapshots, which is the limit");
            return Err(Error::coded(ErrorCode::TooLarge, message));
        }
        Ok(())
    }

    /// The parent, unless the image has been flattened.
    pub fn live_parent(&self) -> Option<&Parent> {
        self.parent.as_ref().filter(|parent| !parent.flattened)
    }

    /// The client that owns the lock.
    pub fn owner(&self) -> Option<ClientId> {
        self.lock.map(|lock| lock.client)
    }

    /// The snapshot of this name, unless it is removed.
    pub fn snapshot_named(&self, name: &str) -> Result<&Snapshot> {
        self.position(name).map(|position| &self.snapshots[position])
    }

    /// The snapshot of this id, including a removed snapshot that clones still need.
    pub fn snapshot(&self, id: SnapshotId) -> Result<&Snapshot> {
        let found = self.snapshots.iter().find(|snapshot| snapshot.id == id && !snapshot.is_garbage());
        found.ok_or_else(|| Error::not_found(format!("snapshot {id} of the image has been removed")))
    }

    /// Applies a change requested by `caller`. After an error the header must be discarded.
    pub fn apply(&mut self, change: Change, caller: ClientId, now_ms: u64) -> Result<()> {
        self.check_allowed(&change, caller)?;
        match change {
            Change::Ready => self.stage = Stage::Ready,
            Change::BeginRemoval => {
                self.check_no_snapshots()?;
                self.check_lock_free(None)?;
                self.stage = Stage::Removing;
            }
            Change::Lock => {
                self.check_lock_free(Some(caller))?;
                self.lock = Some(LockHolder { client: caller, since_ms: now_ms });
                self.modified_ms = now_ms;
            }
            Change::Unlock => self.lock = self.lock.filter(|lock| lock.client != caller),
            Change::BreakLock { owner, barrier } => {
                if self.owner() != Some(owner) {
                    let message = format!("client.{owner} does not own the image's lock");
                    return Err(Error::coded(ErrorCode::CompareFailed, message));
                }
                self.lock = None;
                self.barrier = self.barrier.max(barrier);
            }
            Change::Resize(size) => {
                self.pending = (size < self.size).then_some(Pending::Trim { size: self.size, overlap: self.overlap });
                (self.size, self.overlap) = (size, self.overlap.min(size));
            }
            Change::BeginRollback(name) => {
                let &Snapshot { id, size, overlap, .. } = self.snapshot_named(&name)?;
                (self.size, self.overlap, self.pending) = (size, overlap, Some(Pending::Rollback(id)));
            }
            Change::FinishPending => self.pending = None,
            Change::Flattened => {
                self.parent.iter_mut().for_each(|parent| parent.flattened = true);
                self.snapshots.iter_mut().for_each(|snapshot| snapshot.overlap = 0);
                self.overlap = 0;
            }
            Change::WriteProtect(protected) => self.write_protected = protected,
            Change::ForgetParent => self.parent = self.live_parent().cloned(),
            Change::AddSnapshot { id, name, token } => {
                self.check_new_snapshot(&name)?;
                if id.0 <= self.sequence || id >= SnapshotId::HEAD {
                    return Err(Error::invalid(format!("invalid snapshot id {id}: expected above {}", self.sequence)));
                }
                self.sequence = id.0;
                self.snapshots.push(Snapshot {
                    id,
                    name,
                    size: self.size,
                    overlap: self.overlap,
                    created_ms: now_ms,
                    token,
                    protected: false,
                    removed: false,
                    children: 0,
                });
            }
            Change::RenameSnapshot { from, to } => {
                let position = self.position(&from)?;
                self.check_snapshot_name(&to)?;
                self.snapshots[position].name = to;
            }
            Change::Protect(name) => self.snapshot_mut(&name)?.protected = true,
            Change::Unprotect(name) => {
                let snapshot = self.snapshot_mut(&name)?;
                if snapshot.children > 0 {
                    return Err(busy(&format!("snapshot `{name}` has clones; flatten or remove them first")));
                }
                snapshot.protected = false;
            }
            Change::RemoveSnapshot(name) => {
                let pending = self.pending;
                let snapshot = self.snapshot_mut(&name)?;
                if snapshot.protected {
                    return Err(busy(&format!("snapshot `{name}` is protected; unprotect it first")));
                }
                if pending == Some(Pending::Rollback(snapshot.id)) {
                    return Err(busy(&format!("the rollback to snapshot `{name}` is not finished; run it again")));
                }
                snapshot.removed = true;
            }
            Change::ForgetSnapshot(id) => self.snapshots.retain(|snapshot| snapshot.id != id || !snapshot.is_garbage()),
        }
        self.check()
    }

    fn check_allowed(&self, change: &Change, caller: ClientId) -> Result<()> {
        match change {
            Change::Ready if self.stage == Stage::Creating => return Ok(()),
            Change::BeginRemoval | Change::Unlock => return Ok(()),
            _ => self.check_ready()?,
        }
        let starts_work = matches!(
            change,
            Change::Resize(_)
                | Change::BeginRollback(_)
                | Change::Flattened
                | Change::WriteProtect(_)
                | Change::AddSnapshot { .. }
        );
        if (starts_work || *change == Change::FinishPending) && self.owner() != Some(caller) {
            return Err(Error::coded(ErrorCode::LockBusy, format!("client.{caller} does not own the image's lock")));
        }
        if starts_work && self.pending.is_some() {
            return Err(busy("an earlier resize or rollback is not finished"));
        }
        Ok(())
    }

    fn check_lock_free(&self, except: Option<ClientId>) -> Result<()> {
        match self.owner().filter(|owner| Some(*owner) != except) {
            Some(owner) => Err(Error::coded(ErrorCode::LockBusy, format!("client.{owner} owns the image's lock"))),
            None => Ok(()),
        }
    }

    /// Fails with `NotEmpty` if snapshots prevent the image's removal.
    pub fn check_no_snapshots(&self) -> Result<()> {
        let message = match self.snapshots.iter().filter(|snapshot| !snapshot.removed).count() {
            _ if self.snapshots.is_empty() => return Ok(()),
            0 => "the image has clones; flatten or remove them first".to_owned(),
            count => format!("the image has {count} snapshot(s); remove them first"),
        };
        Err(Error::coded(ErrorCode::NotEmpty, message))
    }

    fn check_snapshot_name(&self, name: &str) -> Result<()> {
        check_name("snapshot", name)?;
        match self.position(name) {
            Ok(_) => Err(Error::exists(format!("snapshot `{name}` already exists"))),
            Err(_) => Ok(()),
        }
    }

    fn position(&self, name: &str) -> Result<usize> {
        let found = self.snapshots.iter().position(|snapshot| !snapshot.removed && snapshot.name == name);
        found.ok_or_else(|| Error::not_found(format!("snapshot `{name}` does not exist")))
    }

    fn snapshot_mut(&mut self, name: &str) -> Result<&mut Snapshot> {
        self.position(name).map(|position| &mut self.snapshots[position])
    }
}

impl Snapshot {
    /// Whether neither users nor clones can read the snapshot, so that it must be freed.
    pub fn is_garbage(&self) -> bool {
        self.removed && self.children == 0
    }
}

impl ChildLink {
    /// The omap key of the link in the parent's header.
    pub fn key(&self) -> Vec<u8> {
        let ImageRef { pool, namespace, id } = &self.child;
        format!("{CHILD_PREFIX}{:016x}/{pool}/{namespace}/{id}", self.snapshot.0).into_bytes()
    }
}

fn busy(message: &str) -> Error {
    Error::coded(ErrorCode::Busy, message)
}

pub(super) fn load(call: &Call<'_, '_>) -> Result<Header> {
    call.require_existing()?;
    Header::decode(&call.read(0, call.size().min(HEADER_BYTES_MAX))?)
}

pub(super) fn store(call: &mut Call<'_, '_>, mut header: Header) -> Result<()> {
    header.revision = header.revision.saturating_add(1);
    call.write_full(encode_json(&header))
}

pub(super) fn create(call: &mut Call<'_, '_>, header: &Header) -> Result<()> {
    super::check_format("image header", header.format.into())?;
    header.check()?;
    if call.exists() {
        return Err(Error::exists("the image header already exists"));
    }
    call.write_full(encode_json(header))
}

pub(super) fn change(call: &mut Call<'_, '_>, input: HeaderChange) -> Result<()> {
    let mut header = load(call)?;
    header.check_protection(input.overrides_protection)?;
    let context = *call.circumstances();
    header.apply(input.change, context.request.client, context.now_ms)?;
    store(call, header)
}

pub(super) fn change_metadata(call: &mut Call<'_, '_>, MetadataChange { key, value }: MetadataChange) -> Result<()> {
    let mut header = load(call)?;
    header.check_ready()?;
    if key.is_empty() || key.len() > NAME_BYTES_MAX {
        let length = key.len();
        return Err(Error::invalid(format!("invalid metadata key of {length} bytes: expected 1 to {NAME_BYTES_MAX}")));
    }
    let stored_key = format!("{METADATA_PREFIX}{key}").into_bytes();
    let exists = call.omap_value(&stored_key)?.is_some();
    let too_large = |message: String| Err(Error::coded(ErrorCode::TooLarge, message));
    match value {
        Some(value) if value.len() > METADATA_VALUE_BYTES_MAX => {
            let length = value.len();
            return too_large(format!(
                "the metadata value has {length} bytes; the limit is {METADATA_VALUE_BYTES_MAX}"
            ));
        }
        Some(_) if !exists && header.metadata_keys >= METADATA_KEYS_MAX => {
            return too_large(format!("the image already has {METADATA_KEYS_MAX} metadata keys, which is the limit"));
        }
        Some(value) => {
            header.metadata_keys += u32::from(!exists);
            call.omap_set_one(stored_key, value)?;
        }
        None if exists => {
            header.metadata_keys = header.metadata_keys.saturating_sub(1);
            call.omap_remove(vec![stored_key])?;
        }
        None => return Err(Error::not_found(format!("metadata key `{key}` does not exist"))),
    }
    store(call, header)
}

pub(super) fn attach_child(call: &mut Call<'_, '_>, link: &ChildLink) -> Result<()> {
    let mut header = load(call)?;
    header.check_ready()?;
    if call.omap_value(&link.key())?.is_some() {
        return Ok(());
    }
    let found = header.snapshots.iter_mut().find(|snapshot| snapshot.id == link.snapshot && !snapshot.removed);
    let snapshot = found.ok_or_else(|| Error::not_found("the parent snapshot has been removed"))?;
    if snapshot.children >= CHILDREN_MAX {
        let message = format!("the snapshot already has {CHILDREN_MAX} clones, which is the limit");
        return Err(Error::coded(ErrorCode::TooLarge, message));
    }
    snapshot.children += 1;
    call.omap_set_one(link.key(), encode_json(link))?;
    store(call, header)
}

pub(super) fn detach_child(call: &mut Call<'_, '_>, link: &ChildLink) -> Result<()> {
    let mut header = load(call)?;
    if call.omap_value(&link.key())?.is_none() {
        return Ok(());
    }
    if let Some(snapshot) = header.snapshots.iter_mut().find(|snapshot| snapshot.id == link.snapshot) {
        snapshot.children = snapshot.children.saturating_sub(1);
    }
    call.omap_remove(vec![link.key()])?;
    store(call, header)
}
