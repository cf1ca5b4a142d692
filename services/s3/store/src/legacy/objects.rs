//! A bucket's records in the hash shards of releases 1 and 2. Each key has one version, the null version.

use bytes::Bytes;
use client::{
    Error, Result,
    classes::s3_index::{
        self as class, Change, Condition, Content, Listed, Outcome, PAGE_ITEMS_MAX, Tag, UPLOAD_PREFIX, behind_all,
        decode, encode,
    },
};

use crate::{
    attributes::{Attributes, PartAttributes, UploadAttributes},
    blobs::{Owner, Place},
    legacy::shards::{ListingQuery, Seen, Shards},
    lock::Lock,
    objects::{Edit, Item, Page, Part, Query, Served, Stop, Upload, Version, VersionId, VersionsAfter},
};

#[derive(Debug, Clone)]
pub(crate) struct Sharded(pub Shards);

fn gone() -> Stop {
    Stop::Failed(Error::not_found("a shard of the bucket's index does not exist"))
}

/// A closed shard is empty.
fn read<T: Default>(seen: Seen<T>) -> Served<T> {
    match seen {
        Seen::Open(value) => Ok(value),
        Seen::Closed(_) => Ok(T::default()),
        Seen::Gone => Err(gone()),
    }
}

fn written(seen: Seen<Outcome>) -> Served<bool> {
    match seen {
        Seen::Open(outcome) => Ok(outcome == Outcome::Done),
        Seen::Closed(removal) => Err(Stop::Closed(removal)),
        Seen::Gone => Err(gone()),
    }
}

fn text(key: Vec<u8>) -> Result<String> {
    String::from_utf8(key).map_err(|_| Error::damaged("a key in a bucket's index is not UTF-8"))
}

impl Version {
    pub fn of_entry(entry: &Content) -> Result<Self> {
        let (attributes, guard) = (Attributes::from_bytes(&entry.attributes)?, encode(entry).into());
        let Content { data, size, modified_ms, .. } = *entry;
        Ok(Self { data, size, etag: entry.etag.clone(), modified_ms, attributes, guard, ..Self::default() })
    }

    fn to_entry(&self) -> Content {
        let Self { data, size, modified_ms, .. } = *self;
        Content { data, size, etag: self.etag.clone(), modified_ms, attributes: self.attributes.to_bytes() }
    }
}

impl Upload {
    /// The size is not known.
    pub fn of_entry(entry: &class::Upload) -> Result<Self> {
        let UploadAttributes { object: attributes, checksum } = UploadAttributes::from_bytes(&entry.attributes)?;
        let (object, guard) = (Version { attributes, ..Version::default() }, encode(&entry.revision).into());
        Ok(Self { id: entry.id, started_ms: entry.started_ms, size: 0, checksum, object, guard })
    }
}

impl Part {
    pub fn of_entry((number, entry): (u16, Content)) -> Result<Self> {
        let PartAttributes { checksum } = decode(&entry.attributes)?;
        let Content { data, size, etag, modified_ms, .. } = entry;
        Ok(Self { number, data, size, etag, modified_ms, checksum, ..Self::default() })
    }
}

impl Sharded {
    /// Whether a released gateway understands everything about the version.
    pub fn can_hold(version: &Version) -> bool {
        version.id == VersionId::Null
            && !version.is_marker
            && version.access.is_empty()
            && version.lock == Lock::default()
            && version.encryption.is_none()
            && version.placement.pool.is_none()
    }

    pub fn data_owner(&self, key: &str, part: Option<(Tag, u16)>) -> Bytes {
        let place = part.map_or_else(|| Place::Entry(key.into()), |(upload, number)| Place::Part(upload, number));
        encode(&Owner { shard: self.0.shard_name(self.0.shard_of(key.as_bytes())), place })
    }

    pub(crate) async fn version(&self, key: &str, id: Option<VersionId>) -> Served<Option<Version>> {
        let entry = read(self.0.entry(key.as_bytes()).await?)?;
        let entry = entry.filter(|_| id.is_none_or(|id| id == VersionId::Null));
        Ok(entry.as_ref().map(Version::of_entry).transpose()?)
    }

    pub(crate) async fn apply(&self, key: &str, edit: &Edit<'_>) -> Served<bool> {
        let (key, condition) = (key.as_bytes().to_vec(), Condition::default());
        let change = match (edit.new.map(Version::to_entry), edit.completion) {
            (None, _) => Change::Delete { keys: vec![(key.clone(), condition)] },
            (Some(entry), None) => Change::Put { key: key.clone(), entry, condition },
            (Some(entry), Some(completion)) => Change::Complete {
                key: key.clone(),
                upload: completion.upload.id,
                revision: decode(&completion.upload.guard)?,
                unused: completion.unused.to_vec(),
                entry,
                condition,
            },
        };
        let expected = edit.old.map(|old| Bytes::from(old.guard.clone())).unwrap_or_default();
        written(self.0.change(&key, Some(expected), change).await?)
    }

