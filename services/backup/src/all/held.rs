//! What a restore holds back until the operator resumes the cluster: the omap of the object `held` in the jobs' pool.
//!
//! ```text
//! allow/REMOTE/USER     empty
//! job/NAME              empty
//! mirror/JOB            empty
//! bucket/NAME/SETTING   {"held_ms": TIME, "document": XML}
//! ```
//!
//! Replication rules return with `ExistingObjectReplication` disabled, so they send only what clients have written
//! since the restore began. Until the resumption, the cluster also refuses backups of `all`.

use std::collections::BTreeMap;

use client::{Cluster, Error, ErrorKind, Object, Result};
use jobs::{Event, Jobs};
use serde::{Deserialize, Serialize};

use super::{RestoreRecord, Stage};
use crate::{
    bucket,
    findings::{Findings, concerns_one_item},
    saver::to_json,
};

#[derive(Serialize, Deserialize)]
struct Setting {
    /// A bucket that is created later is another one, and must not get the setting.
    held_ms: u64,
    document: String,
}

#[derive(Debug, Clone)]
pub(crate) struct Held {
    cluster: Cluster,
    object: Object,
}

impl Held {
    pub(super) async fn open(cluster: &Cluster) -> Result<Self> {
        let object = Jobs::new(cluster).provide_object("held").await?;
        Ok(Self { cluster: cluster.clone(), object })
    }

    /// `None` unless the cluster was restored and has not been resumed.
    pub async fn while_paused(cluster: &Cluster) -> Result<Option<Self>> {
        match RestoreRecord::load(cluster).await? {
            Some(record) if record.stage != Stage::Resumed => Self::open(cluster).await.map(Some),
            _ => Ok(None),
        }
    }

    pub(super) async fn add_job(&self, name: &str) -> Result<()> {
        self.add(format!("job/{name}"), Vec::new()).await
    }

    /// Its key sorts before those of the buckets, whose replication rules need the permission.
    pub(super) async fn add_permission(&self, remote: &str, user: &str) -> Result<()> {
        self.add(format!("allow/{remote}/{user}"), Vec::new()).await
    }

    /// The job stays paused, and the resumption says so.
    pub(super) async fn add_mirror(&self, job: &str) -> Result<()> {
        self.add(format!("mirror/{job}"), Vec::new()).await
    }

    pub async fn add_bucket_setting(&self, bucket: &str, name: &str, document: &str) -> Result<()> {
        let setting = Setting { held_ms: self.cluster.time().await?.now_ms(), document: document.to_owned() };
        self.add(format!("bucket/{bucket}/{name}"), to_json(&setting)).await
    }

    async fn add(&self, key: String, value: Vec<u8>) -> Result<()> {
        self.object.omap_set(BTreeMap::from([(key.into_bytes(), value.into())])).await
    }

    /// Returns what has changed. `created` has the time at which each bucket was created, and the restore has begun at
    /// `begun_ms`.
    async fn release(&self, key: &str, value: &[u8], created: &BTreeMap<String, u64>, begun_ms: u64) -> Result<String> {
        match key.split('/').collect::<Vec<_>>()[..] {
            ["job", name] => match Jobs::new(&self.cluster).control(name, Event::Resume).await {
                Err(error) if error.kind == ErrorKind::NotFound => Ok(format!("skipped {key}: {error}")),
                resumed => resumed.map(|_| format!("resumed the job {name}")),
            },
            ["allow", remote, user] => {
                bucket::administration(&self.cluster).await?.allow_replication(remote, user).await?;
                Ok(format!("allowed `{user}` to replicate to {remote}"))
            }
            ["mirror", job] => Ok(format!(
                "the mirror {job} stays paused, because the peer's copies may be newer; save what you need from them \
                 before you remove them and run `ika job resume {job}`"
            )),
            ["bucket", bucket, name] => {
                let Setting { held_ms, document } =
                    serde_json::from_slice(value).map_err(|error| Error::damaged(error.to_string()))?;
                if created.get(bucket).is_none_or(|created_ms| *created_ms > held_ms) {
                    return Ok(format!("skipped {key}: the restored bucket has been removed"));
                }
                let document = bucket::without_existing_objects(&document).unwrap_or(document);
                Box::pin(bucket::add_setting(&self.cluster, bucket, name, &document)).await?;
                let mut line = format!("applied the setting `{name}` of bucket:{bucket}");
                if name == bucket::REPLICATION {
                    let count = bucket::administration(&self.cluster).await?.replicate_since(bucket, begun_ms).await?;
                    line += &format!(
                        "; versions written since the restore and now sent: {count}; `ika s3 replication resync` also \
                         sends the restored ones"
                    );
                }
                Ok(line)
            }
            _ => Err(Error::invalid("a later release of ika has paused it")),
        }
    }
}

/// Starts the jobs and applies the bucket settings that [`restore_all`](super::restore_all) has held back. Returns a
/// line for each. A second call continues an interrupted one, and repeats what the cluster has refused.
pub async fn resume(cluster: &Cluster) -> Result<Vec<String>> {
    let record = RestoreRecord::load(cluster).await?;
    let mut record = record.ok_or_else(|| Error::not_found("nothing is paused: this cluster was not restored"))?;
    if record.stage == Stage::Restoring {
        return Err(Error::exists("the restore is unfinished; repeat it first"));
    }
    let held = Held::open(cluster).await?;
    let created = Box::pin(bucket::creation_times(cluster)).await?;
    // Restored versions keep their earlier times.
    let begun_ms = record.origins.values().copied().max().unwrap_or(u64::MAX);
    let mut lines = Vec::new();
    let mut refused = Findings::default();
    let mut after = Vec::new();
    loop {
        // The buckets come before the jobs, so that the first backup has their settings.
        let page = held.object.omap_page(after.clone(), "", 100).await;
        let entries = match page {
            Err(error) if error.kind == ErrorKind::NotFound => break,
            page => page?.entries,
        };
        if entries.is_empty() {
            break;
        }
        for (key, value) in entries {
            let name = String::from_utf8_lossy(&key).into_owned();
            after.clone_from(&key);
            lines.push(match held.release(&name, &value, &created, begun_ms).await {
                // The operator has made a newer setting.
                Err(error) if error.kind == ErrorKind::Exists => format!("skipped {name}: {error}"),
                Err(error) if concerns_one_item(&error) => {
                    refused.add(error.context(name));
                    continue;
                }
                line => line?,
            });
            held.object.omap_remove([key]).await?;
        }
    }
    record.stage = Stage::Resumed;
    record.store(cluster).await?;
    if refused.is_empty() {
        return Ok(lines);
    }
    Err(Error::invalid(format!("the cluster is resumed, except for these; fix the causes and resume again: {refused}")))
}
