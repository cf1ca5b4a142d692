//! A bucket is the directory `objects`, with the current object of each key. The directory `versions` has the noncurrent
//! versions and the delete markers, as `KEY@ID`. Objects are read and written through the S3 API, as the bucket's owner.

mod keys;
mod restore;
mod save;

use std::collections::BTreeMap;

use base64::{Engine, engine::general_purpose::STANDARD};
use bytes::Bytes;
use client::{Cluster, Error, Result};
use md5::{Digest, Md5};
pub(crate) use restore::restore;
use s3::{Administration, Quota, RateLimit, RawRequest, UserClient};
use s3_http::s3_client::Failure;
pub(crate) use save::save;
use serde::{Deserialize, Serialize};

const OBJECTS: &str = "objects";
const VERSIONS: &str = "versions";
const PROPERTIES: &str = "bucket.json";
const OBJECTS_AT_ONCE: usize = 12;

/// The subresources that a restore sets before the objects, because they govern how objects are stored.
const EARLY_SETTINGS: [&str; 4] = ["ownershipControls", "publicAccessBlock", "encryption", "versioning"];
/// The subresources that would lock, refuse, expire or announce the restored objects.
const LATE_SETTINGS: [&str; 9] =
    ["object-lock", "tagging", "cors", "website", "acl", "lifecycle", "logging", "notification", "policy"];

#[derive(Serialize, Deserialize)]
struct Properties {
    version: u32,
    owner: String,
    quota: Quota,
    rate_limit: RateLimit,
    /// The documents of the S3 API, by subresource.
    settings: BTreeMap<String, String>,
}

/// What a node records about its object.
#[derive(Default, Serialize, Deserialize)]
struct Attributes {
    /// The stored headers, with the ETag.
    headers: BTreeMap<String, String>,
    /// The documents of the subresources `tagging` and `acl`, unless they have their defaults.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    settings: BTreeMap<String, String>,
}

/// What a node in `versions` records besides.
#[derive(Clone, Copy, Serialize, Deserialize)]
struct Standing {
    /// The newer versions and delete markers of its key.
    newer: u64,
    is_marker: bool,
}

pub(crate) async fn administration(cluster: &Cluster) -> Result<Administration> {
    cluster.refresh_map().await?;
    let found = Administration::open_existing(cluster.clone()).await?;
    found.ok_or_else(|| Error::not_found("the cluster has never had an S3 gateway; start one first"))
}

/// One bucket, as one user sees it.
struct Bucket<'a> {
    client: &'a UserClient,
    name: &'a str,
    /// The parameter `versionId`, if requests name a version.
    version: Option<(&'a str, &'a str)>,
}

impl Bucket<'_> {
    fn request<'a>(&'a self, method: &'a str, key: &'a str) -> RawRequest<'a> {
        RawRequest { method, bucket: self.name, key, query: self.version.as_slice(), ..RawRequest::default() }
    }

    /// Reads, writes or deletes a subresource of an object, or of the bucket if `key` is empty.
    async fn setting(&self, method: &str, key: &str, name: &str, document: &str) -> Result<Bytes, Failure> {
        let digest = (method == "PUT").then(|| ("content-md5".to_owned(), STANDARD.encode(Md5::digest(document))));
        let query = &Vec::from_iter(self.version.into_iter().chain([(name, "")]));
        let request = RawRequest { query, headers: digest.as_slice(), ..self.request(method, key) };
        self.client.raw_document_or_failure(request, document.to_owned().into()).await
    }
}
