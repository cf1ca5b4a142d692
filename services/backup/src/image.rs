//! An image is the file `image.raw`, in chunks of a fixed size.
//!
//! A backup keeps its snapshot, so that the next one can ask which extents have changed. The snapshot's token tells it
//! from another one with the same id. A mirror's secondary cannot get a snapshot, so its backup reads the newest
//! snapshot of the mirror.

mod leftover;

use std::{collections::BTreeMap, ops::Range, time::Duration};

use backup_repository::{Id, Node, NodeKind};
use block::{
    CreateOptions, DiffOptions, Group, INCOMPLETE_KEY, INCOMPLETE_SUFFIX, Image, ImageSpec, Images, OpenOptions,
    SnapshotKind, SnapshotRecord, is_state_key, nonzero_runs,
};
use block_transfer::StagedImage;
use client::{Cluster, Error, ErrorCode, ErrorKind, Result};
use futures::{TryStreamExt, future::try_join_all};
use serde::{Deserialize, Serialize};

use crate::{
    Backup,
    all::is_staged,
    base_snapshots,
    contents::DOCUMENT_VERSION,
    restore::{HOLE_BYTES, Restorer, already_exists},
    saver::{Chunk, Layout, Saver, length, note_cleanup, snapshot_removed, to_json},
    source::images_of,
};

const DATA: &str = "image.raw";
const PROPERTIES: &str = "image.json";
const CHUNK_BYTES_MIN: u64 = 64 << 10;
/// The bytes of one diff, which bounds the memory for its extents.
const WINDOW_BYTES: usize = 4 << 30;
const WRITES_AT_ONCE: usize = 16;

#[derive(Serialize, Deserialize)]
struct Properties {
    version: u32,
    object_size: u64,
    data_pool: Option<String>,
    features: Vec<String>,
    metadata: BTreeMap<String, String>,
}

pub(crate) async fn save(saver: &Saver<'_>, spec: &ImageSpec) -> Result<Backup> {
    let image = Image::open(saver.cluster, spec, &OpenOptions::default()).await?;
    let work = async {
        if image.is_write_protected() {
            let newest = image.all_snapshots().await?.into_iter().rfind(|found| found.kind == SnapshotKind::Mirror);
            let newest =
                newest.ok_or_else(|| Error::retry("the image is write-protected, and has no complete sync"))?;
            return save_snapshot(saver, &image, &newest.info.name).await;
        }
        let names = image.snapshots().await?.into_iter().map(|snapshot| snapshot.name);
        for name in base_snapshots::surplus(saver.repository.id(), names) {
            note_cleanup(image.snapshot_remove(&name).await);
        }
        let name = saver.snapshot_name();
        image.snapshot_create_any(&name, Some(saver.token)).await?;
        let outcome = save_snapshot(saver, &image, &name).await;
        let remove_unneeded = async {
            let Ok(backup) = &outcome else { return image.snapshot_remove(&name).await };
            for snapshot in image.snapshots().await? {
                if snapshot.id < backup.summary.snapshot && saver.supersedes(&snapshot.name).await? {
                    note_cleanup(image.snapshot_remove(&snapshot.name).await);
                }
            }
            Ok(())
        };
        note_cleanup(remove_unneeded.await);
        outcome
    };
    let outcome = work.await;
    let closed = image.close().await;
    outcome.and_then(|backup| closed.map(|()| backup))
}

