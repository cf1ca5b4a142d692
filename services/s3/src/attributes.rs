//! What is stored with an object, an upload or a part besides its data.
//!
//! The encoding of these records is fixed. Later fields go into an [`Extension`] that follows the record, which
//! gateways of the first release skip.

use std::collections::BTreeMap;

use client::classes::s3_index::{decode_with_rest, encode};
use s3s::{S3ErrorCode, S3Result, dto::Metadata};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use crate::{
    checksum::{Algorithm, Checksum, Scope},
    errors::{invalid_argument, refuse},
    head::Head,
    tags::{self, Tags},
    times::{format_http_date, parse_http_date},
};

/// Bytes of all names and values of user metadata, as on AWS.
const METADATA_BYTES_MAX: usize = 2048;
/// Bytes of all [`STORED_HEADERS`] of an object.
const HEADER_BYTES_MAX: usize = 8192;
const REDIRECT: &str = "x-amz-website-redirect-location";

/// Headers that are stored as text and returned with the object.
pub(crate) const STORED_HEADERS: [&str; 7] = [
    "content-type",
    "content-encoding",
    "content-language",
    "content-disposition",
    "cache-control",
    "expires",
    REDIRECT,
];

/// An object's attributes. The index class reads the fields up to `storage_class`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(crate) struct Attributes {
    pub content_type: Option<String>,
    pub content_encoding: Option<String>,
    pub content_language: Option<String>,
    pub content_disposition: Option<String>,
    pub cache_control: Option<String>,
    /// The `Expires` header in milliseconds since 1970, if it is a date.
    pub expires_ms: Option<i64>,
    pub website_redirect: Option<String>,
    /// `None` for STANDARD.
    pub storage_class: Option<String>,
    pub metadata: BTreeMap<String, String>,
    pub checksum: Option<Checksum>,
    /// Empty unless the object is a completed multipart upload.
    pub part_sizes: Vec<u64>,
    #[serde(skip)]
    pub extension: Extension,
}

/// Attributes added in the second release. Stored only when not empty.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(crate) struct Extension {
    /// The `Expires` header, if `expires_ms` does not reproduce it.
    pub expires: Option<String>,
    pub tags: Tags,
}

/// What CreateMultipartUpload specified.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(crate) struct UploadAttributes {
    pub object: Attributes,
    pub checksum: Option<(Algorithm, Scope)>,
}

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(crate) struct PartAttributes {
    pub checksum: Option<Checksum>,
}

fn encode_extended(record: &impl Serialize, extension: &Extension) -> Vec<u8> {
    let mut bytes = Vec::from(encode(record));
    if *extension != Extension::default() {
        bytes.extend_from_slice(&encode(extension));
    }
    bytes
}

fn decode_extended<T: DeserializeOwned>(bytes: &[u8]) -> client::Result<(T, Extension)> {
    let (record, rest) = decode_with_rest(bytes)?;
    let extension = if rest.is_empty() { Extension::default() } else { decode_with_rest(rest)?.0 };
    Ok((record, extension))
}

impl UploadAttributes {
    pub fn to_bytes(&self) -> Vec<u8> {
        encode_extended(self, &self.object.extension)
    }

    pub fn from_bytes(bytes: &[u8]) -> client::Result<Self> {
        let (mut upload, extension): (Self, _) = decode_extended(bytes)?;
        upload.object.extension = extension;
        Ok(upload)
    }
}

impl Attributes {
    pub fn to_bytes(&self) -> Vec<u8> {
        encode_extended(self, &self.extension)
    }

    pub fn from_bytes(bytes: &[u8]) -> client::Result<Self> {
        let (attributes, extension): (Self, _) = decode_extended(bytes)?;
        Ok(Self { extension, ..attributes })
    }

