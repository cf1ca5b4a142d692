//! Reads object data at the pace of its consumer, within the rules of [`crate::memory`].
//!
//! A task reads several large extents at once and passes them on in slices. If the consumer is too slow, the task drops
//! what it holds and later reads it again in smaller steps.
//!
//! A slice keeps its whole extent in memory for as long as the consumer pleases. Such extents therefore get only
//! part of the budget, and without a share of it the slices are small copies. Stalled consumers can thus cost other
//! downloads a copy, but never their large reads.

use std::{collections::VecDeque, ops::Range, pin::pin, sync::Arc};

use bytes::Bytes;
use client::{
    Result,
    classes::s3_index::{Blob, Tag},
};
use futures::{
    StreamExt, TryFutureExt, TryStreamExt,
    stream::{self, BoxStream, FuturesOrdered},
};
use telemetry::Counter;
use tokio::{sync::mpsc, time::Instant};

use super::PIECE_BYTES;
use crate::{
    memory::{Budget, HOLD_MAX, PRIVATE_BYTES, Share},
    timers::within,
};

/// The largest read.
const WINDOW_MAX: usize = PIECE_BYTES as usize;
/// Bytes of a slice that references its extent. Each slice costs a switch of tasks.
const SLICE_BYTES: usize = 512 << 10;
/// Extents that a download reads or holds at once.
const EXTENTS_USUAL: usize = 2;
/// The limit for a fast consumer while the budget is mostly free. It overlaps the referral, the device read, the
/// transfer from the OSDs and the delivery.
const EXTENTS_MAX: usize = 4;

type SliceSender = mpsc::Sender<Result<Slice>>;

/// What all downloads share.
#[derive(Debug, Clone)]
pub(super) struct Memory {
    /// For the extents that tasks hold.
    pub buffers: Budget,
    /// For the extents that consumers reference.
    pub referenced: Budget,
    pub copied: Counter,
}

pub(super) fn length_of<'a>(chunks: impl IntoIterator<Item = &'a Bytes>) -> usize {
    chunks.into_iter().map(Bytes::len).sum()
}

/// Removes and returns the first `bytes` of the chunks, or all that are left.
fn split_to(chunks: &mut VecDeque<Bytes>, mut bytes: usize) -> Vec<Bytes> {
    let mut first = Vec::new();
    while let Some(chunk) = chunks.pop_front_if(|chunk| chunk.len() <= bytes) {
        bytes -= chunk.len();
        first.push(chunk);
    }
    first.extend(chunks.front_mut().filter(|_| bytes > 0).map(|chunk| chunk.split_to(bytes)));
    first
}

/// The result of one read.
struct Extent {
    chunks: VecDeque<Bytes>,
    /// `None` for a private buffer.
    share: Option<Share>,
}

/// Part of an extent, on its way to the consumer.
struct Slice {
    chunks: VecDeque<Bytes>,
    /// `None` if the chunks reference no shared buffer.
    share: Option<Arc<Share>>,
}

impl Iterator for Slice {
    type Item = Bytes;

    /// Joins the stripe units of an erasure-coded pool as late as possible, so that the write to the socket finds the
    /// copy in the CPU cache. Unjoined, they would cost more: hyper writes at most 16 buffers with one system call.
    fn next(&mut self) -> Option<Bytes> {
        if self.chunks.len() > 1 {
            return Some(split_to(&mut self.chunks, PRIVATE_BYTES).concat().into());
        }
        let bytes = self.chunks.pop_front()?;
        Some(match self.share.take() {
            Some(share) => Bytes::from_owner(Referenced { bytes, _share: share }),
            None => bytes,
        })
    }
}

