//! Endpoints of objects, their versions and share links.
//!
//! An administrator's share link uses a key of the bucket's owner. In the page, one upload or deletion takes up to
//! 100,000 files of up to 312 GiB, and a preview up to 16 MiB of a raster image or 256 KiB of text. HTML and SVG appear
//! as source text.

use std::cmp::Reverse;

use client::{Error, Result};
use futures::StreamExt;
use mgr::api::{
    Access::{Audited, Inspect},
    Call, Endpoint, Reply,
    Verb::{Delete, Get, Post, Upload},
};
use s3::RawRequest;
use s3_http::{
    head::{encode_component, encode_path},
    outbound::Url,
    xml::Element,
};
use serde_json::{Value, json};

use super::{
    flag,
    requester::{Requester, Signer, administration, header, leaf, on_bucket, on_object, own_key, parent, time_ms},
};
use crate::api::{data, done, function};

const PAGE_ENTRIES: &str = "200";
const RECURSIVE_PAGE_ENTRIES: &str = "1000";
/// The limit of Signature Version 4.
const LINK_SECONDS_MAX: u64 = 7 * 86_400;

pub(super) const ENDPOINTS: &[Endpoint] = &[
    Endpoint::new(
        (Get, "/s3/buckets/{bucket}/objects"),
        &["prefix?", "token?", "recursive?"],
        Inspect,
        "List one page of objects and common prefixes, or with `recursive` of all objects below the prefix",
        function!(list),
    ),
    Endpoint::new(
        (Get, "/s3/buckets/{bucket}/versions"),
        &["prefix?", "key_marker?", "version_marker?"],
        Inspect,
        "List one page of versions, delete markers and common prefixes",
        function!(versions),
    ),
    Endpoint::new(
        (Get, "/s3/buckets/{bucket}/object"),
        &["key", "version?"],
        Audited,
        "Download an object",
        function!(download),
    ),
    Endpoint::new(
        (Upload, "/s3/buckets/{bucket}/object"),
        &["key", "content_type?"],
        Audited,
        "Upload up to 64 MiB",
        function!(upload),
    ),
    Endpoint::new(
        (Delete, "/s3/buckets/{bucket}/object"),
        &["key", "version?"],
        Audited,
        "Delete an object, or destroy one version",
        function!(delete),
    ),
    Endpoint::new(
        (Post, "/s3/buckets/{bucket}/restore"),
        &["key", "version"],
        Audited,
        "Copy a version to the current object",
        function!(restore),
    ),
    Endpoint::new(
        (Post, "/s3/buckets/{bucket}/link"),
        &["key", "lifetime", "endpoint", "version?"],
        Audited,
        "Create a presigned URL with a lifetime such as 12h",
        function!(share),
    ),
    Endpoint::new((Get, "/s3/endpoint"), &[], Inspect, "Show the URL of a running gateway", function!(endpoint)),
    Endpoint::new(
        (Post, "/s3/buckets/{bucket}/uploads"),
        &["key", "content_type?"],
        Audited,
        "Begin a multipart upload",
        function!(begin_upload),
    ),
    // The beginning and the end are audited.
    Endpoint::new(
        (Upload, "/s3/buckets/{bucket}/upload"),
        &["key", "upload", "part"],
        Inspect,
        "Upload a part of up to 64 MiB",
        function!(upload_part),
    ),
    Endpoint::new(
        (Post, "/s3/buckets/{bucket}/upload"),
        &["key", "upload", "etags"],
        Audited,
        "Complete a multipart upload; `etags` is a comma-separated list",
        function!(complete_upload),
    )
    .with_large_body(),
    Endpoint::new(
        (Delete, "/s3/buckets/{bucket}/upload"),
        &["key", "upload"],
        Audited,
        "Abort a multipart upload",
        function!(abort_upload),
    ),
];

