//! `ika s3 repair`: replaces lost objects of the meta and index pools, so that the rest is served (decision 0630).
//!
//! A repair is safe beside gateways, and can be repeated after an interruption. It removes no object data: only
//! [`UnreferencedScan::remove`] does.

mod index_objects;
mod meta_objects;
mod unreferenced;

use std::collections::BTreeMap;

use client::{
    Error, ErrorKind, Result,
    classes::s3_index::{Tag, encode},
};
use futures::TryStreamExt;
use index::{Batch, Filter, LeafId, Update};
use types::PgId;

use self::index_objects::IndexObjects;
pub use self::{
    meta_objects::repair_meta_objects,
    unreferenced::{UndecidedData, UnreferencedData, UnreferencedScan},
};
use crate::{
    Storage,
    buckets::{Layout, Record, SCHEMA, VERSIONING, Versioning, bucket_key, entries_of, pair_key},
    indexes::{OpenIndex, unless_missing},
    legacy::conversion::weight,
    objects::records::{self, LISTED_UPLOAD, OBJECTS, VERSION, index_name, key_of},
    pools::{loss_of, provide_object},
    table::Change,
};

/// Uploads that one update lists. With the longest keys, the update still fits the reserve of a full cluster.
const BATCH_UPLOADS: usize = 64;

/// The result of a repair.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Repair {
    /// Describes each change, and what stays lost with it.
    pub repaired: Vec<String>,
    /// Describes each bucket or index that stays unusable.
    pub failed: Vec<String>,
}

impl Repair {
    fn note(&mut self, subject: &str, outcome: Result<Vec<String>>) {
        match outcome {
            Ok(changes) => self.repaired.extend(changes.iter().map(|change| format!("{subject}: {change}"))),
            Err(error) => self.failed.push(format!("{subject}: {error}")),
        }
    }
}

/// The bucket id and the attempt in the name of an index.
fn parse_index(name: &str) -> Option<(Tag, u64)> {
    let (id, attempt) = name.strip_prefix("b.")?.split_once('.')?;
    Some((id.parse().ok()?, attempt.parse().ok()?))
}

/// The index and the leaf in the name of an object of the index pool.
fn parse_leaf(name: &[u8]) -> Option<((Tag, u64), LeafId)> {
    let (rest, leaf) = str::from_utf8(name).ok()?.rsplit_once('.')?;
    let (index, _instance) = rest.rsplit_once('.')?;
    Some((parse_index(index)?, LeafId::from_str_radix(leaf, 16).ok()?))
}

impl Storage {
    /// A PG of the meta or index pool whose loss the operator has not accepted.
    pub async fn lost_metadata_pg(&self) -> Result<Option<PgId>> {
        let (map, pools) = (self.cluster.refresh_map().await?, [self.pools.meta.id(), self.pools.index.id()]);
        Ok(map.lost_pgs().map(|lost| lost.pg).find(|pg| pools.contains(&pg.pool)))
    }

    /// The leaves that the index pool lists, by bucket id and attempt.
    async fn all_leaves(&self) -> Result<BTreeMap<(Tag, u64), Vec<LeafId>>> {
        let (mut leaves, mut objects) = (BTreeMap::<_, Vec<_>>::new(), self.pools.index.objects());
        while let Some(object) = objects.try_next().await? {
            if let Some((index, leaf)) = parse_leaf(&object.name) {
                leaves.entry(index).or_default().push(leaf);
            }
        }
        Ok(leaves)
    }

    /// A bucket whose record is lost becomes `recovered-ID`, and belongs to `owner`.
    pub async fn repair(&self, owner: &str) -> Result<Repair> {
        let (mut report, has_loss) = (Repair::default(), self.lost_metadata_pg().await?.is_some());
        report.repaired = repair_meta_objects(&self.pools.meta).await?;
        for table in self.tables() {
            report.repaired.extend(table.replace_lost_partitions().await?);
        }
        self.users.directory.restore_claims().await?;
        let config = self.pools.meta.object("config");
        if loss_of(&config).is_some() && unless_missing(config.stat().await)?.is_none() {
            provide_object(&config).await?;
            report.repaired.push("any shared options, storage classes and encryption keys are lost".to_owned());
        }

        let buckets = self.buckets.list_records(None).await?;
        let mut leaves = self.all_leaves().await?;
        for bucket in buckets {
            let Layout::Indexed(Record { id, attempt, .. }) = bucket.layout else { continue };
            let leaves = leaves.remove(&(id, attempt)).unwrap_or_default();
            let outcome = self.repair_index(&index_name(id, attempt), &leaves, has_loss).await;
            report.note(&format!("bucket {}", bucket.name), outcome);
        }
        // Of several conversions of one bucket, only the newest can have succeeded.
        for ((id, attempt), leaves) in leaves.into_iter().rev() {
            report.note(&format!("index {}", index_name(id, attempt)), self.adopt(id, attempt, &leaves, owner).await);
        }
        // What is left belongs to an empty index without a bucket, or to a bucket in the released format.
        if report.failed.is_empty() {
            report.repaired.extend(meta_objects::accept_other_losses(&self.pools.index).await?);
        }
        Ok(report)
    }

