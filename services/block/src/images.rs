//! The images of one pool and namespace: creating, cloning, listing, opening and renaming. The other methods are in
//! `images/`.
//!
//! A clone and a copy get the metadata and the I/O limits of their source. A deep copy has the snapshots, but no
//! parent.

mod dependents;
pub(crate) mod guard;
mod headerless;
mod namespaces;
mod pending_snapshots;
mod removal;
mod repair;
mod trash;

use std::collections::BTreeMap;

use bytes::Bytes;
use client::{
    Cluster, Error, ErrorKind, Object, OpBuilder, Pool, Result,
    classes::rbd::{
        Change, ChildLink, DirectoryChange, Entry, Header, METADATA_PREFIX, MetadataChange, NAME_PREFIX, ORDERS,
        Parent, Stage, check_name,
    },
};
use platform::random_number;
use telemetry::clock::wall_clock_milliseconds;
use tokio::runtime::Handle;
use types::Release;

pub use self::{
    dependents::{DependentSearch, find_dependent, may_have_images},
    pending_snapshots::PendingSnapshots,
    repair::PoolRepair,
};
use crate::{
    Defaults, INCOMPLETE_KEY, INCOMPLETE_SUFFIX, Image, ImageEntry, ImageSpec, OpenOptions,
    directory::Directory,
    features::{self, Disabled},
    is_state_key,
    location::{Location, call, check_not_lost, ignore_exists, ignore_not_found, list_omap, pool_by_id, reserved},
    outcomes::repeat,
    tasks::Uncancellable,
    view::View,
};

/// Bytes in a data object, unless [`CreateOptions`] says otherwise.
pub const OBJECT_SIZE_DEFAULT: u64 = 4 << 20;

/// Metadata keys that one operation stores: 4 MiB at most.
const METADATA_BATCH_KEYS: usize = 64;

/// The properties that are fixed when an image is created.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CreateOptions {
    /// A power of two from 4 KiB to 32 MiB. The default is [`OBJECT_SIZE_DEFAULT`], or the parent's for a clone.
    pub object_size: Option<u64>,
    /// The pool for the data objects. The default is the image's pool.
    pub data_pool: Option<String>,
}

/// The images of one pool and namespace.
#[derive(Debug, Clone)]
pub struct Images {
    /// With the namespace applied.
    pub(crate) pool: Pool,
    namespace: String,
    pub(crate) defaults: Defaults,
}

impl Images {
    /// The empty namespace is the default one. Fails with `NotFound` if the pool or the namespace does not exist.
    pub async fn new(cluster: &Cluster, pool: &str, namespace: &str) -> Result<Self> {
        let images = Self {
            pool: cluster.pool(pool).await?.namespace(namespace),
            namespace: namespace.to_owned(),
            defaults: Defaults::default(),
        };
        if !namespace.is_empty() {
            check_name("namespace", namespace)?;
            if !images.directory().exists().await? {
                return Err(images.no_namespace(namespace));
            }
        }
        Ok(images)
    }

    /// Applies the client's configuration to the images that this handle creates and opens.
    pub fn with_defaults(self, defaults: Defaults) -> Self {
        Self { defaults, ..self }
    }

    /// What a new image gets: the client's configuration, overridden by the pool's options.
    pub fn defaults(&self) -> Result<Defaults> {
        self.defaults.in_pool(&self.pool)
    }

    /// The pool, with the namespace applied.
    pub fn pool(&self) -> &Pool {
        &self.pool
    }

    /// The images of another pool and namespace of the same cluster, with this handle's configuration.
    pub async fn in_pool(&self, pool: types::PoolId, namespace: &str) -> Result<Self> {
        let pool = pool_by_id(self.pool.cluster(), pool).await?.namespace(namespace);
        Ok(Self { pool, namespace: namespace.to_owned(), defaults: self.defaults.clone() })
    }

    /// The pool's name.
    pub fn pool_name(&self) -> &str {
        self.pool.name()
    }

    /// Empty for the default namespace.
    pub fn namespace(&self) -> &str {
        &self.namespace
    }

    /// Tags the pool with the application `rbd` and creates its directory. Idempotent, and not required for `create`.
    pub async fn init(&self) -> Result<()> {
        self.tag_pool("false").await
    }

    /// [`init`](Self::init), even if the pool is tagged with another application.
    pub async fn init_forced(&self) -> Result<()> {
        self.tag_pool("true").await
    }

    async fn tag_pool(&self, is_forced: &str) -> Result<()> {
        let arguments = [("pool", self.pool.name()), ("app", "rbd"), ("yes_i_really_mean_it", is_forced)];
        self.pool.cluster().run_command("osd pool application enable", &arguments).await?;
        let directory = Directory::of(&self.pool.namespace(""));
        check_not_lost(&directory.0).await?;
        repeat(&directory.0, OpBuilder::new().create().full_try()).await?;
        Ok(())
    }

