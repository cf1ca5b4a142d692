//! Listings of objects, versions and uploads in an ordered index.

use client::{
    Result,
    classes::s3_index::{KEY_BYTES_MAX, Tag},
};
use futures::{StreamExt, TryStreamExt, stream};
use index::{Filter, common_prefix};

use super::{
    Indexed, Served, Upload, Version, VersionId,
    records::{self, LISTED_UPLOAD, MARKER, OBJECTS, UPLOADS, VERSION, successor},
};

/// Uploads that a listing reads at once.
const READS_AT_ONCE: usize = 16;

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Query {
    pub prefix: Vec<u8>,
    /// Empty for none.
    pub delimiter: Vec<u8>,
    /// The page begins above this key. A trailing byte ff skips all keys that begin with the rest.
    pub after: Vec<u8>,
    pub items_max: u32,
}

/// Where a listing of versions continues.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum VersionsAfter {
    /// After all versions of the query's key.
    Key,
    /// After this version of the query's key. The version need not exist any more.
    Version(VersionId),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Item<T> {
    Entry { key: String, value: T, is_latest: bool },
    Prefix(String),
}

impl<T> Item<T> {
    pub fn name(&self) -> &str {
        match self {
            Self::Entry { key: name, .. } | Self::Prefix(name) => name,
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Page<T> {
    pub items: Vec<Item<T>>,
    pub more: bool,
}

impl<T> Default for Page<T> {
    fn default() -> Self {
        Self { items: Vec::new(), more: false }
    }
}

impl<T> Page<T> {
    /// The first `items_max` items.
    pub fn of(mut items: Vec<Item<T>>, items_max: u32) -> Self {
        let more = items.len() > items_max as usize;
        items.truncate(items_max as usize);
        Self { items, more }
    }
}

impl Query {
    /// The item that stands for `key` if the delimiter rolls it up.
    pub fn rolled_up<T>(&self, key: &str) -> Option<Item<T>> {
        let prefix = common_prefix(key.as_bytes(), self.prefix.len(), &self.delimiter)?;
        Some(Item::Prefix(String::from_utf8_lossy(prefix).into_owned()))
    }

    /// The prefix of the records in a section, and the position above all records of `after`.
    fn range(&self, section: u8) -> (Vec<u8>, Vec<u8>) {
        let in_section = |text: &[u8]| [&[section], &records::shifted(text)[..]].concat();
        (in_section(&self.prefix), [&in_section(&self.after)[..], &[1]].concat())
    }

    fn filter(&self, marks: u8, first_unless: Option<u8>) -> Filter {
        Filter { marks, first_unless, delimiter: records::shifted(&self.delimiter), value_bytes: u32::MAX }
    }

    /// Items to fetch so that `found` grows to one more than a page.
    fn wanted(&self, found: usize) -> u32 {
        (self.items_max + 1).saturating_sub(u32::try_from(found).unwrap_or(u32::MAX))
    }
}

impl Indexed {
    pub(super) async fn list(&self, query: &Query, versions: Option<VersionsAfter>) -> Served<Page<Version>> {
        let (prefix, mut from) = query.range(OBJECTS);
        // The position of the newest version of the key in which the page begins.
        let mut resumed = None;
        if let Some(VersionsAfter::Version(id)) = versions
            && let Ok(key) = std::str::from_utf8(&query.after)
            && key.len() <= KEY_BYTES_MAX
        {
            let position = match id {
                VersionId::Unique { position, .. } => Some(position),
                VersionId::Null => self.version(key, Some(id)).await?.map(|null| null.position),
            };
            // Without the null version its position is unknown. Repeating the key's versions misses none.
            from = position.map_or(records::versions_prefix(key), |at| successor(&records::version_key(key, at)));
            resumed = Some((key, self.newest(key).await?.map(|newest| newest.position)));
        }
        let filter = query.filter(VERSION, versions.is_none().then_some(MARKER));
        let (mut items, mut next) = (Vec::<Item<Version>>::new(), Some(from));
        while let Some(from) = next.take().filter(|_| query.wanted(items.len()) > 0) {
            let page = self.0.search(&prefix, &from, query.wanted(items.len()), &filter).await?;
            for (record, stored) in page.entries {
                let key = records::key_of(&record)?;
                if let Some(prefix) = query.rolled_up(&key) {
                    items.push(prefix);
                    continue;
                }
                let value = Version::of_record(&record, &stored)?;
                if versions.is_none() {
                    self.0.recent_versions.remember(&key, Some((record, stored)));
                }
                let is_latest = match resumed {
                    Some((resumed, newest)) if resumed == key => newest == Some(value.position),
                    _ => items.last().is_none_or(|last| last.name() != key),
                };
                items.push(Item::Entry { key, value, is_latest });
            }
            next = page.next;
        }
        Ok(Page::of(items, query.items_max))
    }

    pub(super) async fn uploads(&self, query: &Query, after: Option<Tag>) -> Served<Page<Upload>> {
        let (prefix, from) = query.range(UPLOADS);
        let from = after.map_or(from, |id| successor(&records::listed_upload_key(&query.after, id)));
        let filter = query.filter(LISTED_UPLOAD, None);
        let (mut items, mut next) = (Vec::new(), Some(from));
        while let Some(from) = next.take().filter(|_| query.wanted(items.len()) > 0) {
            let page = self.0.search(&prefix, &from, query.wanted(items.len()), &filter).await?;
            let reads = stream::iter(page.entries).map(|(record, _)| self.listed_upload(query, record));
            let found: Vec<_> = reads.buffered(READS_AT_ONCE).try_collect().await?;
            items.extend(found.into_iter().flatten());
            next = page.next;
        }
        Ok(Page::of(items, query.items_max))
    }

    /// `None` if the upload has ended, or has not begun.
    async fn listed_upload(&self, query: &Query, record: Vec<u8>) -> Result<Option<Item<Upload>>> {
        let key = records::key_of(&record)?;
        if let Some(prefix) = query.rolled_up(&key) {
            return Ok(self.has_upload_below(prefix.name(), record).await?.then_some(prefix));
        }
        let value = self.0.get(&records::upload_key(&key, records::tag_of(&record)?)).await?;
        value.map(|value| Ok(Item::Entry { key, value: Upload::of_value(&value)?, is_latest: true })).transpose()
    }

    /// Whether an upload is in progress whose key has `prefix`. `first` is the first such entry in the list of uploads.
    async fn has_upload_below(&self, prefix: &str, first: Vec<u8>) -> Result<bool> {
        let prefix = [&[UPLOADS], &records::shifted(prefix.as_bytes())[..]].concat();
        let (mut next, mut entries) = (Some(successor(&first)), vec![first]);
        loop {
            for entry in entries {
                let record = records::upload_key(&records::key_of(&entry)?, records::tag_of(&entry)?);
                if self.0.get(&record).await?.is_some() {
                    return Ok(true);
                }
            }
            let Some(from) = next else { return Ok(false) };
            let page = self.0.scan(&prefix, &from, 100).await?;
            (next, entries) = (page.next, page.entries.into_iter().map(|(entry, _)| entry).collect());
        }
    }
}