/// The S3 parameters for those of the call's `names` that are given.
fn optional<'a>(call: &'a Call, names: &[(&str, &'a str)]) -> Vec<(&'a str, &'a str)> {
    names.iter().filter_map(|(own, in_s3)| Some((*in_s3, call.given(own)?))).collect()
}

fn version(call: &Call) -> Vec<(&str, &str)> {
    optional(call, &[("version", "versionId")])
}

fn content_type(call: &Call) -> Vec<(String, String)> {
    call.given("content_type").map(|kind| ("content-type".to_owned(), kind.to_owned())).into_iter().collect()
}

/// A key in a listing. It is percent-encoded, because XML cannot hold every character.
fn key_in(element: &Element, name: &str) -> Option<String> {
    Some(percent_encoding::percent_decode_str(&element.text(name)?.replace('+', " ")).decode_utf8_lossy().into_owned())
}

fn entry(element: &Element) -> Value {
    let size = element.text("Size").and_then(|size| size.parse::<u64>().ok());
    json!({ "key": key_in(element, "Key"), "size": size, "modified_ms": time_ms(element, "LastModified") })
}

/// One page of a listing, and its common prefixes.
async fn page(call: &Call, kind: (&str, &str), position: &[(&str, &str)]) -> Result<(Element, Value)> {
    let common = [kind, ("encoding-type", "url"), ("prefix", call.text("prefix"))];
    let extent: &[(&str, &str)] = if flag(call, "recursive")? {
        &[("max-keys", RECURSIVE_PAGE_ENTRIES)]
    } else {
        &[("max-keys", PAGE_ENTRIES), ("delimiter", "/")]
    };
    let query = [&common[..], extent, &optional(call, position)].concat();
    let page = Requester::open(call).await?.element(on_bucket(call, "GET", &query)?).await?;
    let prefixes = page.all("CommonPrefixes").filter_map(|entry| key_in(entry, "Prefix")).collect();
    Ok((page, prefixes))
}

async fn list(call: Call) -> Result<Reply> {
    let (page, prefixes) = page(&call, ("list-type", "2"), &[("token", "continuation-token")]).await?;
    let objects: Value = page.all("Contents").map(entry).collect();
    data(json!({ "objects": objects, "prefixes": prefixes, "next_token": page.text("NextContinuationToken") }))
}

async fn versions(call: Call) -> Result<Reply> {
    let position = [("key_marker", "key-marker"), ("version_marker", "version-id-marker")];
    let (page, prefixes) = page(&call, ("versions", ""), &position).await?;
    let is_current = |element: &Element| element.text("IsLatest") == Some("true");
    let mut entries: Vec<&Element> = page.all("Version").chain(page.all("DeleteMarker")).collect();
    entries.sort_by_cached_key(|one| (key_in(one, "Key"), !is_current(one), Reverse(time_ms(one, "LastModified"))));
    let row = |element: &Element| {
        let mut row = entry(element);
        row["version"] = json!(element.text("VersionId"));
        row["is_current"] = json!(is_current(element));
        row["is_delete_marker"] = json!(element.name == "DeleteMarker");
        row
    };
    let next = (page.text("IsTruncated") == Some("true")).then(|| {
        let version = page.text("NextVersionIdMarker").unwrap_or_default();
        json!({ "key_marker": key_in(&page, "NextKeyMarker"), "version_marker": version })
    });
    data(json!({ "versions": entries.into_iter().map(row).collect::<Value>(), "prefixes": prefixes, "next": next }))
}

async fn download(call: Call) -> Result<Reply> {
    let requester = Requester::open(&call).await?;
    let (headers, content) = requester.download(on_object(&call, "GET", &version(&call))?).await?;
    let size = header(&headers, "content-length").and_then(|size| size.parse().ok());
    // The connection must outlive the download.
    let content = content.inspect(move |_| {
        let _requester = &requester;
    });
    Ok(Reply::Download(size.ok_or_else(|| Error::internal("the reply to GetObject has no length"))?, content.boxed()))
}

async fn upload(call: Call) -> Result<Reply> {
    let request = RawRequest { headers: &content_type(&call), ..on_object(&call, "PUT", &[])? };
    Requester::open(&call).await?.upload(request, call.body.clone()).await?;
    done(format!("{} uploaded", call.text("key")))
}

async fn delete(call: Call) -> Result<Reply> {
    Requester::open(&call).await?.document(on_object(&call, "DELETE", &version(&call))?, "").await?;
    let which = call.given("version").map(|version| format!("version {version} of ")).unwrap_or_default();
    done(format!("{which}{} deleted", call.text("key")))
}

async fn restore(call: Call) -> Result<Reply> {
    let (key, version) = (call.text("key"), call.text("version"));
    let source = format!("/{}/{}?versionId={}", call.text("bucket"), encode_path(key), encode_component(version));
    let request = RawRequest { headers: &[("x-amz-copy-source".to_owned(), source)], ..on_object(&call, "PUT", &[])? };
    Requester::open(&call).await?.document(request, "").await?;
    done(format!("{key} restored from version {version}"))
}

async fn endpoint(call: Call) -> Result<Reply> {
    let url = administration(&call).await?.endpoint().await?;
    let host = |url: Option<&str>| Some(Url::parse(url?).ok()?.host);
    let is_beside = url.is_some() && host(url.as_deref()) == host(call.cluster.dashboard_url().await?.as_deref());
    data(json!({ "url": url, "is_on_dashboard_host": is_beside }))
}

/// An administrator's link has the first active key of the bucket's owner.
async fn link_key(call: &Call) -> Result<(String, String)> {
    if let Some(key) = own_key(call) {
        return Ok((key.id.clone(), key.secret.clone()));
    }
    let s3 = administration(call).await?;
    let owner = s3.bucket_owner(call.text("bucket")).await?;
    for (stored, is_active) in s3.users().keys_with_status(&owner).await? {
        if is_active && let Some(key) = s3.with_secret(stored).await? {
            return Ok((key.access, key.secret));
        }
    }
    Err(Error::not_found(format!("user {owner} has no active access key to sign the link with")))
}

async fn share(call: Call) -> Result<Reply> {
    let (text, gateway) = (call.text("lifetime").trim(), Url::parse(call.text("endpoint").trim())?);
    let lifetime = types::parse_duration(text)?.as_secs();
    if !(1..=LINK_SECONDS_MAX).contains(&lifetime) {
        return Err(Error::invalid(format!("invalid lifetime `{text}`: expected 1s to 7d")));
    }
    if gateway.path != "/" || gateway.query.is_some() {
        return Err(Error::invalid("invalid S3 address: expected http[s]://HOST[:PORT] without a path"));
    }
    if call.text("key").split('/').any(|part| matches!(part, "." | "..")) {
        return Err(Error::invalid("cannot share a key with the part `.` or `..`: browsers remove it from a link"));
    }
    let query = version(&call);
    // A link to an object that the user cannot read would fail only for its recipient.
    Requester::open(&call).await?.download(on_object(&call, "HEAD", &query)?).await.map(drop)?;
    let ((access, secret), now_ms) = (link_key(&call).await?, call.cluster.time().await?.now_ms());
    let request = on_object(&call, "GET", &query)?;
    let target = Signer::new(&access, &secret, now_ms)?.presign("s3", &gateway.authority(), &request, lifetime);
    data(json!({ "url": gateway.origin() + &target, "expires_ms": now_ms + lifetime * 1000, "access_key": access }))
}

async fn begin_upload(call: Call) -> Result<Reply> {
    let request = RawRequest { headers: &content_type(&call), ..on_object(&call, "POST", &[("uploads", "")])? };
    data(json!({ "upload": Requester::open(&call).await?.element(request).await?.text("UploadId") }))
}

async fn upload_part(call: Call) -> Result<Reply> {
    let query = [("uploadId", call.text("upload")), ("partNumber", call.text("part"))];
    let etag = Requester::open(&call).await?.upload(on_object(&call, "PUT", &query)?, call.body.clone()).await?;
    data(json!({ "etag": etag }))
}

async fn complete_upload(call: Call) -> Result<Reply> {
    let part = |(etag, number): (&str, u32)| {
        parent("Part", [leaf("PartNumber", &number.to_string()), leaf("ETag", &format!("\"{etag}\""))])
    };
    let document = parent("CompleteMultipartUpload", call.text("etags").split(',').zip(1..).map(part)).to_string();
    let query = [("uploadId", call.text("upload"))];
    Requester::open(&call).await?.document(on_object(&call, "POST", &query)?, document).await?;
    done(format!("{} uploaded", call.text("key")))
}

async fn abort_upload(call: Call) -> Result<Reply> {
    let query = [("uploadId", call.text("upload"))];
    Requester::open(&call).await?.document(on_object(&call, "DELETE", &query)?, "").await?;
    done(format!("upload of {} aborted", call.text("key")))
}
