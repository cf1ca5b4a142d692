//! Reads and verifies trees and the content of files.

use std::{
    collections::{HashMap, HashSet},
    ops::Range,
    sync::Arc,
};

use bytes::Bytes;
use futures::{
    StreamExt, TryStreamExt,
    stream::{self, BoxStream},
};
use types::{Error, ErrorKind, Result};

use crate::{
    BlobKind, Id, Node, PagedTree, Repository, Tree, TreeBuilder,
    index::{Entry, Index},
    large_tree::decode_entries,
    pack::{Blob, Pack, decode_header, header_range},
    repository::{CONFIG, DATA, REQUESTS_AT_ONCE, blocking, guard, path_of},
};

/// Adjacent blobs are fetched with one request, up to this many plain bytes.
const REQUEST_BYTES: u64 = 4 << 20;
/// The requests in flight for a file that is read alone. They span several packs.
const SOLE_REQUESTS_AT_ONCE: usize = 12;
/// A chunk that stands for a hole has a power of two in this range as its length.
const HOLE_BYTES: std::ops::RangeInclusive<u64> = 64 << 10..=8 << 20;

/// Blobs that are adjacent in a pack, each with its offset in the file.
struct Request {
    pack: Id,
    pack_bytes: u64,
    blobs: Vec<(u64, Blob)>,
}

/// The blobs that the entries of a tree name.
#[derive(Default)]
struct References {
    data: Vec<Id>,
    subtrees: Vec<Id>,
}

impl References {
    fn add(&mut self, node: Node) -> Result<()> {
        // The holes of an image are long runs of one id.
        self.data.extend(node.blobs().chunk_by(Id::eq).map(|run| run[0]));
        self.subtrees.extend(node.subtree);
        Ok(())
    }
}

/// What a walk does at a missing or damaged blob. In both cases, it fails with the first such error.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum AtDamage {
    Stop,
    Continue,
}

/// A refusal says nothing about the data, and must not be taken for the loss of the file that was being read.
fn remote_failure(error: Error) -> Error {
    Error::retry(format!("the remote has failed: {error}"))
}

pub(crate) fn missing(id: Id) -> Error {
    Error::damaged(format!("the blob {} is missing from the repository", id.short()))
}

pub(crate) fn in_pack(id: Id, error: Error) -> Error {
    error.context(format!("the pack `{}` is damaged", path_of(DATA, id)))
}

impl Repository {
    /// Reads a tree.
    pub async fn tree(&self, id: Id) -> Result<Tree> {
        Tree::decode(&self.blob(BlobKind::Tree, id).await?)
    }

    /// Reads and verifies one blob.
    pub async fn blob(&self, kind: BlobKind, id: Id) -> Result<Bytes> {
        let Entry { pack, pack_bytes, blob, .. } = self.locate(kind, id).await?;
        Ok(self.fetch(Request { pack, pack_bytes, blobs: vec![(0, blob)] }).await?.swap_remove(0).1)
    }

    /// Reads a tree for lookups, in a fraction of the memory that a large [`Tree`] takes.
    pub async fn paged_tree(&self, id: Id) -> Result<PagedTree> {
        let builder = self.fold_tree(id, TreeBuilder::push).await?;
        if builder.is_large() { blocking(move || PagedTree::new(builder)).await } else { PagedTree::new(builder) }
    }

