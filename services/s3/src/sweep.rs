//! Finds what gateways that died left half written.
//!
//! A gateway counts as dead when its record has not changed for [`DEAD_AFTER`] by the watcher's clock, or when another
//! of its name has started. It is fenced before anything of it is touched: once the fence stands in the map, every
//! OSD that hears the sweep refuses what the dead one may still send, should it only have slept. Then every tag of its
//! ranges is looked at: data that an index references stays; all else is queued as garbage.
//!
//! After a crash of the sweep: the record is still there; another sweep begins anew.

use std::{collections::BTreeMap, time::Duration};

use client::{
    CommandArguments, Error, ErrorKind, Result,
    classes::s3_index::{Content, Data, Tag, decode, encode, entry_key, part_key},
};
use telemetry::clock::{boot_clock_now, wall_clock_milliseconds};
use types::Time;

use crate::{
    blobs::{Owner, Place},
    buckets::conversion::Progress,
    garbage::{GRACE_MS, Garbage},
    gateway::Gateway,
    indexes::unless_missing,
    ledger::WriterRecord,
    store::{
        Indexed,
        records::{IndexOwner, decode_second, index_name},
    },
};

/// How long a gateway's record may stay as it is. Twelve beats: a gateway on a busy machine is not taken for dead.
pub(crate) const DEAD_AFTER: Duration = Duration::from_secs(60);
/// How long a fence stands, in seconds: a year, the longest that the monitors take.
const FENCE_SECONDS: u64 = 365 * 24 * 3600;

/// What a sweep did.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Swept {
    /// Gateways that had died.
    pub gateways: u64,
    /// Half-written data that was removed.
    pub removed: u64,
    /// Data under their tags that is named and stays.
    pub kept: u64,
}

/// Watches the records of all gateways.
#[derive(Debug)]
pub(crate) struct Sweeper<'a> {
    gateway: &'a Gateway,
    seen: BTreeMap<u64, (u64, Time)>,
}

impl<'a> Sweeper<'a> {
    pub fn new(gateway: &'a Gateway) -> Self {
        Self { gateway, seen: BTreeMap::new() }
    }

    /// Reads all records once, and cleans up after the gateways that are dead or have ended.
    pub async fn round(&mut self) -> Result<Swept> {
        let Gateway { ledger, indexes, .. } = self.gateway;
        let mut swept = Swept::default();
        // A writer registers before it announces an index, so the announcements are read first.
        let announced = indexes.outboxes.announcements().await?;
        let (writers, now) = (ledger.writers().await?, boot_clock_now());
        self.seen.retain(|writer, _| writers.iter().any(|other| other.writer == *writer));
        let mut alive = std::collections::BTreeSet::from([ledger.writer()]);
        for other in writers.iter().filter(|other| other.writer != ledger.writer()) {
            if self.is_dead(other.writer, &other.record, now) {
                tracing::info!(other.writer, name = other.record.name, "scanning for orphaned data of a dead gateway");
                self.sweep(other.writer, &mut swept).await?;
            } else {
                alive.insert(other.writer);
            }
        }
        indexes.outboxes.take_over(indexes, announced, &alive).await?;
        Ok(swept)
    }

    fn is_dead(&mut self, writer: u64, record: &WriterRecord, now: Time) -> bool {
        if record.name == self.gateway.settings.name && writer < self.gateway.ledger.writer() {
            return true;
        }
        let (beat, since) = self.seen.entry(writer).or_insert((record.beat, now));
        if *beat != record.beat {
            (*beat, *since) = (record.beat, now);
        }
        now.since(*since) >= DEAD_AFTER
    }

