//! Applies diffs and export files to an image.
//!
//! With `--force`, the end snapshot also keeps the image's other changes.
//!
//! A diff in a file is validated before the first write. A bad diff on standard input can leave part of its changes in
//! the live image, until the complete diff is imported.
//!
//! Invariants
//! 1. No existing snapshot changes.
//! 2. The diff's end snapshot is created only after the whole diff was read and applied, and holds exactly the base
//!    snapshot plus the diff, unless the caller skips the check of the base.

use std::ops::Range;

use block::{DiffOptions, Image};
use bytes::Bytes;
use client::{Error, ErrorCode, Result};
use tokio::io::AsyncRead;

use crate::{
    change::{CHUNK_BYTES, Change, Progress, chunk_length, split},
    format::{DiffHeader, ExportHeader, StreamReader},
    ranges::Ranges,
    writer::ImageWriter,
};

/// What to do when the image has changes since the diff's base that the diff does not overwrite.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BaseCheck {
    /// Fail, because the result would differ from the diff's source.
    Strict,
    /// Keep those changes.
    Skip,
}

/// Reads a whole diff and fails if [`import_diff`] would, without changing the image.
///
/// # Errors
/// As [`import_diff`].
pub async fn check_diff(image: &Image, input: impl AsyncRead + Unpin, check: BaseCheck) -> Result<()> {
    let mut reader = StreamReader::new(input);
    let mut plan = Plan::new(image, reader.diff_header().await?, check).await?;
    while let Some(change) = reader.change().await? {
        plan.admit(&change)?;
    }
    reader.expect_end().await?;
    plan.verify_base().await
}

/// Applies a diff of version 1 or 2. After a failure or an interruption, the same diff can be imported again.
///
/// # Errors
/// `Invalid` for a malformed stream, `NotFound` if the base snapshot is missing, and `Exists` if the end snapshot
/// exists or the base check fails. The live image may then hold part of the diff.
pub async fn import_diff(
    image: &Image,
    input: impl AsyncRead + Unpin,
    check: BaseCheck,
    progress: Progress<'_>,
) -> Result<()> {
    let mut reader = StreamReader::new(input);
    let header = reader.diff_header().await?;
    // No other client may write between the base check and the end snapshot.
    image.lock_acquire().await?;
    let mut plan = Plan::new(image, header, check).await?;
    plan.apply(&mut reader, progress).await?;
    reader.expect_end().await?;
    plan.finish().await?;
    image.lock_release().await
}

/// Fills a new, empty image from an export file whose `header` has been read.
///
/// # Errors
/// `Invalid` for a malformed stream.
pub async fn import_image_diffs(
    image: &Image,
    header: &ExportHeader,
    reader: &mut StreamReader<impl AsyncRead + Unpin>,
    progress: Progress<'_>,
) -> Result<()> {
    for _ in 0..header.diffs {
        let mut plan = Plan::new(image, reader.diff_header().await?, BaseCheck::Strict).await?;
        plan.apply(reader, progress).await?;
        plan.finish().await?;
    }
    reader.expect_end().await?;
    // Set last, so that I/O limits among the metadata do not slow the import.
    for (key, value) in header.metadata.iter().filter(|(key, _)| !block::is_state_key(key)) {
        image.metadata_restore(key, value).await?;
    }
    Ok(())
}

/// One diff on its way into one image.
struct Plan<'a> {
    image: &'a Image,
    header: DiffHeader,
    size: u64,
    /// The base snapshot; `None` is the empty image.
    base: Option<Image>,
    /// Where the image may differ from the base and the diff has not overwritten it so far.
    suspect: Ranges,
}

