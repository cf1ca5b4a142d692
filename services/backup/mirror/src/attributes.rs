//! Gives an image's copy the metadata and the group of its primary.
//!
//! Both images record what a sync has copied, and a sync removes only that. So it keeps what an operator has added to
//! the copy, also after the images have exchanged their roles.
//!
//! A copy joins its group only if the group is in the image's own pool and namespace. A metadata key of the primary
//! replaces the same key of the copy.

use std::collections::BTreeMap;

use block::{Image, Images, is_state_key};
use client::{Error, ErrorKind, Result};
use types::Release;

/// The copied metadata keys, as a JSON list. Since release 5.
const KEYS_KEY: &str = "ika_mirror_metadata";
/// The name of the copied group. Since release 5.
const GROUP_KEY: &str = "ika_mirror_group";

type Metadata = BTreeMap<String, String>;

async fn record(image: &Image, stored: &Metadata, key: &str, value: Option<&str>) -> Result<()> {
    match value {
        _ if stored.get(key).map(String::as_str) == value => Ok(()),
        Some(value) => image.metadata_set(key, value).await,
        None => image.metadata_remove(key).await,
    }
}

/// Each image comes with its pool and namespace. Does nothing until both clusters run release 5.
pub(crate) async fn copy((local, primary): (&Images, &Image), (peer, secondary): (&Images, &Image)) -> Result<()> {
    if ![local, peer].iter().all(|images| images.pool().cluster().map().daemons_support(Release::FIFTH)) {
        return Ok(());
    }
    let (own, other) = futures::try_join!(primary.metadata_list(), secondary.metadata_list())?;
    let copied: Vec<String> = serde_json::from_str(other.get(KEYS_KEY).map_or("[]", String::as_str))
        .map_err(|error| Error::damaged(format!("invalid {KEYS_KEY} of `{}`: {error}", secondary.spec())))?;
    for key in copied.iter().filter(|key| other.contains_key(*key) && !own.contains_key(*key)) {
        secondary.metadata_remove(key).await?;
    }
    let keys: Vec<&String> = own.keys().filter(|key| !is_state_key(key)).collect();
    let list = (!keys.is_empty()).then(|| serde_json::json!(keys).to_string());
    record(secondary, &other, KEYS_KEY, list.as_deref()).await?;
    record(primary, &own, KEYS_KEY, list.as_deref()).await?;
    for key in keys.into_iter().filter(|key| other.get(*key) != own.get(*key)) {
        secondary.metadata_restore(key, &own[key]).await?;
    }

    let wanted = group_beside(local, primary).await?;
    if other.get(GROUP_KEY) != wanted.as_ref() {
        leave_group(peer, secondary).await?;
    }
    record(secondary, &other, GROUP_KEY, wanted.as_deref()).await?;
    record(primary, &own, GROUP_KEY, wanted.as_deref()).await?;
    let Some(name) = wanted else { return Ok(()) };
    if secondary.group().await?.is_some() {
        return Ok(());
    }
    let group = peer.group(&name)?;
    match group.create().await {
        Err(error) if error.kind != ErrorKind::Exists => Err(error),
        _ => group.add_image(peer, secondary.id()).await,
    }
}

/// The name of the image's group, if that is in the image's own pool and namespace.
async fn group_beside(images: &Images, image: &Image) -> Result<Option<String>> {
    let Some(group) = image.group().await? else { return Ok(None) };
    match images.group(group.name())?.images().await {
        Err(error) if error.kind == ErrorKind::NotFound => Ok(None),
        members => Ok((members? == group.images().await?).then(|| group.name().to_owned())),
    }
}

/// Takes a copy out of the group that a sync has put it in. Removes that group if it has no image or snapshot left.
pub(crate) async fn leave_group(images: &Images, copy: &Image) -> Result<()> {
    let Some(name) = copy.metadata_get(GROUP_KEY).await? else { return Ok(()) };
    if group_beside(images, copy).await?.as_ref() != Some(&name) {
        return Ok(());
    }
    let group = images.group(&name)?;
    let leave = async {
        group.remove_image(images, copy.id()).await?;
        if group.images().await?.is_empty() && group.snapshots().await?.is_empty() {
            group.remove().await?;
        }
        Ok::<(), Error>(())
    };
    match leave.await {
        // The sync of another member has removed the group meanwhile.
        Err(error) if error.kind == ErrorKind::NotFound => Ok(()),
        outcome => outcome,
    }
}
