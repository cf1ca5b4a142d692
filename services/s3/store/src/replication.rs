//! Bucket replication (decision 0450): the rules, what each version records, and the backlogs.
//!
//! Invariants
//! 1. A version's record says which destinations lack it. A backlog only says where to look, and a scan replaces it.
//! 2. A replica is never sent on, except by a resync. Only changes that clients make to it are.
//! 3. A deleted version leaves a tombstone that outlasts every attempt to send the version.

pub mod backlog;
pub mod continuity;
#[cfg(test)]
mod golden;
pub mod replica;
pub mod rules;
#[cfg(test)]
mod simulation;
pub mod state;

use std::sync::atomic::Ordering::Relaxed;

use client::{Error, Result};
use sha2::{Digest, Sha256};

use crate::{Storage, buckets::BucketInfo, options::DAY_MS};

pub use rules::{Configuration, Destination, Rule};

/// The name of the setting that holds a bucket's [`Configuration`].
pub const SETTING: &str = "replication";
/// The name of the setting that says that some replicas or restored versions in the bucket have foreign version ids.
pub const FOREIGN_REPLICAS: &str = "foreign-replicas";
/// How long a version may wait for another ika cluster. Later, its tombstone there may have expired.
pub const ATTEMPTS_MS: u64 = 30 * DAY_MS;
/// How long a tombstone stays.
pub(crate) const TOMBSTONE_MS: u64 = ATTEMPTS_MS + 2 * DAY_MS;

impl BucketInfo {
    pub fn replication(&self) -> Result<Option<&Configuration>> {
        if self.replication.get().is_none() {
            let decoded = self.decoded(SETTING)?;
            return Ok(self.replication.get_or_init(|| decoded).as_ref());
        }
        Ok(self.replication.get().and_then(Option::as_ref))
    }
}

impl Storage {
    /// Fails until every gateway records changes for replication, and can read the records of replicas.
    pub async fn require_replication(&self) -> Result<()> {
        if self.may_replicate.load(Relaxed) {
            return Ok(());
        }
        self.require_release_4().await?;
        // Partitions keep the gateways of release 3 out for good.
        if !self.is_partitioned().await? || !self.intents.gateways().await?.iter().all(|it| it.knows_replication) {
            return Err(Error::invalid("replication needs a finished upgrade of all gateways"));
        }
        self.may_replicate.store(true, Relaxed);
        Ok(())
    }
}

fn short_hash(text: &str) -> u64 {
    u64::from_be_bytes(*Sha256::digest(text).first_chunk().expect("a SHA-256 has 32 bytes"))
}
