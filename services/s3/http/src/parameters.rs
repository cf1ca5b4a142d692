//! The headers and query parameters that each operation implements. Everything else that S3 defines is refused.
//!
//! The lists are allow-lists, so a header that AWS or the protocol library adds later is refused until it is
//! implemented. This also catches requests that the library routes to the wrong operation: without the check,
//! `DELETE /bucket/key?acl` would delete the object.
//!
//! An `x-amz-*` header is ignored if it is empty, or has an unknown name of one word. Query parameters that S3 does not
//! define are ignored on GET and HEAD, and otherwise if they begin with `x-`.

use hyper::Method;
use s3s::{S3Error, S3Result};

use crate::{
    errors::{invalid_argument, not_implemented},
    head::{Head, header_text},
};

/// What one operation accepts. Names are separated by spaces, and a trailing `*` matches any suffix.
#[derive(Debug)]
pub struct Accepted {
    headers: &'static [&'static str],
    query: &'static str,
    /// Whether the operation's path names an object.
    is_on_object: bool,
}

/// Headers that the request pipeline handles for every operation, or that only describe the client. Nothing is billed,
/// so `x-amz-request-payer` has no effect.
const EVERYWHERE: &str = "x-amz-date x-amz-content-sha256 x-amz-decoded-content-length x-amz-trailer x-amz-user-agent \
    x-amz-api-version x-amz-te x-amz-sdk-checksum-algorithm x-amz-checksum-algorithm x-amz-checksum-crc32 \
    x-amz-checksum-crc32c x-amz-checksum-crc64nvme x-amz-checksum-sha1 x-amz-checksum-sha256 x-amz-request-payer \
    x-amz-expected-bucket-owner x-amz-security-token x-amz-cf-id x-amz-cf-pop x-minio-source-proxy-request";
/// The headers of S3 whose names have a single word. AWS ignores unknown headers. The gateway ignores only those with a
/// single word, because S3 gives its new features longer names.
const SINGLE_WORDS: &str = "x-amz-acl x-amz-mfa x-amz-restore x-amz-tagging";
const NUMBERS: &str = "x-amz-if-match-size x-amz-max-parts x-amz-mp-object-size x-amz-part-number-marker";
const ACL: &str = "x-amz-acl x-amz-grant-full-control x-amz-grant-read x-amz-grant-read-acp x-amz-grant-write \
    x-amz-grant-write-acp";
/// Standard headers that change the meaning of a request. Like `x-amz-*` headers, they must be listed to be accepted.
const GUARDED: &str =
    "x-amz-* x-minio-* if-match if-none-match if-modified-since if-unmodified-since if-range content-range";
/// MinIO's subresources. A GET with one of them would return a listing or an object.
const MINIO_PARAMETERS: &str = "events lambdaArn minio-inventory qos qos-metrics replication-*";
const NEW_OBJECT: &str = "x-amz-meta-* x-amz-storage-class x-amz-tagging x-amz-website-redirect-location \
    x-amz-object-lock-mode x-amz-object-lock-retain-until-date x-amz-object-lock-legal-hold";
/// Operations other than those that create an object check these headers against the object.
const ENCRYPTION: &str = "x-amz-server-side-encryption x-amz-server-side-encryption-aws-kms-key-id \
    x-amz-server-side-encryption-context x-amz-server-side-encryption-bucket-key-enabled \
    x-amz-server-side-encryption-customer-algorithm x-amz-server-side-encryption-customer-key \
    x-amz-server-side-encryption-customer-key-md5";
const WRITE_CONDITIONS: &str = "if-match if-none-match";
const COPY_SOURCE: &str = "x-amz-copy-source x-amz-copy-source-if-match x-amz-copy-source-if-none-match \
    x-amz-copy-source-if-modified-since x-amz-copy-source-if-unmodified-since x-amz-source-expected-bucket-owner \
    x-amz-copy-source-server-side-encryption-customer-algorithm x-amz-copy-source-server-side-encryption-customer-key \
    x-amz-copy-source-server-side-encryption-customer-key-md5";
