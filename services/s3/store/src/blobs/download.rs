//! Reads object data at the pace of its consumer, within the rules of [`crate::memory`].
//!
//! A task reads large extents and passes them on in slices. If the consumer is too slow, the task drops the rest of the
//! extent and later reads it again in smaller steps.
//!
//! A slice keeps its whole extent in memory for as long as the consumer pleases. Such extents therefore get only
//! part of the budget, and without a share of it the slices are small copies. Stalled consumers can thus cost other
//! downloads a copy, but never their large reads.

use std::{ops::Range, sync::Arc};

use bytes::Bytes;
use client::{
    Result,
    classes::s3_index::{Blob, Tag},
};
use futures::{
    StreamExt,
    stream::{self, BoxStream},
};
use telemetry::Counter;
use tokio::sync::mpsc;

use super::PIECE_BYTES;
use crate::{
    memory::{Budget, Extent, HOLD_MAX, PRIVATE_BYTES, Share},
    timers::within,
};

/// The largest read.
const WINDOW_MAX: usize = PIECE_BYTES as usize;
/// Bytes of a slice that references its extent. Each slice costs a switch of tasks.
const SLICE_BYTES: usize = 512 << 10;

/// What all downloads share.
#[derive(Debug, Clone)]
pub(super) struct Memory {
    /// For the extents that tasks hold.
    pub buffers: Budget,
    /// For the extents that consumers reference.
    pub referenced: Budget,
    pub copied: Counter,
}

/// An extent whose share returns with its last slice.
struct Referenced {
    bytes: Bytes,
    _share: Share,
}

impl AsRef<[u8]> for Referenced {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// A range of one stripe object.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct Span {
    pub tag: Tag,
    pub piece: u64,
    pub range: Range<u64>,
}

impl Span {
    pub fn len(&self) -> usize {
        usize::try_from(self.range.end - self.range.start).unwrap_or(usize::MAX)
    }
}

/// A position in a list of non-empty blob ranges.
#[derive(Clone, Copy)]
struct Cursor<'a> {
    parts: &'a [(Blob, Range<u64>)],
    /// Bytes of the first range that are behind the position.
    offset: u64,
}

impl Cursor<'_> {
    /// The next `limit` bytes, or fewer at the end of a stripe object or range.
    fn span(self, limit: usize) -> Option<Span> {
        let (blob, range) = self.parts.first()?;
        let (position, piece_bytes) = (range.start + self.offset, u64::from(blob.piece_bytes));
        let start = position % piece_bytes;
        let length = (limit as u64).min(range.end - position).min(piece_bytes - start);
        Some(Span { tag: blob.tag, piece: position / piece_bytes, range: start..start + length })
    }

    /// `bytes` is at most the length of the next span.
    fn after(self, bytes: usize) -> Self {
        let offset = self.offset + bytes as u64;
        match self.parts {
            [(_, range), rest @ ..] if range.start + offset == range.end => Self { parts: rest, offset: 0 },
            parts => Self { parts, offset },
        }
    }
}

/// The bytes of `parts` in order. `read` returns exactly the bytes of a span.
pub(super) fn stream<F>(
    mut parts: Vec<(Blob, Range<u64>)>,
    memory: Memory,
    read: impl Fn(Span) -> F + Send + Sync + 'static,
) -> BoxStream<'static, Result<Bytes>>
where
    F: Future<Output = Result<Bytes>> + Send + 'static,
{
    parts.retain(|(_, range)| !range.is_empty());
    let start = Cursor { parts: &parts, offset: 0 };
    let Some(first) = start.span(PRIVATE_BYTES) else { return stream::empty().boxed() };
    if start.after(first.len()).parts.is_empty() {
        return stream::once(read(first)).boxed();
    }
    let (sender, mut receiver) = mpsc::channel(1);
    tokio::spawn(async move {
        if let Err(error) = produce(Cursor { parts: &parts, offset: 0 }, &memory, read, &sender).await {
            // Sending fails only if the consumer has gone.
            drop(sender.send(Err(error)).await);
        }
    });
    stream::poll_fn(move |context| receiver.poll_recv(context)).boxed()
}

