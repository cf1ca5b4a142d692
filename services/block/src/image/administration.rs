//! The description, size, lock and metadata of an open image.

use std::collections::BTreeMap;

use client::{
    Error, ErrorCode, ErrorKind, Object, OpBuilder, Result, Watcher,
    classes::rbd::{EXCLUSIVE_LOCK, METADATA_PREFIX, MetadataChange},
};
use types::ClientId;

use crate::{
    FEATURES, Image, ImageInfo, ImageSpec, LockOwner, OPERATION_FEATURES, ParentInfo, Progress, SnapshotKind,
    features::require_fourth_release,
    location::{call_once, list_omap, reserved},
    lock::Event,
    maintenance::Task,
    options::check_metadata,
    outcomes::{repeat, resolve},
    tasks::locked,
};

impl Image {
    /// Describes the image as it is stored now.
    pub async fn info(&self) -> Result<ImageInfo> {
        self.session.check_open()?;
        let state = self.session.refresh().await?;
        let (header, view) = (&state.header, state.view(self.opened.at)?);
        let parent = match &view.parent {
            Some(parent) => {
                let (spec, in_trash) = self.name_of(&parent.location.image).await?;
                let snapshot = parent.location.read().await?.0.snapshot(parent.at)?.name.clone();
                let spec = ImageSpec { snapshot: Some(snapshot), ..spec };
                Some(ParentInfo { spec, id: parent.location.image.id.clone(), in_trash, overlap: view.overlap })
            }
            None => None,
        };
        Ok(ImageInfo {
            id: self.id().to_owned(),
            size: view.size,
            order: header.order,
            object_size: view.layout.object_size(),
            objects: view.size.div_ceil(view.layout.object_size()),
            block_name_prefix: view.location.data_prefix(),
            data_pool: header.data_pool.map(|_| state.data.name().to_owned()),
            parent,
            snapshot_count: header
                .snapshots
                .iter()
                .filter(|snapshot| !snapshot.removed && SnapshotKind::of(&snapshot.name) == SnapshotKind::User)
                .count(),
            created_ms: header.created_ms,
            modified_ms: header.modified_ms,
            features: self.features(),
        })
    }

