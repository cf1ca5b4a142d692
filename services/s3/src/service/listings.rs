//! ListObjects, ListObjectsV2 and ListObjectVersions.

use std::{collections::BTreeMap, sync::Arc};

use client::classes::s3_index::{PAGE_ITEMS_MAX, behind_all};
use s3_http::{errors::invalid_argument, times::timestamp};
use s3_store::{
    buckets::BucketInfo,
    encryption::KeySource,
    objects::{Item, Page, Query, Version, VersionsAfter},
};
use s3s::{
    S3Result,
    dto::{
        self, CommonPrefix, DeleteMarkerEntry, EncodingType, ListObjectVersionsInput, ListObjectVersionsOutput,
        ListObjectsInput, ListObjectsOutput, ListObjectsV2Input, ListObjectsV2Output, ObjectVersion,
    },
    xml::{SerResult, SerializeContent, Serializer},
};

use super::{Service, objects::shown_scope, uploads::shown_algorithm};
use crate::{access::ObjectFacts, attributes::headers_of, errors::of_store, request::Request};

/// Names as the client wants them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Names {
    Plain,
    /// Percent-encoded, because XML cannot carry every character.
    Url,
}

impl Names {
    pub fn of(encoding: Option<&EncodingType>) -> S3Result<Self> {
        match encoding.map(EncodingType::as_str) {
            None => Ok(Self::Plain),
            Some(EncodingType::URL) => Ok(Self::Url),
            Some(_) => Err(invalid_argument("Invalid Encoding Method specified in Request")),
        }
    }

    pub fn show(self, name: &str) -> String {
        match self {
            Self::Plain => name.to_owned(),
            Self::Url => percent_encode(name.as_bytes()),
        }
    }

    /// For the prefix of ListObjects, which some SDKs decode and botocore does not. Encodes only what XML cannot carry
    /// and what decoding would change, so that both usually get the text back.
    fn show_sparingly(self, text: &str) -> String {
        let is_safe = |c: char| matches!(c, '\t' | '\n') || !(c.is_control() || "%+\u{fffe}\u{ffff}".contains(c));
        text.chars().map(|c| if is_safe(c) { c.to_string() } else { self.show(&c.to_string()) }).collect()
    }

    pub fn show_text(self, text: Option<String>) -> Option<String> {
        text.map(|text| self.show(&text))
    }
}

/// S3 leaves letters, digits, and these as they are.
fn percent_encode(bytes: &[u8]) -> String {
    use std::fmt::Write;
    let mut text = String::with_capacity(bytes.len());
    for byte in bytes {
        if byte.is_ascii_alphanumeric() || b"-_.~/*".contains(byte) {
            text.push(char::from(*byte));
        } else {
            write!(text, "%{byte:02X}").expect("writing to a string does not fail");
        }
    }
    text
}

/// A page's size as the client wishes, within S3's bound.
pub(super) fn page_size(wish: Option<i32>) -> S3Result<u32> {
    let wish =
        u32::try_from(wish.unwrap_or(1000)).map_err(|_| invalid_argument("The page size must not be negative."))?;
    Ok(wish.min(PAGE_ITEMS_MAX))
}

/// The position in a continuation token.
fn position_of(token: &str) -> S3Result<Vec<u8>> {
    hex::decode(token).map_err(|_| invalid_argument("The continuation token provided is incorrect"))
}

/// Whether a listing with this prefix and delimiter shows `marker` as a common prefix.
fn is_common_prefix(marker: &str, prefix: Option<&str>, delimiter: Option<&str>) -> bool {
    let rest = marker.strip_prefix(prefix.unwrap_or_default());
    let split =
        rest.zip(delimiter.filter(|delimiter| !delimiter.is_empty())).and_then(|(rest, at)| rest.split_once(at));
    split.is_some_and(|(_, after)| after.is_empty())
}

/// The query for the page after `marker`. A marker that is a common prefix stands after every key below it.
pub(super) fn marker_query(
    marker: Option<&str>,
    prefix: Option<&str>,
    delimiter: Option<&str>,
    size: Option<i32>,
) -> S3Result<Query> {
    let bytes = |text: Option<&str>| text.unwrap_or_default().as_bytes().to_vec();
    let is_prefix = is_common_prefix(marker.unwrap_or_default(), prefix, delimiter);
    let after = if is_prefix { behind_all(&bytes(marker)) } else { bytes(marker) };
    Ok(Query { prefix: bytes(prefix), delimiter: bytes(delimiter), after, items_max: page_size(size)? })
}

/// The owners in one page of a listing.
pub(super) struct Owners<'a> {
    service: &'a Service,
    bucket: &'a Arc<BucketInfo>,
    known: BTreeMap<Vec<u8>, dto::Owner>,
}