async fn produce<F: Future<Output = Result<Bytes>>>(
    mut cursor: Cursor<'_>,
    memory: &Memory,
    read: impl Fn(Span) -> F,
    sender: &mpsc::Sender<Result<Bytes>>,
) -> Result<()> {
    let budget = &memory.buffers;
    let mut window = WINDOW_MAX;
    let mut ahead: Option<Extent> = None;
    while let Some(span) = cursor.span(window) {
        let extent = match ahead.take() {
            Some(extent) => extent,
            None => {
                // Wait for the consumer while nothing is held.
                if sender.reserve().await.is_err() {
                    break;
                }
                let share = if span.len() > PRIVATE_BYTES { budget.try_take(span.len()) } else { None };
                let span = if share.is_some() { span } else { cursor.span(PRIVATE_BYTES).unwrap_or(span) };
                Extent { bytes: read(span).await?, share: share.map(Arc::new) }
            }
        };
        let length = extent.bytes.len();
        // A private extent is delivered without a deadline, so no share may be held beside it.
        let next = cursor.after(length).span(window).filter(|_| extent.share.is_some() && window == WINDOW_MAX);
        let next = next.and_then(|span| Some((budget.try_take(span.len())?, read(span))));
        let read_ahead = async {
            let (share, read) = next?;
            Some(read.await.map(|bytes| Extent { bytes, share: Some(Arc::new(share)) }))
        };
        let ((sent, was_fast), next) = tokio::join!(deliver(extent, window, memory, sender), read_ahead);
        cursor = cursor.after(sent);
        if sent < length {
            window = (sent / 2).max(PRIVATE_BYTES);
        } else {
            ahead = next.transpose()?;
            window = if was_fast { (window * 2).min(WINDOW_MAX) } else { window };
        }
    }
    Ok(())
}

/// Returns how many bytes the consumer took, and whether it took them all in a fraction of the permitted time.
async fn deliver(
    extent: Extent,
    window: usize,
    memory: &Memory,
    sender: &mpsc::Sender<Result<Bytes>>,
) -> (usize, bool) {
    let started = tokio::time::Instant::now();
    let is_private = extent.share.is_none();
    let bytes = extent.bytes.clone();
    // A reduced window marks a slow consumer.
    let share = if !is_private && window == WINDOW_MAX { memory.referenced.try_take(bytes.len()) } else { None };
    let referenced = match share {
        Some(share) => Some(Bytes::from_owner(Referenced { bytes, _share: share })),
        None => is_private.then_some(bytes),
    };
    let slice_bytes = if referenced.is_some() { SLICE_BYTES } else { PRIVATE_BYTES };
    let mut sent = 0;
    let sending = async {
        for slice in extent.bytes.chunks(slice_bytes) {
            let Ok(slot) = sender.reserve().await else { return };
            slot.send(Ok(match &referenced {
                Some(whole) => whole.slice(sent..sent + slice.len()),
                None => {
                    memory.copied.add(slice.len() as u64);
                    Bytes::copy_from_slice(slice)
                }
            }));
            sent += slice.len();
        }
    };
    if is_private {
        sending.await;
    } else {
        within(HOLD_MAX, sending).await;
    }
    (sent, started.elapsed() < HOLD_MAX / 4)
}

#[cfg(test)]
mod tests {
    use super::*;

    const BUDGET: usize = 2 * WINDOW_MAX;

    fn memory(buffers: usize, referenced: usize) -> Memory {
        Memory { buffers: Budget::new(buffers), referenced: Budget::new(referenced), copied: Counter::default() }
    }

    fn blob(sequence: u64) -> Blob {
        Blob { tag: Tag { writer: 1, sequence }, size: 9 << 20, piece_bytes: PIECE_BYTES }
    }