    /// The enabled [`FEATURES`], and `data-pool` if the image has one.
    pub fn features(&self) -> Vec<&'static str> {
        let state = self.session.state();
        let enabled = FEATURES.iter().copied().filter(|name| !state.disabled_features.contains(*name));
        enabled.chain(state.header.data_pool.map(|_| "data-pool")).collect()
    }

    /// Enables or disables features, also while the image is in use. The lock owner runs this.
    ///
    /// Without `exclusive-lock`, several clients write at once, and clients of release 3 cannot use the image.
    pub async fn update_features(&self, names: &[impl AsRef<str>], enabled: bool) -> Result<()> {
        self.check_writable()?;
        require_fourth_release(self.session.location.cluster(), "changing an image's features").await?;
        if !enabled && names.iter().any(|name| name.as_ref() == EXCLUSIVE_LOCK) {
            self.session.check_no_old_writer().await?;
        }
        let names = names.iter().map(|name| name.as_ref().to_owned()).collect();
        self.session.run_at_owner(Task::Features { names, enabled }, &|_, _| {}).await
    }

    /// Whether the client's key may change the image. Opening an image needs only the permission to read.
    pub async fn has_write_permission(&self) -> Result<bool> {
        match repeat(&self.header_object(), reserved().assert_exists().omap_remove(["never set"])).await {
            Ok(_) => Ok(true),
            Err(failure) if failure.error.kind == ErrorKind::Denied && failure.error.code().is_none() => Ok(false),
            Err(failure) => Err(failure.error),
        }
    }

    /// The id of the snapshot that the image is a clone of.
    pub fn parent_snapshot_id(&self) -> Option<u64> {
        self.session.states.borrow().header.live_parent().map(|parent| parent.snapshot.0)
    }

    /// Those of [`OPERATION_FEATURES`] that apply to the image.
    pub async fn operation_features(&self) -> Result<Vec<&'static str>> {
        let snapshots = self.stored_snapshots().await?;
        let is_in_group = match self.group().await {
            // The image links to a group in a pool that this key cannot read.
            Err(error) if error.kind == ErrorKind::Denied => true,
            group => group?.is_some(),
        };
        let applies = [
            snapshots.iter().any(|snapshot| snapshot.info.children > 0),
            self.parent_snapshot_id().is_some(),
            is_in_group,
            snapshots.iter().any(|snapshot| snapshot.kind == SnapshotKind::Trash),
        ];
        Ok(OPERATION_FEATURES.iter().zip(applies).filter_map(|(name, applies)| applies.then_some(*name)).collect())
    }

    /// The header object as this handle's client sees it, for advisory locks and the list of watchers. Changing its
    /// data or omap damages the image.
    pub fn header_object(&self) -> Object {
        self.session.location.header()
    }

    /// Sets the size in bytes. Shrinking discards data, and fails without `allow_shrink`. The lock owner runs this.
    pub async fn resize(&self, size: u64, allow_shrink: bool, progress: Progress<'_>) -> Result<()> {
        self.check_writable()?;
        self.session.run_at_owner(Task::Resize { size, allow_shrink }, progress).await
    }

    /// Frees aligned runs of zeroes. `sparse_size` is the shortest run: a power of two from 4096 to the object size.
    /// The lock owner runs this, and its I/O continues meanwhile.
    pub async fn sparsify(&self, sparse_size: u64, progress: Progress<'_>) -> Result<()> {
        self.check_writable()?;
        self.session.run_at_owner(Task::Sparsify(sparse_size), progress).await
    }

    /// Sets or clears the image's persistent write protection. The lock owner runs this.
    ///
    /// While the image is protected, changes of its data, size and snapshots fail with [`ErrorCode::ReadOnly`], except
    /// through handles opened with `override_write_protection`. Its metadata stays writable.
    pub async fn set_write_protected(&self, protected: bool) -> Result<()> {
        self.check_writable()?;
        self.session.run_at_owner(Task::WriteProtect(protected), &|_, _| {}).await
    }

    /// Whether the image is write-protected. The cached value follows changes by other clients.
    pub fn is_write_protected(&self) -> bool {
        self.session.states.borrow().header.write_protected
    }

    /// The client that owns the exclusive lock.
    pub async fn lock_owner(&self) -> Result<Option<LockOwner>> {
        self.session.check_open()?;
        let lock = self.session.refresh().await?.header.lock;
        Ok(lock.map(|lock| LockOwner { client: lock.client, since_ms: lock.since_ms }))
    }

    /// The clients that hold the shared lock of an image without the feature `exclusive-lock`.
    pub async fn shared_lock_holders(&self) -> Result<Vec<ClientId>> {
        self.session.check_open()?;
        self.session.location.sharers().await
    }

    /// Declares that this handle writes for clients that can move to another server, as an NBD server does.
    ///
    /// If the handle is silent for its [watch timeout](crate::OpenOptions::watch_timeout), the next client that changes
    /// the image fences it, even if it does not own the lock. Its pending writes then cannot overwrite newer data.
    pub async fn register_gateway(&self) -> Result<()> {
        self.check_writable()?;
        self.session.register_gateway().await
    }

    /// Whether this handle owned the exclusive lock when it became unusable.
    pub fn has_lost_lock(&self) -> bool {
        locked(&self.session.ownership).has_lost_lock
    }

    /// Whether this handle owns the lock, as far as it knows.
    pub fn is_lock_owner(&self) -> bool {
        locked(&self.session.ownership).is_exclusive_owner()
    }

    /// Takes the lock and keeps it until [`lock_release`](Self::lock_release) or [`close`](Self::close). Meanwhile
    /// the writes of other clients fail with [`ErrorCode::LockBusy`].
    pub async fn lock_acquire(&self) -> Result<()> {
        self.check_unprotected().await?;
        let _permit = self.session.permit().await?;
        self.session.lock_event(Event::Pin);
        Ok(())
    }

    /// Releases the lock after the changes in flight. The next change takes the lock again.
    pub async fn lock_release(&self) -> Result<()> {
        self.check_writable()?;
        self.session.lock_request(Event::Release).await.map(drop)
    }

    /// Permanently fences `owner` and frees the lock. Fails with `NotFound` if `owner` does not own the lock.
    pub async fn lock_break(&self, owner: ClientId) -> Result<()> {
        self.check_writable()?;
        if owner == self.client_id() {
            return Err(Error::invalid("a client cannot break its own lock; release the lock instead"));
        }
        let not_owner = || Error::not_found(format!("client.{owner} does not own the lock of `{}`", self.spec()));
        if self.session.refresh().await?.header.owner() != Some(owner) {
            return Err(not_owner());
        }
        match self.session.location.break_lock(owner).await {
            Err(error) if error.code() == Some(ErrorCode::CompareFailed) => Err(not_owner()),
            Err(error) => Err(error),
            Ok(()) => self.session.publish().await.map(drop),
        }
    }

    /// Lists the other clients that have the image open.
    pub async fn watchers(&self) -> Result<Vec<Watcher>> {
        self.session.check_open()?;
        let mut watchers = self.session.location.header().watchers().await?;
        watchers.retain(|watcher| watcher.client != self.client_id());
        Ok(watchers)
    }

    /// Fails with [`ErrorCode::Busy`] while another client has the image open, or has been silent for less than 30 s.
    pub async fn check_unused(&self) -> Result<()> {
        self.session
            .location
            .check_unused(Some(self.client_id()))
            .await
            .map_err(|error| error.context(format!("`{}`", self.spec())))
    }

    /// Reads one metadata value.
    pub async fn metadata_get(&self, key: &str) -> Result<Option<String>> {
        self.session.check_open()?;
        let values = self.session.location.header().omap_values([format!("{METADATA_PREFIX}{key}")]).await?;
        Ok(values.values().next().map(|value| String::from_utf8_lossy(value).into_owned()))
    }

    /// Sets a metadata key of up to 255 bytes to a value of up to 64 KiB. An image has at most 1,000 keys.
    ///
    /// The keys `conf_rbd_qos_[read_|write_]{iops|bps}_{limit|burst}` limit the I/O of each open handle. They are
    /// validated here and take effect at once. A key `conf_rbd_*` fails as unsupported if images do not apply it.
    pub async fn metadata_set(&self, key: &str, value: &str) -> Result<()> {
        check_metadata(key, value)?;
        self.metadata_restore(key, value).await
    }

    /// Sets an entry that comes from a backup or another image. An unsupported option is kept, with a warning.
    pub async fn metadata_restore(&self, key: &str, value: &str) -> Result<()> {
        if let Err(error) = check_metadata(key, value) {
            tracing::warn!(image = %self.spec(), %error, "a copied option has no effect");
        }
        self.change_metadata(OpBuilder::new().full_try(), key, Some(value)).await
    }

    /// Reads all metadata.
    pub async fn metadata_list(&self) -> Result<BTreeMap<String, String>> {
        self.session.check_open()?;
        let entries = list_omap(&self.session.location.header(), METADATA_PREFIX).await?;
        Ok(entries.into_iter().map(|(key, value)| (key, String::from_utf8_lossy(&value).into_owned())).collect())
    }

    /// Removes a metadata key. Fails with `NotFound` if the key does not exist.
    pub async fn metadata_remove(&self, key: &str) -> Result<()> {
        self.change_metadata(reserved(), key, None).await
    }

    async fn change_metadata(&self, operation: OpBuilder, key: &str, value: Option<&str>) -> Result<()> {
        self.check_writable()?;
        let change = MetadataChange { key: key.to_owned(), value: value.map(str::to_owned) };
        let header = self.session.location.header();
        let has_taken_effect = || async {
            let stored = header.omap_values([format!("{METADATA_PREFIX}{key}")]).await?;
            Ok(stored.values().next().map(|stored| &stored[..]) == value.map(str::as_bytes))
        };
        resolve(|| call_once(&header, operation.clone(), "metadata_change", &change), has_taken_effect).await?;
        self.session.publish().await.map(drop)
    }
}