impl<'a> Owners<'a> {
    pub fn new(service: &'a Service, bucket: &'a Arc<BucketInfo>) -> Self {
        Self { service, bucket, known: BTreeMap::new() }
    }

    pub async fn of(&mut self, access: &[u8]) -> S3Result<dto::Owner> {
        if let Some(owner) = self.known.get(access) {
            return Ok(owner.clone());
        }
        let owner = self.service.owner_of(self.bucket, access).await?;
        Ok(self.known.entry(access.to_vec()).or_insert(owner).clone())
    }
}

fn show_object(key: String, version: &Version, owner: Option<dto::Owner>) -> dto::Object {
    let checksum = version.attributes.checksum.as_ref();
    dto::Object {
        key: Some(key),
        size: i64::try_from(version.size).ok(),
        e_tag: Some(dto::ETag::Strong(version.etag.clone())),
        last_modified: Some(timestamp(version.modified_ms)),
        owner,
        storage_class: Some(version.attributes.storage_class_name().into()),
        checksum_algorithm: checksum.map(|checksum| vec![shown_algorithm(checksum.algorithm)]),
        checksum_type: shown_scope(checksum),
        restore_status: None,
    }
}

/// What MinIO's parameter `metadata=true` adds to an entry. `mc find` filters by it.
#[derive(Default)]
struct Details {
    metadata: Vec<(String, String)>,
    tags: Option<String>,
}

impl Details {
    fn are_asked_for(request: &Request) -> bool {
        request.head.parameter("metadata") == Some("true")
    }

    /// Has only what HeadObject and GetObjectTagging would tell the caller.
    fn of(request: &Request, key: &str, id: Option<&str>, version: &Version) -> S3Result<Self> {
        let (mut details, attributes) = (Self::default(), &version.attributes);
        if !Self::are_asked_for(request) {
            return Ok(details);
        }
        let facts = ObjectFacts { access: &version.access, tags: &attributes.extension.tags };
        let needs_key = version.encryption.as_ref().is_some_and(|it| matches!(it.source, KeySource::Customer));
        if !needs_key && request.may_on_listed("HeadObject", key, id, facts)? {
            let own = attributes.metadata.iter().map(|(name, value)| (metadata_name(name), value.clone()));
            details.metadata =
                headers_of(attributes).map(|(name, value)| (name.to_owned(), value)).chain(own).collect();
            // Each name becomes that of an element, and one character that XML forbids would spoil the whole page.
            details.metadata.retain(|(name, value)| {
                name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte))
                    && !value.contains(|c: char| c.is_control() || "\u{fffe}\u{ffff}".contains(c))
            });
        }
        if !facts.tags.is_empty() && request.may_on_listed("GetObjectTagging", key, id, facts)? {
            details.tags = Some(s3_http::tags::to_header(facts.tags));
        }
        Ok(details)
    }

    fn write(&self, name: &str, entry: &impl SerializeContent, writer: &mut Serializer<&mut Vec<u8>>) -> SerResult {
        writer.element(name, |writer| {
            entry.serialize_content(writer)?;
            if !self.metadata.is_empty() {
                writer.element("UserMetadata", |writer| {
                    self.metadata.iter().try_for_each(|(name, value)| writer.content(name, value))
                })?;
            }
            self.tags.iter().try_for_each(|tags| writer.content("UserTags", tags))
        })
    }
}

/// MinIO's clients look for Go's spelling of the header: `X-Amz-Meta-Taken-By`.
fn metadata_name(name: &str) -> String {
    let mut header = format!("x-amz-meta-{name}");
    let starts: Vec<usize> = header.match_indices('-').map(|(at, _)| at + 1).chain([0]).collect();
    for at in starts {
        header.get_mut(at..=at).into_iter().for_each(str::make_ascii_uppercase);
    }
    header
}

/// A page of current objects, and how it is shown.
struct Shown {
    listing: Page<Version>,
    contents: Vec<dto::Object>,
    prefixes: Vec<CommonPrefix>,
}

impl Service {
    async fn listing(&self, request: &Request, query: &Query, names: Names, with_owners: bool) -> S3Result<Shown> {
        let bucket = self.bucket(request).await?;
        let listing =
            self.gateway.storage.store(&bucket).await.map_err(of_store)?.list(query, None).await.map_err(of_store)?;
        let (mut contents, mut prefixes, mut owners) = (Vec::new(), Vec::new(), Owners::new(self, &bucket));
        for item in &listing.items {
            match item {
                Item::Prefix(prefix) => prefixes.push(CommonPrefix { prefix: Some(names.show(prefix)) }),
                Item::Entry { key, value, .. } => {
                    let owner = if with_owners { Some(owners.of(&value.access).await?) } else { None };
                    contents.push(show_object(names.show(key), value, owner));
                }
            }
        }
        Ok(Shown { listing, contents, prefixes })
    }