    /// Two blobs of different content, as a download of parts of them and as the bytes that it must return.
    fn download(memory: &Memory) -> (BoxStream<'static, Result<Bytes>>, Vec<u8>) {
        let pattern = Bytes::from((0..251).collect::<Vec<u8>>().repeat(40_000));
        let content = move |tag: Tag, range: Range<u64>| {
            let index = |offset: u64| usize::try_from(offset + tag.sequence).unwrap();
            pattern.slice(index(range.start)..index(range.end))
        };
        let parts = vec![(blob(1), 5..9 << 20), (blob(2), 7..7), (blob(3), 0..300_000)];
        let expected: Vec<Bytes> = parts.iter().map(|(blob, range)| content(blob.tag, range.clone())).collect();
        let read = move |Span { tag, piece, range }| {
            assert!(range.end <= u64::from(PIECE_BYTES));
            let start = piece * u64::from(PIECE_BYTES);
            std::future::ready(Ok(content(tag, start + range.start..start + range.end)))
        };
        (stream(parts, memory.clone(), read), expected.concat())
    }

    #[tokio::test(start_paused = true)]
    async fn a_download_is_complete_with_any_budget_and_holds_none_while_paused() {
        for (bytes, referenced) in [(0, 0), (WINDOW_MAX, 0), (BUDGET, 0), (WINDOW_MAX, WINDOW_MAX), (BUDGET, BUDGET)] {
            let memory = memory(bytes, referenced);
            let budget = &memory.buffers;
            let (mut download, expected) = download(&memory);
            let mut received = Vec::new();
            for count in 0.. {
                let Some(slice) = download.next().await else { break };
                received.extend_from_slice(&slice.unwrap());
                if count % 29 == 0 {
                    within(3 * HOLD_MAX, std::future::pending::<()>()).await;
                    assert!(budget.try_take(bytes).is_some(), "a paused download holds part of {bytes} bytes");
                }
            }
            assert!(received == expected, "wrong bytes with a budget of {bytes}");
            assert!(memory.referenced.try_take(referenced).is_some());
        }
    }

    /// Returns the bytes that the download copied, and its size.
    async fn copied_by_a_fast_download(memory: &Memory) -> (u64, u64) {
        let before = memory.copied.value();
        let (mut download, expected) = download(memory);
        let mut received = Vec::new();
        while let Some(slice) = download.next().await {
            received.extend_from_slice(&slice.unwrap());
        }
        assert!(received == expected);
        (memory.copied.value() - before, expected.len() as u64)
    }

    #[tokio::test(start_paused = true)]
    async fn a_fast_download_copies_nothing() {
        assert_eq!(copied_by_a_fast_download(&memory(BUDGET, BUDGET)).await.0, 0);
        let stored = Bytes::from(vec![7; WINDOW_MAX]);
        let addresses = stored.as_ptr().addr()..stored.as_ptr().addr() + WINDOW_MAX;
        let read = move |_| std::future::ready(Ok(stored.clone()));
        let whole = vec![(blob(1), 0..WINDOW_MAX as u64)];
        let slices: Vec<_> = stream(whole, memory(BUDGET, BUDGET), read).collect().await;
        assert_eq!(slices.len(), 8);
        assert!(slices.iter().all(|slice| addresses.contains(&slice.as_ref().unwrap().as_ptr().addr())));
    }

    #[tokio::test(start_paused = true)]
    async fn a_stalled_consumer_costs_other_downloads_only_a_copy() {
        let memory = memory(BUDGET, WINDOW_MAX);
        let (mut stalled, _) = download(&memory);
        let slice = stalled.next().await;
        within(3 * HOLD_MAX, std::future::pending::<()>()).await;
        assert!(memory.buffers.try_take(BUDGET).is_some());
        let (copied, size) = copied_by_a_fast_download(&memory).await;
        assert_eq!(copied, size);
        drop((slice, stalled));
        within(HOLD_MAX, std::future::pending::<()>()).await;
        assert!(memory.referenced.try_take(WINDOW_MAX).is_some());
    }

    #[tokio::test]
    async fn a_failed_read_ends_the_download_with_its_error() {
        let read = |span: Span| {
            let bytes = Bytes::from(vec![0; span.len()]);
            std::future::ready(if span.piece == 0 { Ok(bytes) } else { Err(client::Error::not_found("gone")) })
        };
        let results: Vec<_> = stream(vec![(blob(1), 0..9 << 20)], memory(BUDGET, 0), read).collect().await;
        assert!(results.last().unwrap().is_err());
        assert_eq!(results.iter().flatten().map(Bytes::len).sum::<usize>(), WINDOW_MAX);
    }
}
