//! Files with one JSON value on each line.
//!
//! Every chunk ends with a line, so the remaining lines stay readable after restic has cut chunks out of the file. The
//! lines themselves decide where chunks end, so a changed line costs the next backup only the chunks around it.

use backup_repository::{BlobKind, Node, NodeKind};
use client::{Error, Result};
use md5::{Digest, Md5};
use serde::{Serialize, de::DeserializeOwned};

use crate::saver::{FILE_CHUNK_BYTES, Saver, length, to_json};

const CHUNK_BYTES_MEAN: u64 = 64 << 10;

/// The first eight bytes of the MD5 sum. Stored backups depend on it.
pub(crate) fn short_hash(bytes: &[u8]) -> u64 {
    u64::from_be_bytes(*Md5::digest(bytes).first_chunk().expect("the sum has 16 bytes"))
}

pub(crate) struct LineWriter<'a> {
    saver: &'a Saver<'a>,
    node: Node,
    buffer: Vec<u8>,
}

impl<'a> LineWriter<'a> {
    pub fn new(saver: &'a Saver<'a>, name: &str) -> Self {
        Self { saver, node: saver.node(name, NodeKind::File), buffer: Vec::new() }
    }

    pub async fn add(&mut self, value: &impl Serialize) -> Result<()> {
        let mut line = to_json(value);
        line.push(b'\n');
        self.buffer.extend_from_slice(&line);
        let is_boundary = short_hash(&line) % CHUNK_BYTES_MEAN < line.len() as u64;
        if is_boundary || self.buffer.len() >= length(FILE_CHUNK_BYTES) { self.end_chunk().await } else { Ok(()) }
    }

    pub async fn finish(mut self) -> Result<Node> {
        if !self.buffer.is_empty() {
            self.end_chunk().await?;
        }
        Ok(self.node)
    }

    async fn end_chunk(&mut self) -> Result<()> {
        let chunk = std::mem::take(&mut self.buffer);
        self.node.size += chunk.len() as u64;
        let ids = self.saver.writer.save(BlobKind::Data, vec![chunk.into()]).await?;
        self.node.content.get_or_insert_default().extend(ids);
        Ok(())
    }
}

/// The values in one chunk of the file `name`.
pub(crate) fn decode_lines<T: DeserializeOwned>(name: &str, chunk: &[u8]) -> Result<Vec<T>> {
    let values = serde_json::Deserializer::from_slice(chunk).into_iter().collect::<Result<_, _>>();
    values.map_err(|error| Error::damaged(format!("the backup's `{name}` is invalid: {error}")))
}