async fn save_snapshot(saver: &Saver<'_>, image: &Image, name: &str) -> Result<Backup> {
    let view = image.at_snapshot(name).await?;
    let (info, id) = (view.info().await?, view.snapshot_id().expect("the view shows a snapshot"));
    let (origin, snapshots) = (format!("image {}", image.id()), image.all_snapshots().await?);
    let with_id = |wanted: u64| snapshots.iter().find(|found| found.info.id == wanted && wanted <= id);
    let token = with_id(id).ok_or_else(snapshot_removed)?.token;
    let has_token = |it: &&Backup| with_id(it.summary.snapshot).is_some_and(|own| Some(own.token) == it.summary.token);
    let proven = saver.earlier(&origin).filter(has_token).max_by_key(|backup| backup.summary.snapshot);
    let previous = proven.or_else(|| saver.earlier(&origin).next_back());
    let old = saver.entry_of(previous, DATA).await?;
    let layout = match &old {
        Some(old) => Layout::following(Some(old), view.size(), CHUNK_BYTES_MIN)?,
        None => {
            let restored = saver.namesake(DATA).await?.filter(|old| old.size <= view.size());
            Layout::following(restored.as_ref(), view.size(), CHUNK_BYTES_MIN)?
        }
    };
    saver.meter.expect(layout.size);
    let mut base = None;
    if let Some((old, backup)) = old.zip(previous)
        && let Some(snapshot) = with_id(backup.summary.snapshot)
        && (proven.is_some() || was_read_without_token(snapshot, backup))
    {
        // A clone that was shrunk has lost inherited data without a change of its own objects.
        let before = image.at_snapshot_id(snapshot.info.id).await?.info().await?;
        base = (before.parent == info.parent).then_some((old, snapshot.info.id));
    }
    let mut steps = plan(saver, &view, layout, base.as_ref()).await?;
    let mut claimed = Vec::new();
    if proven.is_none() && base.is_some() {
        claimed = std::mem::replace(&mut steps, plan(saver, &view, layout, None).await?);
    }
    let read = async |offset, length| view.read(offset, length).await;
    let ids = saver.save_chunks(layout, steps, read).await?;
    let remaining = image.all_snapshots().await?;
    for needed in base.map(|(_, id)| id).into_iter().chain([id]).filter_map(with_id) {
        remaining.iter().any(|found| found.token == needed.token).then_some(()).ok_or_else(snapshot_removed)?;
    }
    saver.note_corrected(wrong_bytes(layout, &claimed, &ids));
    let mut data = saver.node(DATA, NodeKind::File);
    (data.size, data.content) = (layout.size, Some(ids));
    let mut metadata = image.metadata_list().await?;
    metadata.retain(|key, _| !is_state_key(key));
    let features = image.features().into_iter().map(str::to_owned).collect();
    let (version, object_size, data_pool) = (DOCUMENT_VERSION, info.object_size, info.data_pool);
    let properties = to_json(&Properties { version, object_size, data_pool, features, metadata });
    saver.commit(vec![data, saver.save_file(PROPERTIES, properties).await?], origin, Some((id, token))).await
}

/// Whether a backup of an earlier release has read this snapshot. That backup may have inherited wrong chunks.
fn was_read_without_token(snapshot: &SnapshotRecord, backup: &Backup) -> bool {
    let time_ms = backup.manifest.time.milliseconds();
    backup.summary.token.is_none()
        && base_snapshots::time_ms(&snapshot.info.name).map_or(snapshot.info.created_ms < time_ms, |own| own == time_ms)
}

/// The bytes of the chunks that `claimed` takes from an earlier backup, and that the image does not have.
fn wrong_bytes(layout: Layout, claimed: &[Chunk], ids: &[Id]) -> u64 {
    let wrong = (0..claimed.len()).filter(|at| matches!(claimed[*at], Chunk::Known(id) if id != ids[*at]));
    wrong.map(|at| layout.bytes(at..at + 1)).map(|bytes| bytes.end - bytes.start).sum()
}

/// `base` is the last backup's file, and the id of its snapshot.
async fn plan(saver: &Saver<'_>, view: &Image, layout: Layout, base: Option<&(Node, u64)>) -> Result<Vec<Chunk>> {
    let old_chunk = |at| base.and_then(|(old, _)| saver.old_chunk(old, CHUNK_BYTES_MIN, layout, at));
    let mut plan: Vec<Chunk> = (0..layout.count()).map(|at| old_chunk(at).map_or(Chunk::Hole, Chunk::Known)).collect();
    let options = DiffOptions::default();
    for start in (0..layout.size).step_by(WINDOW_BYTES) {
        let window = start..layout.size.min(start + WINDOW_BYTES as u64);
        if plan[layout.chunks(window.clone())].contains(&Chunk::Hole) {
            for extent in view.diff_since(window.clone(), None, &options).await?.iter().filter(|extent| extent.exists) {
                let touched = &mut plan[layout.chunks(extent.offset..extent.offset + extent.length)];
                touched.iter_mut().filter(|chunk| **chunk == Chunk::Hole).for_each(|chunk| *chunk = Chunk::Read);
            }
        }
        let Some((_, old_id)) = base else { continue };
        for extent in view.diff_since(window, Some(*old_id), &options).await? {
            let changed = extent.offset..extent.offset + extent.length;
            for at in layout.chunks(changed.clone()) {
                let Range { start, end } = layout.bytes(at..at + 1);
                let is_zeroed = !extent.exists && changed.start <= start && end <= changed.end;
                plan[at] = if is_zeroed { Chunk::Hole } else { Chunk::Read };
            }
        }
    }
    Ok(plan)
}