/// Its only value asks for the restore status of archived objects, and no object is ever archived.
const LISTING: &str = "x-amz-optional-object-attributes";
const DELETION: &str = "x-amz-bypass-governance-retention";

const fn accepts(headers: &'static [&'static str], query: &'static str) -> Accepted {
    Accepted { headers, query, is_on_object: false }
}

const fn on_object(headers: &'static [&'static str], query: &'static str) -> Accepted {
    Accepted { headers, query, is_on_object: true }
}

pub const LIST_BUCKETS: Accepted = accepts(&[], "bucket-region continuation-token max-buckets prefix");
pub const CREATE_BUCKET: Accepted =
    accepts(&[ACL, "x-amz-object-ownership", "x-amz-bucket-object-lock-enabled x-minio-force-create"], "");
/// A forced DeleteBucket removes an empty bucket, and refuses any other.
pub const BUCKET: Accepted = accepts(&["x-minio-force-delete"], "");
pub const BUCKET_LOCATION: Accepted = accepts(&[], "location");
pub const BUCKET_VERSIONING: Accepted = accepts(&[], "versioning");
pub const BUCKET_LOCK: Accepted = accepts(&["x-amz-bucket-object-lock-token"], "object-lock");
pub const BUCKET_LIFECYCLE: Accepted = accepts(&["x-amz-transition-default-minimum-object-size"], "lifecycle");
pub const BUCKET_ENCRYPTION: Accepted = accepts(&[], "encryption");
pub const BUCKET_TAGGING: Accepted = accepts(&[], "tagging");
pub const RESOURCE_TAGS: Accepted = accepts(&["x-amz-account-id"], "");
pub const UNTAG_RESOURCE: Accepted = accepts(&["x-amz-account-id"], "tagKeys");
pub const RETENTION: Accepted = on_object(&[DELETION], "retention versionId");
pub const LEGAL_HOLD: Accepted = on_object(&[], "legal-hold versionId");
pub const BUCKET_CORS: Accepted = accepts(&[], "cors");
pub const LIST_OBJECTS: Accepted = accepts(&[LISTING], "delimiter encoding-type marker max-keys prefix");
pub const LIST_OBJECTS_V2: Accepted =
    accepts(&[LISTING], "list-type continuation-token delimiter encoding-type fetch-owner max-keys prefix start-after");
pub const LIST_VERSIONS: Accepted =
    accepts(&[LISTING], "versions delimiter encoding-type key-marker max-keys prefix version-id-marker");
pub const READ_OBJECT: Accepted = on_object(
    &[
        ENCRYPTION,
        "if-match if-none-match if-modified-since if-unmodified-since if-range x-amz-checksum-mode \
         x-amz-tagging-directive",
    ],
    "partNumber versionId response-cache-control response-content-disposition response-content-encoding \
     response-content-language response-content-type response-expires events qos",
);
pub const OBJECT_ATTRIBUTES: Accepted = on_object(
    &[ENCRYPTION, "x-amz-object-attributes x-amz-max-parts x-amz-part-number-marker"],
    "attributes versionId",
);
pub const OBJECT_TAGGING: Accepted = on_object(&[], "tagging versionId");
pub const PUT_OBJECT: Accepted = on_object(&[ACL, NEW_OBJECT, ENCRYPTION, WRITE_CONDITIONS, "x-amz-checksum-type"], "");
pub const COPY_OBJECT: Accepted = on_object(
    &[ACL, NEW_OBJECT, ENCRYPTION, WRITE_CONDITIONS, COPY_SOURCE, "x-amz-metadata-directive x-amz-tagging-directive"],
    "",
);
pub const DELETE_OBJECT: Accepted =
    on_object(&[DELETION, "if-match x-amz-if-match-size x-amz-if-match-last-modified-time"], "versionId");
