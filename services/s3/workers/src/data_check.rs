//! The periodic search for listed versions whose data is missing, which raises the health check `S3_DATA_MISSING`.
//!
//! The newest gateway checks one page of versions in each step. The record `data-check` in the meta pool's object
//! `config` has its position, so a round continues after a restart. The record is new in release 7.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use client::{ErrorKind, Result, classes::s3_index::Tag, records::S3_MISSING_DATA};
use futures::future::BoxFuture;
use s3_store::{
    Storage,
    objects::{Actor, Version},
    options::{DAY_MS, Shared},
};
use serde::{Deserialize, Serialize};
use telemetry::clock::boot_clock_now;
use types::Release;

use crate::{
    Progress, Worker,
    check::{Repairs, check_versions},
};

/// The time between two rounds. While a bucket is damaged it is one day, so that health follows the remedy.
const ROUND_INTERVAL_MS: u64 = 7 * DAY_MS;
/// The pause of a gateway that has just started, or whose cluster is below gate 7.
const START_PAUSE: Duration = Duration::from_secs(15);
/// How often a gateway reads the record between two rounds.
const IDLE_PAUSE: Duration = Duration::from_secs(3600);
/// The pause after a step is this multiple of the step's time, so the check takes a tenth of the time at most.
const PAUSE_FACTOR: u32 = 9;
/// Damaged buckets that the record counts. It must fit the deletion reserve of a full cluster.
const DAMAGED_BUCKETS_MAX: usize = 1000;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Record {
    /// When the last round ended, in cluster time.
    finished_ms: Option<u64>,
    /// `None` between two rounds.
    position: Option<Position>,
    /// The number of damaged versions in each bucket that has any.
    damaged: BTreeMap<Tag, u64>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Position {
    /// The last bucket that is finished. Empty at the start of a round.
    after_bucket: String,
    within: Option<Within>,
}

/// How far the next bucket has been checked.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Within {
    bucket: Tag,
    key: String,
    position: u64,
    damaged: u64,
}

impl Record {
    fn is_due(&self, now_ms: u64) -> bool {
        let interval = if self.damaged.is_empty() { ROUND_INTERVAL_MS } else { DAY_MS };
        self.position.is_some() || self.finished_ms.is_none_or(|finished| finished.abs_diff(now_ms) >= interval)
    }

    fn set_count(&mut self, bucket: Tag, damaged: u64) {
        self.damaged.remove(&bucket);
        if damaged > 0 && self.damaged.len() < DAMAGED_BUCKETS_MAX {
            self.damaged.insert(bucket, damaged);
        }
    }
}

fn record_of(storage: &Storage) -> Shared<Record> {
    Shared::new(storage.pools.meta.object("config"), "data-check")
}

/// Gives the monitors the record's total. Names stay out of health, which every key may read.
async fn publish(storage: &Storage, record: &Record) -> Result<()> {
    let total = Some(record.damaged.values().sum::<u64>()).filter(|total| *total > 0).map(|total| total.to_string());
    storage.cluster.record(S3_MISSING_DATA).publish(total).await
}

/// Records the result of an operator's check of a whole bucket, so that health follows at once.
pub(crate) async fn note_check(storage: &Storage, bucket: Tag, damaged: u64) -> Result<()> {
    let shared = record_of(storage);
    if !storage.cluster.map().daemons_support(Release::SEVENTH) {
        return Ok(());
    }
    // Without damage, now or earlier, a check writes nothing.
    if damaged == 0 && shared.read().await?.damaged.is_empty() {
        return Ok(());
    }
    let existing: Vec<Tag> = storage.buckets.list(None).await?.iter().map(|bucket| bucket.id).collect();
    let edit = |record: &mut Record| {
        record.damaged.retain(|id, _| existing.contains(id));
        record.set_count(bucket, damaged);
        if let Some(position) = &mut record.position {
            position.within.take_if(|within| within.bucket == bucket);
        }
        Ok(record.clone())
    };
    publish(storage, &shared.change(edit).await?).await
}

pub(crate) struct DataCheckWorker {
    storage: Arc<Storage>,
    actor: &'static dyn Actor,
    has_started: bool,
}

impl DataCheckWorker {
    pub fn new(storage: Arc<Storage>, actor: &'static dyn Actor) -> Self {
        Self { storage, actor, has_started: false }
    }

