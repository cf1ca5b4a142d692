//! Restores the objects and settings of a bucket. A setting that the cluster refuses becomes a remark.

use std::{
    cell::RefCell,
    cmp::Reverse,
    collections::BTreeMap,
    sync::{Arc, OnceLock},
};

use backup_repository::{Node, Timestamp};
use bytes::Bytes;
use client::{Cluster, Error, ErrorKind, Result};
use futures::{StreamExt, TryStreamExt, stream};
use s3::{Holder, Quota, RateLimit, RawRequest};
use s3_http::xml::Element;
use serde::Deserialize;

use super::{
    Attributes, Bucket, EARLY_SETTINGS, LATE_SETTINGS, OBJECTS, OBJECTS_AT_ONCE, PROPERTIES, Properties, Standing,
    VERSIONS, administration, keys::unescape,
};
use crate::{
    restore::{Restorer, already_exists, subtree},
    saver::FILE_CHUNK_BYTES,
};

/// The chunks of one part. Most clients upload parts of 8 MiB too, so their objects keep their ETags.
const PART_CHUNKS: usize = 8;
const PARTS_MAX: usize = 10_000;
const SINGLE_BYTES_MAX: u64 = 5 << 30;
const ENABLED: &str = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
/// Further remarks are only counted.
const REMARKS_MAX: usize = 100;

pub(crate) async fn restore(restorer: &Restorer<'_>, cluster: &Cluster, name: &str) -> Result<Vec<String>> {
    let (administration, properties) =
        (administration(cluster).await?, restorer.document::<Properties>(PROPERTIES).await?);
    let existing = match administration.bucket_owner(name).await {
        Err(error) if error.kind == ErrorKind::NotFound => None,
        Ok(_) if !restorer.options.force => return Err(already_exists()),
        owner => Some(owner?),
    };
    let owner = restorer.options.owner.as_ref().or(existing.as_ref()).unwrap_or(&properties.owner);
    if existing.as_ref().is_some_and(|existing| existing != owner) {
        return Err(Error::invalid(format!("the existing bucket does not belong to `{owner}`")));
    }
    let client = administration.as_user(owner).await.map_err(|error| match error.kind {
        ErrorKind::NotFound => error.context("restore the source `cluster` first, or name another owner with --owner"),
        _ => error,
    })?;
    let (bucket, now_ms) = (Bucket { client: &client, name, version: None }, cluster.time().await?.earliest_ms());
    let target = Target { bucket, restorer, now_ms, remarks: RefCell::default() };
    let outcome = Box::pin(target.fill(&properties, existing.is_none())).await;
    let (mut remarks, count) = target.remarks.into_inner();
    outcome.and(client.close().await)?;
    if properties.quota != Quota::default() {
        administration.set_quota(Holder::Bucket(name), properties.quota).await?;
    }
    if properties.rate_limit != RateLimit::default() {
        administration.set_rate_limit(Holder::Bucket(name), properties.rate_limit).await?;
    }
    remarks.extend(
        (count > REMARKS_MAX).then(|| format!("{} more settings or histories were not restored", count - REMARKS_MAX)),
    );
    Ok(remarks)
}

struct Target<'a> {
    bucket: Bucket<'a>,
    restorer: &'a Restorer<'a>,
    now_ms: u64,
    /// The first remarks, and the number of all.
    remarks: RefCell<(Vec<String>, usize)>,
}