    /// Creates an empty image of up to 1 EiB. It takes no space until it is written.
    pub async fn create(&self, name: &str, size: u64, options: &CreateOptions) -> Result<()> {
        let header = self.new_header(size, self.defaults()?.object_size, options).await?;
        self.add(name, header, BTreeMap::new()).await.map(drop)
    }

    /// Creates an image that has [`INCOMPLETE_KEY`] before any client can open it, and returns its id.
    pub async fn create_incomplete(
        &self,
        name: &str,
        final_name: &str,
        size: u64,
        options: &CreateOptions,
    ) -> Result<String> {
        let header = self.new_header(size, self.defaults()?.object_size, options).await?;
        let metadata = [(INCOMPLETE_KEY.to_owned(), Bytes::from(final_name.to_owned()))];
        self.add(name, Header { metadata_keys: 1, ..header }, metadata.into()).await
    }

    /// Creates a clone of a snapshot in any pool. The snapshot does not have to be protected.
    ///
    /// The clone gets a copy of the parent image's current metadata, which includes its I/O limits.
    pub async fn create_clone(&self, parent: &ImageSpec, name: &str, options: &CreateOptions) -> Result<()> {
        let Some(snapshot) = &parent.snapshot else {
            return Err(Error::invalid(format!(
                "invalid parent `{parent}`: expected a snapshot, as in IMAGE@SNAPSHOT"
            )));
        };
        let cluster = self.pool.cluster();
        let images = Self::new(cluster, &parent.pool, &parent.namespace).await?;
        let location = images.location(&images.entry(&parent.image).await?.id);
        let snapshot = location.read().await?.0.snapshot_named(snapshot)?.id;
        let mut metadata = list_omap(&location.header(), METADATA_PREFIX).await?;
        metadata.retain(|key, _| !is_state_key(key));
        let metadata_keys = u32::try_from(metadata.len()).unwrap_or(u32::MAX);
        let link = Parent { image: location.image, snapshot, flattened: false };
        let view = View::of_parent(cluster, &link, 1).await?;
        let header = self.new_header(view.size, view.layout.object_size(), options).await?;
        let header = Header { parent: Some(link), overlap: view.size, metadata_keys, ..header };
        self.add(name, header, metadata).await.map(drop)
    }

    /// Lists the images by name, without the trash.
    pub async fn list(&self) -> Result<Vec<ImageEntry>> {
        let entries = self.directory().list(NAME_PREFIX).await?;
        Ok(entries.into_iter().map(|Entry { name, id, .. }| ImageEntry { name, id }).collect())
    }

    /// Opens an image with a client id of its own.
    pub async fn open(&self, name: &str, options: &OpenOptions) -> Result<Image> {
        self.open_entry(self.entry(name).await?, options).await
    }

    /// Opens an image by its id. The image may be in the trash.
    pub async fn open_by_id(&self, id: &str, options: &OpenOptions) -> Result<Image> {
        let missing = || Error::not_found(format!("pool `{}` has no image with id `{id}`", self.pool.name()));
        self.open_entry(self.directory().find_id(id).await?.ok_or_else(missing)?, options).await
    }

    /// The header and the object map of the image with this id. Changing them damages the image.
    pub fn metadata_objects(&self, id: &str) -> [Object; 2] {
        let location = self.location(id);
        [location.header(), location.map()]
    }

    /// Renames an image within its pool and namespace. Open handles and clones are not affected.
    pub async fn rename(&self, from: &str, to: &str) -> Result<()> {
        let id = self.entry(from).await?.id;
        if from != to {
            Box::pin(self.remove_stale_mark(&id, to)).await?;
        }
        self.directory().rename(&id, from, to).await
    }

    /// Removes an [`INCOMPLETE_KEY`] that would let a transfer take the image for its leftover under `new_name`.
    async fn remove_stale_mark(&self, id: &str, new_name: &str) -> Result<()> {
        let Some(final_name) = new_name.strip_suffix(INCOMPLETE_SUFFIX) else { return Ok(()) };
        let header = self.location(id).header();
        let marks = match header.omap_values([format!("{METADATA_PREFIX}{INCOMPLETE_KEY}")]).await {
            Err(error) if error.kind == ErrorKind::NotFound => return Ok(()),
            marks => marks?,
        };
        if marks.values().any(|mark| mark[..] == *final_name.as_bytes()) {
            let change = MetadataChange { key: INCOMPLETE_KEY.to_owned(), value: None };
            ignore_not_found(call(&header, reserved(), "metadata_change", &change).await.map(drop))?;
        }
        Ok(())
    }

    async fn open_entry(&self, entry: Entry, options: &OpenOptions) -> Result<Image> {
        let (location, spec) = (self.location(&entry.id), self.spec(&entry.name));
        let opened = Box::pin(Image::open_at(&location, spec.clone(), options, &self.defaults)).await;
        opened.map_err(|error| error.context(format!("open `{spec}`")))
    }

