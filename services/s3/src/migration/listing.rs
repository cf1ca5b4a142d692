//! The keys of a bucket with their versions, from the source and from the cluster, a key at a time.
//!
//! A service without ListObjectVersions, such as Garage or R2, is read with ListObjectsV2.

use std::{cmp::Reverse, collections::VecDeque};

use client::{Error, Result};
use s3_http::{times::parse_iso_time, xml::Element};
use s3_store::objects::{Store, Version, migrated::ID_BYTES_MAX};

use super::reverts::Horizon;
use crate::{
    import::{source::Remote, with_retries},
    user_client::decode_key,
};

/// Versions of one key, which are held in memory together.
const VERSIONS_MAX: usize = 1_000_000;
pub(super) const NULL: &str = "null";

/// A version or delete marker in the source's listing.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Listed {
    pub id: String,
    pub is_marker: bool,
    pub is_latest: bool,
    pub size: u64,
    pub etag: String,
    pub modified_ms: u64,
}

struct Page {
    entries: Vec<(String, Listed)>,
    /// The key marker and the version id marker of the next page.
    next: Option<(String, String)>,
}

/// Parses a page of `ListObjectVersions`, or of `ListObjectsV2`, whose objects become latest versions.
fn parse_page(root: &Element) -> Option<Page> {
    let mut entries = Vec::new();
    for entry in
        root.children.iter().filter(|child| matches!(child.name.as_str(), "Version" | "DeleteMarker" | "Contents"))
    {
        let is_marker = entry.name == "DeleteMarker";
        let id = entry.text("VersionId").filter(|id| !id.is_empty()).unwrap_or(NULL);
        if id.len() > ID_BYTES_MAX || !id.bytes().all(|byte| byte.is_ascii_graphic()) {
            return None;
        }
        let listed = Listed {
            id: id.to_owned(),
            is_marker,
            is_latest: entry.name == "Contents" || entry.text("IsLatest") == Some("true"),
            size: if is_marker { 0 } else { entry.text("Size")?.parse().ok()? },
            etag: if is_marker { "" } else { entry.text("ETag")?.trim_matches('"') }.to_owned(),
            modified_ms: parse_iso_time(entry.text("LastModified")?)?,
        };
        entries.push((decode_key(root, entry.text("Key")?)?, listed));
    }
    // Some servers list delete markers apart from versions. Only the times then give the order.
    if !entries.is_sorted_by_key(|(key, listed)| (key, !listed.is_latest)) {
        entries.sort_by_cached_key(|(key, listed)| (key.clone(), !listed.is_latest, Reverse(listed.modified_ms)));
    }
    let next = match entries.last() {
        _ if root.text("IsTruncated") != Some("true") => None,
        // radosgw does not encode NextKeyMarker, so the last entry is the safer marker.
        Some((key, listed)) => Some((key.clone(), listed.id.clone())),
        None => Some((decode_key(root, root.text("NextKeyMarker")?)?, root.text("NextVersionIdMarker")?.to_owned())),
    };
    Some(Page { entries, next })
}

/// The source's keys that begin with a prefix.
pub(super) struct SourceKeys<'a> {
    remote: &'a Remote,
    prefix: &'a str,
    entries: VecDeque<(String, Listed)>,
    next: Option<(String, String)>,
    /// Cleared when the server turns out to lack `ListObjectVersions`, as Garage and R2 do.
    lists_versions: bool,
    /// Examines each page before its keys are returned.
    horizon: Option<&'a Horizon>,
}

impl<'a> SourceKeys<'a> {
    pub fn new(remote: &'a Remote, prefix: &'a str) -> Self {
        let (entries, next) = (VecDeque::new(), Some(Default::default()));
        Self { remote, prefix, entries, next, lists_versions: true, horizon: None }
    }

    /// The versions of one key, oldest first.
    pub async fn history(remote: &Remote, key: &str) -> Result<Vec<Listed>> {
        let found = SourceKeys::new(remote, key).next().await?;
        Ok(found.filter(|(first, _)| first == key).map(|(_, history)| history).unwrap_or_default())
    }

    async fn fetch(&self, query: &[(&str, &str)], markers: &[(&str, &str)], name: &str) -> Result<Option<Element>> {
        let given = markers.iter().copied().chain([("prefix", self.prefix)]).filter(|(_, value)| !value.is_empty());
        let query: Vec<_> = given.chain(query.iter().copied()).chain([("encoding-type", "url")]).collect();
        let document = with_retries(|| self.remote.optional("", &query)).await?;
        Ok(document.and_then(|document| Element::parse(&document)).filter(|root| root.name == name))
    }

    async fn page_after(&mut self, key: &str, version: &str) -> Result<Page> {
        let invalid = |call: &str| Error::invalid(format!("the reply to {call} is not a valid listing"));
        if self.lists_versions {
            let markers = [("key-marker", key), ("version-id-marker", version)];
            if let Some(root) = self.fetch(&[("versions", "")], &markers, "ListVersionsResult").await? {
                return parse_page(&root).ok_or_else(|| invalid("ListObjectVersions"));
            }
            // A listing of objects would omit the older versions of a bucket that has had versioning.
            let versioning = with_retries(|| self.remote.optional("", &[("versioning", "")])).await?;
            if versioning.as_deref().and_then(Element::parse).is_some_and(|root| root.text("Status").is_some()) {
                return Err(invalid("ListObjectVersions"));
            }
            self.lists_versions = false;
        }
        let root = self.fetch(&[("list-type", "2")], &[("start-after", key)], "ListBucketResult").await?;
        root.as_ref().and_then(parse_page).ok_or_else(|| invalid("ListObjectsV2"))
    }

