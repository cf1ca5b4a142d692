//! Writes an image as a diff or as an export file.
//!
//! A running export is not affected when snapshots are renamed, and fails when one that it needs is removed.

use block::{DiffOptions, Image};
use client::Result;
use futures::TryStreamExt;
use tokio::io::AsyncWrite;

use crate::{
    change::{Progress, changes_since},
    format::{DiffHeader, ExportHeader, StreamWriter, Version},
};

/// Writes the changes from `options.from_snapshot` to the opened snapshot or image as a version 1 diff.
///
/// # Errors
/// `NotFound` for an unknown base snapshot, before anything is written; or the failure of a read or of the output.
pub async fn export_diff(
    image: &Image,
    options: &DiffOptions,
    output: impl AsyncWrite + Unpin,
    progress: Progress<'_>,
) -> Result<()> {
    // Validates the base snapshot even if the image is empty.
    let base = image.diff_base(options).await?;
    image.diff_since(0..0, base, options).await?;
    let header = DiffHeader { to_snapshot: image.spec().snapshot.clone(), ..DiffHeader::default() };
    write_diff(image, base, options, header, &mut StreamWriter::new(output, Version::V1), progress).await
}

/// Writes the image with its snapshots and metadata in export format 2. If a snapshot is open, the file ends with it.
///
/// # Errors
/// The failure of a read or of the output.
pub async fn export_image(image: &Image, output: impl AsyncWrite + Unpin, progress: Progress<'_>) -> Result<()> {
    let mut snapshots = image.snapshots().await?;
    snapshots.retain(|snapshot| image.snapshot_id().is_none_or(|last| snapshot.id <= last));
    let total = snapshots.iter().fold(image.size(), |total, snapshot| total.saturating_add(snapshot.size));
    let mut metadata = image.metadata_list().await?;
    metadata.retain(|key, _| !block::is_state_key(key));
    let header = ExportHeader { object_size: Some(image.object_size()), metadata, diffs: snapshots.len() as u64 + 1 };
    let mut writer = StreamWriter::new(output, Version::V2);
    writer.export_header(&header, client::ceph::feature_flags(image.features())?).await?;
    let (mut options, mut base, mut passed) = (DiffOptions::default(), None, 0u64);
    for snapshot in snapshots {
        let view = image.at_snapshot_id(snapshot.id).await?;
        let (to_snapshot, is_protected) = (Some(snapshot.name.clone()), snapshot.protected);
        let header = DiffHeader { to_snapshot, is_protected, ..DiffHeader::default() };
        write_diff(&view, base, &options, header, &mut writer, &|done, _| progress(passed.saturating_add(done), total))
            .await?;
        (options.from_snapshot, base) = (Some(snapshot.name), Some(snapshot.id));
        passed = passed.saturating_add(snapshot.size);
    }
    let progress = |done, _| progress(passed.saturating_add(done), total);
    write_diff(image, base, &options, DiffHeader::default(), &mut writer, &progress).await
}

async fn write_diff(
    image: &Image,
    base: Option<u64>,
    options: &DiffOptions,
    header: DiffHeader,
    writer: &mut StreamWriter<impl AsyncWrite + Unpin>,
    progress: Progress<'_>,
) -> Result<()> {
    let size = image.size();
    let mut changes = std::pin::pin!(changes_since(image, 0, base, options));
    writer
        .diff_header(&DiffHeader { from_snapshot: options.from_snapshot.clone(), size: Some(size), ..header })
        .await?;
    while let Some(change) = changes.try_next().await? {
        writer.change(&change).await?;
        progress(change.range().end, size);
    }
    writer.diff_end().await
}