    async fn sweep(&self, writer: u64, swept: &mut Swept) -> Result<()> {
        let Gateway { ledger, buckets, blobs, options, .. } = self.gateway;
        self.fence(writer).await?;
        // After the fence, the record cannot change any more.
        let Some(dead) = ledger.writers().await?.into_iter().find(|other| other.writer == writer) else {
            return Ok(());
        };
        buckets.forget_makings_of(writer).await?;
        let pools: Vec<_> = [None].into_iter().chain(options.read().await?.pools.iter().copied().map(Some)).collect();
        for sequence in dead.record.ranges.into_iter().flat_map(|(first, end)| first..end) {
            let tag = Tag { writer, sequence };
            for pool in pools.clone() {
                let Some(owner) = blobs.owner(pool, tag).await? else { continue };
                let (is_referenced, part) = self.is_referenced(&owner, tag).await?;
                if is_referenced {
                    swept.kept += 1;
                    continue;
                }
                // The blob may have been replaced a moment ago, and still have readers.
                let garbage = [Garbage::Orphan { pool, tag, pin: part.map_or(tag, |(upload, _)| upload) }];
                let (queue, due_ms) = (self.gateway.queue("garbage"), wall_clock_milliseconds() + GRACE_MS);
                queue.push_on_reserve(due_ms, vec![encode(&garbage.as_slice())]).await?;
                swept.removed += 1;
            }
        }
        ledger.forget(writer).await?;
        swept.gateways += 1;
        Ok(())
    }

    async fn fence(&self, writer: u64) -> Result<()> {
        let cluster = &self.gateway.cluster;
        let arguments = [("client".to_owned(), writer.to_string()), ("expire".to_owned(), FENCE_SECONDS.to_string())];
        cluster.command("osd blocklist add", CommandArguments::from(arguments), Vec::new()).await?;
        // From here on this client's operations carry an epoch that has the fence.
        cluster.refresh_map().await.map(drop)
    }

    /// Whether the index that a blob's owner record names references the blob. Also returns the part that it is.
    async fn is_referenced(&self, owner: &[u8], tag: Tag) -> Result<(bool, Option<(Tag, u16)>)> {
        if let Some(IndexOwner { index, key, part }) = decode_second(owner).transpose()? {
            return Ok((self.is_in_index(&index, &key, part, tag).await?, part));
        }
        let Owner { shard, place } = decode(owner)?;
        let damaged = || Error::damaged(format!("the owner of blob {tag} is not a shard: `{shard}`"));
        let bucket: Tag = shard.split_once('.').and_then(|(id, _)| id.parse().ok()).ok_or_else(damaged)?;
        let (record, part) = match &place {
            Place::Entry(key) => (entry_key(key), None),
            Place::Part(upload, number) => (part_key(*upload, *number), Some((*upload, *number))),
        };
        let found = match self.gateway.pools.index.object(&shard).omap_values([record]).await {
            Err(error) if error.kind == ErrorKind::NotFound => None,
            found => found?.into_values().next().map(|value| decode::<Content>(&value)).transpose()?,
        };
        // The shard is authoritative only if the bucket had not been converted when the shard was read.
        let converted =
            self.gateway.buckets.attempt(bucket).await?.filter(|attempt| attempt.progress == Progress::Done);
        let is_referenced = match (converted, place) {
            (None, _) => found.is_some_and(|entry| matches!(entry.data, Data::Blob(blob) if blob.tag == tag)),
            (Some(attempt), Place::Entry(key)) => {
                let key = String::from_utf8(key).map_err(|_| damaged())?;
                self.is_in_index(&index_name(bucket, attempt.number), &key, None, tag).await?
            }
            // The owner record of a part lacks the key that the index needs. Keeping the part is the safe choice.
            (Some(_), Place::Part(..)) => true,
        };
        Ok((is_referenced, part))
    }

    /// Only the index of a removed bucket is missing.
    async fn is_in_index(&self, index: &str, key: &str, part: Option<(Tag, u16)>, tag: Tag) -> Result<bool> {
        let Some(index) = unless_missing(self.gateway.indexes.open(index).await)? else { return Ok(false) };
        Ok(unless_missing(Indexed(index).references(key, part, tag).await)?.unwrap_or(false))
    }
}
