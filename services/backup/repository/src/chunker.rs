//! Cuts data at points that its content defines, so that an insertion changes only the chunks around it (decision 0642).
//!
//! Earlier backups have fixed blocks of 1 MiB. A block that the repository knows stays one chunk. So unchanged data is
//! not sent again, and a damaged or lost block is stored under the id that those backups name.

use std::{collections::HashSet, sync::Arc};

use bytes::{Bytes, BytesMut};
use fastcdc::v2020::{FastCDC, Normalization};
use types::Result;

use crate::{BlobKind, Id, Node, Repository, repository::blocking};

const BLOCK_BYTES: usize = 1 << 20;
/// A change of these sizes makes the next backup of each changed file send all of it. The mean exceeds a block, so the
/// limit of a tree allows as much data as with blocks.
const BYTES_MIN: usize = 512 << 10;
const BYTES_NORMAL: usize = 1 << 20;
const BYTES_MAX: usize = 4 << 20;

/// Which blocks stay whole. A lookup costs a second hash of the block.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Blocks {
    All,
    Known,
    /// The first block shows whether the data is that of another file.
    Undecided,
    None,
}

/// Cuts one range of a file. The chunks do not depend on how the data arrives.
#[derive(Debug, Clone)]
pub struct Chunker {
    repository: Arc<Repository>,
    blocks: Blocks,
    /// The chunks of the file's previous backup.
    earlier: Arc<HashSet<Id>>,
    buffer: BytesMut,
    /// The bytes at the start of `buffer` that belong to no kept block.
    loose: usize,
    /// The bytes from there to the end of the block.
    block_rest: usize,
}

impl Chunker {
    /// Cuts only fixed blocks.
    pub fn fixed(repository: &Arc<Repository>) -> Self {
        let (repository, earlier, buffer) = (Arc::clone(repository), Arc::default(), BytesMut::new());
        Self { repository, blocks: Blocks::All, earlier, buffer, loose: 0, block_rest: BLOCK_BYTES }
    }

    /// `old` is the file in its previous backup. The repository's index must be loaded.
    pub fn following(repository: &Arc<Repository>, old: Option<&Node>) -> Result<Self> {
        let (ids, fixed) = (old.map_or(&[][..], Node::blobs), Self::fixed(repository));
        if repository.chunk_lengths(ids)?.is_some_and(|lengths| !lengths.contains(&(BLOCK_BYTES as u64))) {
            return Ok(Self { blocks: Blocks::Undecided, ..fixed });
        }
        Ok(Self { blocks: Blocks::Known, earlier: Arc::new(ids.iter().copied().collect()), ..fixed })
    }

    /// A chunker for the range of the same file that begins at `offset`.
    #[must_use]
    pub fn starting_at(&self, offset: u64) -> Self {
        let within = usize::try_from(offset % BLOCK_BYTES as u64).expect("a block is small");
        Self { buffer: BytesMut::new(), loose: 0, block_rest: BLOCK_BYTES - within, ..self.clone() }
    }

    /// Takes the next bytes, and returns the chunks that are complete.
    pub async fn push(mut self, data: Bytes, is_last: bool) -> Result<(Self, Vec<Bytes>)> {
        let is_cheap = self.blocks == Blocks::All;
        let cut = move || self.cut(&data, is_last).map(|chunks| (self, chunks));
        if is_cheap { cut() } else { blocking(cut).await }
    }

    fn cut(&mut self, data: &[u8], is_last: bool) -> Result<Vec<Bytes>> {
        self.buffer.extend_from_slice(data);
        let mut chunks = Vec::new();
        while self.buffer.len() - self.loose >= if is_last { 1 } else { self.block_rest } {
            let length = self.block_rest.min(self.buffer.len() - self.loose);
            let is_kept = self.keeps(&self.buffer[self.loose..][..length])?;
            if self.blocks == Blocks::Undecided {
                self.blocks = if is_kept { Blocks::Known } else { Blocks::None };
            }
            if is_kept {
                self.cut_loose(0, &mut chunks);
                chunks.push(self.buffer.split_to(length).freeze());
            } else {
                self.loose += length;
            }
            self.block_rest = BLOCK_BYTES;
        }
        self.cut_loose(if is_last { 0 } else { BYTES_MAX }, &mut chunks);
        Ok(chunks)
    }

    fn keeps(&self, block: &[u8]) -> Result<bool> {
        if matches!(self.blocks, Blocks::All | Blocks::None) {
            return Ok(self.blocks == Blocks::All);
        }
        let id = Id::of(block);
        Ok(self.earlier.contains(&id) || self.repository.index().find(BlobKind::Data, id)?.is_some())
    }

    /// Cuts until at most `remaining` loose bytes are left.
    fn cut_loose(&mut self, remaining: usize, chunks: &mut Vec<Bytes>) {
        while self.loose > remaining {
            // With a secret seed, the sizes of the chunks do not follow from a known file alone.
            let secret = Id::of(&[b"chunker", &self.repository.cipher.encrypt[..]].concat());
            let seed = u64::from_le_bytes(*secret.0.first_chunk().expect("an id has 32 bytes"));
            let (data, level) = (&self.buffer[..self.loose], Normalization::Level1);
            let cutter = FastCDC::with_level_and_seed(data, BYTES_MIN, BYTES_NORMAL, BYTES_MAX, level, seed);
            let (_, length) = cutter.cut(0, self.loose);
            chunks.push(self.buffer.split_to(length).freeze());
            self.loose -= length;
        }
    }
}
