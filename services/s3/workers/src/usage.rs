//! Decides when the buckets are measured for their usage records (decision 0602).
//!
//! Each gateway measures the buckets that it has changed. Every hour the newest gateway also compares all records with
//! the counters, which finds the changes of processes that have died.
//!
//! The changes of a process that has stopped unexpectedly appear within an hour, or a day if they only add delete
//! markers, which are not counted. A gateway also measures the buckets that the dashboard or a command has changed.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use client::{Result, classes::s3_index::Tag};
use futures::future::{BoxFuture, join_all};
use s3_store::{Storage, lifecycle::rules::Clock, usage::Usage};
use telemetry::clock::boot_clock_now;
use types::{Release, Time};

use crate::{Progress, Worker};

const INTERVAL: Duration = Duration::from_secs(15);
/// Buckets whose records share one write.
const BATCH_BUCKETS: usize = 64;
const MEASURED_AT_ONCE: usize = 8;
/// A pause after a batch is this multiple of the batch's time.
const BATCH_PAUSE_FACTOR: u32 = 3;
/// A bucket is not measured again for this multiple of its measurement's time.
const BUCKET_PAUSE_FACTOR: u32 = 100;

pub(crate) struct UsageWorker {
    storage: Arc<Storage>,
    /// The buckets of this round. One that has a record here is measured only if its counters differ.
    round: Vec<(String, Option<Usage>)>,
    /// The buckets of a later round, likewise.
    waiting: BTreeMap<String, Option<Usage>>,
    paused_until: BTreeMap<String, Time>,
    compared: Option<Time>,
    has_started: bool,
}

impl UsageWorker {
    pub fn new(storage: Arc<Storage>) -> Self {
        let (round, waiting, paused_until) = Default::default();
        Self { storage, round, waiting, paused_until, compared: None, has_started: false }
    }

    /// Queues the buckets that commands and the dashboard have changed.
    pub async fn add_outdated(&mut self) -> Result<()> {
        let names = self.storage.take_outdated_usage().await?;
        self.waiting.extend(names.into_iter().map(|name| (name, None)));
        Ok(())
    }

    /// Measures one batch. Returns whether the round has more.
    pub async fn step(&mut self, now: Time, clock: Clock) -> Result<bool> {
        self.waiting.extend(self.storage.indexes.take_changes().into_iter().map(|name| (name, None)));
        self.paused_until.retain(|_, end| now < *end);
        if self.round.is_empty() {
            if self.compared.is_none_or(|at| now.since(at) >= Duration::from_millis(clock.day_ms / 24)) {
                self.add_all_buckets(clock).await?;
                self.compared = Some(now);
            }
            self.round = self.waiting.extract_if(.., |name, _| !self.paused_until.contains_key(name)).collect();
        } else {
            // A round of all buckets is long, so the changed ones get half of each batch.
            let due = self.waiting.extract_if(.., |name, _| !self.paused_until.contains_key(name));
            self.round.extend(due.take(BATCH_BUCKETS / 2));
        }
        if self.round.is_empty() {
            return Ok(false);
        }
        let (expiry_days, mut records) = (*self.storage.upload_expiry().read().await?, Vec::new());
        let batch = self.round.split_off(self.round.len().saturating_sub(BATCH_BUCKETS));
        for buckets in batch.chunks(MEASURED_AT_ONCE) {
            let (worker, began, mut measurements) = (&*self, boot_clock_now(), Vec::new());
            for (name, known) in buckets {
                measurements.push(async move {
                    (
                        name.clone(),
                        worker.measure(name, *known, clock, expiry_days).await,
                        boot_clock_now().since(began),
                    )
                });
            }
            let measured = join_all(measurements).await;
            for (name, outcome, time) in measured {
                match outcome {
                    Ok(record) => records.extend(record),
                    Err(error) => tracing::warn!(bucket = name, %error, "cannot measure a bucket's usage"),
                }
                // The time may include an outage.
                self.paused_until
                    .insert(name, now + (time * BUCKET_PAUSE_FACTOR).min(Duration::from_millis(clock.day_ms)));
            }
        }
        if !records.is_empty() {
            self.storage.store_usage(&records).await?;
        }
        Ok(!self.round.is_empty())
    }

    async fn measure(
        &self,
        name: &str,
        known: Option<Usage>,
        clock: Clock,
        expiry_days: u32,
    ) -> Result<Option<(Tag, Usage)>> {
        let Some(bucket) = self.storage.buckets.look(name).await? else { return Ok(None) };
        if let Some(known) = known
            && self.storage.counters(&bucket).await? == Some(known.all)
        {
            return Ok(None);
        }
        Ok(self.storage.measure(&bucket, clock, expiry_days).await?.map(|usage| (bucket.id, usage)))
    }

    /// Also removes the records of removed buckets.
    async fn add_all_buckets(&mut self, clock: Clock) -> Result<()> {
        let storage = &self.storage;
        if storage.intents.gateways().await?.last().is_some_and(|newest| newest.writer != storage.client_id()) {
            return Ok(());
        }
        let mut records = storage.usage_records().await?;
        // Uploads become idle, and delete markers make versions noncurrent, without a change of the counters.
        let is_recent = |usage: &Usage| usage.examined_ms.is_none_or(|at| at.abs_diff(clock.now_ms) < clock.day_ms);
        for bucket in storage.buckets.list(None).await? {
            let known = records.remove(&bucket.id).filter(is_recent);
            self.waiting.entry(bucket.name).or_insert(known);
        }
        storage.forget_usage(&records.into_keys().collect::<Vec<_>>()).await
    }
}

impl Worker for UsageWorker {
    fn name(&self) -> &'static str {
        "bucket-usage"
    }

    fn work(&mut self) -> BoxFuture<'_, Result<Progress>> {
        Box::pin(async move {
            // A gateway that starts has more urgent work, and no record yet that makes it the newest.
            if !std::mem::replace(&mut self.has_started, true)
                || !self.storage.cluster.map().daemons_support(Release::SIXTH)
            {
                return Ok(Progress::Idle(INTERVAL));
            }
            self.add_outdated().await?;
            let day_ms = self.storage.options.recent().await?.lifecycle_day_ms;
            let (began, clock) = (boot_clock_now(), Clock { now_ms: self.storage.clock.now().earliest_ms(), day_ms });
            let has_more = self.step(began, clock).await?;
            let pause = (boot_clock_now().since(began) * BATCH_PAUSE_FACTOR).min(INTERVAL);
            Ok(Progress::Idle(if has_more { pause } else { INTERVAL }))
        })
    }
}
