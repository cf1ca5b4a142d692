//! The online conversion of a table from its single object to partitions.
//!
//! An attempt empties the partitions and copies the entries while the single object serves. If the object has changed
//! meanwhile, the attempt freezes it and copies the differences. One operation then empties the single object and marks
//! it as partitioned, provided that it still has the version that was copied.
//!
//! Invariants
//! 1. The version check alone makes the switch safe, also against programs that ignore the freeze.
//! 2. A partition accepts copies only from the newest attempt that has emptied it, and no attempt begins after the
//!    switch. A slow attempt therefore cannot change partitions that are in use.
//!
//! A crash leaves unused partitions, and possibly a freeze that the next attempt or a waiting change removes.

use std::collections::BTreeMap;

use bytes::Bytes;
use client::{
    Comparison, Error, Object, OpBuilder, Result,
    classes::s3_index::{decode, encode},
};
use futures::future::{BoxFuture, try_join_all};
use ring::digest::{SHA256, digest};

use super::{
    BARRIER, Change, FENCE, FROZEN, PAGE_ENTRIES, PARTITIONED, Partition, STATE, Table, apply_to, with_prefix,
};
use crate::{indexes::unless_missing, objects::records::random};

/// A random id of the single object, and the number of the attempt.
pub(super) const ATTEMPT: &[u8] = b"~attempt";
/// Bytes of copies that are gathered before they are written.
const BATCH_BYTES: usize = 1 << 20;

fn disturbed() -> Error {
    Error::retry("a concurrent change has cancelled the attempt")
}

async fn require(object: &Object, change: Change) -> Result<()> {
    if apply_to(object, &change).await? { Ok(()) } else { Err(disturbed()) }
}

impl Table {
    /// Makes one attempt, unless the table is partitioned. `gate` is awaited before the switch, and may forbid it.
    pub async fn convert(&self, gate: BoxFuture<'_, Result<()>>) -> Result<()> {
        if self.refresh().await? {
            return Ok(());
        }
        let outcome = async { Attempt::begin(self).await?.run(gate).await }.await;
        if self.refresh().await? {
            return Ok(());
        }
        self.thaw().await?;
        outcome.map_err(|error| error.context(format_args!("partition the object `{}`", self.name)))
    }
}

struct Attempt<'a> {
    table: &'a Table,
    /// The value of [`ATTEMPT`].
    id: Bytes,
    /// The SHA-256 of each value that the partitions have.
    copied: BTreeMap<(Partition, Vec<u8>), Vec<u8>>,
    pending: BTreeMap<Partition, Change>,
    pending_bytes: usize,
}

impl<'a> Attempt<'a> {
    async fn begin(table: &'a Table) -> Result<Self> {
        table.thaw().await?;
        let previous = table.single.omap_values([ATTEMPT]).await?.remove(ATTEMPT);
        let (source, number): (u64, u64) = previous.as_deref().map_or(Ok((random()?, 0)), decode)?;
        let id = encode(&(source, number + 1));
        let begin = Change::default().if_equal(STATE, None).if_equal(ATTEMPT, previous);
        require(&table.single, begin.set([(ATTEMPT.to_vec(), id.clone())])).await?;
        let attempt = Self { table, id, copied: BTreeMap::new(), pending: BTreeMap::new(), pending_bytes: 0 };
        try_join_all(table.partitions().map(|partition| attempt.empty(table.object(partition)))).await?;
        Ok(attempt)
    }