    async fn repair_index(&self, name: &str, leaves: &[LeafId], has_loss: bool) -> Result<Vec<String>> {
        let objects = IndexObjects::new(&self.pools.index, name);
        let changes = objects.repair(leaves).await?;
        // An earlier repair may have been interrupted before its recount.
        if !changes.is_empty() || (has_loss && objects.was_repaired(leaves).await?) {
            let index = self.indexes.open(name).await?;
            index.maintain().await?;
            recount(&index).await?;
        }
        Ok(changes)
    }

    /// Gives a bucket to an index that has object versions and no record. A new or removed bucket has no versions.
    async fn adopt(&self, id: Tag, attempt: u64, leaves: &[LeafId], owner: &str) -> Result<Vec<String>> {
        let (index, name) = (index_name(id, attempt), format!("recovered-{id}"));
        if self.buckets.name_of(id).await?.is_some()
            || !IndexObjects::new(&self.pools.index, &index).has_entries(leaves).await?
        {
            return Ok(Vec::new());
        }
        let mut changes = self.repair_index(&index, leaves, true).await?;
        let has_versions = unless_missing(async { has_versions(&*self.indexes.open(&index).await?).await }.await)?;
        if has_versions != Some(true) || self.buckets.name_of(id).await?.is_some() {
            return Ok(changes);
        }
        self.users
            .user(owner)
            .await
            .map_err(|error| error.context("it needs an owner; create that user or use --owner"))?;
        let created_ms = self.clock.now().now_ms();
        let record = Record {
            id,
            owner: owner.to_owned(),
            created_ms,
            region: None,
            attempt,
            former_shards: 0,
            // Above the number of any seal that an interrupted removal has left.
            removals: created_ms,
            is_removing: false,
        };
        // The bucket may have had versioning, and with it no write destroys a version.
        let versioning = (pair_key(b's', &name, VERSIONING), encode(&Versioning::Enabled));
        let change =
            Change::default().if_equal(bucket_key(&name), None).set(entries_of(&name, &record)).set([versioning]);
        if !self.buckets.table.apply(SCHEMA.partition_of(&name), change.use_reserve()).await? {
            return Err(Error::exists(format!("another bucket has the name `{name}`; remove that bucket")));
        }
        changes.push(format!("its bucket has lost its name and settings, and is now `{name}` of the user `{owner}`"));
        Ok(changes)
    }
}

async fn has_versions(index: &OpenIndex) -> Result<bool> {
    let (filter, mut next) = (Filter { marks: VERSION, ..Filter::default() }, Some(Vec::new()));
    while let Some(from) = next {
        let page = index.search(&[OBJECTS], &from, 1, &filter).await?;
        if !page.entries.is_empty() {
            return Ok(true);
        }
        next = page.next;
    }
    Ok(false)
}

/// Corrects the bucket's usage, of which each lost object held a part. A concurrent write may be counted twice.
///
/// Also lists every upload again. Neither a client nor a lifecycle rule would find an unlisted one to abort it.
async fn recount(index: &OpenIndex) -> Result<()> {
    let (mut deltas, mut next) = (index.counters().await?.map(|counted| -counted), Some(Vec::new()));
    while let Some(from) = next {
        let page = index.scan(&[OBJECTS], &from, 1000).await?;
        let mut uploads = Vec::new();
        for (record, value) in &page.entries {
            let key = key_of(record)?;
            let [objects, bytes] = weight(&key, record, value)?;
            deltas = [deltas[0] + objects, deltas[1] + bytes];
            if let Some(id) = records::tag_of(record).ok().filter(|id| *record == records::upload_key(&key, *id)) {
                uploads.push(records::listed_upload_key(key.as_bytes(), id));
            }
        }
        list_uploads(index, &uploads).await?;
        next = page.next;
    }
    // An update needs a key, and no record has this one.
    index.update(Update { batch: Batch::default().delete([OBJECTS]), deltas, ..Update::default() }).await.map(drop)
}

/// Stores entries of the list of uploads. An update changes one leaf, so a batch that spans leaves is halved.
async fn list_uploads(index: &OpenIndex, entries: &[Vec<u8>]) -> Result<()> {
    let (value, mut pending) = (records::value(LISTED_UPLOAD, &())?, entries.chunks(BATCH_UPLOADS).collect::<Vec<_>>());
    while let Some(entries) = pending.pop() {
        let mut batch = entries.iter().fold(Batch::default(), |batch, entry| batch.put(entry.clone(), value.clone()));
        batch.use_reserve = true;
        match index.update(Update { batch, ..Update::default() }).await {
            Err(error) if error.kind == ErrorKind::Invalid && entries.len() > 1 => {
                pending.extend(entries.chunks(entries.len().div_ceil(2)));
            }
            Err(error) => return Err(error),
            Ok(_has_no_conditions) => {}
        }
    }
    Ok(())
}
