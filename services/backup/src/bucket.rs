//! A bucket is the directory `objects`, with the current object of each key, the directory `versions`, with the
//! noncurrent versions as `KEY@ID`, and the records of all versions and delete markers. Versions are read and written
//! below the permission layer. Settings go through the S3 API, as an owner to whom no policy or rate limit applies.

mod keys;
mod legacy;
mod part;
mod policy;
mod records;
mod restore;
mod save;

use std::collections::BTreeMap;

use base64::{Engine, engine::general_purpose::STANDARD};
use bytes::Bytes;
use client::{Cluster, Error, Result};
pub(crate) use legacy::has_original_trees;
use md5::{Digest, Md5};
pub(crate) use part::visit_objects;
pub(crate) use records::find_losses;
pub(crate) use restore::restore;
use s3::{Administration, Quota, RateLimit, RawRequest, UserClient};
use s3_http::{s3_client::Failure, xml::Element};
pub(crate) use save::save;
use serde::{Deserialize, Serialize};

const OBJECTS: &str = "objects";
const VERSIONS: &str = "versions";
const PROPERTIES: &str = "bucket.json";
const OBJECTS_AT_ONCE: usize = 12;

/// The subresources that a restore sets before the objects, because they govern how objects are stored.
const EARLY_SETTINGS: [&str; 4] = ["ownershipControls", "publicAccessBlock", "encryption", "versioning"];
const POLICY: &str = "policy";
/// The subresources that would lock, expire or announce the restored objects.
const LATE_SETTINGS: [&str; 8] =
    ["object-lock", "tagging", "cors", "website", "acl", "lifecycle", "logging", "notification"];
/// Only a restore of `all` brings it back. A copy of the bucket must not write to the original's destination.
pub(crate) const REPLICATION: &str = "replication";
/// The late subresources with which a bucket deletes or sends something by itself.
const ACTIVE_SETTINGS: [&str; 3] = ["lifecycle", "logging", "notification"];

#[derive(Serialize, Deserialize)]
struct Properties {
    /// 1 without records, and 2 with them.
    version: u32,
    owner: String,
    quota: Quota,
    rate_limit: RateLimit,
    /// The documents of the S3 API, by subresource.
    settings: BTreeMap<String, String>,
    /// As [`Administration::owns_uploads`]. Absent before release 5.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    owns_uploads: bool,
}

pub(crate) async fn administration(cluster: &Cluster) -> Result<Administration> {
    cluster.refresh_map().await?;
    let found = Administration::open_existing(cluster.clone()).await?;
    found.ok_or_else(|| Error::not_found("the cluster has never had an S3 gateway; start one first"))
}

/// The time at which each bucket was created.
pub(crate) async fn creation_times(cluster: &Cluster) -> Result<BTreeMap<String, u64>> {
    let Some(administration) = Administration::open_existing(cluster.clone()).await? else {
        return Ok(BTreeMap::new());
    };
    // Twice the number leaves room for the buckets that are created meanwhile.
    let buckets = administration.buckets(2 * administration.all_bucket_names().await?.len() + 1).await?;
    Ok(buckets.into_iter().map(|usage| (usage.bucket.name, usage.bucket.created_ms)).collect())
}

/// Sets a subresource of a bucket. Fails with `Exists` if the bucket has it with another document.
pub(crate) async fn add_setting(cluster: &Cluster, name: &str, setting: &str, document: &str) -> Result<()> {
    let administration = administration(cluster).await?;
    let client = administration.as_privileged_user(&administration.bucket_owner(name).await?).await?;
    let bucket = Bucket { client: &client, name };
    let add = async {
        match bucket.read_settings().await?.get(setting) {
            None => Ok(bucket.setting("PUT", "", setting, document).await.map(drop)?),
            // An interrupted call has set it.
            Some(own) if Element::parse(own.as_bytes()) == Element::parse(document.as_bytes()) => Ok(()),
            Some(_) => Err(Error::exists("the bucket has got this setting since the restore")),
        }
    };
    add.await.and(client.close().await)
}

/// The replication rules with `ExistingObjectReplication` disabled. `None` if no rule has it enabled.
///
/// The destination may have later objects than the backup. The restored ones would hide or replace them there.
pub(crate) fn without_existing_objects(document: &str) -> Option<String> {
    let original = Element::parse(document.as_bytes())?;
    let mut root = original.clone();
    let options = root.children.iter_mut().flat_map(|rule| &mut rule.children);
    for option in options.filter(|option| option.name == "ExistingObjectReplication") {
        option.children.iter_mut().for_each(|status| "Disabled".clone_into(&mut status.text));
    }
    (root != original).then(|| root.to_string())
}

/// One bucket, as one user sees it.
struct Bucket<'a> {
    client: &'a UserClient,
    name: &'a str,
}

impl Bucket<'_> {
    fn request<'a>(&'a self, method: &'a str, key: &'a str) -> RawRequest<'a> {
        RawRequest { method, bucket: self.name, key, ..RawRequest::default() }
    }

    /// Reads, writes or deletes a subresource of an object, or of the bucket if `key` is empty.
    async fn setting(&self, method: &str, key: &str, name: &str, document: &str) -> Result<Bytes, Failure> {
        let digest = (method == "PUT").then(|| ("content-md5".to_owned(), STANDARD.encode(Md5::digest(document))));
        let query = &[(name, "")];
        let request = RawRequest { query, headers: digest.as_slice(), ..self.request(method, key) };
        self.client.raw_document_or_failure(request, document.to_owned().into()).await
    }
}
