//! The record of the volumes and snapshots of one pool or file system.
//!
//! The catalog is the omap of one object in the RADOS namespace `csi`: `block` in the images' pool, or `file` in the
//! file system's metadata pool.
//!
//! | Key | Value |
//! | --- | --- |
//! | `volume/ID`, `snapshot/ID` | A [`Record`] as JSON, with a format version |
//! | `static/ID` | The record of a static volume, while it is attached |
//! | `volume-name/NAME`, `snapshot-name/NAME` | The id of the record that has the name and is not deleted |
//!
//! Every change compares the records that it relies on, so concurrent controllers cannot overwrite each other.

use std::collections::BTreeMap;

use bytes::Bytes;
use client::{Cluster, Comparison, Object, OpBuilder, mds::FsMap};
use serde::{Deserialize, Serialize};
use tonic::Code;

use crate::{
    Kind,
    fault::{Fault, Result, if_found},
    ids::VolumeId,
    messages::Strings,
};

const VERSION: u32 = 1;
/// Marks a shared disk, whose writers earlier releases would not fence.
const VERSION_SHARED_DISK: u32 = 2;
const PAGE_KEYS: u32 = 1000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Table {
    Volumes,
    Snapshots,
    Static,
}

impl Table {
    pub fn of(volume: &VolumeId) -> Self {
        if volume.is_static() { Self::Static } else { Self::Volumes }
    }

    fn noun(self) -> &'static str {
        match self {
            Self::Volumes => "volume",
            Self::Snapshots => "snapshot",
            Self::Static => "static",
        }
    }

    fn record_key(self, id: &str) -> Vec<u8> {
        format!("{}/{id}", self.noun()).into_bytes()
    }

    fn name_key(self, name: &str) -> Vec<u8> {
        format!("{}-name/{name}", self.noun()).into_bytes()
    }

    pub fn not_found(self, id: &str) -> Fault {
        Fault::not_found(format!("{} `{id}` does not exist", self.noun()))
    }
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum State {
    /// No caller has received the id, so the content may be discarded.
    #[default]
    Creating,
    Ready,
    /// The content remains until nothing depends on it. This state is final.
    Deleted,
}

/// A node's right to use a volume.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Attachment {
    /// Differs for each attachment. `None` while the node is being fenced.
    pub token: Option<String>,
    /// The former token, while the node is being fenced.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub revoked: Option<String>,
    pub read_only: bool,
    /// Whether other nodes may write too.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub shared: bool,
}

/// A volume or a snapshot.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Record {
    /// The name that the orchestrator chose.
    pub name: String,
    pub state: State,
    pub bytes: u64,
    pub created_ms: u64,
    pub parameters: Strings,
    /// The id of the snapshot or volume that the content came from.
    pub source: Option<String>,
    /// The number of images below a copy-on-write clone.
    pub ancestors: u32,
    /// By node id.
    pub attachments: BTreeMap<String, Attachment>,
    /// Whether several nodes may write to the image.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub shared_disk: bool,
}

#[derive(Serialize, Deserialize)]
struct Versioned {
    version: u32,
    #[serde(flatten)]
    record: Record,
}

impl Record {
    fn encode(&self) -> Bytes {
        let version = if self.shared_disk { VERSION_SHARED_DISK } else { VERSION };
        serde_json::to_vec(&Versioned { version, record: self.clone() }).expect("the keys are strings").into()
    }
}

/// A record as it was read.
#[derive(Debug, Clone)]
pub(crate) struct Entry {
    table: Table,
    pub id: String,
    pub record: Record,
    stored: Bytes,
}

impl Entry {
    fn decode(table: Table, id: String, stored: Bytes) -> Result<Self> {
        let problem = match serde_json::from_slice(&stored) {
            Ok(Versioned { version: VERSION | VERSION_SHARED_DISK, record }) => {
                return Ok(Self { table, id, record, stored });
            }
            Ok(Versioned { version, .. }) => {
                format!("it has version {version}, but this release reads up to {VERSION_SHARED_DISK}")
            }
            Err(error) => error.to_string(),
        };
        Err(Fault::new(Code::Internal, format!("cannot read the record of `{id}`: {problem}")))
    }

    /// Makes `operation` fail if the record has changed.
    fn unchanged(&self, operation: OpBuilder) -> OpBuilder {
        operation.compare_omap(self.table.record_key(&self.id), Comparison::Equal, self.stored.clone())
    }
}

#[derive(Debug, Clone)]
pub(crate) struct Catalog(Object);

impl Catalog {
    /// Fails with `NotFound` if the pool or the file system does not exist.
    pub async fn open(cluster: &Cluster, kind: Kind, location: &str) -> Result<Self> {
        let pool = match kind {
            Kind::Block => location.to_owned(),
            Kind::File => {
                let map = cluster.refresh_map().await?;
                let pool = map.pools.get(&FsMap::of(&map)?.file_system(location)?.metadata_pool);
                pool.ok_or_else(|| Fault::not_found(format!("`{location}` has no metadata pool")))?.name.clone()
            }
        };
        Ok(Self(cluster.pool(&pool).await?.namespace("csi").object(kind.name())))
    }