    pub(crate) async fn list(&self, query: &Query, _: Option<VersionsAfter>) -> Served<Page<Version>> {
        let Query { prefix, delimiter, after, items_max } = query.clone();
        let mut listing = read(self.0.list(&ListingQuery { prefix, delimiter, after, items_max }).await?)?;
        let mut items = Vec::with_capacity(listing.items.len());
        for item in listing.items {
            items.push(match item {
                Listed::Prefix(prefix) => Item::Prefix(text(prefix)?),
                Listed::Object { key, size, etag, modified_ms } => {
                    let mut value = Version { size, etag, modified_ms, ..Version::default() };
                    value.attributes.storage_class = listing.storage_classes.remove(&key);
                    Item::Entry { key: text(key)?, value, is_latest: true }
                }
            });
        }
        Ok(Page { items, more: listing.more })
    }

    pub(crate) async fn upload(&self, key: &str, id: Tag) -> Served<Option<Upload>> {
        Ok(read(self.0.upload(key.as_bytes(), id).await?)?.as_ref().map(Upload::of_entry).transpose()?)
    }

    pub(crate) async fn uploads(&self, query: &Query, after: Option<Tag>) -> Served<Page<Upload>> {
        let after = match after {
            Some(id) => class::upload_key(&query.after, id),
            None => behind_all(&[UPLOAD_PREFIX, &query.after, b"\0"].concat()),
        };
        let mut items = Vec::new();
        for shard in self.0.shards() {
            items.extend(self.uploads_of(shard, query, after.clone()).await?);
            // Reading the header fails if the shard was frozen meanwhile.
            self.0.shard_record(shard).await?.ok_or_else(gone)?;
        }
        let place = |item: &Item<Upload>| match item {
            Item::Entry { key, value, .. } => (key.clone(), Some(value.id)),
            Item::Prefix(prefix) => (prefix.clone(), None),
        };
        items.sort_by_cached_key(place);
        items.dedup_by_key(|item| place(item));
        Ok(Page::of(items, query.items_max))
    }

    async fn uploads_of(&self, shard: u32, query: &Query, mut after: Vec<u8>) -> Result<Vec<Item<Upload>>> {
        let mut found = Vec::new();
        loop {
            let (uploads, mut more) = self.0.uploads(shard, &query.prefix, &after, PAGE_ITEMS_MAX).await?;
            for upload in uploads {
                if found.len() > query.items_max as usize {
                    return Ok(found);
                }
                after = class::upload_key(&upload.key, upload.id);
                let key = text(upload.key.clone())?;
                if let Some(prefix) = query.rolled_up(&key) {
                    after = behind_all(&[UPLOAD_PREFIX, prefix.name().as_bytes()].concat());
                    found.push(prefix);
                    more = true;
                    break;
                }
                found.push(Item::Entry { key, value: Upload::of_entry(&upload)?, is_latest: true });
            }
            if !more {
                return Ok(found);
            }
        }
    }

    pub(crate) async fn begin(&self, key: &str, upload: &Upload) -> Served<()> {
        let attributes = UploadAttributes { object: upload.object.attributes.clone(), checksum: upload.checksum };
        let (id, started_ms, attributes) = (upload.id, upload.started_ms, attributes.to_bytes());
        let change = Change::Begin(class::Upload { key: key.into(), id, started_ms, revision: 0, attributes });
        written(self.0.change(key.as_bytes(), None, change).await?).map(drop)
    }

    pub(crate) async fn put_part(&self, key: &str, upload: &Upload, part: &Part) -> Served<bool> {
        let Part { number, data, size, etag, modified_ms, checksum, .. } = part.clone();
        let part = Content { data, size, etag, modified_ms, attributes: encode(&PartAttributes { checksum }).into() };
        let change = Change::PutPart { key: key.into(), upload: upload.id, number, part };
        written(self.0.change(key.as_bytes(), None, change).await?)
    }

    pub(crate) async fn abort(&self, key: &str, upload: &Upload) -> Served<bool> {
        written(self.0.change(key.as_bytes(), None, Change::Abort { key: key.into(), upload: upload.id }).await?)
    }

    pub(crate) async fn parts(&self, key: &str, id: Tag, after: u16) -> Served<(Vec<Part>, bool)> {
        let (parts, more) = self.0.parts(key.as_bytes(), id, after, PAGE_ITEMS_MAX).await?;
        Ok((parts.into_iter().map(Part::of_entry).collect::<Result<_>>()?, more))
    }
}
