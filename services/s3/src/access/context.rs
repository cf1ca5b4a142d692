//! The condition keys of a request.

use s3_http::{
    errors::invalid_argument,
    head::Head,
    tags,
    times::{milliseconds, seconds},
    xml,
};
use s3_policy::{Caller, Context, Permission, format_time};
use s3s::{S3Result, dto};
use time::{OffsetDateTime, format_description::well_known::Rfc3339};

use crate::request::{Exchange, Request};

/// Bytes of a header or parameter that a policy can test. It bounds the cost of wildcards. `Referer` and `User-Agent`
/// are cut to this length.
const VALUE_BYTES_MAX: usize = 2048;
const DAY_MS: u64 = 86_400_000;

/// Headers whose condition key is `s3:` and their name.
const HEADERS: [&str; 11] = [
    "if-match",
    "if-none-match",
    "x-amz-acl",
    "x-amz-content-sha256",
    "x-amz-metadata-directive",
    "x-amz-object-ownership",
    "x-amz-server-side-encryption",
    "x-amz-server-side-encryption-aws-kms-key-id",
    "x-amz-server-side-encryption-customer-algorithm",
    "x-amz-storage-class",
    "x-amz-website-redirect-location",
];

/// The keys that the requests of all APIs have.
pub(crate) fn of_exchange(head: &Head, exchange: &Exchange) -> Context {
    let (mut context, now_ms) = (Context::default(), exchange.now_ms);
    context.add("aws:SecureTransport", exchange.is_secure.to_string());
    context.add("aws:CurrentTime", format_time(now_ms));
    context.add("aws:EpochTime", seconds(now_ms).to_string());
    context.add("aws:ViaAWSService", "false");
    context.replace("aws:SourceIp", exchange.address.map(|address| address.to_string()));
    context.replace("s3:TlsVersion", exchange.tls_version.map(str::to_owned));
    for (header, key) in [("referer", "aws:Referer"), ("user-agent", "aws:UserAgent")] {
        // The client chooses these freely, so shortening them gives it nothing.
        let shorten = |text: String| text[..text.floor_char_boundary(VALUE_BYTES_MAX)].to_owned();
        context.replace(key, head.header(header).map(shorten));
    }
    context
}

/// The keys of a request and of its caller.
pub(crate) fn of_caller(caller: &Caller, head: &Head, exchange: &Exchange) -> Context {
    let mut context = of_exchange(head, exchange);
    caller.describe(&mut context);
    context
}

/// Whether the new object gets the tags of a copy's source instead of those in `x-amz-tagging`.
pub(super) fn copies_tags(operation: &str, head: &Head) -> bool {
    operation == "CopyObject" && head.header("x-amz-tagging-directive").as_deref() != Some("REPLACE")
}

/// The keys of an S3 request, without those of its resource. `source` is the `BUCKET/KEY` of a copy.
pub(super) fn of_request(request: &Request, operation: &str, source: Option<String>) -> S3Result<Context> {
    let (head, now_ms) = (&request.head, request.exchange.now_ms);
    let mut context = Context::default();
    for header in HEADERS.into_iter().chain(Permission::ALL.map(|(_, _, header)| header)) {
        context.replace(&format!("s3:{header}"), head.header(header));
    }
    for parameter in ["prefix", "delimiter", "max-keys"] {
        context.replace(&format!("s3:{parameter}"), head.parameter(parameter).map(str::to_owned));
    }
    context.replace("s3:x-amz-copy-source", source);
    if let Some(signature) = request.user.signature {
        context.add("s3:signatureversion", if signature.is_v4 { "AWS4-HMAC-SHA256" } else { "AWS" });
        context.add("s3:authType", signature.place);
        let age_ms = signature.signed_at.map(|at| (seconds(now_ms) - at).max(0).saturating_mul(1000));
        context.replace("s3:signatureAge", age_ms.map(|age_ms| age_ms.to_string()));
        if head.header("x-amz-content-sha256").is_none() {
            context.add("s3:x-amz-content-sha256", "UNSIGNED-PAYLOAD");
        }
    }
    let creates = matches!(operation, "PutObject" | "CopyObject" | "CompleteMultipartUpload");
    if creates || matches!(operation, "CreateMultipartUpload" | "UploadPart" | "UploadPartCopy") {
        context.add("s3:ObjectCreationOperation", creates.to_string());
        if head.query.contains_key("uploadId") {
            context.continue_upload();
        }
    }
    let mut tags = tags::of_request(head)?;
    let (mut mode, mut hold) = (head.header("x-amz-object-lock-mode"), head.header("x-amz-object-lock-legal-hold"));
    let parse_date = |text: String| {
        let time = OffsetDateTime::parse(&text, &Rfc3339).map(dto::Timestamp::from);
        time.map_err(|_| invalid_argument(format!("Invalid retain-until date `{text}`: expected RFC 3339.")))
    };
    let mut until = head.header("x-amz-object-lock-retain-until-date").map(parse_date).transpose()?;
    let document = request.document();
    match operation {
        _ if document.is_empty() => {}
        "PutObjectTagging" => tags = tags::of_document(xml::parse(&document)?)?,
        "PutObjectRetention" => {
            let retention: dto::ObjectLockRetention = xml::parse(&document)?;
            (mode, until) = (retention.mode.map(|mode| mode.as_str().to_owned()), retention.retain_until_date);
        }
        "PutObjectLegalHold" => {
            hold = xml::parse::<dto::ObjectLockLegalHold>(&document)?.status.map(|status| status.as_str().to_owned());
        }
        "CreateBucket" => {
            let region = xml::parse::<dto::CreateBucketConfiguration>(&document)?.location_constraint;
            context.replace("s3:LocationConstraint", region.map(|region| region.as_str().to_owned()));
        }
        _ => {}
    }
    if !copies_tags(operation, head) {
        context.add_object_tags(&tags);
    }
    context.replace("s3:object-lock-mode", mode);
    context.replace("s3:object-lock-legal-hold", hold);
    if let Some(until) = until {
        let until_ms = u64::try_from(milliseconds(until)).unwrap_or(0);
        context.add("s3:object-lock-retain-until-date", format_time(until_ms));
        context.add(
            "s3:object-lock-remaining-retention-days",
            until_ms.saturating_sub(now_ms).div_ceil(DAY_MS).to_string(),
        );
    }
    if context.longest_value() > VALUE_BYTES_MAX {
        return Err(invalid_argument("A header or parameter that a policy can test may have at most 2048 bytes."));
    }
    context.extend(&of_caller(&request.user.caller, head, &request.exchange));
    Ok(context)
}