pub const DELETE_OBJECTS: Accepted = accepts(&[DELETION], "delete");
pub const CREATE_UPLOAD: Accepted = on_object(&[ACL, NEW_OBJECT, ENCRYPTION, "x-amz-checksum-type"], "uploads");
pub const UPLOAD_PART: Accepted = on_object(&[ENCRYPTION, "x-amz-checksum-type"], "partNumber uploadId");
pub const COPY_PART: Accepted = on_object(&[ENCRYPTION, COPY_SOURCE, "x-amz-copy-source-range"], "partNumber uploadId");
pub const COMPLETE_UPLOAD: Accepted =
    on_object(&[ENCRYPTION, WRITE_CONDITIONS, "x-amz-checksum-type x-amz-mp-object-size"], "uploadId");
pub const ABORT_UPLOAD: Accepted = on_object(&["x-amz-if-match-initiated-time"], "uploadId");
pub const LIST_PARTS: Accepted = on_object(&[ENCRYPTION], "uploadId max-parts part-number-marker");
pub const LIST_UPLOADS: Accepted =
    accepts(&[], "uploads delimiter encoding-type key-marker max-uploads prefix upload-id-marker");
pub const BUCKET_POLICY: Accepted = accepts(&["x-amz-confirm-remove-self-bucket-access"], "policy");
pub const POLICY_STATUS: Accepted = accepts(&[], "policyStatus");
pub const BUCKET_ACL: Accepted = accepts(&[ACL], "acl");
pub const OBJECT_ACL: Accepted = on_object(&[ACL], "acl versionId");
pub const OWNERSHIP: Accepted = accepts(&[], "ownershipControls");
pub const ACCESS_BLOCK: Accepted = accepts(&[], "publicAccessBlock");
pub const PAYER: Accepted = accepts(&[], "requestPayment");
pub const WEBSITE: Accepted = accepts(&[], "website");
pub const NOTIFICATION: Accepted = accepts(&["x-amz-skip-destination-validation"], "notification");
pub const LOGGING: Accepted = accepts(&[], "logging");
pub const REPLICATION: Accepted = accepts(&["x-amz-bucket-object-lock-token"], "replication");
pub const REPLICA: Accepted = accepts(&[], "ika-replica");

/// Query parameters that S3 defines for some operation.
const S3_PARAMETERS: &str = "abac accelerate acl analytics annotation annotationName attributes bucket-region \
    continuation-token cors delete delimiter encoding-type encryption fetch-owner intelligent-tiering inventory \
    key-marker legal-hold lifecycle list-type location logging marker max-buckets max-keys max-parts max-uploads \
    metadataAnnotationTable metadataConfiguration metadataInventoryTable metadataJournalTable metadataTable metrics \
    notification object-lock ownershipControls part-number-marker partNumber policy policyStatus prefix \
    publicAccessBlock renameObject replication requestPayment response-* restore retention select select-type session \
    start-after tagging torrent upload-id-marker uploadId uploads version-id-marker versionId versioning versions \
    website x-amz-* X-Amz-*";

fn lists(list: &str, name: &str) -> bool {
    let is_match = |listed: &str| listed.strip_suffix('*').map_or(listed == name, |prefix| name.starts_with(prefix));
    list.split_ascii_whitespace().any(is_match)
}

pub fn is_s3_parameter(name: &str) -> bool {
    lists(S3_PARAMETERS, name)
}

/// Refuses a query parameter of S3 that none of the `implemented` operations accepts for this kind of path.
///
/// This runs before the protocol library parses the request. The library would otherwise ask for a missing header or
/// body of an unimplemented operation, as if the operation could succeed with it.
pub fn check_subresource(head: &Head, is_object: bool, implemented: &[&Accepted]) -> S3Result<()> {
    let is_implemented =
        |name| implemented.iter().any(|accepted| accepted.is_on_object == is_object && lists(accepted.query, name));
    match head.query.keys().find(|name| is_s3_parameter(name) && !is_implemented(name)) {
        Some(name) => Err(not_implemented(format!("The query parameter `{name}` is not supported here."))),
        None => Ok(()),
    }
}