    pub(super) async fn list_v2(&self, request: &Request, input: ListObjectsV2Input) -> S3Result<ListObjectsV2Output> {
        let names = Names::of(input.encoding_type.as_ref())?;
        let after = match (&input.continuation_token, &input.start_after) {
            (Some(token), _) => position_of(token)?,
            (None, Some(after)) => after.clone().into_bytes(),
            (None, None) => Vec::new(),
        };
        let query = Query {
            prefix: input.prefix.clone().unwrap_or_default().into_bytes(),
            delimiter: input.delimiter.clone().unwrap_or_default().into_bytes(),
            after,
            items_max: page_size(input.max_keys)?,
        };
        let shown = self.listing(request, &query, names, input.fetch_owner == Some(true)).await?;
        let listing = shown.listing;
        let next = listing.items.last().filter(|_| listing.more).map(|last| match last {
            Item::Entry { key, .. } => hex::encode(key),
            Item::Prefix(prefix) => hex::encode(behind_all(prefix.as_bytes())),
        });
        let mut page = ListObjectsV2Output {
            name: Some(input.bucket),
            prefix: names.show_text(Some(input.prefix.unwrap_or_default())),
            max_keys: i32::try_from(query.items_max).ok(),
            key_count: i32::try_from(listing.items.len()).ok(),
            continuation_token: input.continuation_token,
            is_truncated: Some(listing.more),
            next_continuation_token: next,
            contents: Some(shown.contents),
            common_prefixes: Some(shown.prefixes),
            delimiter: names.show_text(input.delimiter.filter(|delimiter| !delimiter.is_empty())),
            encoding_type: input.encoding_type,
            start_after: names.show_text(input.start_after),
            ..ListObjectsV2Output::default()
        };
        if Details::are_asked_for(request) {
            let details = listing.items.iter().filter_map(|item| match item {
                Item::Entry { key, value, .. } => Some(Details::of(request, key, None, value)),
                Item::Prefix(_) => None,
            });
            let objects = page.contents.take().into_iter().flatten().zip(details);
            let entries = objects.map(|(object, details)| Ok(Listed::Object(object, details?)));
            set_document(request, "ListBucketResult", &page, &entries.collect::<S3Result<Vec<_>>>()?)?;
        }
        Ok(page)
    }

    pub(super) async fn list_v1(&self, request: &Request, input: ListObjectsInput) -> S3Result<ListObjectsOutput> {
        let names = Names::of(input.encoding_type.as_ref())?;
        let query =
            marker_query(input.marker.as_deref(), input.prefix.as_deref(), input.delimiter.as_deref(), input.max_keys)?;
        let shown = self.listing(request, &query, names, true).await?;
        let listing = shown.listing;
        let next_marker = listing.items.last().filter(|_| listing.more).map(|last| names.show(last.name()));
        Ok(ListObjectsOutput {
            name: Some(input.bucket),
            prefix: Some(names.show_sparingly(&input.prefix.unwrap_or_default())),
            marker: names.show_text(Some(input.marker.unwrap_or_default())),
            max_keys: i32::try_from(query.items_max).ok(),
            is_truncated: Some(listing.more),
            contents: Some(shown.contents),
            common_prefixes: Some(shown.prefixes),
            // S3: only with a delimiter; without one the last key serves.
            next_marker: next_marker.filter(|_| !query.delimiter.is_empty()),
            delimiter: names.show_text(input.delimiter.filter(|delimiter| !delimiter.is_empty())),
            encoding_type: input.encoding_type,
            ..ListObjectsOutput::default()
        })
    }

