//! Stores new data in the replicated data pool while its erasure-coded pool takes no writes (decision 0652).
//!
//! The empty object `diverted` in the meta pool exists while such data waits for a move. A gateway creates it once for
//! each map epoch in which it finishes such a write, so also for an upload that outlasts the outage. A move skips
//! the parts of unfinished uploads, so the completion of such an upload creates the object again.

use std::sync::{Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use client::{Object, Result};
use types::{Epoch, PoolId};

use crate::{
    Storage, StoreResult,
    blobs::Written,
    body::Body,
    indexes::unless_missing,
    objects::{Part, Upload},
};

/// What a gateway has found out about one map.
#[derive(Debug, Default)]
pub(crate) struct Diversion(Mutex<Known>);

#[derive(Debug, Default)]
struct Known {
    epoch: Option<Epoch>,
    blocked: Vec<PoolId>,
    marked: Option<Epoch>,
}

impl Storage {
    fn known_diversion(&self) -> MutexGuard<'_, Known> {
        self.diversion.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn diversion_mark(&self) -> Object {
        self.pools.meta.object("diverted")
    }

    fn diverts_from(&self, pool: PoolId) -> bool {
        let (map, mut known) = (self.cluster.map(), self.known_diversion());
        if known.epoch.replace(map.epoch()) != Some(map.epoch()) {
            let blocked = map.pools.values().filter(|pool| map.has_s3_fallback(pool) && map.blocks_writes(pool));
            known.blocked = blocked.map(|pool| pool.id).collect();
        }
        known.blocked.contains(&pool)
    }

    /// Writes a client's data to `pool`, or else to the default data pool. Returns the pool that it has chosen.
    pub async fn write_or_divert(
        &self,
        inline_bytes_max: u64,
        pool: Option<u64>,
        owner: &Bytes,
        body: &mut Body,
    ) -> StoreResult<(Written, Option<u64>)> {
        let chosen = pool.filter(|pool| !self.diverts_from(PoolId(*pool)));
        let written = self.blobs.write_above(inline_bytes_max, chosen, owner, body).await?;
        if chosen != pool
            && written.inline.is_none()
            && let Err(error) = Box::pin(self.mark_diverted()).await
        {
            tracing::warn!(%error, "cannot record that an upload must move to the erasure-coded pool later");
        }
        Ok((written, chosen))
    }

    /// Makes a move due if an upload that has just been completed has diverted parts.
    pub async fn note_completed(&self, upload: &Upload, parts: &[Part]) {
        if upload.object.placement.pool.is_none() || parts.iter().all(|part| part.placement.pool.is_some()) {
            return;
        }
        self.known_diversion().marked = None;
        if let Err(error) = Box::pin(self.mark_diverted()).await {
            tracing::warn!(%error, "cannot record that the parts of an upload must move to the erasure-coded pool");
        }
    }

    async fn mark_diverted(&self) -> Result<()> {
        let epoch = Some(self.cluster.map().epoch());
        if self.known_diversion().marked != epoch {
            self.diversion_mark().update().full_try().create().run().await.map_err(|failure| failure.error)?;
            self.known_diversion().marked = epoch;
        }
        Ok(())
    }

    /// Whether data has been diverted since the last [`Self::forget_diverted`].
    pub async fn has_diverted(&self) -> Result<bool> {
        Ok(unless_missing(self.diversion_mark().stat().await)?.is_some())
    }

    /// Removes the mark. The caller must move the data afterwards.
    pub async fn forget_diverted(&self) -> Result<()> {
        unless_missing(self.diversion_mark().remove().await).map(drop)
    }
}