/// A chunk of an extent whose share returns with its last slice.
struct Referenced {
    bytes: Bytes,
    _share: Arc<Share>,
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
    F: Future<Output = Result<Vec<Bytes>>> + Send + 'static,
{
    parts.retain(|(_, range)| !range.is_empty());
    let start = Cursor { parts: &parts, offset: 0 };
    let Some(first) = start.span(PRIVATE_BYTES) else { return stream::empty().boxed() };
    if start.after(first.len()).parts.is_empty() {
        return stream::once(read(first)).map_ok(|chunks| buffers::concatenate(&chunks)).boxed();
    }
    let (sender, mut receiver) = mpsc::channel::<Result<Slice>>(1);
    tokio::spawn(async move {
        if let Err(error) = produce(Cursor { parts: &parts, offset: 0 }, &memory, read, &sender).await {
            // Sending fails only if the consumer has gone.
            drop(sender.send(Err(error)).await);
        }
    });
    stream::poll_fn(move |context| receiver.poll_recv(context))
        .map_ok(|slice| stream::iter(slice.map(Ok)))
        .try_flatten()
        .boxed()
}

async fn produce<F: Future<Output = Result<Vec<Bytes>>>>(
    mut cursor: Cursor<'_>,
    memory: &Memory,
    read: impl Fn(Span) -> F,
    sender: &SliceSender,
) -> Result<()> {
    let budget = &memory.buffers;
    let begin = |span, share| read(span).map_ok(move |chunks| Extent { chunks: chunks.into(), share });
    let (mut window, mut is_fast) = (WINDOW_MAX, false);
    // The extents from `cursor` to `requested` are those that have `arrived`, followed by those in `reads`.
    let (mut arrived, mut reads, mut requested) = (VecDeque::new(), FuturesOrdered::new(), cursor);
    while let Some(span) = cursor.span(window) {
        let mut may_read_ahead = window == WINDOW_MAX;
        if arrived.is_empty() && reads.is_empty() {
            // Wait for the consumer while nothing is held.
            if sender.reserve().await.is_err() {
                break;
            }
            let share = if span.len() > PRIVATE_BYTES { budget.try_take(span.len()) } else { None };
            let span = if share.is_some() { span } else { cursor.span(PRIVATE_BYTES).unwrap_or(span) };
            // A private extent is delivered without a deadline, so no share may be held beside it.
            may_read_ahead &= share.is_some();
            requested = cursor.after(span.len());
            reads.push_back(begin(span, share));
        }
        let extents = if is_fast && budget.is_within(1) { EXTENTS_MAX } else { EXTENTS_USUAL };
        while may_read_ahead
            && arrived.len() + reads.len() < extents
            && let Some(span) = requested.span(window)
            && let Some(share) = budget.try_take(span.len())
        {
            requested = requested.after(span.len());
            reads.push_back(begin(span, Some(share)));
        }
        let extent = match arrived.pop_front() {
            Some(extent) => extent,
            None => reads.next().await.expect("the extent at the cursor has been requested"),
        }?;
        let (length, started) = (length_of(&extent.chunks), Instant::now());
        let mut delivery = pin!(deliver(extent, window, memory, sender));
        let sent = loop {
            tokio::select! {
                biased;
                Some(extent) = reads.next() => arrived.push_back(extent),
                sent = &mut delivery => break sent,
            }
        };
        cursor = cursor.after(sent);
        is_fast = started.elapsed() < HOLD_MAX / 4;
        if sent < length {
            window = (sent / 2).max(PRIVATE_BYTES);
            arrived.clear();
            // A read keeps its admission permit for as long as the OSDs work on it.
            while reads.next().await.is_some() {}
        } else if is_fast {
            window = (window * 2).min(WINDOW_MAX);
        }
    }
    Ok(())
}

/// Returns how many bytes the consumer took in the permitted time.
async fn deliver(mut extent: Extent, window: usize, memory: &Memory, sender: &SliceSender) -> usize {
    let (is_private, length) = (extent.share.is_none(), length_of(&extent.chunks));
    // A reduced window marks a slow consumer.
    let share = if !is_private && window == WINDOW_MAX { memory.referenced.try_take(length) } else { None };
    let is_copied = !is_private && share.is_none();
    let share = share.map(Arc::new);
    let mut sent = 0;
    let sending = async {
        while sent < length {
            let Ok(slot) = sender.reserve().await else { return };
            let mut chunks = split_to(&mut extent.chunks, if is_copied { PRIVATE_BYTES } else { SLICE_BYTES });
            sent += length_of(&chunks);
            if is_copied {
                memory.copied.add(length_of(&chunks) as u64);
                chunks = vec![chunks.concat().into()];
            }
            slot.send(Ok(Slice { chunks: chunks.into(), share: share.clone() }));
        }
    };
    if is_private {
        sending.await;
    } else {
        within(HOLD_MAX, sending).await;
    }
    sent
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
            let bytes = content(tag, start + range.start..start + range.end);
            std::future::ready(Ok(bytes.chunks(1_200_000).map(|chunk| bytes.slice_ref(chunk)).collect()))
        };
        (stream(parts, memory.clone(), read), expected.concat())
    }

    #[tokio::test(start_paused = true)]
    async fn a_download_is_complete_with_any_budget_and_holds_none_while_paused() {
        for (bytes, referenced) in
            [(0, 0), (WINDOW_MAX, 0), (BUDGET, 0), (WINDOW_MAX, WINDOW_MAX), (BUDGET, BUDGET), (8 * BUDGET, 0)]
        {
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
        let read = move |_| std::future::ready(Ok(vec![stored.clone()]));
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

    #[tokio::test(start_paused = true)]
    async fn stripe_units_are_joined_in_private_buffers() {
        let units: Vec<Bytes> = (0..=u8::MAX).map(|byte| vec![byte; 4096].into()).collect();
        let expected = units.concat();
        let read = move |_| std::future::ready(Ok(units.clone()));
        let download = stream(vec![(blob(1), 0..1 << 20)], memory(BUDGET, BUDGET), read);
        let buffers: Vec<Bytes> = download.try_collect().await.unwrap();
        assert!(buffers.concat() == expected);
        assert!(buffers.iter().all(|buffer| buffer.len() == PRIVATE_BYTES));
    }

    const ROUND_TRIP: std::time::Duration = std::time::Duration::from_millis(10);

    /// Ten stripe objects, each of which takes a round trip. Counts the reads.
    fn distant_download(memory: &Memory, reads: &Counter) -> BoxStream<'static, Result<Bytes>> {
        let (stored, reads) = (Bytes::from(vec![7; WINDOW_MAX]), reads.clone());
        stream(vec![(blob(1), 0..10 * WINDOW_MAX as u64)], memory.clone(), move |span| {
            reads.increment();
            let bytes = stored.slice(..span.len());
            async move {
                crate::timers::pause(ROUND_TRIP).await;
                Ok(vec![bytes])
            }
        })
    }

    #[tokio::test(start_paused = true)]
    async fn reads_overlap_as_far_as_the_budget_allows() {
        for (extents, round_trips) in [(1, 10), (3, 5), (16, 3)] {
            let (started, reads) = (Instant::now(), Counter::default());
            let download = distant_download(&memory(extents * WINDOW_MAX, BUDGET), &reads);
            assert_eq!(length_of(&download.try_collect::<Vec<_>>().await.unwrap()), 10 * WINDOW_MAX);
            assert_eq!((started.elapsed(), reads.value()), (round_trips * ROUND_TRIP, 10), "{extents} extents");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_consumer_that_stalls_costs_few_reads_and_none_of_the_budget() {
        for (slices, expected) in [(1, EXTENTS_USUAL), (9, 1 + EXTENTS_MAX)] {
            let (memory, reads) = (memory(8 * BUDGET, BUDGET), Counter::default());
            let mut download = distant_download(&memory, &reads);
            assert_eq!(download.by_ref().take(slices).count().await, slices);
            crate::timers::pause(HOLD_MAX + 2 * ROUND_TRIP).await;
            assert_eq!(reads.value(), expected as u64);
            assert!(memory.buffers.try_take(8 * BUDGET).is_some());
        }
    }

    #[tokio::test]
    async fn a_failed_read_ends_the_download_with_its_error() {
        let read = |span: Span| {
            let bytes = Bytes::from(vec![0; span.len()]);
            std::future::ready(if span.piece == 0 { Ok(vec![bytes]) } else { Err(client::Error::not_found("gone")) })
        };
        let results: Vec<_> = stream(vec![(blob(1), 0..9 << 20)], memory(BUDGET, 0), read).collect().await;
        assert!(results.last().unwrap().is_err());
        assert_eq!(results.iter().flatten().map(Bytes::len).sum::<usize>(), WINDOW_MAX);
    }
}
