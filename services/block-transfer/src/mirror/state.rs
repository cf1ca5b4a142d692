//! The mirror state that is stored in an image: metadata keys and snapshot names.

use block::{Image, Images, MIRROR_SNAPSHOT_PREFIX, OpenOptions, SnapshotInfo, SnapshotKind};
use client::{Error, ErrorKind, Result};

/// A random id that both images of a mirror have.
pub(super) const ID_KEY: &str = "ika_mirror_id";
/// `OFFSET STEP` on the secondary: the changes of that step below the offset have been copied.
const PROGRESS_KEY: &str = "ika_mirror_progress";
/// Present from the start of a demotion until its snapshot exists.
pub(super) const DEMOTING_KEY: &str = "ika_mirror_demoting";
/// Present during a promotion, so that no sync hands the image's role over meanwhile.
pub(super) const PROMOTING_KEY: &str = "ika_mirror_promoting";
/// `SNAPSHOT IMAGE_ID` on a demoted primary: that peer has received the demotion, and may have been promoted.
pub(super) const HANDOVER_KEY: &str = "ika_mirror_handover";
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
    let all = image.all_snapshots().await?.into_iter();
    Ok(all.filter(|record| record.kind == SnapshotKind::Mirror).map(|record| record.info).collect())
}

/// The id of the image to which `image` has handed this demotion over.
pub(super) async fn successor(image: &Image, demotion: &SnapshotInfo) -> Result<Option<String>> {
    let text = image.metadata_get(HANDOVER_KEY).await?.unwrap_or_default();
    Ok(text.split_once(' ').filter(|(name, _)| *name == demotion.name).map(|(_, id)| id.to_owned()))
}

pub(super) async fn remove_if_set(image: &Image, key: &str) -> Result<()> {
    match image.metadata_remove(key).await {
        Err(error) if error.kind == ErrorKind::NotFound => Ok(()),
        outcome => outcome,
    }
}

pub(super) fn is_demotion(snapshot: &SnapshotInfo) -> bool {
    snapshot.name.ends_with(DEMOTED_SUFFIX)
}

/// Takes a mirror snapshot whose name ends with `suffix`, and returns the name.
pub(super) async fn take_snapshot(image: &Image, suffix: &str) -> Result<String> {
    let name = format!("{MIRROR_SNAPSHOT_PREFIX}{}{suffix}", random_id()?);
    image.snapshot_create_any(&name, None).await.map(|()| name)
}

pub(super) fn random_id() -> Result<String> {
    let id = getrandom::u64().map_err(|error| Error::internal(format!("draw a random id: {error}")))?;
    Ok(format!("{id:016x}"))
}

/// A copy under way on the secondary.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Checkpoint {
    /// Names the snapshot that is being copied and its base. Empty if the content is unknown.
    pub step: String,
    pub offset: u64,
}

impl Checkpoint {
    /// `None` if the secondary equals its newest mirror snapshot.
    pub async fn load(image: &Image) -> Result<Option<Self>> {
        let Some(text) = image.metadata_get(PROGRESS_KEY).await? else { return Ok(None) };
        let parse = |(offset, name): (&str, &str)| Some(Self { step: name.to_owned(), offset: offset.parse().ok()? });
        let invalid = || Error::damaged(format!("invalid {PROGRESS_KEY} `{text}`: expected OFFSET STEP"));
        text.split_once(' ').and_then(parse).map(Some).ok_or_else(invalid)
    }

    pub async fn store(&self, image: &Image) -> Result<()> {
        image.metadata_set(PROGRESS_KEY, &format!("{} {}", self.offset, self.step)).await
    }

    pub async fn clear(image: &Image) -> Result<()> {
        image.metadata_remove(PROGRESS_KEY).await
    }
}

/// Returns the secondary to `snapshot`, or empties it. This leaves a checkpoint that matches no step, so after a crash
/// the next sync or promotion resets the image again.
pub(super) async fn reset(image: &Image, snapshot: Option<&SnapshotInfo>) -> Result<()> {
    Checkpoint { step: String::new(), offset: 0 }.store(image).await?;
    match snapshot {
        Some(snapshot) => image.snapshot_rollback(&snapshot.name, &|_, _| {}).await,
        None => image.resize(0, true, &|_, _| {}).await,
    }
}