    pub(super) async fn list_versions(
        &self,
        request: &Request,
        input: ListObjectVersionsInput,
    ) -> S3Result<ListObjectVersionsOutput> {
        let names = Names::of(input.encoding_type.as_ref())?;
        let marker = input.key_marker.as_deref().filter(|key| !key.is_empty());
        let query = marker_query(marker, input.prefix.as_deref(), input.delimiter.as_deref(), input.max_keys)?;
        let bucket = self.bucket(request).await?;
        let store = self.gateway.storage.store(&bucket).await.map_err(of_store)?;
        let after = match (marker, input.version_id_marker.as_deref().filter(|id| !id.is_empty())) {
            (None, Some(_)) => return Err(invalid_argument("A version-id-marker needs a key-marker.")),
            (Some(marker), Some(id)) if marker.as_bytes() == query.after => {
                let found = store.resolve(marker, id).await.map_err(of_store)?;
                VersionsAfter::Version(
                    found.ok_or_else(|| invalid_argument(format!("Invalid version-id-marker `{id}`.")))?,
                )
            }
            _ => VersionsAfter::Key,
        };
        let listing = store.list(&query, Some(after)).await.map_err(of_store)?;
        let (mut history, mut prefixes) = (Vec::new(), Vec::new());
        let mut owners = Owners::new(self, &bucket);
        for item in &listing.items {
            let Item::Entry { key, value, is_latest } = item else {
                prefixes.push(CommonPrefix { prefix: Some(names.show(item.name())) });
                continue;
            };
            let object = show_object(names.show(key), value, Some(owners.of(&value.access).await?));
            let dto::Object { key, last_modified, owner, size, e_tag, checksum_algorithm, checksum_type, .. } = object;
            let (version_id, is_latest) = (Some(value.shown_id()), Some(*is_latest));
            if value.is_marker {
                history.push(Listed::Marker(DeleteMarkerEntry { is_latest, key, last_modified, owner, version_id }));
            } else {
                let details = Details::of(request, item.name(), version_id.as_deref(), value)?;
                history.push(Listed::Version(
                    ObjectVersion {
                        storage_class: Some(value.attributes.storage_class_name().into()),
                        restore_status: None,
                        checksum_algorithm,
                        checksum_type,
                        e_tag,
                        is_latest,
                        key,
                        last_modified,
                        owner,
                        size,
                        version_id,
                    },
                    details,
                ));
            }
        }
        let last = listing.items.last().filter(|_| listing.more);
        let page = ListObjectVersionsOutput {
            name: Some(input.bucket),
            prefix: names.show_text(Some(input.prefix.unwrap_or_default())),
            key_marker: names.show_text(Some(input.key_marker.unwrap_or_default())),
            version_id_marker: Some(input.version_id_marker.unwrap_or_default()),
            max_keys: i32::try_from(query.items_max).ok(),
            is_truncated: Some(listing.more),

            common_prefixes: Some(prefixes),
            next_key_marker: last.map(|last| names.show(last.name())),
            next_version_id_marker: if let Some(Item::Entry { value, .. }) = last {
                Some(value.shown_id())
            } else {
                None
            },
            delimiter: names.show_text(input.delimiter.filter(|delimiter| !delimiter.is_empty())),
            encoding_type: input.encoding_type,
            ..ListObjectVersionsOutput::default()
        };
        set_document(request, "ListVersionsResult", &page, &history)?;
        Ok(page)
    }
}

enum Listed {
    Object(dto::Object, Details),
    Version(ObjectVersion, Details),
    Marker(DeleteMarkerEntry),
}

/// Clients take a key's history from the order of the elements. The protocol library would list the markers apart, and
/// does not know the [`Details`].
fn set_document(request: &Request, root: &str, page: &impl SerializeContent, entries: &[Listed]) -> S3Result<()> {
    let mut document = Vec::new();
    let mut writer = Serializer::new(&mut document);
    writer.decl().map_err(s3s::S3Error::internal_error)?;
    let written = writer.element_with_ns(root, s3_http::xml::NAMESPACE, |writer| {
        page.serialize_content(writer)?;
        entries.iter().try_for_each(|listed| match listed {
            Listed::Object(object, details) => details.write("Contents", object, writer),
            Listed::Version(version, details) => details.write("Version", version, writer),
            Listed::Marker(marker) => writer.content("DeleteMarker", marker),
        })
    });
    written.map_err(s3s::S3Error::internal_error)?;
    request.reply_document.get_or_init(|| document.into());
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tokens_come_back() {
        let position = "a/ü\u{10ffff}".as_bytes();
        assert_eq!(position_of(&hex::encode(position)).unwrap(), position);
        for wrong in ["1", "xx", "ü1", "+1"] {
            assert!(position_of(wrong).is_err(), "{wrong}");
        }
        assert_eq!(percent_encode("a b/ü+".as_bytes()), "a%20b/%C3%BC%2B");
        assert_eq!(Names::Url.show_sparingly("a b/ü\n+%\r"), "a b/ü\n%2B%25%0D");
    }

    #[test]
    fn page_sizes_are_bounded() {
        assert_eq!(page_size(None).unwrap(), 1000);
        assert_eq!(page_size(Some(5000)).unwrap(), 1000);
        assert_eq!(page_size(Some(0)).unwrap(), 0);
        assert!(page_size(Some(-1)).is_err());
    }
}
