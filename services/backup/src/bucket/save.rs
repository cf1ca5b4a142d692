//! Backs up a bucket. A bucket has no snapshots: each object is saved whole, as it is when its turn comes.

use std::collections::BTreeMap;

use backup_repository::{BlobKind, Node, NodeKind, Timestamp};
use bytes::BytesMut;
use client::{Error, ErrorKind, Result};
use futures::{StreamExt, TryStreamExt, stream};
use s3::{Holder, ListedObject, RawVersion};
use s3_http::{head::encode_component, xml::Element};

use super::{
    Attributes, Bucket, EARLY_SETTINGS, LATE_SETTINGS, OBJECTS, OBJECTS_AT_ONCE, PROPERTIES, Properties, Standing,
    VERSIONS, administration,
    keys::{Builder, Finder},
};
use crate::{
    Backup,
    restore::DOCUMENT_VERSION,
    saver::{FILE_CHUNK_BYTES, READ_BYTES, Saver, length, to_json},
};

/// The headers that PutObject can set again, and the ETag. User metadata is kept too.
const STORED_HEADERS: [&str; 14] = [
    "cache-control",
    "content-disposition",
    "content-encoding",
    "content-language",
    "content-type",
    "etag",
    "expires",
    "x-amz-object-lock-legal-hold",
    "x-amz-object-lock-mode",
    "x-amz-object-lock-retain-until-date",
    "x-amz-server-side-encryption",
    "x-amz-server-side-encryption-aws-kms-key-id",
    "x-amz-storage-class",
    "x-amz-website-redirect-location",
];

pub(crate) async fn save(saver: &Saver<'_>, name: &str) -> Result<Backup> {
    let administration = administration(saver.cluster).await?;
    let owner = administration.bucket_owner(name).await?;
    let client = administration.as_user(&owner).await?;
    let (bucket, origin) = (Bucket { client: &client, name, version: None }, format!("bucket {name}"));
    saver.meter.expect(administration.usage(Holder::Bucket(name)).await?.1);
    let old = saver.previous(&origin, OBJECTS).await?.and_then(|(node, _)| node.subtree);
    let (mut finder, mut builder, mut token) = (Finder::new(saver.old_tree(old).await?), Builder::new(OBJECTS), None);
    loop {
        let page = client.raw_list(name, token.as_deref()).await?;
        let mut objects = Vec::new();
        for listed in &page.objects {
            objects.push((listed, finder.find(saver, &listed.key).await?));
        }
        let save = async |(listed, old): (&ListedObject, Option<Node>)| {
            let outcome = Box::pin(bucket.save_object(saver, listed, old)).await;
            outcome.map_err(|error| error.context(format!("the key `{}`", listed.key.escape_debug())))
        };
        let nodes: Vec<Option<Node>> = stream::iter(objects).map(save).buffered(OBJECTS_AT_ONCE).try_collect().await?;
        for (listed, node) in page.objects.iter().zip(nodes) {
            let Some(node) = node else { continue };
            builder.add(saver, &listed.key, node).await?;
        }
        token = page.next_token;
        if token.is_none() {
            break;
        }
    }
    let (quota, rate_limit) = administration.limits(Holder::Bucket(name)).await?;
    let settings = bucket.read_settings("", EARLY_SETTINGS.into_iter().chain(LATE_SETTINGS)).await?;
    // After the objects, so that a version that is replaced meanwhile is saved twice and not never.
    let versions = if settings.contains_key("versioning") { bucket.save_versions(saver, &origin).await? } else { None };
    let properties = to_json(&Properties { version: DOCUMENT_VERSION, owner, quota, rate_limit, settings });
    let mut root = vec![builder.finish(saver).await?, saver.save_file(PROPERTIES, properties).await?];
    root.extend(versions);
    saver.commit(root, origin, 0).await
}

