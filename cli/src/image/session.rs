//! What one image command works with: names resolved by its options, and the images that it must close.

use std::{
    cell::RefCell,
    sync::{Mutex, PoisonError},
};

use block::{Defaults, Image, ImageSpec, Images, OpenOptions};
use block_transfer::StagedImage;
use client::{Cluster, Error, Result};

use super::arguments::{Destination, Layout, Scope};
use crate::{
    console::Console,
    progress::{Progress, Unit},
};

pub(super) struct Session {
    pub cluster: Cluster,
    pub console: Console,
    defaults: Defaults,
    scope: Scope,
    opened: RefCell<Vec<Image>>,
    staged: RefCell<Option<StagedImage>>,
}

impl Session {
    pub fn new(cluster: Cluster, defaults: Defaults, scope: Scope, console: Console) -> Self {
        Self {
            cluster,
            defaults,
            console: scope.console(console),
            scope,
            opened: RefCell::default(),
            staged: RefCell::default(),
        }
    }

    /// Resolves an image or a snapshot.
    pub fn spec(&self, text: &str) -> Result<ImageSpec> {
        self.scope.spec(text)
    }

    /// Resolves an image and refuses a snapshot.
    pub fn image_spec(&self, text: &str) -> Result<ImageSpec> {
        without_snapshot(self.spec(text)?)
    }

    /// Resolves a snapshot into its image and its name.
    pub fn snapshot_spec(&self, text: &str) -> Result<(ImageSpec, String)> {
        let mut spec = self.spec(text)?;
        let missing = || Error::invalid(format!("invalid snapshot `{text}`: expected IMAGE@NAME"));
        spec.snapshot.take().ok_or_else(missing).map(|name| (spec, name))
    }

    /// Resolves an image that the command creates.
    pub fn destination_spec(&self, text: &str, destination: &Destination) -> Result<ImageSpec> {
        let pool = destination.dest_pool.as_ref().unwrap_or(&self.scope.pool);
        let namespace = destination.dest_namespace.as_ref().unwrap_or(&self.scope.namespace);
        without_snapshot(ImageSpec::parse_with_defaults(text, pool, namespace)?)
    }

