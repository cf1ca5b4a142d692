//! Creation and removal of buckets in the format of releases 1 and 2, which is used until the catalog is upgraded.
//!
//! ```text
//! l ID    String     the region that CreateBucket named
//! n ID    u32        shards that are being made for a bucket that does not exist yet
//! r ID    u32        shards of a removed bucket, which may still list garbage
//! ```
//! A removal marks the bucket's record, closes every shard, and then removes the record (decision 0082).

use std::{collections::BTreeMap, time::Duration};

use bytes::Bytes;
use client::{
    Comparison, OpBuilder, Result,
    classes::s3_index::{Change, Outcome, Tag, decode, encode},
};
use futures::future::{BoxFuture, try_join_all};
use telemetry::clock::boot_clock_now;

use crate::{
    buckets::{Bucket, Buckets, FORMAT_KEY, Layout, Made, NewBucket, Removed, SCAN_STOP_KEY, bucket_key, id_key},
    legacy::shards::{SHARDS_DEFAULT, Seen, Shards},
    objects::records::tag_of,
    pools::all_entries,
    timers::pause,
};

/// How long a writer waits for a removal before it cancels the removal.
const REMOVAL_TIME_MAX: Duration = Duration::from_secs(5);
const REMOVAL_POLL_INTERVAL: Duration = Duration::from_millis(100);

impl Buckets {
    pub fn shards(&self, bucket: &Bucket) -> Shards {
        self.shards_of(bucket.id, bucket.shards)
    }

    pub fn shards_of(&self, bucket: Tag, count: u32) -> Shards {
        Shards::new(self.index_pool.clone(), bucket, count)
    }

    /// Fails with `Retry` if the catalog has been upgraded meanwhile.
    pub fn create_sharded<'a>(&'a self, new: NewBucket<'a>) -> BoxFuture<'a, Result<Made>> {
        Box::pin(async move {
            if let Some(refusal) = self.refuse_creation(&new).await? {
                return Ok(refusal);
            }
            let NewBucket { name, id, owner, region, .. } = new;
            let bucket = Bucket {
                name: name.to_owned(),
                id,
                owner: owner.to_owned(),
                created_ms: self.cleanup.now_ms(),
                shards: SHARDS_DEFAULT,
                removal: None,
            };
            // Stored first, so that shards without a bucket are found after a crash.
            let note = BTreeMap::from([(id_key(b'n', id), encode(&bucket.shards))]);
            self.table.single.operate(OpBuilder::new().omap_set(note).full_try()).await?;
            self.shards(&bucket).make().await?;
            let mut records = BTreeMap::from([(bucket_key(name), encode(&bucket))]);
            records.extend(region.map(|region| (id_key(b'l', id), encode(&region))));
            let operation = OpBuilder::new()
                .compare_omap(bucket_key(name), Comparison::Equal, Bytes::new())
                .compare_omap(FORMAT_KEY, Comparison::Equal, Bytes::new())
                .omap_set(records)
                .omap_remove([id_key(b'n', id)]);
            if self.change(name, 2, operation).await? {
                return Ok(Made::Now);
            }
            let made = self.lost_creation(name, id).await?;
            if !matches!(made, Made::Now) {
                self.forget_shards(&self.shards(&bucket)).await?;
            }
            Ok(made)
        })
    }

    /// Removes shards that list nothing, and the records about them.
    pub async fn forget_shards(&self, shards: &Shards) -> Result<()> {
        shards.remove().await?;
        self.table.single.omap_remove(b"nrlv".map(|letter| id_key(letter, shards.bucket()))).await
    }

    async fn replace(&self, old: &Bucket, new: &Bucket) -> Result<bool> {
        let operation = OpBuilder::new()
            .compare_omap(bucket_key(&old.name), Comparison::Equal, encode(old))
            .omap_set(BTreeMap::from([(bucket_key(&old.name), encode(new))]));
        self.change(&old.name, 1, operation.use_reserve()).await
    }

    async fn change_shards(&self, bucket: &Bucket, change: Change) -> Result<Vec<Seen<Outcome>>> {
        let shards = self.shards(bucket);
        try_join_all(shards.shards().map(|shard| shards.change_shard(shard, None, change.clone()))).await
    }

    /// Removes an empty bucket. `removal` has never been used.
    pub fn remove_sharded<'a>(&'a self, bucket: &'a Bucket, removal: Tag) -> BoxFuture<'a, Result<Removed>> {
        Box::pin(async move {
            let marked = Bucket { removal: Some(removal), ..bucket.clone() };
            if !self.replace(bucket, &marked).await? {
                return Ok(Removed::Disturbed);
            }
            let closed = match self.change_shards(bucket, Change::Close(removal)).await {
                // A conversion has frozen the shards.
                Err(error) if error.kind == client::ErrorKind::Invalid => return Ok(Removed::Disturbed),
                closed => closed?,
            };
            if closed.contains(&Seen::Open(Outcome::NotEmpty)) {
                if self.replace(&marked, &Bucket { removal: None, ..bucket.clone() }).await? {
                    self.change_shards(bucket, Change::Open(removal)).await?;
                }
                return Ok(Removed::NotEmpty);
            }
            let operation = OpBuilder::new()
                .compare_omap(bucket_key(&bucket.name), Comparison::Equal, encode(&marked))
                .omap_remove([bucket_key(&bucket.name)])
                .omap_set(BTreeMap::from([(id_key(b'r', bucket.id), encode(&bucket.shards))]));
            if !self.change(&bucket.name, 1, operation.use_reserve()).await? {
                return Ok(Removed::Disturbed);
            }
            self.outwait_caches().await.map(|()| Removed::Done)
        })
    }

    /// Waits until the removal that closed a shard has succeeded, or cancels it and reopens the shards.
    pub async fn reopen_shards(&self, bucket: &Bucket, removal: Tag) -> Result<()> {
        let deadline = boot_clock_now() + REMOVAL_TIME_MAX;
        loop {
            let now = self.look(&bucket.name).await?.filter(|now| now.id == bucket.id && now.layout == Layout::Sharded);
            let Some(now) = now else { return Ok(()) };
            let unmarked = Bucket { removal: None, ..now.bucket.clone() };
            if now.removal.is_none() || (boot_clock_now() >= deadline && self.replace(&now, &unmarked).await?) {
                // No earlier removal can succeed any more. Only the shards that those removals closed are opened.
                for removal in [Some(removal), now.removal.filter(|other| *other != removal)].into_iter().flatten() {
                    self.change_shards(&now, Change::Open(removal)).await?;
                }
                return Ok(());
            }
            pause(REMOVAL_POLL_INTERVAL).await;
        }
    }

    async fn noted_shards(&self, letter: u8) -> Result<Vec<Shards>> {
        let notes = all_entries(&self.table.single, &[letter]).await?;
        let notes = notes.iter().filter(|(key, _)| key != SCAN_STOP_KEY);
        notes.map(|(key, count)| Ok(self.shards_of(tag_of(key)?, decode(count)?))).collect()
    }

    /// The shards of removed buckets.
    pub async fn removed(&self) -> Result<Vec<Shards>> {
        self.noted_shards(b'r').await
    }

    /// Removes the shards that a dead gateway was making.
    pub async fn forget_makings_of(&self, writer: u64) -> Result<()> {
        for shards in self.noted_shards(b'n').await?.iter().filter(|shards| shards.bucket().writer == writer) {
            self.forget_shards(shards).await?;
        }
        Ok(())
    }
}
