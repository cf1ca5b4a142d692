//! Whether an index references a blob, and what becomes of written data after the update that was to reference it.
//!
//! Invariant: a blob is freed only after a read has shown that its key does not reference it. A refusal proves nothing,
//! because a retry of the update can be refused for the effect of its own first attempt (decision 0700).

use client::{
    Result,
    classes::s3_index::{Data, Tag, encode},
};
use futures::future::BoxFuture;

use crate::{
    Storage, StoreError, StoreResult,
    blobs::Written,
    garbage::{GRACE_MS, Garbage},
    indexes::unless_missing,
    legacy::storage::Reference,
    objects::{
        Indexed,
        records::{IndexOwner, decode_second},
    },
};

impl Storage {
    /// Keeps written data if the index has taken it, and otherwise frees it. While the update may still take effect,
    /// the data stays, and its tag remains in the write-intent record for an orphan scan. Returns `outcome`.
    pub async fn settle<T>(&self, written: Option<Written>, is_taken: bool, outcome: StoreResult<T>) -> StoreResult<T> {
        let is_forgotten = matches!(&outcome, Err(StoreError::Cluster(error)) if client::is_outcome_unknown(error));
        match written {
            Some(written) if is_taken => written.committed(),
            Some(written) if is_forgotten || !outcome.as_ref().is_err_and(StoreError::may_have_been_applied) => {
                self.free_unless_referenced(written, is_forgotten).await?;
            }
            _ => {}
        }
        outcome
    }

    /// No attempt to reference the data may still take effect.
    fn free_unless_referenced(&self, written: Written, may_have_readers: bool) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            let (Data::Blob(blob), Some(owner)) = (written.data, written.owner()) else { return Ok(()) };
            match self.is_referenced(owner, blob.tag).await? {
                (true, _) => {}
                (false, pin) if may_have_readers => self.queue_orphan(written.pool(), blob.tag, pin).await?,
                (false, _) => return self.blobs.undo(written).await,
            }
            written.committed();
            Ok(())
        })
    }

    /// Removes an unreferenced blob after the grace period: it may have been replaced a moment ago, and have readers.
    pub async fn queue_orphan(&self, pool: Option<u64>, tag: Tag, pin: Tag) -> Result<()> {
        let garbage = encode(&[Garbage::Orphan { pool, tag, pin }].as_slice());
        self.garbage.push_on_reserve(self.clock.now().confirmed_ms() + GRACE_MS, vec![garbage]).await
    }

    /// Whether the index that a blob's owner record names references the blob, and the tag by which downloads pin it.
    pub async fn is_referenced(&self, owner: &[u8], tag: Tag) -> Result<(bool, Tag)> {
        let (is_referenced, part) = match decode_second(owner).transpose()? {
            Some(IndexOwner { index, key, part }) => (self.is_in_index(&index, &key, part, tag).await?, part),
            None => match self.sharded_reference(owner, tag).await? {
                Reference::Decided { is_referenced, part } => (is_referenced, part),
                Reference::Converted { index, key } => (self.is_in_index(&index, &key, None, tag).await?, None),
            },
        };
        Ok((is_referenced, part.map_or(tag, |(upload, _)| upload)))
    }

    /// The data of a bucket that has lost the root of its index is kept for the repair.
    async fn is_in_index(&self, index: &str, key: &str, part: Option<(Tag, u16)>, tag: Tag) -> Result<bool> {
        if let Some(open) = unless_missing(self.indexes.open(index).await)?
            && let Some(is_referenced) = unless_missing(Indexed(open).references(key, part, tag).await)?
        {
            return Ok(is_referenced);
        }
        let buckets = self.buckets.list_records(None).await?;
        Ok(buckets.iter().any(|bucket| bucket.index_name().as_deref() == Some(index)))
    }
}
