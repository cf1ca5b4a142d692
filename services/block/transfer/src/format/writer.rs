//! Writes the stream formats.

use std::io;

use client::{Error, Result};
use tokio::io::{AsyncWrite, AsyncWriteExt, BufWriter};

use super::records::{DIFFS_BANNER, DiffHeader, EXPORT_BANNER, ExportHeader, Version};
use crate::change::Change;

const BUFFER_BYTES: usize = 256 << 10;

pub(crate) struct StreamWriter<W> {
    output: BufWriter<W>,
    version: Version,
}

impl<W: AsyncWrite + Unpin> StreamWriter<W> {
    pub fn new(output: W, version: Version) -> Self {
        Self { output: BufWriter::with_capacity(BUFFER_BYTES, output), version }
    }

    pub async fn export_header(&mut self, header: &ExportHeader, feature_flags: u64) -> Result<()> {
        self.put(EXPORT_BANNER).await?;
        if let Some(object_size) = header.object_size {
            for (tag, value) in
                [(b'O', object_size.ilog2().into()), (b'T', feature_flags), (b'U', object_size), (b'C', 1)]
            {
                self.record(tag, &[&value.to_le_bytes()]).await?;
            }
        }
        for (key, value) in &header.metadata {
            self.record(b'M', &[&string(key), &string(value)]).await?;
        }
        self.put(&[b"E", DIFFS_BANNER, &header.diffs.to_le_bytes()].concat()).await
    }

    pub async fn diff_header(&mut self, header: &DiffHeader) -> Result<()> {
        self.put(self.version.banner()).await?;
        for (tag, name) in [(b'f', &header.from_snapshot), (b't', &header.to_snapshot)] {
            if let Some(name) = name {
                self.record(tag, &[&string(name)]).await?;
            }
        }
        if self.version == Version::V2 && header.to_snapshot.is_some() {
            self.record(b'p', &[&[header.is_protected.into()]]).await?;
        }
        match header.size {
            Some(size) => self.record(b's', &[&size.to_le_bytes()]).await,
            None => Ok(()),
        }
    }

    pub async fn change(&mut self, change: &Change) -> Result<()> {
        let range = change.range();
        let (offset, length) = (range.start.to_le_bytes(), (range.end - range.start).to_le_bytes());
        match change {
            Change::Write { data, .. } => self.record(b'w', &[&offset, &length, data]).await,
            Change::Zero(_) => self.record(b'z', &[&offset, &length]).await,
        }
    }

    pub async fn diff_end(&mut self) -> Result<()> {
        self.put(b"e").await?;
        self.output.flush().await.map_err(cannot_write)
    }

    async fn record(&mut self, tag: u8, fields: &[&[u8]]) -> Result<()> {
        self.put(&[tag]).await?;
        if self.version == Version::V2 {
            self.put(&fields.iter().map(|field| field.len() as u64).sum::<u64>().to_le_bytes()).await?;
        }
        for field in fields {
            self.put(field).await?;
        }
        Ok(())
    }

    async fn put(&mut self, bytes: &[u8]) -> Result<()> {
        self.output.write_all(bytes).await.map_err(cannot_write)
    }
}

fn string(text: &str) -> Vec<u8> {
    let length = u32::try_from(text.len()).expect("names and metadata values are limited");
    [&length.to_le_bytes(), text.as_bytes()].concat()
}

fn cannot_write(error: io::Error) -> Error {
    let message = format!("write the stream: {error}");
    if error.kind() == io::ErrorKind::StorageFull { Error::full(message) } else { Error::closed(message) }
}
