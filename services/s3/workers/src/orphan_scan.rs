//! The orphan scan: finds the data that dead gateways wrote and no index references.
//!
//! A gateway counts as dead when its write-intent record has not changed for [`DEAD_AFTER`] by the scanner's monotonic
//! clock, or when a gateway with the same name has started. The scanner blocklists it first, in case it was only frozen.
//! It then checks every tag in the record, and queues unreferenced data as garbage.
//!
//! The record is removed last, so an interrupted scan is repeated.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use client::{CommandArguments, Result, classes::s3_index::Tag};
use s3_store::{
    Storage,
    write_intents::{Writer, WriterRecord},
};
use telemetry::clock::boot_clock_now;
use types::Time;

/// How long a gateway's record may stay unchanged: twelve heartbeats, to allow for a busy host.
const DEAD_AFTER: Duration = Duration::from_secs(60);
/// How long a dead gateway stays blocklisted: a year, which is the limit.
const FENCE_SECONDS: u64 = 365 * 24 * 3600;

/// The result of an orphan scan.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Swept {
    /// Gateways that had died.
    pub gateways: u64,
    /// Orphaned blobs that were queued for removal.
    pub removed: u64,
    /// Blobs of the dead gateways that an index references, or that a lost part of one may have referenced.
    pub kept: u64,
}

/// Watches the records of all gateways.
#[derive(Debug)]
pub(crate) struct OrphanScan {
    storage: Arc<Storage>,
    seen: BTreeMap<u64, (u64, Time)>,
}

impl OrphanScan {
    pub fn new(storage: Arc<Storage>) -> Self {
        Self { storage, seen: BTreeMap::new() }
    }

    /// Reads all records once, and cleans up after the gateways that are dead or have ended.
    pub async fn round(&mut self) -> Result<Swept> {
        let Storage { intents, indexes, .. } = &*Arc::clone(&self.storage);
        let mut report = Swept::default();
        // A writer registers before it announces an index, so the announcements are read first.
        let announced = indexes.outboxes.announcements().await?;
        let (writers, now) = (intents.writers().await?, boot_clock_now());
        self.seen.retain(|writer, _| writers.iter().any(|other| other.writer == *writer));
        let mut alive = std::collections::BTreeSet::from([intents.writer()]);
        for other in writers.iter().filter(|other| other.writer != intents.writer()) {
            if self.is_dead(other.writer, &other.record, now) {
                tracing::info!(other.writer, name = other.record.name, "scanning for orphaned data of a dead gateway");
                self.scan(other.writer, &mut report).await?;
            } else {
                alive.insert(other.writer);
            }
        }
        self.share_queues(&writers, now);
        // An idle gateway does not know of a scanner without a record.
        if !intents.is_visible_gateway() && !self.seen.is_empty() {
            intents.request_heartbeats().await?;
        }
        indexes.outboxes.take_over(indexes, announced, &alive).await?;
        Ok(report)
    }

    /// Takes turns at the queues with the gateways whose records have changed since the previous round.
    fn share_queues(&self, writers: &[Writer], now: Time) {
        let Storage { intents, buckets, garbage, events, .. } = &*self.storage;
        let is_live = |other: &&Writer| self.seen.get(&other.writer).is_some_and(|(_, since)| *since == now);
        let others = writers.iter().filter(|other| !other.record.endpoint.is_empty()).filter(is_live);
        let earlier = others.clone().filter(|other| other.writer < intents.writer()).count() as u64;
        let later = others.count() as u64 - earlier;
        for queue in [garbage, events, &buckets.cleanup, &buckets.lifecycle] {
            queue.take_turns(earlier, later);
        }
    }

    /// Whether the last round saw a record that has not changed since `time`.
    pub fn has_silent_writer(&self, time: Time) -> bool {
        self.seen.values().any(|(_, since)| *since <= time)
    }

    fn is_dead(&mut self, writer: u64, record: &WriterRecord, now: Time) -> bool {
        if record.name == self.storage.intents.name() && writer < self.storage.intents.writer() {
            return true;
        }
        let (beat, since) = self.seen.entry(writer).or_insert((record.beat, now));
        if *beat != record.beat {
            (*beat, *since) = (record.beat, now);
        }
        now.since(*since) >= DEAD_AFTER
    }

    async fn scan(&self, writer: u64, report: &mut Swept) -> Result<()> {
        let Storage { intents, buckets, blobs, .. } = &*self.storage;
        self.fence(writer).await?;
        // After the fence, the record cannot change any more.
        let Some(dead) = intents.writers().await?.into_iter().find(|other| other.writer == writer) else {
            return Ok(());
        };
        buckets.forget_makings_of(writer).await?;
        let pools = self.storage.data_pools().await?;
        let has_loss = self.storage.lost_metadata_pg().await?.is_some();
        for sequence in dead.record.ranges.into_iter().flat_map(|(first, end)| first..end) {
            let tag = Tag { writer, sequence };
            for pool in pools.clone() {
                let Some(owner) = blobs.owner(pool, tag).await? else { continue };
                let (is_referenced, pin) = self.storage.is_referenced(&owner, tag).await?;
                // The reference may have been in a lost leaf, and the operator may want to save the data.
                if is_referenced || has_loss {
                    report.kept += 1;
                    continue;
                }
                self.storage.queue_orphan(pool, tag, pin).await?;
                report.removed += 1;
            }
        }
        intents.forget(writer).await?;
        report.gateways += 1;
        Ok(())
    }

    async fn fence(&self, writer: u64) -> Result<()> {
        let cluster = &self.storage.cluster;
        let arguments = [("client".to_owned(), writer.to_string()), ("expire".to_owned(), FENCE_SECONDS.to_string())];
        cluster.command("osd blocklist add", CommandArguments::from(arguments), Vec::new()).await?;
        // From here on this client's operations carry an epoch that has the fence.
        cluster.confirmed_map().await.map(drop)
    }
}