/// Refuses the batch upload of MinIO's SDKs, which would otherwise store the archive in place of its files.
pub fn check_batch_upload(head: &Head) -> S3Result<()> {
    const NAME: &str = "x-amz-meta-snowball-auto-extract";
    let is_batch = head.header(NAME).is_some_and(|value| value.eq_ignore_ascii_case("true"));
    if is_batch && !head.headers.contains_key("x-amz-copy-source") {
        return Err(not_implemented(format!("Archives are not extracted (`{NAME}`). Upload each object.")));
    }
    Ok(())
}

/// The query parameter with which MinIO's clients listen for events. They repeat it for each kind of event.
pub(crate) const EVENTS: &str = "events";

pub(crate) fn refuse_listening() -> S3Error {
    not_implemented("Listening for `events`, as `mc watch` does, is not implemented. Use bucket notifications.")
}

impl Accepted {
    /// Refuses whatever `operation` would otherwise ignore.
    pub fn check(&self, operation: &str, head: &Head) -> S3Result<()> {
        let is_read = matches!(head.method, Method::GET | Method::HEAD);
        for (name, value) in &head.headers {
            let name = name.as_str();
            let is_guarded = lists(GUARDED, name) || (name == "range" && !is_read);
            // An empty value asks for nothing, but an empty condition must not make a request unconditional.
            if !is_guarded || (value.is_empty() && name.starts_with("x-amz-")) {
                continue;
            }
            match name {
                // The protocol library would read a number only up to its first other character.
                _ if lists(NUMBERS, name) && !value.to_str().is_ok_and(|text| text.parse::<i64>().is_ok()) => {
                    return Err(invalid_argument(format!(
                        "Invalid {name} `{}`: expected a whole number.",
                        header_text(value)
                    )));
                }
                _ if lists(EVERYWHERE, name) || self.headers.iter().any(|list| lists(list, name)) => {}
                _ if name.starts_with("x-amz-") && name.split('-').count() == 3 && !lists(SINGLE_WORDS, name) => {}
                _ => return Err(not_implemented(format!("{operation} does not support the header `{name}`."))),
            }
        }
        // S3 reserves `x-` names for applications. Reads also allow other names, such as those that defeat caches.
        let is_own = |name: &str| {
            !is_s3_parameter(name) && !lists(MINIO_PARAMETERS, name) && (is_read || name.starts_with("x-"))
        };
        match head.query.keys().find(|name| !lists(self.query, name) && !is_own(name)) {
            Some(name) if name == EVENTS => Err(refuse_listening()),
            Some(name) => Err(not_implemented(format!("{operation} does not support the query parameter `{name}`."))),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn code(accepted: &Accepted, method: &str, query: &str, headers: &[(&str, &str)]) -> String {
        let head = Head::for_test(method, &format!("/bucket/key?{query}"), headers);
        accepted.check("Operation", &head).map_or_else(|error| error.code().as_str().to_owned(), |()| String::new())
    }

    #[test]
    fn headers_are_implemented_or_refused() {
        for (name, value, expected) in [
            ("x-amz-meta-anything", "1", ""),
            ("user-agent", "any", ""),
            ("if-none-match", "*", ""),
            ("x-amz-expected-bucket-owner", "ada", ""),
            ("x-amz-server-side-encryption", "", ""),
            ("x-amz-custom", "1", ""),
            ("x-amz-if-match-size", "1,000", "InvalidArgument"),
            ("x-amz-mfa", "1", "NotImplemented"),
            ("x-amz-server-side-encryption-aws-kms-key-id", "key", ""),
            ("x-amz-write-offset-bytes", "5", "NotImplemented"),
            ("x-amz-checksum-sha512", "AAAA", "NotImplemented"),
            ("x-amz-not-invented-yet", "1", "NotImplemented"),
            ("if-unmodified-since", "Fri, 24 May 2013 00:00:00 GMT", "NotImplemented"),
            ("content-range", "bytes 5-9/10", "NotImplemented"),
            ("range", "bytes=5-9", "NotImplemented"),
        ] {
            assert_eq!(code(&PUT_OBJECT, "PUT", "", &[(name, value)]), expected, "{name}: {value}");
        }
    }

    #[test]
    fn an_extension_of_minio_is_refused_unless_it_works_or_changes_nothing() {
        for (accepted, method, query, header, expected) in [
            (&DELETE_OBJECT, "DELETE", "", "x-minio-force-delete", "NotImplemented"),
            (&BUCKET, "DELETE", "", "x-minio-force-delete", ""),
            (&CREATE_BUCKET, "PUT", "", "x-minio-force-create", ""),
            (&READ_OBJECT, "GET", "", "x-minio-extract", "NotImplemented"),
            (&LIST_OBJECTS_V2, "GET", "list-type=2", "x-minio-extract", "NotImplemented"),
            (&PUT_OBJECT, "PUT", "", "x-minio-source-mtime", "NotImplemented"),
            (&READ_OBJECT, "GET", "qos=1", "x-amz-tagging-directive", ""),
            (&READ_OBJECT, "GET", "annotation", "accept", "NotImplemented"),
            (&READ_OBJECT, "GET", "lambdaArn=a", "accept", "NotImplemented"),
            (&LIST_OBJECTS, "GET", "events=s3:*&ping=10", "accept", "NotImplemented"),
            (&LIST_OBJECTS, "GET", "replication-metrics=2", "accept", "NotImplemented"),
            (&LIST_OBJECTS_V2, "GET", "list-type=2&metadata=true&unsorted=true", "accept", ""),
        ] {
            assert_eq!(code(accepted, method, query, &[(header, "true")]), expected, "{query} {header}");
        }
        let batch = |value| Head::for_test("PUT", "/bucket/a.tar", &[("x-amz-meta-snowball-auto-extract", value)]);
        assert!(check_batch_upload(&batch("true")).is_err() && check_batch_upload(&batch("false")).is_ok());
    }

    #[test]
    fn listening_for_events_is_refused_by_its_name() {
        for query in ["events=s3:ObjectCreated:*", "events=s3:ObjectCreated:*&events=s3:ObjectRemoved:*"] {
            let (parts, ()) = hyper::Request::get(format!("/bucket?{query}")).body(()).unwrap().into_parts();
            let error = Head::parse(parts, &[]).and_then(|head| LIST_OBJECTS.check("ListObjects", &head)).unwrap_err();
            assert_eq!(error.code().as_str(), "NotImplemented");
            assert!(error.message().unwrap().contains("`mc watch`"), "{query}");
        }
    }

    #[test]
    fn a_subresource_is_refused_unless_an_operation_implements_it_for_that_kind_of_path() {
        let passes = |query: &str, is_object| {
            let head = Head::for_test("PUT", &format!("/bucket?{query}"), &[]);
            check_subresource(&head, is_object, &[&BUCKET_ENCRYPTION, &UPLOAD_PART, &READ_OBJECT]).is_ok()
        };
        assert!(passes("encryption", false) && !passes("encryption", true));
        assert!(passes("partNumber=1&uploadId=1", true) && !passes("uploadId=1", false));
        assert!(passes("response-expires=0&x-id=GetObject&v=123", true));
        for query in ["abac", "annotation", "metadataJournalTable", "renameObject", "restore", "select&select-type=2"] {
            assert!(!passes(query, false) && !passes(query, true), "{query}");
        }
    }

    #[test]
    fn a_subresource_is_never_mistaken_for_its_object_or_bucket() {
        for query in ["acl", "uploadId=1", "renameObject", "notInventedYet"] {
            assert_eq!(code(&PUT_OBJECT, "PUT", query, &[]), "NotImplemented", "{query}");
            assert_eq!(code(&BUCKET, "DELETE", query, &[]), "NotImplemented", "{query}");
        }
        assert_eq!(code(&LIST_BUCKETS, "GET", "list-type=2", &[]), "NotImplemented");
        assert_eq!(code(&PUT_OBJECT, "PUT", "x-id=PutObject", &[]), "");
        assert_eq!(code(&READ_OBJECT, "GET", "v=123&response-expires=0", &[]), "");
    }
}