/// Fails unless the image can move to the trash.
async fn check_may_go(image: &Image) -> Result<()> {
    if image.all_snapshots().await?.iter().any(|snapshot| snapshot.kind == SnapshotKind::Migration) {
        let message = format!("image `{}` is being migrated; commit or abort that first, or use --to", image.spec());
        return Err(Error::coded(ErrorCode::Busy, message));
    }
    image.check_unused().await
}

/// Fails if an image has the name for which a replacement is staged.
async fn check_is_free(images: &Images, spec: &ImageSpec) -> Result<()> {
    match images.id_of(&spec.image).await {
        Err(error) if error.kind == ErrorKind::NotFound => Ok(()),
        Err(error) => Err(error),
        Ok(_) => Err(Error::exists(format!(
            "image `{spec}` already exists; if an interrupted restore of an earlier release has left it, run \
             `ika image rm {spec}` and restore again; otherwise rename it"
        ))),
    }
}

/// The image gets its name only when it is complete. An image that it replaces moves to the trash, and gives it its
/// place in a group.
pub(crate) async fn restore(restorer: &Restorer<'_>, cluster: &Cluster, spec: &ImageSpec) -> Result<Vec<String>> {
    let (images, data) = (images_of(cluster, spec).await?, restorer.contents.whole_file(DATA)?);
    let properties: Properties = restorer.contents.document(PROPERTIES).await?;
    let is_replaceable = async || match images.open(&spec.image, &OpenOptions::read_only()).await {
        Err(error) if error.kind == ErrorKind::NotFound => Ok(false),
        opened => {
            let image = opened?;
            let allowed = if restorer.options.force {
                restorer.check_may_overwrite().and(check_may_go(&image).await)
            } else {
                Err(already_exists())
            };
            allowed.and(image.close().await).map(|()| true)
        }
    };
    let replaces = is_replaceable().await?;
    let data_pool = restorer.options.data_pool.clone().or(properties.data_pool.clone()).filter(|pool| !pool.is_empty());
    if let Some(pool) = &data_pool {
        cluster.pool(pool).await.map_err(|error| error.context("open the data pool, which --data-pool can change"))?;
    }
    let interim = format!("{}.restored", spec.image);
    // An interrupted restore may already have moved the old image to the trash.
    let replaces = replaces
        || match Box::pin(is_staged(&images, &format!("{interim}{INCOMPLETE_SUFFIX}"))).await {
            Err(error) if matches!(error.kind, ErrorKind::NotFound | ErrorKind::Invalid) => false,
            found => found?,
        };
    let name = if replaces { interim } else { spec.image.clone() };
    if replaces {
        check_is_free(&images, &ImageSpec { image: name.clone(), ..spec.clone() }).await?;
    }
    let options = CreateOptions { object_size: Some(properties.object_size), data_pool };
    let (staged, offset) = Box::pin(leftover::stage(&images, &name, data, &options)).await?;
    if let Err(error) = fill(restorer, staged.image(), (data, offset), &properties).await {
        if error.kind == ErrorKind::Retry {
            let error = error.context(format!("`{}` stays, and the next restore continues it", staged.image().spec()));
            return staged.image().close().await.map_err(|failure| failure.context(&error)).and(Err(error));
        }
        return staged.abort().await.map_err(|failure| failure.context(&error)).and(Err(error));
    }
    if !replaces {
        return staged.commit().await.map(|()| Vec::new());
    }
    let new = staged.image();
    let replace = async {
        let swapped = async { swap(&images, &spec.image, &staged, is_replaceable().await?).await }.await;
        let stays = format!("replace the old image; `{}` stays, and the next restore continues it", new.spec());
        let (old_id, group) =
            swapped.map_err(|error| if error.kind == ErrorKind::NotFound { error } else { error.context(stays) })?;
        let mut notes = Vec::from_iter(old_id.map(|id| format!("the former image is in the trash as {id}")));
        if let Some(group) = group {
            let left = remove_trashed_members(&images, &spec.image, &group).await;
            left.map_err(|error| error.context("the image is restored, but the former one is still in its group"))?;
            notes.push(format!("the restored image has taken its place in the group `{}`", group.name()));
        }
        let unmarked = new.metadata_remove(INCOMPLETE_KEY).await;
        unmarked
            .map_err(|error| error.context(format!("the image is restored, but keeps the key `{INCOMPLETE_KEY}`")))?;
        Ok::<_, Error>(notes)
    };
    let outcome = Box::pin(replace).await;
    let closed = new.close().await;
    outcome.and_then(|notes| closed.map(|()| notes))
}