    /// Resolves `POOL[/NAMESPACE]`.
    pub fn pool_spec<'a>(&'a self, text: Option<&'a str>) -> (&'a str, &'a str) {
        let text = text.unwrap_or(&self.scope.pool);
        text.split_once('/').unwrap_or((text, &self.scope.namespace))
    }

    /// The images of `POOL[/NAMESPACE]`.
    pub async fn pool(&self, text: Option<&str>) -> Result<Images> {
        let (pool, namespace) = self.pool_spec(text);
        Ok(Images::new(&self.cluster, pool, namespace).await?.with_defaults(self.defaults.clone()))
    }

    /// The images beside the named one.
    pub async fn images(&self, spec: &ImageSpec) -> Result<Images> {
        Ok(Images::new(&self.cluster, &spec.pool, &spec.namespace).await?.with_defaults(self.defaults.clone()))
    }

    /// [`images`](Self::images) for creating an image with the layout's features.
    pub async fn creator(&self, spec: &ImageSpec, layout: &Layout) -> Result<Images> {
        self.provide_first_pool(spec).await?;
        let images = self.images(spec).await?;
        let defaults = layout.features(&images.defaults()?);
        Ok(images.with_defaults(defaults))
    }

    /// Creates the default pool for the cluster's first image. Any other missing pool is more likely a mistake.
    async fn provide_first_pool(&self, spec: &ImageSpec) -> Result<()> {
        const NAME: &str = "rbd";
        let map = self.cluster.map();
        let has_pool = map.pools.values().any(|pool| pool.name == NAME || pool.applications.contains_key(NAME));
        if has_pool || spec.pool != NAME || !spec.namespace.is_empty() {
            return Ok(());
        }
        let created = self.cluster.command_line(&["osd", "pool", "create", NAME], Vec::new()).await;
        created.map_err(|error| {
            Error::not_found(format!("pool `{NAME}` does not exist, and cannot be created: {error}"))
        })?;
        self.console.remark(&format!("ika: created pool {NAME}"));
        self.cluster.refresh_map().await?;
        self.images(spec).await?.init().await
    }

    pub async fn open(&self, spec: &ImageSpec) -> Result<Image> {
        self.open_with(spec, OpenOptions::default()).await
    }

    pub async fn open_read_only(&self, spec: &ImageSpec) -> Result<Image> {
        self.open_with(spec, OpenOptions::read_only()).await
    }

    async fn open_with(&self, spec: &ImageSpec, options: OpenOptions) -> Result<Image> {
        let options = OpenOptions { snapshot: spec.snapshot.clone(), ..options };
        let (images, name) = (self.images(spec).await?, &spec.image);
        let opened = if self.scope.is_by_id {
            images.open_by_id(name, &options).await
        } else {
            images.open(name, &options).await
        };
        Ok(self.track(opened?))
    }

    /// Notes an image that [`clean_up`](Self::clean_up) closes.
    pub fn track(&self, image: Image) -> Image {
        self.opened.borrow_mut().push(image.clone());
        image
    }

    /// Creates an image and fills it. The image gets its name only if `fill` succeeds.
    pub async fn create_filled(
        &self,
        spec: &ImageSpec,
        size: u64,
        layout: &Layout,
        source_object_size: Option<u64>,
        fill: impl AsyncFnOnce(&Image) -> Result<()>,
    ) -> Result<()> {
        let (images, options) = (self.creator(spec, layout).await?, layout.options(source_object_size));
        let staged = StagedImage::create(&images, &spec.image, size, &options).await?;
        self.staged.replace(Some(staged.clone()));
        fill(staged.image()).await?;
        self.staged.take();
        staged.commit().await
    }

    /// Removes an incomplete image and closes the open ones. Returns the first failure after trying all.
    pub async fn clean_up(&self) -> Result<()> {
        let mut outcome = match self.staged.take() {
            Some(staged) => staged.abort().await.map_err(|error| error.context("remove the incomplete image")),
            None => Ok(()),
        };
        for image in self.opened.take() {
            outcome = outcome.and(image.close().await);
        }
        outcome
    }

    /// A callback that draws a progress bar from (done, total). A total of zero means that it is unknown.
    pub fn progress(&self, unit: Unit) -> impl Fn(u64, u64) + Send + Sync + use<> {
        let (is_shown, bar) = (!self.scope.no_progress, Mutex::new(None));
        move |done, total| {
            if is_shown {
                let mut bar = bar.lock().unwrap_or_else(PoisonError::into_inner);
                bar.get_or_insert_with(|| Progress::new(unit, (total > 0).then_some(total))).reach(done);
            }
        }
    }

    /// [`progress`](Self::progress) for the library's long operations, which count objects.
    pub fn object_progress(&self) -> impl Fn(u64, u64) + Send + Sync + use<> {
        self.progress(Unit::Things("objects"))
    }
}

fn without_snapshot(spec: ImageSpec) -> Result<ImageSpec> {
    match spec.snapshot {
        Some(_) => Err(Error::invalid(format!("invalid image `{spec}`: expected an image, not a snapshot"))),
        None => Ok(spec),
    }
}

/// Formats milliseconds since the Unix epoch as `rbd` does, in UTC: `Sun Dec 27 10:20:30 2026`.
pub(super) fn timestamp(milliseconds: u64) -> String {
    let format = time::macros::format_description!(
        "[weekday repr:short] [month repr:short] [day padding:space] [hour]:[minute]:[second] [year]"
    );
    let time = time::OffsetDateTime::from_unix_timestamp((milliseconds / 1000).cast_signed());
    time.ok().and_then(|time| time.format(format).ok()).unwrap_or_else(|| "after the year 9999".to_owned())
}
