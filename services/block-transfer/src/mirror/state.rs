//! The mirror state that is stored in an image: metadata keys and snapshot names.

use block::{Image, Images, OpenOptions, SnapshotInfo};
use client::{Error, Result};

/// A random id that both images of a mirror have.
pub(super) const ID_KEY: &str = "ika_mirror_id";
/// `OFFSET SNAPSHOT` on the secondary: the changes of the snapshot below the offset have been copied.
const PROGRESS_KEY: &str = "ika_mirror_progress";
/// Present from the start of a demotion until its snapshot exists.
pub(super) const DEMOTING_KEY: &str = "ika_mirror_demoting";
const SNAPSHOT_PREFIX: &str = ".mirror.";
/// Ends the name of the snapshot that holds the last content of a demoted primary.
pub(super) const DEMOTED_SUFFIX: &str = ".demoted";

/// Opens an image for [`promote`](super::promote) or [`demote`](super::demote), which change write-protected images.
///
/// # Errors
/// `NotFound` if the image does not exist.
pub async fn open(images: &Images, name: &str) -> Result<Image> {
    images.open(name, &open_options()).await
}

pub(super) fn open_options() -> OpenOptions {
    OpenOptions { override_write_protection: true, ..OpenOptions::default() }
}

/// The image's mirror snapshots, oldest first.
pub(super) async fn snapshots(image: &Image) -> Result<Vec<SnapshotInfo>> {
    let mut snapshots = image.snapshots().await?;
    snapshots.retain(|snapshot| snapshot.name.starts_with(SNAPSHOT_PREFIX));
    Ok(snapshots)
}

pub(super) fn is_demotion(snapshot: &SnapshotInfo) -> bool {
    snapshot.name.ends_with(DEMOTED_SUFFIX)
}

/// Takes a mirror snapshot whose name ends with `suffix`, and returns the name.
pub(super) async fn take_snapshot(image: &Image, suffix: &str) -> Result<String> {
    let name = format!("{SNAPSHOT_PREFIX}{}{suffix}", random_id()?);
    image.snapshot_create(&name).await.map(|()| name)
}

pub(super) fn random_id() -> Result<String> {
    let id = getrandom::u64().map_err(|error| Error::internal(format!("draw a random id: {error}")))?;
    Ok(format!("{id:016x}"))
}

/// A copy under way on the secondary.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Checkpoint {
    pub snapshot: String,
    pub offset: u64,
}

impl Checkpoint {
    /// `None` if the secondary equals its newest mirror snapshot.
    pub async fn load(image: &Image) -> Result<Option<Self>> {
        let Some(text) = image.metadata_get(PROGRESS_KEY).await? else { return Ok(None) };
        let parse =
            |(offset, name): (&str, &str)| Some(Self { snapshot: name.to_owned(), offset: offset.parse().ok()? });
        let invalid = || Error::damaged(format!("invalid {PROGRESS_KEY} `{text}`: expected OFFSET SNAPSHOT"));
        text.split_once(' ').and_then(parse).map(Some).ok_or_else(invalid)
    }

    pub async fn store(&self, image: &Image) -> Result<()> {
        image.metadata_set(PROGRESS_KEY, &format!("{} {}", self.offset, self.snapshot)).await
    }

    pub async fn clear(image: &Image) -> Result<()> {
        image.metadata_remove(PROGRESS_KEY).await
    }
}

/// Returns the secondary to `snapshot`, or empties it. A crash in between leaves a checkpoint that matches no snapshot,
/// so the next sync or promotion resets the image again.
pub(super) async fn reset(image: &Image, snapshot: Option<&SnapshotInfo>) -> Result<()> {
    Checkpoint { snapshot: String::new(), offset: 0 }.store(image).await?;
    match snapshot {
        Some(snapshot) => image.snapshot_rollback(&snapshot.name, &|_, _| {}).await?,
        None => image.resize(0, true, &|_, _| {}).await?,
    }
    Checkpoint::clear(image).await
}