/// Gives `name` to the staged image `new`, and returns the id and the group of the former image. That image is already
/// in the trash unless `is_taken`.
///
/// `new` keeps its staged name and its mark until the last step, so the next restore can tell it from a user's image.
async fn swap(
    images: &Images,
    name: &str,
    new: &StagedImage,
    is_taken: bool,
) -> Result<(Option<String>, Option<Group>)> {
    new.prepare_rename().await?;
    let old_id = if is_taken {
        Some(images.id_of(name).await?)
    } else {
        let namesakes = images.trash_list().await?.into_iter().filter(|entry| entry.name == name);
        namesakes.max_by_key(|entry| entry.deleted_ms).map(|entry| entry.id)
    };
    let group = match &old_id {
        Some(id) => group_of(images, id).await?,
        None => None,
    };
    // First, so that the image with the name is in the group wherever this is interrupted.
    if let Some(group) = &group {
        group.add_image(images, new.image().id()).await?;
    }
    if is_taken {
        images.trash_move(name, Duration::ZERO).await?;
    }
    images.rename(&new.image().spec().image, name).await.map(|()| (old_id, group))
}

async fn group_of(images: &Images, id: &str) -> Result<Option<Group>> {
    let image = match images.open_by_id(id, &OpenOptions::read_only()).await {
        Err(error) if error.kind == ErrorKind::NotFound => return Ok(None),
        opened => opened?,
    };
    let group = image.group().await;
    image.close().await.and(group)
}

/// Takes the former images with this name out of the group, including any that an interrupted restore has left there.
async fn remove_trashed_members(images: &Images, name: &str, group: &Group) -> Result<()> {
    for entry in images.trash_list().await?.iter().filter(|entry| entry.name == name) {
        match group.remove_image(images, &entry.id).await {
            Err(error) if error.kind == ErrorKind::NotFound => {}
            outcome => outcome?,
        }
    }
    Ok(())
}

async fn fill(
    restorer: &Restorer<'_>,
    image: &Image,
    (data, from): (&Node, u64),
    properties: &Properties,
) -> Result<()> {
    let (meter, done) = (restorer.meter, restorer.meter.progress().done);
    let write = async |(offset, chunk): (u64, bytes::Bytes)| {
        meter.transfer(chunk.len() as u64).await;
        let write_run =
            |run: Range<u64>| image.write(offset + run.start, chunk.slice(length(run.start)..length(run.end)));
        try_join_all(nonzero_runs(&chunk, HOLE_BYTES).into_iter().map(write_run)).await?;
        meter.advance((done + offset + chunk.len() as u64).saturating_sub(meter.progress().done));
        Ok(())
    };
    restorer.repository.sole_content(data, from).await?.try_for_each_concurrent(WRITES_AT_ONCE, write).await?;
    let has_now = image.features();
    let wanted = |name: &str| properties.features.iter().any(|feature| feature == name);
    for enabled in [false, true] {
        let differs = |name: &&str| wanted(name) == enabled && has_now.contains(name) != enabled;
        let names: Vec<&str> = block::FEATURES.iter().copied().filter(differs).collect();
        if !names.is_empty() {
            image.update_features(&names, enabled).await?;
        }
    }
    // Last, because the metadata may limit the rate of writes.
    for (key, value) in &properties.metadata {
        image.metadata_restore(key, value).await?;
    }
    Ok(())
}