impl Target<'_> {
    async fn fill(&self, Properties { settings, .. }: &Properties, is_new: bool) -> Result<()> {
        if is_new {
            let has_lock = settings.contains_key("object-lock").to_string();
            let headers = [("x-amz-bucket-object-lock-enabled".to_owned(), has_lock)];
            let request = RawRequest { headers: &headers, ..self.bucket.request("PUT", "") };
            self.bucket.client.raw_document(request, Bytes::new()).await?;
        }
        for name in EARLY_SETTINGS {
            let outcome = match settings.get(name) {
                Some(document) => self.bucket.setting("PUT", "", name, document).await,
                // A new bucket may have defaults that the original did not.
                None if is_new && name != "versioning" => self.bucket.setting("DELETE", "", name, "").await,
                None => continue,
            };
            outcome.map_err(|failure| failure.error.context(format!("set `{name}`")))?;
        }
        if let Some((versions, versioning)) = self.restorer.entry(VERSIONS).ok().zip(settings.get("versioning")) {
            // While versioning is suspended, each version would replace the one before.
            self.bucket.setting("PUT", "", "versioning", ENABLED).await?;
            self.put_directory(versions, true).await?;
            self.bucket.setting("PUT", "", "versioning", versioning).await?;
        }
        self.put_directory(self.restorer.entry(OBJECTS)?, false).await?;
        for name in LATE_SETTINGS {
            let Some(document) = settings.get(name) else { continue };
            self.put_setting("", name, document).await?;
        }
        Ok(())
    }

    async fn put_directory(&self, directory: &Node, has_versions: bool) -> Result<()> {
        let mut waiting = vec![(String::new(), subtree(directory)?)];
        while let Some((prefix, tree)) = waiting.pop() {
            let mut keys = BTreeMap::<String, Vec<Node>>::new();
            for node in self.restorer.repository.tree(tree).await?.into_nodes() {
                let path = format!("{prefix}{}", unescape(&node.name.0));
                let key = path.rsplit_once('@').filter(|_| has_versions).map_or(&*path, |(key, _)| key);
                match node.subtree {
                    Some(tree) => waiting.push((path + "/", tree)),
                    None => keys.entry(key.to_owned()).or_default().push(node),
                }
            }
            let put = async |(key, nodes): (String, Vec<Node>)| {
                let outcome = match has_versions {
                    true => Box::pin(self.put_history(&key, nodes)).await,
                    false => Box::pin(self.put_object(&key, &nodes[0])).await,
                };
                outcome.map_err(|error| error.context(format!("the key `{}`", key.escape_debug())))
            };
            stream::iter(keys).map(put).buffer_unordered(OBJECTS_AT_ONCE).try_collect::<()>().await?;
        }
        Ok(())
    }

    /// Writes the versions of a key, the oldest first. It continues after those that an interrupted restore has written.
    async fn put_history(&self, key: &str, nodes: Vec<Node>) -> Result<()> {
        let invalid = |error| Error::damaged(format!("the backup has an invalid version: {error}"));
        let with_standing = |node: Node| Ok((Standing::deserialize(&node.ika["standing"]).map_err(invalid)?, node));
        let mut saved = nodes.into_iter().map(with_standing).collect::<Result<Vec<_>>>()?;
        saved.sort_by_key(|(standing, _)| Reverse(standing.newer));
        let present = self.bucket.client.raw_history(self.bucket.name, key).await?;
        let mut pairs = present.iter().rev().zip(&saved);
        if !pairs.all(|(own, (standing, node))| (own.is_marker, own.object.size) == (standing.is_marker, node.size)) {
            self.remark(format!(
                "the earlier versions of `{}` were not restored: the key has others",
                key.escape_debug()
            ));
            return Ok(());
        }
        for (standing, node) in saved.iter().skip(present.len()) {
            match standing.is_marker {
                true => self.bucket.client.delete(self.bucket.name, key).await?,
                false => self.put_object(key, node).await?,
            }
        }
        Ok(())
    }

    fn remark(&self, text: String) {
        let (remarks, count) = &mut *self.remarks.borrow_mut();
        remarks.extend((*count < REMARKS_MAX).then_some(text));
        *count += 1;
    }

    /// A setting may name a user, a topic or a bucket that this cluster does not have.
    async fn put_setting(&self, key: &str, name: &str, document: &str) -> Result<()> {
        match self.bucket.setting("PUT", key, name, document).await.map_err(Error::from) {
            Err(error) if matches!(error.kind, ErrorKind::Invalid | ErrorKind::NotFound | ErrorKind::Denied) => {
                let holder = if key.is_empty() { "the bucket".to_owned() } else { format!("`{}`", key.escape_debug()) };
                self.remark(format!("the `{name}` of {holder} was not restored: {error}"));
                Ok(())
            }
            outcome => outcome.map(drop),
        }
    }

    async fn put_object(&self, key: &str, node: &Node) -> Result<()> {
        let Attributes { mut headers, settings } = Attributes::deserialize(&node.ika)
            .map_err(|error| Error::damaged(format!("the backup has invalid attributes: {error}")))?;
        let had_parts = headers.remove("etag").is_some_and(|etag| etag.contains('-'));
        let until =
            headers.get("x-amz-object-lock-retain-until-date").and_then(|date| Timestamp::try_from(date.clone()).ok());
        if until.is_some_and(|until| until.milliseconds() <= self.now_ms) {
            headers
                .retain(|name, _| !matches!(&**name, "x-amz-object-lock-retain-until-date" | "x-amz-object-lock-mode"));
        }
        let headers = Vec::from_iter(headers);
        if (had_parts && node.size > 0) || node.size > SINGLE_BYTES_MAX {
            self.put_parts(key, node, &headers).await?;
        } else {
            self.upload(RawRequest { headers: &headers, ..self.bucket.request("PUT", key) }, node).await?;
        }
        for (name, document) in &settings {
            self.put_setting(key, name, document).await?;
        }
        Ok(())
    }

    async fn put_parts(&self, key: &str, node: &Node, headers: &[(String, String)]) -> Result<()> {
        let (client, post) = (self.bucket.client, self.bucket.request("POST", key));
        let created =
            client.raw_document(RawRequest { query: &[("uploads", "")], headers, ..post }, Bytes::new()).await?;
        let created = Element::parse(&created);
        let id = created.as_ref().and_then(|root| root.text("UploadId"));
        let upload = ("uploadId", id.ok_or_else(|| Error::internal("the new upload has no id"))?);
        let parts = async {
            let (mut list, mut remaining) = (String::new(), node.size);
            for (number, chunks) in
                (1_u32..).zip(node.blobs().chunks(PART_CHUNKS.max(node.blobs().len().div_ceil(PARTS_MAX))))
            {
                let mut part = Node::default();
                (part.size, part.content) =
                    (remaining.min(chunks.len() as u64 * FILE_CHUNK_BYTES), Some(chunks.to_vec()));
                remaining -= part.size;
                let query = [upload, ("partNumber", &number.to_string())];
                let etag = self.upload(RawRequest { method: "PUT", query: &query, ..post }, &part).await?;
                list += &format!("<Part><PartNumber>{number}</PartNumber><ETag>\"{etag}\"</ETag></Part>");
            }
            let document = format!("<CompleteMultipartUpload>{list}</CompleteMultipartUpload>");
            client.raw_document(RawRequest { query: &[upload], ..post }, document.into()).await.map(drop)
        };
        let outcome = parts.await;
        if let Err(error) = &outcome {
            let abort = RawRequest { method: "DELETE", query: &[upload], ..post };
            client.raw_document(abort, Bytes::new()).await.map_err(|failure| failure.context(error))?;
        }
        outcome
    }

    async fn upload(&self, request: RawRequest<'_>, node: &Node) -> Result<String> {
        self.restorer.meter.transfer(node.size).await;
        let failure = Arc::new(OnceLock::new());
        let first = Arc::clone(&failure);
        let content = self.restorer.repository.content(node, false).await?.map_ok(|(_, chunk)| chunk);
        let content = content.inspect_err(move |error| _ = first.get_or_init(|| error.clone())).boxed();
        let outcome = self.bucket.client.raw_upload(request, node.size, content).await;
        self.restorer.meter.advance(node.size);
        outcome.map_err(|error| failure.get().cloned().unwrap_or(error))
    }
}
