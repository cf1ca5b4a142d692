//! An object's attributes in the headers of requests and replies.

use std::collections::BTreeMap;

use s3_http::{
    errors::{invalid_argument, refuse},
    head::Head,
    tags,
    times::{format_http_date, parse_http_date},
};
use s3_store::attributes::{Attributes, Extension, STANDARD};
use s3s::{S3ErrorCode, S3Result, dto::Metadata};

pub(crate) use s3_store::attributes::STORED_HEADERS;

/// Bytes of all names and values of user metadata, as on AWS.
const METADATA_BYTES_MAX: usize = 2048;
/// Bytes of the stored headers of an object, such as `Content-Type`.
const HEADER_BYTES_MAX: usize = 8192;

/// The attributes that a request gives to a new object. `metadata` is its decoded `x-amz-meta-*` headers.
pub(crate) fn requested_attributes(head: &Head, metadata: Option<Metadata>) -> S3Result<Attributes> {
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
    Ok(Attributes {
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
pub(crate) fn headers_of(attributes: &Attributes) -> impl Iterator<Item = (&'static str, String)> {
    attributes.headers(format_http_date)
}

pub(crate) fn metadata_of(attributes: &Attributes) -> Option<Metadata> {
    let metadata = attributes.metadata.iter().map(|(name, value)| (name.clone(), value.clone()));
    (!attributes.metadata.is_empty()).then(|| metadata.collect())
}

/// Removes `aws-chunked`, which describes the request and not the object.
fn stored_encoding(encoding: String) -> Option<String> {
    let is_kept = |coding: &&str| coding.trim() != "aws-chunked";
    let kept = encoding.split(',').filter(is_kept).collect::<Vec<_>>().join(",");
    Some(kept.trim().to_owned()).filter(|kept| !kept.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn returned(name: &str, value: &str) -> Option<String> {
        let attributes = requested_attributes(&Head::for_test("PUT", "/b/k", &[(name, value)]), None).unwrap();
        let stored = Attributes::from_bytes(&attributes.to_bytes()).unwrap();
        headers_of(&stored).find(|(other, _)| *other == name).map(|(_, value)| value)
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
        assert!(requested_attributes(&head, metadata(METADATA_BYTES_MAX)).is_ok());
        let refused = requested_attributes(&head, metadata(METADATA_BYTES_MAX + 1)).unwrap_err();
        assert_eq!(*refused.code(), S3ErrorCode::MetadataTooLarge);
        let head = Head::for_test("PUT", "/b/k", &[("expires", &"x".repeat(HEADER_BYTES_MAX + 1))]);
        assert!(requested_attributes(&head, None).is_err());
    }
}