    async fn empty(&self, partition: Object) -> Result<()> {
        let found = unless_missing(partition.omap_values([ATTEMPT]).await)?;
        let operation = match found.and_then(|mut found| found.remove(ATTEMPT)) {
            None => OpBuilder::new().create_exclusive(),
            Some(other) => {
                let (own, theirs): ((u64, u64), (u64, u64)) = (decode(&self.id)?, decode(&other)?);
                if own.0 != theirs.0 {
                    return Err(Error::damaged("the object has been lost, and its partitions may hold the only copy"));
                }
                if own.1 <= theirs.1 {
                    return Err(disturbed());
                }
                OpBuilder::new().compare_omap(ATTEMPT, Comparison::Equal, other).omap_clear()
            }
        };
        let entries = [ATTEMPT, FENCE].map(|key| (key.to_vec(), self.id.clone()));
        Ok(partition.operate(operation.omap_set(entries.into()).full_try()).await.map(drop)?)
    }

    fn change(&self) -> Change {
        Change::default().if_equal(ATTEMPT, self.id.clone())
    }

    async fn version(&self) -> Result<u64> {
        Ok(self.table.single.operate(OpBuilder::new().stat()).await?.user_version)
    }

    async fn run(mut self, gate: BoxFuture<'_, Result<()>>) -> Result<()> {
        let Table { single, schema, .. } = self.table;
        let mut version = self.copy().await?;
        gate.await?;
        let barriers = schema.barriers.iter().map(|key| (key.to_vec(), BARRIER));
        let entries: BTreeMap<_, _> = barriers.chain([(STATE.to_vec(), PARTITIONED.into())]).collect();
        let mut freeze = Some(self.change().if_equal(STATE, None).set([(STATE.to_vec(), FROZEN.into())]));
        loop {
            let mut switch = self.change().append_to(OpBuilder::new().assert_version(version));
            for keys in schema.letters.chunks(1).map(with_prefix) {
                switch = switch.omap_remove_range(keys.start, keys.end);
            }
            match single.operate(switch.omap_set(entries.clone()).use_reserve()).await {
                Err(failure) if failure.step == Some(0) => {}
                outcome => return Ok(outcome.map(drop)?),
            }
            require(single, freeze.take().ok_or_else(disturbed)?).await?;
            version = self.copy().await?;
        }
    }

    /// Makes the partitions agree with the single object. Returns the version that the object had at the start.
    async fn copy(&mut self) -> Result<u64> {
        let Table { single, schema, .. } = self.table;
        let (version, mut stale) = (self.version().await?, std::mem::take(&mut self.copied));
        let mut next = Some(Vec::new());
        while let Some(after) = next {
            let page = single.omap_page(after, b"", PAGE_ENTRIES).await?;
            next = page.entries.last().filter(|_| page.more).map(|(key, _)| key.clone());
            for (key, value) in &page.entries {
                if !key.first().is_some_and(|letter| schema.letters.contains(letter)) {
                    continue;
                }
                for (partition, key, value) in (schema.place)(key, value)? {
                    let (place, hash) = ((partition, key.clone()), digest(&SHA256, &value).as_ref().to_vec());
                    if stale.remove(&place).as_ref() != Some(&hash) {
                        self.write(partition, key, Some(value)).await?;
                    }
                    self.copied.insert(place, hash);
                }
            }
        }
        for (partition, key) in stale.into_keys() {
            self.write(partition, key, None).await?;
        }
        self.flush().await.map(|()| version)
    }

    /// `None` removes the key.
    async fn write(&mut self, partition: Partition, key: Vec<u8>, value: Option<Bytes>) -> Result<()> {
        self.pending_bytes += key.len() + value.as_ref().map_or(0, Bytes::len);
        let change = self.pending.remove(&partition).unwrap_or_else(|| self.change());
        let change = match value {
            Some(value) => change.set([(key, value)]),
            None => change.remove([key]),
        };
        self.pending.insert(partition, change);
        if self.pending_bytes >= BATCH_BYTES { self.flush().await } else { Ok(()) }
    }

    async fn flush(&mut self) -> Result<()> {
        let (table, pending) = (self.table, std::mem::take(&mut self.pending));
        self.pending_bytes = 0;
        let write = |(partition, change)| async move { require(&table.object(partition), change).await };
        try_join_all(pending.into_iter().map(write)).await.map(drop)
    }
}
