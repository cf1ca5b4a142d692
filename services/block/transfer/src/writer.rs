//! Applies changes to an image, several at once.

use block::{DiffOptions, Image};
use client::{Error, Result};
use futures::TryStreamExt;
use tokio::task::JoinSet;

use crate::{
    change::{Change, Progress, changes},
    export_image,
    format::StreamReader,
    import_image_diffs,
};

/// Changes in flight; with 4 MiB each, 64 MiB of memory.
const WRITES_IN_FLIGHT: usize = 16;

/// Bytes between the reading and the writing side of a copy with snapshots.
const PIPE_BYTES: usize = 8 << 20;

/// Applies changes to an image with the result of applying them in order.
#[derive(Debug)]
pub struct ImageWriter {
    image: Image,
    in_flight: JoinSet<Result<()>>,
    /// The end of the last change. Changes in flight lie below it and do not overlap.
    end: u64,
}

impl ImageWriter {
    /// A writer with no change in flight.
    pub fn new(image: &Image) -> Self {
        Self { image: image.clone(), in_flight: JoinSet::new(), end: 0 }
    }

    /// Begins a change. It is durable after [`flush`](Self::flush).
    ///
    /// # Errors
    /// The failure of an earlier change.
    pub async fn apply(&mut self, change: Change) -> Result<()> {
        let range = change.range();
        self.drain_to(if range.start < self.end { 0 } else { WRITES_IN_FLIGHT - 1 }).await?;
        self.end = range.end;
        let image = self.image.clone();
        self.in_flight.spawn(async move {
            match change {
                Change::Write { offset, data } => image.write(offset, data).await,
                Change::Zero(range) => image.discard(range.start, range.end - range.start).await,
            }
        });
        Ok(())
    }

    /// Waits until every change is durable.
    ///
    /// # Errors
    /// The failure of a change.
    pub async fn flush(&mut self) -> Result<()> {
        self.drain_to(0).await
    }

    async fn drain_to(&mut self, count: usize) -> Result<()> {
        while self.in_flight.len() > count
            && let Some(ended) = self.in_flight.join_next().await
        {
            ended.map_err(|error| Error::internal(format!("a write did not finish: {error}")))??;
        }
        Ok(())
    }
}

/// Copies the content and the metadata of `source` into `target`, which must be empty and at least as large.
///
/// # Errors
/// The failure of a read or a write.
pub async fn copy(source: &Image, target: &Image, progress: Progress<'_>) -> Result<()> {
    let (options, mut writer) = (DiffOptions::default(), ImageWriter::new(target));
    let mut changes = std::pin::pin!(changes(source, 0, &options));
    while let Some(change) = changes.try_next().await? {
        progress(change.range().end, source.size());
        if matches!(change, Change::Write { .. }) {
            writer.apply(change).await?;
        }
    }
    writer.flush().await?;
    // Set last, so that I/O limits among the metadata do not slow the copy.
    for (key, value) in source.metadata_list().await?.iter().filter(|(key, _)| !block::is_state_key(key)) {
        target.metadata_restore(key, value).await?;
    }
    Ok(())
}

/// [`copy`] that also copies the snapshots up to the open one, and sets the size of `target`.
///
/// # Errors
/// The failure of a read or a write.
pub async fn copy_with_snapshots(source: &Image, target: &Image, progress: Progress<'_>) -> Result<()> {
    let (output, input) = tokio::io::duplex(PIPE_BYTES);
    let import = async {
        let mut reader = StreamReader::new(input);
        let header = reader.export_header().await?;
        import_image_diffs(target, &header, &mut reader, &|_, _| {}).await
    };
    futures::try_join!(export_image(source, output, progress), import).map(drop)
}