    /// The attributes that a request gives to a new object. `metadata` is its decoded `x-amz-meta-*` headers.
    pub fn of_request(head: &Head, metadata: Option<Metadata>) -> S3Result<Self> {
        let metadata: BTreeMap<String, String> = metadata.into_iter().flatten().collect();
        if metadata.iter().map(|(name, value)| name.len() + value.len()).sum::<usize>() > METADATA_BYTES_MAX {
            return Err(refuse(S3ErrorCode::MetadataTooLarge, "User metadata may have at most 2048 bytes."));
        }
        if head.headers.contains_key("x-amz-meta-") {
            return Err(invalid_argument("A metadata header needs a name after `x-amz-meta-`."));
        }
        let headers = STORED_HEADERS.map(|name| head.header(name));
        if headers.iter().flatten().map(String::len).sum::<usize>() > HEADER_BYTES_MAX {
            let message = "The headers that are stored with an object may have at most 8192 bytes.";
            return Err(refuse(S3ErrorCode::RequestHeaderSectionTooLarge, message));
        }
        let [content_type, encoding, content_language, content_disposition, cache_control, expires, website_redirect] =
            headers;
        let expires_at = expires.as_deref().and_then(parse_http_date);
        let expires = expires.filter(|text| expires_at.and_then(format_http_date).as_ref() != Some(text));
        Ok(Self {
            content_type,
            content_encoding: encoding.and_then(stored_encoding),
            content_language,
            content_disposition,
            cache_control,
            expires_ms: expires_at.map(|seconds| seconds * 1000),
            website_redirect,
            storage_class: head.header("x-amz-storage-class").filter(|class| class != STANDARD),
            metadata,
            checksum: None,
            part_sizes: Vec::new(),
            extension: Extension { expires, tags: tags::of_request(head)? },
        })
    }

    /// Names and values of the [`STORED_HEADERS`] that the object has.
    pub fn headers(&self) -> impl Iterator<Item = (&'static str, String)> {
        let date = || format_http_date(self.expires_ms?.div_euclid(1000));
        let values = [
            self.content_type.clone().or_else(|| Some("binary/octet-stream".to_owned())),
            self.content_encoding.clone(),
            self.content_language.clone(),
            self.content_disposition.clone(),
            self.cache_control.clone(),
            self.extension.expires.clone().or_else(date),
            self.website_redirect.clone(),
        ];
        STORED_HEADERS.into_iter().zip(values).filter_map(|(name, value)| Some((name, value?)))
    }

    pub fn metadata(&self) -> Option<Metadata> {
        let metadata = self.metadata.iter().map(|(name, value)| (name.clone(), value.clone()));
        (!self.metadata.is_empty()).then(|| metadata.collect())
    }

    pub fn storage_class_name(&self) -> String {
        self.storage_class.clone().unwrap_or_else(|| STANDARD.to_owned())
    }
}

/// Removes `aws-chunked`, which describes the request and not the object.
fn stored_encoding(encoding: String) -> Option<String> {
    let is_kept = |coding: &&str| coding.trim() != "aws-chunked";
    let kept = encoding.split(',').filter(is_kept).collect::<Vec<_>>().join(",");
    Some(kept.trim().to_owned()).filter(|kept| !kept.is_empty())
}

pub(crate) const STANDARD: &str = "STANDARD";

#[cfg(test)]
mod tests {
    use super::*;

    fn returned(name: &str, value: &str) -> Option<String> {
        let attributes = Attributes::of_request(&Head::for_test("PUT", "/b/k", &[(name, value)]), None).unwrap();
        let stored = Attributes::from_bytes(&attributes.to_bytes()).unwrap();
        stored.headers().find(|(other, _)| *other == name).map(|(_, value)| value)
    }

    #[test]
    fn headers_are_returned_as_they_were_given() {
        for (name, value) in [
            ("expires", "0"),
            ("expires", "Fri, 3 Sep 2027 01:02:03 GMT"),
            ("expires", "Fri, 03 Sep 2027 01:02:03 GMT"),
            ("content-disposition", "attachment; filename=\"résumé 日本.pdf\""),
            ("content-encoding", "deflate, gzip"),
        ] {
            assert_eq!(returned(name, value).as_deref(), Some(value));
        }
        assert_eq!(returned("content-encoding", "aws-chunked"), None);
        assert_eq!(returned("content-encoding", "aws-chunked, gzip").as_deref(), Some("gzip"));
    }

    #[test]
    fn metadata_and_headers_are_bounded() {
        let head = Head::for_test("PUT", "/b/k", &[]);
        let metadata = |bytes: usize| Some([("k".to_owned(), "v".repeat(bytes - 1))].into());
        assert!(Attributes::of_request(&head, metadata(METADATA_BYTES_MAX)).is_ok());
        let refused = Attributes::of_request(&head, metadata(METADATA_BYTES_MAX + 1)).unwrap_err();
        assert_eq!(*refused.code(), S3ErrorCode::MetadataTooLarge);
        let head = Head::for_test("PUT", "/b/k", &[("expires", &"x".repeat(HEADER_BYTES_MAX + 1))]);
        assert!(Attributes::of_request(&head, None).is_err());
    }
}
