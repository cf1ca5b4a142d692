//! Decides how a changed file is cut, and which chunks of its previous backup stay (decision 0642).

use std::ops::Range;

use backup_repository::{BlobKind, Id, Node};
use bytes::Bytes;
use client::{Error, Result};
use filesystem::OBJECT_BYTES;
use futures::{StreamExt, TryStreamExt, stream};

use crate::{
    saver::{Chunk, FILE_CHUNK_BYTES, Layout, Saver, length},
    streaming::check_length,
};

/// A new file up to this size gets fixed chunks, with which a write in place costs less.
const SMALL_BYTES_MAX: u64 = 4 * OBJECT_BYTES;
const COMPARISONS_AT_ONCE: usize = 6;

/// A file that may differ from its previous backup.
pub(super) struct Changed<'a> {
    pub size: u64,
    /// The ranges that are no holes.
    pub data: Vec<Range<u64>>,
    /// The file at the same path in the previous backup. It may have another inode.
    pub old: Option<&'a Node>,
    /// The offsets of the objects that are as in `old`, in order.
    pub unchanged: Vec<u64>,
    /// The offsets of the chunks of `old` that [`Self::compare`] has found in the file, in order.
    pub compared: Vec<u64>,
}

impl Changed<'_> {
    /// Reads the file as `old` was cut, so that its unchanged chunks keep their bounds and are not sent again. Returns
    /// the bytes of the chunks that differ.
    pub async fn compare(&mut self, saver: &Saver<'_>, read: impl AsyncFn(u64, usize) -> Result<Bytes>) -> Result<u64> {
        let (ids, mut end) = (self.old.map_or(&[][..], Node::blobs), 0);
        let lengths = saver.repository.chunk_lengths(ids)?.unwrap_or_default();
        let chunks = lengths.into_iter().zip(ids).map(|(bytes, id)| {
            end += bytes;
            (end - bytes..end, *id)
        });
        let has_data = |(range, _): &(Range<u64>, Id)| {
            let next = self.data.get(self.data.partition_point(|data| data.end <= range.start));
            range.end <= self.size && next.is_some_and(|data| data.start < range.end)
        };
        let check = async |(range, id): (Range<u64>, Id)| {
            let bytes = range.end - range.start;
            let _buffer = saver.reserve(bytes).await;
            saver.meter.transfer(bytes).await;
            let data = check_length(read(range.start, length(bytes)).await?, range.start, length(bytes))?;
            let found = tokio::task::spawn_blocking(move || Id::of(&data)).await;
            Ok::<_, Error>((range, found.map_err(|error| Error::internal(format!("hash a chunk: {error}")))? == id))
        };
        let (mut compared, mut differing) = (Vec::new(), 0);
        let mut checks = stream::iter(chunks.filter(has_data)).map(check).buffered(COMPARISONS_AT_ONCE);
        while let Some((range, is_equal)) = checks.try_next().await? {
            if is_equal {
                compared.push(range.start);
            } else {
                differing += range.end - range.start;
            }
        }
        drop(checks);
        self.compared = compared;
        Ok(differing)
    }

    /// Returns the ids of the file's chunks.
    pub async fn save(&self, saver: &Saver<'_>, read: impl AsyncFn(u64, usize) -> Result<Bytes>) -> Result<Vec<Id>> {
        let ids = self.old.map_or(&[][..], Node::blobs);
        // If the index lacks a chunk, the offsets of the others are unknown.
        let lengths = saver.repository.chunk_lengths(ids)?.unwrap_or_default();
        let was_fixed = lengths.split_last().is_none_or(|(last, others)| {
            others.iter().all(|it| *it == others[0] && it.is_power_of_two() && it >= last.max(&FILE_CHUNK_BYTES))
        });
        let layout = Layout::following(self.old.filter(|_| was_fixed), self.size, FILE_CHUNK_BYTES)?;
        let mut plan = vec![Chunk::Hole; layout.count()];
        self.data.iter().for_each(|range| plan[layout.chunks(range.clone())].fill(Chunk::Read));
        let kept = self.kept(ids, &lengths);
        let is_read_whole = kept.is_empty() && !plan.contains(&Chunk::Hole) && layout.chunk_bytes == FILE_CHUNK_BYTES;
        let may_shift = is_read_whole && (self.old.is_some() || self.size > SMALL_BYTES_MAX);
        if saver.may_cut_by_content(self.size) && (may_shift || !was_fixed) {
            let holes = (0..plan.len()).filter(|at| plan[*at] == Chunk::Hole).map(|at| layout.bytes(at..at + 1));
            return self.save_between(saver, kept, holes, read).await;
        }
        for (range, id) in kept {
            let chunks = layout.chunks(range.clone());
            if chunks.len() == 1
                && layout.bytes(chunks.clone()) == range
                && saver.repository.has_all(BlobKind::Data, &[id])
            {
                plan[chunks.start] = Chunk::Known(id);
            }
        }
        saver.save_chunks(layout, plan, read).await
    }

    /// The chunks of the previous backup that are known to be unchanged, also damaged and lost ones.
    fn kept(&self, ids: &[Id], lengths: &[u64]) -> Vec<(Range<u64>, Id)> {
        let (mut kept, mut start) = (Vec::new(), 0);
        for (id, length) in ids.iter().zip(lengths) {
            let end = start + length;
            let is_unchanged = |object: u64| self.unchanged.binary_search(&(object * OBJECT_BYTES)).is_ok();
            let is_in_unchanged = (start / OBJECT_BYTES..end.div_ceil(OBJECT_BYTES)).all(is_unchanged);
            if end <= self.size && (is_in_unchanged || self.compared.binary_search(&start).is_ok()) {
                kept.push((start..end, *id));
            }
            start = end;
        }
        kept
    }

    /// Gives content-defined chunks to all that is neither `known` nor a hole.
    async fn save_between(
        &self,
        saver: &Saver<'_>,
        mut known: Vec<(Range<u64>, Id)>,
        holes: impl Iterator<Item = Range<u64>>,
        read: impl AsyncFn(u64, usize) -> Result<Bytes>,
    ) -> Result<Vec<Id>> {
        // The earlier backups heal only if a chunk is cut exactly as before.
        for (range, id) in &mut known {
            if !saver.repository.has_all(BlobKind::Data, &[*id]) {
                let bytes = range.end - range.start;
                let _buffer = saver.reserve(bytes).await;
                saver.meter.transfer(bytes).await;
                let data = check_length(read(range.start, length(bytes)).await?, range.start, length(bytes))?;
                *id = saver.writer.save(BlobKind::Data, vec![data]).await?[0];
            }
        }
        for hole in holes {
            let id = saver.hole(hole.end - hole.start).await?;
            known.push((hole, id));
        }
        known.sort_by_key(|(range, _)| range.start);
        let (chunker, mut content, mut offset) = (saver.chunker(self.old, self.size)?, Vec::new(), 0);
        for (range, id) in known {
            // A hole and a kept chunk may overlap.
            if range.start < offset {
                continue;
            }
            if range.start > offset {
                content.extend(saver.save_range(&chunker, offset..range.start, &read).await?);
            }
            content.push(id);
            saver.meter.advance(range.end - range.start);
            offset = range.end;
        }
        content.extend(saver.save_range(&chunker, offset..self.size, &read).await?);
        Ok(content)
    }
}