    async fn new_header(&self, size: u64, default_object_size: u64, options: &CreateOptions) -> Result<Header> {
        self.defaults.refusal.clone().map_or(Ok(()), Err)?;
        let object_size = options.object_size.unwrap_or(default_object_size);
        let order = ORDERS.into_iter().find(|order| 1 << order == object_size).ok_or_else(|| {
            Error::invalid(format!("invalid object size {object_size}: expected a power of two from 4 KiB to 32 MiB"))
        })?;
        // Neither clock alone can make the image look newer than a later loss of a PG.
        let created_ms = self.pool.cluster().time().await?.now_ms().min(wall_clock_milliseconds());
        let mut header = Header::new(size, order, created_ms);
        header.check()?;
        if let Some(name) = options.data_pool.as_ref().or(self.defaults()?.data_pool.as_ref()) {
            header.data_pool = Some(self.pool.cluster().pool(name).await?.id()).filter(|id| *id != self.pool.id());
        }
        Ok(header)
    }

    /// The name is claimed first, so that whatever a crash leaves behind can be listed and removed. Returns the id.
    async fn add(&self, name: &str, header: Header, metadata: BTreeMap<String, Bytes>) -> Result<String> {
        check_name("image", name)?;
        check_not_lost(&self.directory().0).await?;
        let disabled = features::disabled_at_creation(&self.defaults()?.features)?;
        let (images, name, id) = (self.clone(), name.to_owned(), format!("{:016x}", random_number()?));
        self.location(&id).check_data_pool(&header).await?;
        let add = async move {
            let claim = OpBuilder::new().full_try();
            let claim = if images.namespace.is_empty() { claim.create() } else { claim };
            let entry = DirectoryChange::Add { name, id: id.clone() };
            match images.directory().submit(claim, &entry).await {
                // An OSD of an earlier release runs a forgotten change again.
                Err(error) if error.kind == ErrorKind::Exists && images.directory().find_id(&id).await?.is_some() => {}
                claimed => claimed?,
            }
            let built = async {
                images.build(&id, &header, metadata).await?;
                images.disable_features(&id, disabled).await
            };
            let built = built.await;
            if built.is_err()
                && let Err(error) = images.remove_id(&id, removal::UserSnapshots::Refuse, &|_, _| {}).await
            {
                tracing::warn!(image = id, %error, "cannot remove an incompletely created image");
            }
            built.map(|()| id)
        };
        Uncancellable::new(&Handle::current(), add).await
    }

    async fn disable_features(&self, id: &str, disabled: Disabled) -> Result<()> {
        if disabled.is_empty() || !self.pool.cluster().map().daemons_support(Release::FOURTH) {
            return Ok(());
        }
        let image = self.open_by_id(id, &OpenOptions::default()).await?;
        image.update_features(&Vec::from_iter(disabled), false).await.and(image.close().await)
    }

    async fn build(&self, id: &str, header: &Header, metadata: BTreeMap<String, Bytes>) -> Result<()> {
        let location = self.location(id);
        ignore_exists(call(&location.header(), OpBuilder::new().full_try(), "header_create", header).await.map(drop))?;
        let entries = metadata.into_iter().map(|(key, value)| (format!("{METADATA_PREFIX}{key}").into_bytes(), value));
        for batch in entries.collect::<Vec<_>>().chunks(METADATA_BATCH_KEYS) {
            let store = OpBuilder::new().assert_exists().omap_set(batch.iter().cloned().collect()).full_try();
            repeat(&location.header(), store).await?;
        }
        repeat(&location.map(), OpBuilder::new().create().full_try()).await?;
        if let Some(parent) = &header.parent {
            let link = ChildLink { snapshot: parent.snapshot, child: location.image.clone() };
            let parent = Location::find(location.cluster(), &parent.image).await?;
            // The reserve lets an image migrate out of a full pool.
            call(&parent.header(), reserved(), "child_attach", &link).await?;
        }
        let ready = async {
            location.change(&Change::Ready).await?;
            let removed = || Error::not_found("the image was removed while it was being created");
            self.directory().find_id(id).await?.ok_or_else(removed).map(drop)
        };
        let ready = ready.await;
        // A concurrent removal may have deleted the header before the link above existed. An image that is still being
        // created keeps its link, because a change that has timed out may yet make it ready.
        if ready.is_err()
            && let Some(parent) = &header.parent
            && location.try_read().await?.is_none_or(|(header, _)| header.stage == Stage::Removing)
        {
            location.detach_from(parent).await?;
        }
        ready
    }

    pub(crate) async fn entry(&self, name: &str) -> Result<Entry> {
        check_name("image", name)?;
        let missing = || Error::not_found(format!("image `{}` does not exist", self.spec(name)));
        self.directory().find(NAME_PREFIX, name).await?.ok_or_else(missing)
    }

    fn directory(&self) -> Directory {
        Directory::of(&self.pool)
    }

    pub(crate) fn location(&self, id: &str) -> Location {
        Location::new(&self.pool, &self.namespace, id)
    }

    fn spec(&self, name: &str) -> ImageSpec {
        let (pool, namespace) = (self.pool.name().to_owned(), self.namespace.clone());
        ImageSpec { pool, namespace, image: name.to_owned(), snapshot: None }
    }
}
