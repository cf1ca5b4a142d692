//! The journal object of a volume. The MDS keeps a copy of it in memory, and writes it again if the OSDs lose it.

use std::{collections::BTreeMap, sync::Mutex};

use bytes::Bytes;
use client::{LOST_OMAP_XATTR, Object, OpBuilder, Pool, SubOpResult};
use mds_state::format::{self, JOURNAL_NAME};
use tokio::sync::RwLock;
use types::{Error, ErrorKind, Result};

use crate::storage::{PAGE_KEYS, lock, unless_missing};

#[derive(Debug, Clone, Default)]
struct Content {
    /// The encoded checkpoint; `None` if the object does not exist.
    header: Option<Bytes>,
    batches: BTreeMap<Vec<u8>, Bytes>,
}

#[derive(Debug)]
pub(crate) struct Journal {
    object: Object,
    content: Mutex<Content>,
    /// Whether the object is incomplete. Each operation holds the lock until it has updated `content`.
    is_lost: RwLock<bool>,
}

impl Journal {
    pub async fn read(metadata: &Pool) -> Result<Self> {
        let object = metadata.object(JOURNAL_NAME);
        let mut content = Content { header: unless_missing(object.omap_header().await)?, ..Content::default() };
        let mut after = content.header.as_ref().map(|_| Vec::new());
        while let Some(key) = after {
            let read = object.operate(OpBuilder::new().omap_get(key, [], PAGE_KEYS)).await?.results.pop();
            let Some(SubOpResult::Omap(page)) = read else {
                return Err(Error::internal("the OSD returned no page of the journal"));
            };
            after = page.entries.last().filter(|_| page.more).map(|(key, _)| key.clone());
            content.batches.extend(page.entries);
        }
        Ok(Self { object, content: Mutex::new(content), is_lost: RwLock::new(false) })
    }

    /// Reads what is left of the journal, also if it has lost omap entries. It then has no checkpoint.
    pub async fn read_remaining(metadata: &Pool) -> Result<Self> {
        let object = metadata.object(JOURNAL_NAME);
        if !object.has_lost_omap().await? {
            return Self::read(metadata).await;
        }
        let content = Content { header: Some(Bytes::new()), batches: object.remaining_omap().await? };
        Ok(Self { object, content: Mutex::new(content), is_lost: RwLock::new(false) })
    }

    /// `None` if the object does not exist.
    pub fn checkpoint(&self) -> Result<Option<u64>> {
        let checkpoint = lock(&self.content).header.as_deref().map(format::decode).transpose();
        checkpoint.map_err(|error| error.context("the header of the journal"))
    }

    pub fn batches(&self) -> Vec<Vec<u8>> {
        lock(&self.content).batches.values().map(|batch| batch.to_vec()).collect()
    }

    /// Creates the object, or empties it.
    pub async fn reset(&self, checkpoint: u64) -> Result<()> {
        let (header, write) = (Bytes::from(format::encode(&checkpoint)), OpBuilder::new().use_reserve());
        let write = if lock(&self.content).header.is_some() { write.omap_clear() } else { write.create_exclusive() };
        match self.object.operate(write.set_omap_header(header.clone()).remove_xattr(LOST_OMAP_XATTR)).await {
            // A creation that runs again conflicts with its first attempt.
            Err(failure) if failure.error.kind == ErrorKind::Exists && self.object.omap_header().await? == header => {}
            outcome => drop(outcome?),
        }
        *lock(&self.content) = Content { header: Some(header), batches: BTreeMap::new() };
        Ok(())
    }

    /// `flags` is an empty operation that says what happens on a full pool.
    pub async fn append(&self, flags: OpBuilder, sequence: u64, batch: &[u8]) -> Result<()> {
        let entry = BTreeMap::from([(sequence.to_be_bytes().to_vec(), Bytes::copy_from_slice(batch))]);
        self.operate(flags.assert_exists().omap_set(entry.clone()), |content| content.batches.extend(entry)).await
    }

    /// Raises the checkpoint and drops the batches up to it.
    pub async fn trim(&self, through: u64) -> Result<()> {
        let (header, end) = (Bytes::from(format::encode(&through)), (through + 1).to_be_bytes());
        let trim = OpBuilder::new().use_reserve().assert_exists().set_omap_header(header.clone());
        let update = |content: &mut Content| {
            *content = Content { header: Some(header), batches: content.batches.split_off(&end[..]) };
        };
        self.operate(trim.omap_remove_range(0u64.to_be_bytes(), end), update).await
    }

    /// Reads the object, which a replaced MDS cannot do.
    pub async fn confirm(&self) -> Result<()> {
        let read = || self.operate(OpBuilder::new().stat().omap_get_keys([0u64.to_be_bytes()]), |_| {});
        match read().await {
            Err(error) if error.kind == ErrorKind::Damaged && self.object.has_lost_omap().await? => {
                self.restore().await?;
                read().await
            }
            outcome => outcome,
        }
    }

    async fn operate(&self, operation: OpBuilder, update: impl FnOnce(&mut Content)) -> Result<()> {
        loop {
            let is_lost = self.is_lost.read().await;
            if !*is_lost && unless_missing(self.object.operate(operation.clone()).await.map_err(Error::from))?.is_some()
            {
                update(&mut lock(&self.content));
                return Ok(());
            }
            drop(is_lost);
            self.restore().await?;
        }
    }

    /// The header is written last, so a crash leaves a journal that is recognized as damaged.
    async fn restore(&self) -> Result<()> {
        let mut is_lost = self.is_lost.write().await;
        *is_lost = true;
        tracing::error!("the journal object of a volume is lost or incomplete; restoring it from memory");
        let Content { header, batches } = lock(&self.content).clone();
        for entry in batches {
            self.object.operate(OpBuilder::new().use_reserve().omap_set(BTreeMap::from([entry]))).await?;
        }
        let finish = OpBuilder::new().use_reserve().set_omap_header(header.unwrap_or_default());
        self.object.operate(finish.remove_xattr(LOST_OMAP_XATTR)).await?;
        *is_lost = false;
        Ok(())
    }
}