impl Bucket<'_> {
    /// The directory `versions`. `None` if it would be empty.
    async fn save_versions(&self, saver: &Saver<'_>, origin: &str) -> Result<Option<Node>> {
        let old = saver.previous(origin, VERSIONS).await?.and_then(|(node, _)| node.subtree);
        let (mut finder, mut builder) = (Finder::new(saver.old_tree(old).await?), None);
        let (mut last, mut newer) = (None::<RawVersion>, 0);
        loop {
            let (page, mut versions) = (self.client.raw_versions(self.name, last.as_ref()).await?, Vec::new());
            if page.is_empty() {
                break;
            }
            for version in page {
                newer =
                    if last.as_ref().is_some_and(|last| last.object.key == version.object.key) { newer + 1 } else { 0 };
                last = Some(version.clone());
                if newer > 0 || version.is_marker {
                    let path = format!("{}@{}", version.object.key, encode_component(&version.id));
                    versions.push((finder.find(saver, &path).await?, path, version, newer));
                }
            }
            let save = async |(old, path, version, newer): (Option<Node>, String, RawVersion, u64)| {
                let outcome = Box::pin(self.save_version(saver, &version, newer, old)).await;
                outcome
                    .map_err(|error| error.context(format!("the version `{}`", path.escape_debug())))
                    .map(|node| (path, node))
            };
            let nodes: Vec<_> = stream::iter(versions).map(save).buffered(OBJECTS_AT_ONCE).try_collect().await?;
            for (path, node) in nodes {
                let Some(node) = node else { continue };
                builder.get_or_insert_with(|| Builder::new(VERSIONS)).add(saver, &path, node).await?;
            }
        }
        match builder {
            Some(builder) => builder.finish(saver).await.map(Some),
            None => Ok(None),
        }
    }

    async fn save_version(
        &self,
        saver: &Saver<'_>,
        version: &RawVersion,
        newer: u64,
        old: Option<Node>,
    ) -> Result<Option<Node>> {
        let mut node = if version.is_marker {
            let mut marker = Node::new("", NodeKind::File, 0o600);
            marker.mtime = Timestamp::from_milliseconds(version.object.modified_ms);
            Some(marker)
        } else {
            Bucket { version: Some(("versionId", &version.id)), ..*self }
                .save_object(saver, &version.object, old)
                .await?
        };
        if let Some(node) = &mut node {
            node.ika["standing"] = serde_json::json!(Standing { newer, is_marker: version.is_marker });
        }
        Ok(node)
    }

    /// The documents of those subresources that are set.
    async fn read_settings(&self, key: &str, names: impl Iterator<Item = &str>) -> Result<BTreeMap<String, String>> {
        let mut settings = BTreeMap::new();
        for name in names {
            let document = match self.setting("GET", key, name, "").await {
                Err(failure) if failure.error.kind == ErrorKind::NotFound && !failure.is_any_of(&["NoSuchBucket"]) => {
                    continue;
                }
                document => document.map_err(|failure| failure.error.context(format!("read the setting `{name}`")))?,
            };
            if !Element::parse(&document).is_some_and(|root| is_default(&root)) {
                settings.insert(name.to_owned(), String::from_utf8_lossy(&document).into_owned());
            }
        }
        Ok(settings)
    }

    /// `None` if the object has been deleted since the listing.
    async fn save_object(&self, saver: &Saver<'_>, listed: &ListedObject, old: Option<Node>) -> Result<Option<Node>> {
        let mut node = Node::new("", NodeKind::File, 0o600);
        node.mtime = Timestamp::from_milliseconds(listed.modified_ms);
        let etag = format!("\"{}\"", listed.etag);
        let mut old = old.filter(|old| {
            (old.mtime, old.size) == (node.mtime, listed.size)
                && old.ika["headers"]["etag"] == *etag
                && saver.repository.has_all(BlobKind::Data, old.blobs())
        });
        // Locks and the storage class change without the data, so even an unchanged object takes a request.
        let (headers, mut body) = loop {
            let method = if old.is_some() { "HEAD" } else { "GET" };
            let (headers, body) = match self.client.raw_download_or_failure(self.request(method, &listed.key)).await {
                Err(failure)
                    if failure.error.kind == ErrorKind::NotFound
                        && (old.is_some() || failure.is_any_of(&["NoSuchKey", "NoSuchVersion"])) =>
                {
                    // A reply to HEAD does not say what is missing.
                    if old.take().is_some() {
                        continue;
                    }
                    return Ok(None);
                }
                reply => reply?,
            };
            let headers = BTreeMap::from_iter(headers);
            if old.take_if(|_| headers.get("etag") != Some(&etag)).is_none() {
                break (headers, body);
            }
        };
        if let Some(old) = old {
            (node.size, node.content) = (old.size, old.content);
            saver.meter.advance(node.size);
        } else {
            let (mut buffer, mut content, mut has_ended) = (BytesMut::new(), Vec::new(), false);
            while !has_ended || !buffer.is_empty() {
                while !has_ended && buffer.len() < length(READ_BYTES) {
                    let bytes = body.try_next().await?;
                    has_ended = bytes.is_none();
                    buffer.extend_from_slice(&bytes.unwrap_or_default());
                }
                let data = buffer.split_to(buffer.len().min(length(READ_BYTES))).freeze();
                node.size += data.len() as u64;
                saver.meter.transfer(data.len() as u64).await;
                content.extend(saver.save_data(&data, FILE_CHUNK_BYTES).await?);
            }
            if headers.get("content-length") != Some(&node.size.to_string()) {
                return Err(Error::damaged(format!("the object ended after {} bytes", node.size)));
            }
            node.content = Some(content);
        }
        let has_tags = headers.get("x-amz-tagging-count").is_some_and(|count| count != "0");
        let settings =
            self.read_settings(&listed.key, has_tags.then_some("tagging").into_iter().chain(["acl"])).await?;
        let mut attributes = Attributes { headers, settings };
        attributes.headers.retain(|name, _| name.starts_with("x-amz-meta-") || STORED_HEADERS.contains(&&**name));
        node.ika = serde_json::json!(attributes);
        Ok(Some(node))
    }
}

/// Whether a document is empty, or an ACL that grants everything to the owner and nothing to others.
fn is_default(root: &Element) -> bool {
    let grants: Vec<&Element> = root.all("AccessControlList").flat_map(|list| list.all("Grant")).collect();
    let id = |element: &Element, name| element.all(name).next().and_then(|holder| holder.text("ID")).map(str::to_owned);
    match grants[..] {
        [only] => id(only, "Grantee") == id(root, "Owner") && only.text("Permission") == Some("FULL_CONTROL"),
        _ => root.children.is_empty(),
    }
}