    /// Another object of the catalog's pool and namespace.
    pub fn sibling(&self, name: String) -> Object {
        self.0.pool().object(name)
    }

    async fn value(&self, key: Vec<u8>) -> Result<Option<Bytes>> {
        Ok(if_found(self.0.omap_values([key]).await)?.and_then(|values| values.into_values().next()))
    }

    pub async fn get(&self, table: Table, id: &str) -> Result<Option<Entry>> {
        self.value(table.record_key(id)).await?.map(|stored| Entry::decode(table, id.to_owned(), stored)).transpose()
    }

    /// Fails with `NotFound` unless the record is ready.
    pub async fn ready(&self, table: Table, id: &str) -> Result<Entry> {
        self.get(table, id).await?.filter(|entry| entry.record.state == State::Ready).ok_or_else(|| table.not_found(id))
    }

    pub async fn named(&self, table: Table, name: &str) -> Result<Option<Entry>> {
        let Some(id) = self.value(table.name_key(name)).await? else { return Ok(None) };
        self.get(table, &String::from_utf8_lossy(&id)).await
    }

    /// The records whose ids begin with `prefix`, in every state.
    pub async fn list(&self, table: Table, prefix: &str) -> Result<Vec<Entry>> {
        let (mut entries, mut after, skipped) = (Vec::new(), Vec::new(), table.record_key("").len());
        while let Some(page) = if_found(self.0.omap_page(&after, table.record_key(prefix), PAGE_KEYS).await)? {
            for (key, stored) in page.entries {
                entries.push(Entry::decode(table, String::from_utf8_lossy(&key[skipped..]).into_owned(), stored)?);
                after = key;
            }
            if !page.more {
                break;
            }
        }
        Ok(entries)
    }

    /// Adds a record and claims its name, provided that `condition` is unchanged.
    pub async fn insert(&self, table: Table, id: String, record: Record, condition: Option<&Entry>) -> Result<Entry> {
        let (name_key, stored) = (table.name_key(&record.name), record.encode());
        let mut operation = OpBuilder::new().create().compare_omap(name_key.clone(), Comparison::Equal, Bytes::new());
        if let Some(condition) = condition {
            operation = condition.unchanged(operation);
        }
        let values = [(name_key, Bytes::from(id.clone())), (table.record_key(&id), stored.clone())];
        self.run(operation.omap_set(values.into()), &id).await?;
        Ok(Entry { table, id, record, stored })
    }

    /// Replaces a record. A record that becomes deleted releases its name.
    pub async fn update(&self, entry: &Entry, record: Record) -> Result<Entry> {
        let (table, stored) = (entry.table, record.encode());
        let values = [(table.record_key(&entry.id), stored.clone())];
        let mut operation = entry.unchanged(OpBuilder::new().use_reserve()).omap_set(values.into());
        if record.state == State::Deleted && entry.record.state != State::Deleted {
            operation = operation.omap_remove([table.name_key(&record.name)]);
        }
        self.run(operation, &entry.id).await?;
        Ok(Entry { table, id: entry.id.clone(), record, stored })
    }

    pub async fn mark_deleted(&self, entry: &Entry) -> Result<Entry> {
        self.update(entry, Record { state: State::Deleted, ..entry.record.clone() }).await
    }

    /// Removes a record and releases its name.
    pub async fn remove(&self, entry: &Entry) -> Result<()> {
        let keys = [entry.table.record_key(&entry.id), entry.table.name_key(&entry.record.name)];
        self.run(entry.unchanged(OpBuilder::new().use_reserve()).omap_remove(keys), &entry.id).await
    }

    /// Removes a deleted record.
    pub async fn forget(&self, entry: &Entry) -> Result<()> {
        self.run(OpBuilder::new().use_reserve().omap_remove([entry.table.record_key(&entry.id)]), &entry.id).await
    }

    async fn run(&self, operation: OpBuilder, id: &str) -> Result<()> {
        let outcome = self.0.operate(operation.full_try()).await;
        outcome.map(drop).map_err(|failure| failure.error.context(format!("change the record of `{id}`")).into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const STORED: &str = concat!(
        r#"{"version":1,"name":"pvc-1","state":"ready","bytes":1048576,"created_ms":7,"parameters":{"pool":"p"},"#,
        r#""source":"p/x@y","ancestors":1,"attachments":{"ika/a":{"token":"0f","read_only":false}}}"#
    );

    #[test]
    fn the_record_format_is_stable_and_later_versions_are_refused() {
        let decode = |text: &str| Entry::decode(Table::Volumes, "id".into(), text.to_owned().into());
        assert_eq!(decode(STORED).unwrap().record.encode(), STORED);
        assert!(decode(&STORED.replace(r#""version":1"#, r#""version":3"#)).unwrap_err().message.contains("version 3"));
        let shared = STORED.replacen(":1,", ":2,", 1).replace("}}}", r#","shared":true}},"shared_disk":true}"#);
        assert_eq!(decode(&shared).unwrap().record.encode(), shared);
        assert_eq!(decode(&STORED[..40]).unwrap_err().code, Code::Internal);
    }
}