    /// Passes each entry of a tree to `add`. A large tree is never in memory as a whole.
    async fn fold_tree<T: Default + Send + 'static>(&self, id: Id, add: fn(&mut T, Node) -> Result<()>) -> Result<T> {
        let Entry { pack, blob, .. } = self.locate(BlobKind::Tree, id).await?;
        let mut state = T::default();
        if !blob.is_large() {
            self.tree(id).await?.into_nodes().into_iter().try_for_each(|node| add(&mut state, node))?;
            return Ok(state);
        }
        let bytes = self.read_pack(pack, Some(blob.range())).await.map_err(|error| self.blame(pack, error))?;
        let cipher = self.cipher.clone();
        let read = move || {
            let mut visit = |node| add(&mut state, node);
            blob.open_stream(&cipher, (bytes, blob.offset), |json| decode_entries(json, &mut visit))?;
            Ok(state)
        };
        blocking(read).await.map_err(|error| self.blame(pack, error))
    }

    /// The chunks of a file in order, each with its offset. With `skips_holes`, chunks of zeroes may be left out.
    pub async fn content(
        self: &Arc<Self>,
        node: &Node,
        skips_holes: bool,
    ) -> Result<BoxStream<'static, Result<(u64, Bytes)>>> {
        self.stream(node, 0, skips_holes, REQUESTS_AT_ONCE).await
    }

    /// Acts as [`Self::content`] without holes, for the chunks that begin at `from` or later. It reads further ahead, so
    /// only one large file should be read at a time.
    pub async fn sole_content(
        self: &Arc<Self>,
        node: &Node,
        from: u64,
    ) -> Result<BoxStream<'static, Result<(u64, Bytes)>>> {
        self.stream(node, from, true, SOLE_REQUESTS_AT_ONCE).await
    }

    /// Announces that about `bytes` of one backup's files will be read, which pays for reads of whole packs.
    pub fn expect_reads(&self, bytes: u64) {
        guard(&self.read_ahead).expect_reads(bytes);
    }

    async fn stream(
        self: &Arc<Self>,
        node: &Node,
        from: u64,
        skips_holes: bool,
        requests_at_once: usize,
    ) -> Result<BoxStream<'static, Result<(u64, Bytes)>>> {
        let (mut requests, mut offset, mut zeroes) = (Vec::<Request>::new(), 0, HashMap::new());
        for &id in node.blobs() {
            let Entry { pack, pack_bytes, blob, .. } = self.locate(BlobKind::Data, id).await?;
            let (start, length) = (offset, blob.plain_length());
            offset += length;
            // Zeroes compress to almost nothing, so other chunks cost no hash here.
            let may_be_hole = HOLE_BYTES.contains(&length) && length.is_power_of_two() && blob.length < 4096;
            let hash_zeroes = || Id::of(&vec![0; blob.uncompressed_length as usize]);
            if start < from || (skips_holes && may_be_hole && *zeroes.entry(length).or_insert_with(hash_zeroes) == id) {
                continue;
            }
            let continues = |last: &&mut Request| {
                let is_adjacent = last.blobs.last().is_some_and(|(_, last)| last.range().end == blob.range().start);
                last.pack == pack && is_adjacent && offset - last.blobs[0].0 <= REQUEST_BYTES
            };
            match requests.last_mut().filter(continues) {
                Some(last) => last.blobs.push((start, blob)),
                None => requests.push(Request { pack, pack_bytes, blobs: vec![(start, blob)] }),
            }
        }
        if offset != node.size {
            return Err(Error::damaged(format!("`{}` has {offset} bytes of data: expected {}", node.name, node.size)));
        }
        let repository = Arc::clone(self);
        // Tasks keep receiving while the caller is busy with a chunk; otherwise their requests would time out.
        let fetch = move |request| {
            let repository = Arc::clone(&repository);
            let task = tokio::spawn(async move { repository.fetch(request).await });
            async move { task.await.map_err(|error| Error::internal(format!("read a pack: {error}")))? }
        };
        let batches = stream::iter(requests).map(fetch).buffered(requests_at_once);
        Ok(batches.map_ok(|chunks| stream::iter(chunks).map(Ok)).try_flatten().boxed())
    }

    /// The whole content of a small file.
    pub async fn read_all(self: &Arc<Self>, node: &Node) -> Result<Vec<u8>> {
        let chunks: Vec<Bytes> = self.content(node, false).await?.map_ok(|(_, chunk)| chunk).try_collect().await?;
        Ok(chunks.concat())
    }

    /// Calls `visit` for each blob below `root`, except below the trees in `seen`, to which it adds those that it reads.
    pub(crate) async fn walk(
        &self,
        root: Id,
        seen: &mut HashSet<Id>,
        at_damage: AtDamage,
        visit: &mut (dyn FnMut(BlobKind, Id) -> Result<()> + Send),
    ) -> Result<()> {
        let mut waiting = Vec::from_iter(seen.insert(root).then_some(root));
        let mut first_damage = None;
        let mut tolerate = |error: Error| {
            if error.kind != ErrorKind::Damaged || at_damage == AtDamage::Stop {
                return Err(error);
            }
            first_damage.get_or_insert(error);
            Ok(())
        };
        while !waiting.is_empty() {
            let batch = waiting.split_off(waiting.len().saturating_sub(REQUESTS_AT_ONCE));
            batch.iter().try_for_each(|id| visit(BlobKind::Tree, *id).or_else(&mut tolerate))?;
            let trees = batch.into_iter().map(|id| self.fold_tree(id, References::add));
            for tree in futures::future::join_all(trees).await {
                let References { data, subtrees } = tree.or_else(|it| tolerate(it).map(|()| References::default()))?;
                data.into_iter().try_for_each(|id| visit(BlobKind::Data, id).or_else(&mut tolerate))?;
                waiting.extend(subtrees.into_iter().filter(|id| seen.insert(*id)));
            }
        }
        first_damage.map_or(Ok(()), Err)
    }

    async fn fetch(&self, Request { pack, pack_bytes, blobs }: Request) -> Result<Vec<(u64, Bytes)>> {
        let (first, last) = (blobs[0].1, blobs[blobs.len() - 1].1);
        let range = first.range().start..last.range().end;
        let open = |bytes: Result<Bytes>| {
            let (cipher, blobs) = (self.cipher.clone(), blobs.clone());
            blocking(move || -> Result<Vec<(u64, Bytes)>> {
                let bytes = bytes?;
                blobs.into_iter().map(|(at, blob)| Ok((at, blob.open(&cipher, &bytes, first.offset)?.into()))).collect()
            })
        };
        match open(self.read_with_neighbours(pack, pack_bytes, range.clone()).await).await {
            // The transfer may have spoiled the bytes, so only a second read shows damage.
            Err(error) if error.kind == ErrorKind::Damaged => {
                open(self.read_pack(pack, Some(range)).await).await.map_err(|error| self.blame(pack, error))
            }
            chunks => chunks,
        }
    }

    async fn read_with_neighbours(&self, pack: Id, pack_bytes: u64, range: Range<u64>) -> Result<Bytes> {
        let block = guard(&self.read_ahead).plan(pack, pack_bytes, &range);
        if let Some(block) = block {
            let fetch = || async {
                match self.read_pack(pack, Some(block.range.clone())).await {
                    Err(error) if error.kind == ErrorKind::Damaged => Ok(None),
                    bytes => bytes.map(Some),
                }
            };
            block.bytes.get_or_try_init(fetch).await?;
            if let Some(bytes) = block.get(&range) {
                return Ok(bytes);
            }
        }
        self.read_pack(pack, Some(range)).await
    }

    /// Reads from the remote. Fails with `Damaged` if the pack is unreadable or gone, and otherwise with `Retry`.
    pub(crate) async fn read_pack(&self, pack: Id, range: Option<Range<u64>>) -> Result<Bytes> {
        match self.backend.get(&path_of(DATA, pack), range).await {
            Err(error) if error.kind == ErrorKind::NotFound && self.has_lost(pack).await? => {
                Err(Error::damaged(error.message))
            }
            Err(error) if error.kind != ErrorKind::Damaged => Err(remote_failure(error)),
            outcome => outcome,
        }
    }

    /// Whether the repository is there and lacks the pack. A disk that is not mounted has lost nothing.
    pub(crate) async fn has_lost(&self, pack: Id) -> Result<bool> {
        let path = path_of(DATA, pack);
        let (directory, _) = path.rsplit_once('/').expect("a pack is in a directory");
        let files = self.backend.list(directory).await.map_err(remote_failure)?;
        self.backend.get(CONFIG, None).await.map_err(remote_failure)?;
        Ok(files.iter().all(|(other, _)| *other != path))
    }

    /// The stored bytes of one blob, after a check.
    pub(crate) async fn read_sealed(&self, pack: Id, blob: Blob) -> Result<Bytes> {
        let (bytes, cipher) = (self.read_pack(pack, Some(blob.range())).await?, self.cipher.clone());
        blocking(move || Blob { offset: 0, ..blob }.check(&cipher, &bytes).map(|()| bytes)).await
    }

    async fn locate(&self, kind: BlobKind, id: Id) -> Result<Entry> {
        let found = self.index().find(kind, id)?;
        match found {
            Some(found) => Ok(found),
            None => self.unindexed.get_or_try_init(|| self.scan()).await?.find(kind, id)?.ok_or_else(|| missing(id)),
        }
    }

    /// Reads the headers of the packs that no index names, so that a restore survives the loss of an index file.
    async fn scan(&self) -> Result<Index> {
        let mut packs = self.list(DATA).await.map_err(remote_failure)?;
        for id in self.index().packs() {
            packs.remove(id);
        }
        let mut index = Index::default();
        for (id, size) in packs.into_iter().filter(|(_, size)| *size > 4) {
            let header = async {
                let range = header_range(size, &self.read_pack(id, Some(size - 4..size)).await?)?;
                decode_header(&self.cipher.open(&self.read_pack(id, Some(range)).await?)?)
            };
            match header.await {
                Ok(blobs) => index.add(&Pack { id, blobs }),
                Err(error) if error.kind == ErrorKind::Damaged => tracing::warn!(pack = %id, %error, "skipped a pack"),
                Err(error) => return Err(error),
            }
        }
        Ok(index)
    }
}
