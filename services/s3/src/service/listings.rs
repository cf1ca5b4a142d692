//! ListObjects, ListObjectsV2 and ListObjectVersions.

use client::classes::s3_index::{Listed, PAGE_ITEMS_MAX, behind_all};
use s3s::{
    S3Result,
    dto::{
        CommonPrefix, EncodingType, ListObjectVersionsInput, ListObjectVersionsOutput, ListObjectsInput,
        ListObjectsOutput, ListObjectsV2Input, ListObjectsV2Output, ObjectVersion,
    },
};

use super::{Service, buckets::owner};
use crate::{
    attributes::STANDARD,
    auth::Identity,
    errors::{internal_error, invalid_argument},
    index::{Listing, ListingQuery},
    request::Request,
    times::timestamp,
};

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

    pub fn show(self, name: &[u8]) -> S3Result<String> {
        match self {
            Self::Plain => String::from_utf8(name.to_vec()).map_err(|_| {
                tracing::error!(name = %name.escape_ascii(), "a key in the index is not UTF-8");
                internal_error()
            }),
            Self::Url => Ok(percent_encode(name)),
        }
    }

    pub fn show_text(self, text: Option<String>) -> S3Result<Option<String>> {
        text.map(|text| self.show(text.as_bytes())).transpose()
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
pub(super) fn is_common_prefix(marker: &str, prefix: Option<&str>, delimiter: Option<&str>) -> bool {
    let rest = marker.strip_prefix(prefix.unwrap_or_default());
    let split =
        rest.zip(delimiter.filter(|delimiter| !delimiter.is_empty())).and_then(|(rest, at)| rest.split_once(at));
    split.is_some_and(|(_, after)| after.is_empty())
}

/// The query for the page after `marker`. A marker that is a common prefix stands after every key below it.
fn marker_query(
    marker: Option<&str>,
    prefix: Option<&str>,
    delimiter: Option<&str>,
    size: Option<i32>,
) -> S3Result<ListingQuery> {
    let bytes = |text: Option<&str>| text.unwrap_or_default().as_bytes().to_vec();
    let is_prefix = is_common_prefix(marker.unwrap_or_default(), prefix, delimiter);
    let after = if is_prefix { behind_all(&bytes(marker)) } else { bytes(marker) };
    Ok(ListingQuery { prefix: bytes(prefix), delimiter: bytes(delimiter), after, items_max: page_size(size)? })
}

/// What a listing is shown as.
struct Shown {
    contents: Vec<s3s::dto::Object>,
    prefixes: Vec<CommonPrefix>,
}

fn show(listing: &Listing, names: Names, user: Option<&Identity>) -> S3Result<Shown> {
    let mut shown = Shown { contents: Vec::new(), prefixes: Vec::new() };
    for item in &listing.items {
        let name = names.show(item.name())?;
        match item {
            Listed::Prefix(_) => shown.prefixes.push(CommonPrefix { prefix: Some(name) }),
            Listed::Object { size, etag, modified_ms, .. } => shown.contents.push(s3s::dto::Object {
                key: Some(name),
                size: i64::try_from(*size).ok(),
                e_tag: Some(s3s::dto::ETag::Strong(etag.clone())),
                last_modified: Some(timestamp(*modified_ms)),
                owner: user.map(owner),
                storage_class: Some(
                    listing.storage_classes.get(item.name()).map_or(STANDARD, String::as_str).to_owned().into(),
                ),
                ..s3s::dto::Object::default()
            }),
        }
    }
    Ok(shown)
}

impl Service {
    async fn listing(&self, user: &str, bucket: &str, query: &ListingQuery) -> S3Result<Listing> {
        if query.items_max == 0 {
            self.gateway.bucket(bucket, user).await?;
            return Ok(Listing::default());
        }
        self.gateway.list(bucket, user, query).await
    }

    pub(super) async fn list_v2(&self, request: &Request, input: ListObjectsV2Input) -> S3Result<ListObjectsV2Output> {
        let names = Names::of(input.encoding_type.as_ref())?;
        let after = match (&input.continuation_token, &input.start_after) {
            (Some(token), _) => position_of(token)?,
            (None, Some(after)) => after.clone().into_bytes(),
            (None, None) => Vec::new(),
        };
        let query = ListingQuery {
            prefix: input.prefix.clone().unwrap_or_default().into_bytes(),
            delimiter: input.delimiter.clone().unwrap_or_default().into_bytes(),
            after,
            items_max: page_size(input.max_keys)?,
        };
        let listing = self.listing(&request.user.name, &input.bucket, &query).await?;
        let next = listing.items.last().filter(|_| listing.more).map(|last| hex::encode(last.position()));
        let shown = show(&listing, names, Some(&request.user).filter(|_| input.fetch_owner == Some(true)))?;
        Ok(ListObjectsV2Output {
            name: Some(input.bucket),
            prefix: names.show_text(Some(input.prefix.unwrap_or_default()))?,
            max_keys: i32::try_from(query.items_max).ok(),
            key_count: i32::try_from(listing.items.len()).ok(),
            continuation_token: input.continuation_token,
            is_truncated: Some(listing.more),
            next_continuation_token: next,
            contents: Some(shown.contents),
            common_prefixes: Some(shown.prefixes),
            delimiter: names.show_text(input.delimiter.filter(|delimiter| !delimiter.is_empty()))?,
            encoding_type: input.encoding_type,
            start_after: names.show_text(input.start_after)?,
            ..ListObjectsV2Output::default()
        })
    }

    pub(super) async fn list_v1(&self, request: &Request, input: ListObjectsInput) -> S3Result<ListObjectsOutput> {
        let names = Names::of(input.encoding_type.as_ref())?;
        let query =
            marker_query(input.marker.as_deref(), input.prefix.as_deref(), input.delimiter.as_deref(), input.max_keys)?;
        let listing = self.listing(&request.user.name, &input.bucket, &query).await?;
        let last = listing.items.last().filter(|_| listing.more);
        let next_marker = last.map(|last| names.show(last.name())).transpose()?;
        let shown = show(&listing, names, Some(&request.user))?;
        Ok(ListObjectsOutput {
            name: Some(input.bucket),
            prefix: names.show_text(Some(input.prefix.unwrap_or_default()))?,
            marker: names.show_text(Some(input.marker.unwrap_or_default()))?,
            max_keys: i32::try_from(query.items_max).ok(),
            is_truncated: Some(listing.more),
            contents: Some(shown.contents),
            common_prefixes: Some(shown.prefixes),
            // S3: only with a delimiter; without one the last key serves.
            next_marker: next_marker.filter(|_| !query.delimiter.is_empty()),
            delimiter: names.show_text(input.delimiter.filter(|delimiter| !delimiter.is_empty()))?,
            encoding_type: input.encoding_type,
            ..ListObjectsOutput::default()
        })
    }

    /// Buckets are not versioned, so every object is listed once, as the version `null`.
    pub(super) async fn list_versions(
        &self,
        request: &Request,
        input: ListObjectVersionsInput,
    ) -> S3Result<ListObjectVersionsOutput> {
        let names = Names::of(input.encoding_type.as_ref())?;
        if let Some(marker) = input.version_id_marker.as_deref().filter(|marker| !matches!(*marker, "" | "null")) {
            return Err(invalid_argument(format!("Invalid version-id-marker `{marker}`: expected null.")));
        }
        let query = marker_query(
            input.key_marker.as_deref(),
            input.prefix.as_deref(),
            input.delimiter.as_deref(),
            input.max_keys,
        )?;
        let listing = self.listing(&request.user.name, &input.bucket, &query).await?;
        let last = listing.items.last().filter(|_| listing.more);
        let shown = show(&listing, names, Some(&request.user))?;
        let version = |object: s3s::dto::Object| ObjectVersion {
            key: object.key,
            size: object.size,
            e_tag: object.e_tag,
            last_modified: object.last_modified,
            owner: object.owner,
            storage_class: object.storage_class.map(|class| class.as_str().to_owned().into()),
            version_id: Some("null".to_owned()),
            is_latest: Some(true),
            ..ObjectVersion::default()
        };
        Ok(ListObjectVersionsOutput {
            name: Some(input.bucket),
            prefix: names.show_text(Some(input.prefix.unwrap_or_default()))?,
            key_marker: names.show_text(Some(input.key_marker.unwrap_or_default()))?,
            version_id_marker: Some(input.version_id_marker.unwrap_or_default()),
            max_keys: i32::try_from(query.items_max).ok(),
            is_truncated: Some(listing.more),
            versions: Some(shown.contents.into_iter().map(version).collect()),
            common_prefixes: Some(shown.prefixes),
            next_key_marker: last.map(|last| names.show(last.name())).transpose()?,
            next_version_id_marker: last.map(|_| "null".to_owned()),
            delimiter: names.show_text(input.delimiter.filter(|delimiter| !delimiter.is_empty()))?,
            encoding_type: input.encoding_type,
            ..ListObjectVersionsOutput::default()
        })
    }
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
    }

    #[test]
    fn page_sizes_are_bounded() {
        assert_eq!(page_size(None).unwrap(), 1000);
        assert_eq!(page_size(Some(5000)).unwrap(), 1000);
        assert_eq!(page_size(Some(0)).unwrap(), 0);
        assert!(page_size(Some(-1)).is_err());
    }
}
