//! AWS Signature Version 2, which boto3 still uses by default for presigned URLs and forms.

use base64::{Engine, engine::general_purpose::STANDARD};
use ring::hmac;
use s3s::S3Result;

use super::{LIFETIME_SECONDS_MAX, SKEW_SECONDS_MAX, check_skew, expired, missing_date, signature_mismatch};
use crate::{
    errors::{access_denied, invalid_argument},
    head::Head,
    times::parse_http_date,
};

/// The query parameters that the signature covers, in the order in which they are signed.
const SIGNED_PARAMETERS: &str = "accelerate acl analytics cors defaultObjectAcl delete inventory lifecycle location \
    logging metrics notification object-lock partNumber policy replication requestPayment response-cache-control \
    response-content-disposition response-content-encoding response-content-language response-content-type \
    response-expires restore select select-type storageClass tagging torrent uploadId uploads versionId versioning \
    versions website";

/// Subresources that SigV2 does not cover. The holder of a presigned URL could add one, and so turn an upload into a
/// legal hold, for example.
const UNSIGNED_SUBRESOURCES: [&str; 6] =
    ["encryption", "legal-hold", "ownershipControls", "policyStatus", "publicAccessBlock", "retention"];

/// A signature that has been parsed and is within its lifetime, but has not been verified.
#[derive(Debug)]
pub struct Signed {
    pub access_key: String,
    signature: String,
    /// The fourth line of the string to sign.
    date: String,
}

impl Signed {
    /// Removes the signature's parameters from the query, and moves `x-amz-*` parameters to the headers. SigV2 does not
    /// sign these parameters as part of the query, so they must be headers before the signature is verified.
    pub fn take(head: &mut Head, now: i64) -> S3Result<Self> {
        head.move_query_to_headers()?;
        let Some(signature) = head.query.remove("Signature") else { return Self::from_header(head, now) };
        if let Some(name) = UNSIGNED_SUBRESOURCES.iter().find(|name| head.query.contains_key(**name)) {
            return Err(access_denied(format!("A SigV2 URL cannot sign `{name}`. Use Signature Version 4.")));
        }
        let mut take = |name: &str| {
            head.query.remove(name).ok_or_else(|| access_denied(format!("The presigned URL has no {name}.")))
        };
        let (access_key, date) = (take("AWSAccessKeyId")?, take("Expires")?);
        let invalid = |_| access_denied(format!("Invalid Expires `{date}`: expected seconds since 1970."));
        check_expiry(date.parse().map_err(invalid)?, now)?;
        for name in ["content-type", "content-md5"] {
            // boto3 repeats these signed headers in the query.
            if let Some(value) = head.query.remove(name) {
                head.add_header(name, &value).map_err(|_| signature_mismatch())?;
            }
        }
        Ok(Self { access_key, signature, date })
    }

    fn from_header(head: &Head, now: i64) -> S3Result<Self> {
        let authorization = head.header("authorization").unwrap_or_default();
        let (access_key, signature) = (authorization.strip_prefix("AWS ").and_then(|rest| rest.split_once(':')))
            .ok_or_else(|| invalid_argument("Invalid Authorization header: expected AWS KEY:SIGNATURE."))?;
        // With x-amz-date, the Date header is not signed and must not count.
        let (signed_at, date) = if head.headers.contains_key("x-amz-date") {
            (head.header("x-amz-date"), None)
        } else {
            (head.header("date"), head.header("date"))
        };
        check_skew(signed_at.as_deref().and_then(parse_http_date).ok_or_else(missing_date)?, now)?;
        Ok(Self { access_key: access_key.to_owned(), signature: signature.to_owned(), date: date.unwrap_or_default() })
    }

    pub fn verify(&self, head: &Head, secret: &str) -> S3Result<()> {
        let header = |name: &str| head.header(name).unwrap_or_default();
        let mut text =
            format!("{}\n{}\n{}\n{}\n", head.method, header("content-md5"), header("content-type"), self.date);
        let names = head.headers.keys().map(hyper::header::HeaderName::as_str);
        let mut names: Vec<&str> = names.filter(|name| name.starts_with("x-amz-")).collect();
        names.sort_unstable();
        for name in names {
            text += &format!("{name}:{}\n", header(name).trim());
        }
        if let Some(bucket) = head.host_bucket() {
            text += &format!("/{bucket}");
        }
        text += &head.raw_path;
        let mut query = String::new();
        for name in SIGNED_PARAMETERS.split(' ') {
            let Some(value) = head.parameter(name) else { continue };
            let (separator, equals) =
                (if query.is_empty() { "?" } else { "&" }, if value.is_empty() { "" } else { "=" });
            query += &format!("{separator}{name}{equals}{value}");
        }
        let outcome = verify_text(secret, &format!("{text}{query}"), &self.signature);
        if outcome.is_err() && head.target().is_ok_and(|target| target.as_bucket().is_some()) && !text.ends_with('/') {
            // boto3 signs `/bucket/` and sends `/bucket`.
            return verify_text(secret, &format!("{text}/{query}"), &self.signature);
        }
        outcome
    }
}

/// SigV2 URLs and forms state when they expire, but not when they were signed, so the remaining lifetime is bounded.
pub fn check_expiry(expires: i64, now: i64) -> S3Result<()> {
    if now > expires {
        return Err(expired());
    }
    if expires - now > LIFETIME_SECONDS_MAX + SKEW_SECONDS_MAX {
        return Err(access_denied("The signature expires more than 604800 seconds (7 days) from now."));
    }
    Ok(())
}

/// Verifies a base64 signature of `text` in constant time.
pub fn verify_text(secret: &str, text: &str, signature: &str) -> S3Result<()> {
    let key = hmac::Key::new(hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY, secret.as_bytes());
    let signature = STANDARD.decode(signature).ok().ok_or_else(signature_mismatch)?;
    hmac::verify(&key, text.as_bytes(), &signature).map_err(|_| signature_mismatch())
}
