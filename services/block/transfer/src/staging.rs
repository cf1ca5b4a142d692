//! A new image that gets its name only when it is complete.
//!
//! `import` and `cp` fill `NAME.incomplete` and rename it at the end. After a crash, the next run removes the leftover.
//! That run is refused for up to 30 s, until the crashed client's watch has expired. A crash just after the rename can
//! leave the metadata key `ika_incomplete` on the complete image; it has no effect.

use block::{
    CreateOptions, INCOMPLETE_KEY, INCOMPLETE_SUFFIX, Image, Images, OpenOptions, SnapshotInfo, SnapshotRecord,
};
use client::{Error, ErrorKind, Result};
use mirror_state::key;

/// An image that is being filled under the name `NAME.incomplete`.
///
/// After a crash the staged image remains, and the next transfer to the same name removes it.
#[derive(Debug, Clone)]
pub struct StagedImage {
    images: Images,
    name: String,
    image: Image,
}

impl StagedImage {
    /// Creates an empty staged image for `name`.
    ///
    /// # Errors
    /// `Exists` if `name` is taken, or another transfer to it is running.
    pub async fn create(images: &Images, name: &str, size: u64, options: &CreateOptions) -> Result<Self> {
        let staged_name = format!("{name}{INCOMPLETE_SUFFIX}");
        if let Some(image) = open_if_exists(images, name, &OpenOptions::read_only()).await? {
            image.close().await?;
            return Err(Error::exists(format!("image `{}` already exists", image.spec())));
        }
        if let Some(leftover) = open_staged(images, &staged_name).await? {
            if let Some(obstacle) = obstacle_to_reuse(&leftover, name).await? {
                leftover.close().await?;
                return Err(Error::exists(obstacle));
            }
            remove(images, &leftover).await?;
        }
        let id = images.create_incomplete(&staged_name, name, size, options).await?;
        // A mirror protects its image before the image gets its name.
        let options = OpenOptions { override_write_protection: true, ..OpenOptions::default() };
        // By id, because another transfer takes the image for a leftover until it is open, and may replace it.
        let image = images.open_by_id(&id, &options).await?;
        Ok(Self { images: images.clone(), name: name.to_owned(), image })
    }

    /// The staged image that an interrupted transfer to `name` has left, unless it is in use. Its content is unknown.
    ///
    /// # Errors
    /// When the cluster refuses to open the image.
    pub async fn reopen(images: &Images, name: &str) -> Result<Option<Self>> {
        let Some(image) = open_staged(images, &format!("{name}{INCOMPLETE_SUFFIX}")).await? else { return Ok(None) };
        if obstacle_to_reuse(&image, name).await?.is_some() {
            return image.close().await.map(|()| None);
        }
        Ok(Some(Self { images: images.clone(), name: name.to_owned(), image }))
    }

    /// The image to fill.
    pub fn image(&self) -> &Image {
        &self.image
    }

    /// Gives the image its name and closes it.
    ///
    /// # Errors
    /// `Exists` if the name was taken meanwhile; the complete image then keeps the staged name.
    pub async fn commit(self) -> Result<()> {
        let named = Box::pin(self.rename_and_unmark()).await;
        named.and(self.image.close().await)
    }

    /// Makes the image durable, and checks that it still has the staged name. [`Self::commit`] includes this.
    ///
    /// # Errors
    /// `NotFound` if another transfer has replaced the image.
    pub async fn prepare_rename(&self) -> Result<()> {
        self.image.flush().await?;
        let spec = self.image.spec();
        if self.images.id_of(&spec.image).await? != self.image.id() {
            return Err(Error::not_found(format!("image `{spec}` was replaced during the transfer")));
        }
        Ok(())
    }

    /// In this order, because no later transfer may touch an image with the staged name and without the mark.
    async fn rename_and_unmark(&self) -> Result<()> {
        self.prepare_rename().await?;
        match self.images.rename(&self.image.spec().image, &self.name).await {
            Err(error) if error.kind != ErrorKind::Exists => Err(error),
            renamed => {
                let unmarked = self.image.metadata_remove(INCOMPLETE_KEY).await;
                let outcome = format!("image `{}` is complete, but keeps the key `{INCOMPLETE_KEY}`", self.name);
                renamed.and(unmarked.map_err(|error| error.context(outcome)))
            }
        }
    }

    /// Removes the image with its snapshots.
    ///
    /// # Errors
    /// When the cluster refuses the removal.
    pub async fn abort(self) -> Result<()> {
        remove(&self.images, &self.image).await
    }
}

async fn open_staged(images: &Images, staged_name: &str) -> Result<Option<Image>> {
    Box::pin(images.remove_unfinished(staged_name)).await?;
    open_if_exists(images, staged_name, &OpenOptions::default()).await
}

/// Why the image is not the leftover of a transfer to `name`, if it is not.
///
/// The mark tells a staged image from an operator's image with the same suffix. A mirror before release 6 removes the
/// mark before the rename, while its new copy is still empty.
async fn obstacle_to_reuse(image: &Image, name: &str) -> Result<Option<String>> {
    let is_new_copy = image.is_write_protected()
        && image.size() == 0
        && image.metadata_get(key::ID).await?.is_some()
        && image.all_snapshots().await?.is_empty();
    let is_marked = image.metadata_get(INCOMPLETE_KEY).await?.is_some_and(|mark| mark == name);
    let spec = image.spec();
    if !is_new_copy && !is_marked {
        return Ok(Some(format!(
            "image `{spec}` does not belong to a transfer; rename it, or, if a transfer of an earlier release has left \
             it, run `ika image rm --purge-snapshots {spec}`"
        )));
    }
    let is_open = !image.watchers().await?.is_empty();
    Ok(is_open.then(|| format!("another transfer has image `{spec}` open; if it has crashed, retry in 30 s")))
}

pub(crate) async fn open_if_exists(images: &Images, name: &str, options: &OpenOptions) -> Result<Option<Image>> {
    match images.open(name, options).await {
        Err(error) if error.kind == ErrorKind::NotFound => Ok(None),
        opened => opened.map(Some),
    }
}

/// Removes every snapshot, including the protected ones.
pub(crate) async fn remove_snapshots(image: &Image) -> Result<()> {
    for SnapshotRecord { info: snapshot, .. } in image.all_snapshots().await? {
        remove_snapshot(image, &snapshot).await?;
    }
    Ok(())
}

pub(crate) async fn remove_snapshot(image: &Image, snapshot: &SnapshotInfo) -> Result<()> {
    if snapshot.protected {
        image.snapshot_unprotect(&snapshot.name).await?;
    }
    image.snapshot_remove_any(&snapshot.name).await
}

async fn remove(images: &Images, image: &Image) -> Result<()> {
    remove_snapshots(image).await?;
    image.close().await?;
    images.remove(&image.spec().image, &|_, _| {}).await
}