    /// Checks one page if a round is due at `now_ms`. Returns whether the round has more.
    pub async fn step(&self, now_ms: u64) -> Result<bool> {
        let (storage, shared) = (&self.storage, record_of(&self.storage));
        let old = shared.read().await?;
        if !old.is_due(now_ms) {
            return publish(storage, &old).await.map(|()| false);
        }
        let new = self.advance(Record::clone(&old), now_ms).await?;
        // After a concurrent change, the next step starts from that.
        let replace = |record: &mut Record| {
            if *record == *old {
                record.clone_from(&new);
            }
            Ok(record.clone())
        };
        let stored = shared.change(replace).await?;
        if stored.damaged != old.damaged {
            publish(storage, &stored).await?;
        }
        Ok(stored.is_due(now_ms))
    }

    async fn advance(&self, mut record: Record, now_ms: u64) -> Result<Record> {
        let buckets = &self.storage.buckets;
        let Position { after_bucket, within } = record.position.take().unwrap_or_default();
        let Some(bucket) = buckets.records_after(&after_bucket, 1).await?.pop().map(Arc::new) else {
            let existing = buckets.list(None).await?;
            record.damaged.retain(|id, _| existing.iter().any(|bucket| bucket.id == *id));
            return Ok(Record { finished_ms: Some(now_ms), ..record });
        };
        let within = within.filter(|within| within.bucket == bucket.id);
        let mut damaged = within.as_ref().map_or(0, |within| within.damaged);
        let last = within.map(|Within { key, position, .. }| (key, Version { position, ..Version::default() }));
        let checking = async {
            let store = self.storage.store(&bucket).await?;
            let mut page = store.versions_after(last.as_ref()).await?;
            damaged += check_versions(&store, self.actor, &page, Repairs::default()).await?.len() as u64;
            Result::<_>::Ok(page.pop())
        };
        let checked = checking.await;
        let within = match checked {
            Ok(Some((key, Version { position, .. }))) => Some(Within { bucket: bucket.id, key, position, damaged }),
            Ok(None) => {
                record.set_count(bucket.id, damaged);
                None
            }
            // A lost index has a health check of its own, and must not hide the other buckets.
            Err(error) if matches!(error.kind, ErrorKind::Damaged | ErrorKind::NotFound) => {
                tracing::warn!(bucket = bucket.name, %error, "cannot check the data of a bucket");
                None
            }
            Err(error) => return Err(error),
        };
        // A large bucket is reported before its end.
        if record.damaged.get(&bucket.id).is_none_or(|known| *known < damaged) {
            record.set_count(bucket.id, damaged);
        }
        let after_bucket = if within.is_some() { after_bucket } else { bucket.name.clone() };
        Ok(Record { position: Some(Position { after_bucket, within }), ..record })
    }
}

impl Worker for DataCheckWorker {
    fn name(&self) -> &'static str {
        "data-check"
    }

    fn work(&mut self) -> BoxFuture<'_, Result<Progress>> {
        Box::pin(async move {
            let storage = &self.storage;
            if !std::mem::replace(&mut self.has_started, true)
                || !storage.cluster.map().daemons_support(Release::SEVENTH)
            {
                return Ok(Progress::Idle(START_PAUSE));
            }
            if storage.intents.gateways().await?.last().is_some_and(|newest| newest.writer != storage.client_id()) {
                return Ok(Progress::Idle(IDLE_PAUSE));
            }
            let began = boot_clock_now();
            let has_more = self.step(storage.clock.now().confirmed_ms()).await?;
            // The step's time may include an outage.
            let pause = (boot_clock_now().since(began) * PAUSE_FACTOR).min(IDLE_PAUSE / 10);
            Ok(Progress::Idle(if has_more { pause } else { IDLE_PAUSE }))
        })
    }
}

#[cfg(test)]
mod tests {
    use client::classes::s3_index::encode;

    use super::*;

    #[test]
    fn the_record_has_fixed_bytes() {
        let bucket = Tag { writer: 5, sequence: 6 };
        let within = Some(Within { bucket, key: "k".into(), position: 7, damaged: 8 });
        let position = Some(Position { after_bucket: "b".into(), within });
        let record = Record { finished_ms: Some(9), position, damaged: [(bucket, 3)].into() };
        assert_eq!(hex::encode(encode(&record)), "010109010162010506016b070801050603");
    }
}
