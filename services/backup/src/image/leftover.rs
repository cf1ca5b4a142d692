//! Continues the restore of an image in what an interrupted restore has left.
//!
//! No record says how far that restore came. The staged image is compared with the hashes of the backup's chunks, so
//! it may also come from another backup, or have been written since.

use std::{collections::BTreeMap, ops::Range};

use backup_repository::{Id, Node};
use block::{CreateOptions, DiffOptions, Image, Images, is_state_key};
use block_transfer::StagedImage;
use client::Result;
use futures::{StreamExt, TryStreamExt, stream};

use super::{CHUNK_BYTES_MIN, WINDOW_BYTES, WRITES_AT_ONCE};
use crate::saver::{Layout, length};

/// A staged image that has the bytes of `data` up to the returned offset, and zeroes after it.
pub(super) async fn stage(
    images: &Images,
    name: &str,
    data: &Node,
    options: &CreateOptions,
) -> Result<(StagedImage, u64)> {
    if let Some(staged) = StagedImage::reopen(images, name).await? {
        match keep_matching(images, staged.image(), data, options).await {
            Ok(Some(offset)) => return Ok((staged, offset)),
            Ok(None) => {}
            Err(error) => tracing::warn!(%error, "cannot use the incomplete image; the restore begins again"),
        }
        staged.abort().await?;
    }
    Ok((StagedImage::create(images, name, data.size, options).await?, 0))
}

/// `None` if the image differs from a new one in more than its data and its size.
async fn keep_matching(images: &Images, image: &Image, data: &Node, options: &CreateOptions) -> Result<Option<u64>> {
    // An interrupted replacement has added the image to a group, whose members cannot be removed.
    if let Some(group) = image.group().await? {
        group.remove_image(images, image.id()).await?;
    }
    let info = image.info().await?;
    let is_plain = (Some(info.object_size), &info.data_pool) == (options.object_size, &options.data_pool)
        && info.parent.is_none()
        && !image.is_write_protected()
        && image.all_snapshots().await?.is_empty()
        && matches!(&Vec::from_iter(image.metadata_list().await?.into_keys())[..], [mark] if is_state_key(mark));
    let Some(layout) = Layout::of(data, CHUNK_BYTES_MIN).filter(|_| is_plain) else { return Ok(None) };
    image.resize(data.size, true, &|_, _| {}).await?;
    let offset = first_difference(image, layout, data.blobs()).await?;
    for size in [offset, data.size] {
        image.resize(size, true, &|_, _| {}).await?;
    }
    Ok(Some(offset))
}

async fn first_difference(image: &Image, layout: Layout, ids: &[Id]) -> Result<u64> {
    let mut zeroes = BTreeMap::new();
    let mut is_written = vec![false; ids.len()];
    for start in (0..layout.size).step_by(WINDOW_BYTES) {
        let window = start..layout.size.min(start + WINDOW_BYTES as u64);
        for extent in image.diff_since(window.clone(), None, &DiffOptions::default()).await? {
            is_written[layout.chunks(extent.offset..extent.offset + extent.length)].fill(true);
        }
        let hash = async |at: usize| -> Result<(usize, Option<Id>)> {
            let Range { start, end } = layout.bytes(at..at + 1);
            Ok((at, if is_written[at] { Some(Id::of(&image.read(start, length(end - start)).await?)) } else { None }))
        };
        let mut hashes = stream::iter(layout.chunks(window)).map(hash).buffered(WRITES_AT_ONCE);
        while let Some((at, found)) = hashes.try_next().await? {
            let Range { start, end } = layout.bytes(at..at + 1);
            let hole = || *zeroes.entry(end - start).or_insert_with(|| Id::of(&vec![0; length(end - start)]));
            if found.unwrap_or_else(hole) != ids[at] {
                return Ok(start);
            }
        }
    }
    Ok(layout.size)
}