impl<'a> Plan<'a> {
    async fn new(image: &'a Image, header: DiffHeader, check: BaseCheck) -> Result<Self> {
        if let Some(name) = &header.to_snapshot
            && image.all_snapshots().await?.iter().any(|snapshot| snapshot.info.name == *name)
        {
            return Err(Error::exists(format!("the diff's end snapshot `{}@{name}` already exists", image.spec())));
        }
        let base = match &header.from_snapshot {
            Some(name) => Some(image.at_snapshot(name).await.map_err(|error| error.context("open the diff's base"))?),
            None => None,
        };
        let size = header.size.unwrap_or(image.size());
        let mut suspect = Ranges::default();
        if check == BaseCheck::Strict {
            let options = DiffOptions { whole_object: true, ..DiffOptions::default() };
            for extent in image.diff_since(0..size, base.as_ref().and_then(Image::snapshot_id), &options).await? {
                suspect.insert(extent.offset..extent.offset + extent.length);
            }
            // What a shrink removed since the base.
            suspect.insert(image.size()..base.as_ref().map_or(0, Image::size).min(size));
        }
        Ok(Self { image, header, size, base, suspect })
    }

    fn admit(&mut self, change: &Change) -> Result<()> {
        let range = change.range();
        if range.end > self.size {
            return Err(Error::invalid(format!("the diff reaches byte {}; the image has {}", range.end, self.size)));
        }
        self.suspect.remove(&range);
        Ok(())
    }

    async fn apply(&mut self, reader: &mut StreamReader<impl AsyncRead + Unpin>, progress: Progress<'_>) -> Result<()> {
        if self.size > self.image.size() {
            self.image.resize(self.size, false, &|_, _| {}).await?;
        }
        let mut writer = ImageWriter::new(self.image);
        while let Some(change) = reader.change().await? {
            self.admit(&change)?;
            progress(change.range().end, self.size);
            match change {
                Change::Write { offset, data } => {
                    for part in Change::sparse(offset, &data) {
                        writer.apply(part).await?;
                    }
                }
                Change::Zero(_) => writer.apply(change).await?,
            }
        }
        writer.flush().await
    }

    /// The steps that must wait until the diff is known to be complete.
    async fn finish(self) -> Result<()> {
        self.verify_base().await?;
        if self.size < self.image.size() {
            self.image.resize(self.size, true, &|_, _| {}).await?;
        }
        if let Some(name) = &self.header.to_snapshot {
            // The export of a mirrored image by an earlier release includes mirror snapshots.
            self.image.snapshot_create_any(name, None).await?;
            if self.header.is_protected {
                self.image.snapshot_protect(name).await?;
            }
        }
        Ok(())
    }

    async fn verify_base(&self) -> Result<()> {
        for range in self.suspect.iter().flat_map(|range| split(range, CHUNK_BYTES)) {
            let (found, expected) = (read_padded(Some(self.image), &range), read_padded(self.base.as_ref(), &range));
            let (found, expected) = futures::try_join!(found, expected)?;
            if found != expected {
                let equal_bytes = found.iter().zip(&expected).take_while(|(found, expected)| found == expected).count();
                let base = self.header.from_snapshot.as_ref().map(|name| format!("its snapshot `{name}`"));
                let message = format!(
                    "image `{}` differs at byte {} from the diff's base, {}; roll it back first, or use --force",
                    self.image.spec(),
                    range.start + equal_bytes as u64,
                    base.as_deref().unwrap_or("an empty image"),
                );
                return Err(Error::coded(ErrorCode::ExtentMismatch, message));
            }
        }
        Ok(())
    }
}

/// Reads a chunk; what lies past the image's end reads as zeroes.
async fn read_padded(image: Option<&Image>, range: &Range<u64>) -> Result<Vec<u8>> {
    let stored = match image.filter(|image| range.start < image.size()) {
        Some(image) => image.read(range.start, chunk_length(range.end.min(image.size()) - range.start)).await?,
        None => Bytes::new(),
    };
    let mut bytes = Vec::from(stored);
    bytes.resize(chunk_length(range.end - range.start), 0);
    Ok(bytes)
}