    async fn peek(&mut self) -> Result<Option<&str>> {
        while self.entries.is_empty()
            && let Some(markers) = self.next.take()
        {
            let page = self.page_after(&markers.0, &markers.1).await?;
            if page.next.as_ref() == Some(&markers) {
                return Err(Error::invalid("the source's listing does not advance"));
            }
            if let Some(horizon) = self.horizon {
                horizon.advance(self.remote, &page.entries).await?;
            }
            (self.entries, self.next) = (page.entries.into(), page.next);
        }
        Ok(self.entries.front().map(|(key, _)| key.as_str()))
    }

    /// The next key with its versions, oldest first.
    pub async fn next(&mut self) -> Result<Option<(String, Vec<Listed>)>> {
        let Some(key) = self.peek().await?.map(str::to_owned) else { return Ok(None) };
        let (mut history, mut ids) = (Vec::new(), std::collections::BTreeSet::new());
        while self.peek().await? == Some(&key) {
            // A page may repeat versions when its marker has been deleted.
            history.extend(self.entries.pop_front().map(|(_, listed)| listed).filter(|new| ids.insert(new.id.clone())));
            if history.len() > VERSIONS_MAX {
                return Err(Error::invalid(format!("the key {key:?} has more than {VERSIONS_MAX} versions")));
            }
        }
        history.reverse();
        Ok(Some((key, history)))
    }
}

/// The cluster's keys.
pub(super) struct StoredKeys<'a> {
    /// `None` at the end, and for a bucket that does not exist.
    store: Option<&'a Store>,
    entries: VecDeque<(String, Version)>,
    last: Option<(String, Version)>,
}

impl<'a> StoredKeys<'a> {
    pub fn new(store: Option<&'a Store>) -> Self {
        Self { store, entries: VecDeque::new(), last: None }
    }

    pub async fn peek(&mut self) -> Result<Option<&str>> {
        if let Some(store) = self.store.filter(|_| self.entries.is_empty()) {
            self.entries = store.versions_after(self.last.as_ref()).await?.into();
            self.last = self.entries.back().cloned();
            self.store = self.last.as_ref().map(|_| store);
        }
        Ok(self.entries.front().map(|(key, _)| key.as_str()))
    }

    /// The versions of `key`, if that is the next key.
    pub async fn take(&mut self, key: &str) -> Result<Vec<Version>> {
        let mut versions = Vec::new();
        while self.peek().await? == Some(key) {
            versions.extend(self.entries.pop_front().map(|(_, version)| version));
        }
        Ok(versions)
    }
}

/// A key with its versions on the source, oldest first, and in the cluster.
pub(super) type Key = (String, Vec<Listed>, Vec<Version>);

/// Joins the two listings by key.
pub(super) struct Keys<'a> {
    source: SourceKeys<'a>,
    stored: StoredKeys<'a>,
    next: Option<(String, Vec<Listed>)>,
}

impl<'a> Keys<'a> {
    pub fn new(remote: &'a Remote, store: Option<&'a Store>, horizon: Option<&'a Horizon>) -> Self {
        let source = SourceKeys { horizon, ..SourceKeys::new(remote, "") };
        Self { source, stored: StoredKeys::new(store), next: None }
    }

    pub async fn next(mut self) -> Result<Option<(Key, Self)>> {
        if self.next.is_none() {
            self.next = self.source.next().await?;
        }
        let stored = self.stored.peek().await?;
        let (key, history) = match self.next.take_if(|(key, _)| stored.is_none_or(|stored| key.as_str() <= stored)) {
            Some(listed) => listed,
            None => match stored {
                Some(key) => (key.to_owned(), Vec::new()),
                None => return Ok(None),
            },
        };
        let stored = self.stored.take(&key).await?;
        Ok(Some(((key, history, stored), self)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn order(entries: &[(&str, &str, &str, bool, u32)]) -> Vec<String> {
        let entry = |(kind, key, id, is_latest, second): &(&str, &str, &str, bool, u32)| {
            format!(
                "<{kind}><Key>{key}</Key><VersionId>{id}</VersionId><IsLatest>{is_latest}</IsLatest><Size>1</Size>\
                 <ETag>e</ETag><LastModified>2020-01-01T00:00:0{second}.000Z</LastModified></{kind}>"
            )
        };
        let text =
            format!("<ListVersionsResult>{}</ListVersionsResult>", entries.iter().map(entry).collect::<String>());
        parse_page(&Element::parse(text.as_bytes()).unwrap())
            .unwrap()
            .entries
            .into_iter()
            .map(|(_, listed)| listed.id)
            .collect()
    }

    #[test]
    fn the_order_of_a_listing_counts_unless_markers_are_listed_apart() {
        let with_wrong_clock = [("Version", "a", "2", true, 1), ("DeleteMarker", "a", "1", false, 5)];
        assert_eq!(order(&with_wrong_clock), ["2", "1"]);
        let apart = [
            ("Version", "a", "3", true, 3),
            ("Version", "a", "1", false, 1),
            ("Version", "b", "", true, 1),
            ("DeleteMarker", "a", "2", false, 2),
        ];
        assert_eq!(order(&apart), ["3", "2", "1", "null"]);
    }
}
