//! A table after the loss of its single object or of partitions (decision 0630), or of their entries (decision 0720).

use client::{LOST_OMAP_XATTR, OpBuilder, Result, classes::s3_index::encode};
use futures::future::try_join_all;

use super::{BARRIER, Change, Entries, FENCE, PARTITIONED, Partition, STATE, Table, conversion::ATTEMPT};
use crate::{indexes::unless_missing, objects::records::random, pools::loss_of};

impl Table {
    async fn missing_partitions(&self) -> Result<Vec<Partition>> {
        let probe = |partition| async move {
            Result::<_>::Ok(unless_missing(self.object(partition).stat().await)?.is_none().then_some(partition))
        };
        Ok(try_join_all(self.partitions().map(probe)).await?.into_iter().flatten().collect())
    }

    /// Creates the single object unless it exists. A lost one comes back as partitioned, so the table is not empty.
    pub(super) async fn provide_single(&self) -> Result<()> {
        let (pool, exists) = (self.single.pool(), unless_missing(self.single.stat().await)?.is_some());
        // After a loss, a write of an entry outside the table may have created the object again.
        if exists && pool.cluster().map().renewed_pgs.keys().all(|pg| pg.pool != pool.id()) {
            return Ok(());
        }
        let may_be_lost = (!exists && loss_of(&self.single).is_some())
            || self.missing_partitions().await?.len() < self.schema.partitions.into();
        let mut change = Change::default().use_reserve();
        if may_be_lost {
            // A conversion stores its attempt before it creates a partition.
            let barriers = self.schema.barriers.iter().map(|key| (key.to_vec(), BARRIER));
            change = change.if_equal(ATTEMPT, None).if_equal(STATE, None);
            change = change.set(barriers.chain([(STATE.to_vec(), PARTITIONED.into())]));
        }
        match self.single.operate(change.append_to(OpBuilder::new().create())).await {
            Ok(_) if may_be_lost => tracing::error!(self.name, "replaced a lost object of the S3 meta pool"),
            Err(failure) if failure.error.kind != client::ErrorKind::Exists => return Err(failure.error),
            _ => {}
        }
        Ok(())
    }

    /// Makes the objects with lost entries usable, and returns their remaining entries. `complete` gives the change that
    /// makes those consistent with each other.
    pub async fn keep_remaining_entries(&self, complete: fn(&Entries) -> Result<Change>) -> Result<Vec<Entries>> {
        let mut kept = Vec::new();
        for partition in self.partitions().map(Some).chain([None]) {
            let object = partition.map_or_else(|| self.single.clone(), |partition| self.object(partition));
            if !object.has_lost_omap().await? {
                continue;
            }
            let mut entries = object.remaining_omap().await?;
            entries.retain(|_, value| *value != BARRIER);
            let mut change = complete(&entries)?.use_reserve();
            if partition.is_some() {
                change = change.set([(FENCE.to_vec(), encode(&random()?))]);
            } else if self.was_partitioned(&entries).await? {
                let barriers = self.schema.barriers.iter().map(|key| (key.to_vec(), BARRIER));
                change = change.set(barriers.chain([(STATE.to_vec(), PARTITIONED.into())]));
            }
            object.operate(change.append_to(OpBuilder::new().remove_xattr(LOST_OMAP_XATTR))).await?;
            kept.push(entries);
        }
        Ok(kept)
    }

    /// Decides from the remaining entries of the single object, which the conversion has emptied.
    async fn was_partitioned(&self, entries: &Entries) -> Result<bool> {
        if let Some(state) = entries.get(STATE) {
            return Ok(state == PARTITIONED);
        }
        let has_rows = entries.keys().any(|key| key.len() > 1 && self.schema.letters.contains(&key[0]));
        Ok(!has_rows && self.missing_partitions().await?.len() < self.schema.partitions.into())
    }

    /// Creates the missing partitions empty, and describes them.
    pub async fn replace_lost_partitions(&self) -> Result<Option<String>> {
        self.provide_single().await?;
        let missing = if self.refresh().await? { self.missing_partitions().await? } else { Vec::new() };
        for &partition in &missing {
            let fence = Change::default().set([(FENCE.to_vec(), encode(&random()?))]).use_reserve();
            self.object(partition).operate(fence.append_to(OpBuilder::new())).await?;
        }
        let (name, lost, all) = (self.name, missing.len(), self.schema.partitions);
        Ok((lost > 0).then(|| format!("the table `{name}` has lost the entries in {lost} of its {all} partitions")))
    }
}
