//! Restores the objects of a backup of release 4. It has no records: the field `ika` of each node has the object's
//! headers, and a delete marker is an empty file. The objects are uploaded as a client would, and get new ids and times.

use std::{
    cmp::Reverse,
    collections::BTreeMap,
    sync::{Arc, OnceLock},
};

use backup_repository::{Node, Timestamp};
use bytes::Bytes;
use client::{Error, Result};
use futures::{StreamExt, TryStreamExt, stream};
use s3::RawRequest;
use s3_http::{tags::xml_to_header, xml::Element};
use serde::Deserialize;

use super::{OBJECTS, OBJECTS_AT_ONCE, VERSIONS, keys::unescape, restore::Target};
use crate::{contents::Contents, restore::subtree, saver::FILE_CHUNK_BYTES};

/// The chunks of one part. Most clients upload parts of 8 MiB too, so their objects keep their ETags.
const PART_CHUNKS: usize = 8;
const PARTS_MAX: usize = 10_000;
const SINGLE_BYTES_MAX: u64 = 5 << 30;
const ENABLED: &str = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";

/// What a node records about its object.
#[derive(Default, Deserialize)]
struct Attributes {
    /// The stored headers, with the ETag.
    headers: BTreeMap<String, String>,
    /// The documents of the subresources `tagging` and `acl`, unless they have their defaults.
    #[serde(default)]
    settings: BTreeMap<String, String>,
}

/// What a node in `versions` records besides.
#[derive(Clone, Copy, Deserialize)]
struct Standing {
    /// The newer versions and delete markers of its key.
    newer: u64,
    is_marker: bool,
}

/// Whether the nodes still have their attributes. restic drops those of all nodes if it rewrites the trees.
pub(crate) async fn has_original_trees(contents: &Contents<'_>) -> Result<bool> {
    let mut waiting: Vec<_> = [OBJECTS, VERSIONS].iter().filter_map(|name| contents.find(name)?.subtree).collect();
    while let Some(tree) = waiting.pop() {
        for node in contents.repository.tree(tree).await?.into_nodes() {
            match node.subtree {
                Some(tree) => waiting.push(tree),
                None => return Ok(!node.ika.is_null()),
            }
        }
    }
    Ok(false)
}

impl Target<'_> {
    /// `versioning` is the document of that subresource.
    pub(super) async fn put_legacy_objects(&self, versioning: Option<&String>) -> Result<()> {
        let contents = self.restorer.contents;
        if contents.doubt().is_some() {
            contents.note_loss(
                "another program has dropped the objects' metadata, tags, ACLs, locks and encryption, and the order of \
                 their versions, so only the bytes of the current objects were restored",
            );
        } else if let Some((versions, versioning)) = contents.find(VERSIONS).zip(versioning) {
            // While versioning is suspended, each version would replace the one before.
            self.bucket.setting("PUT", "", "versioning", ENABLED).await?;
            self.put_directory(versions, true).await?;
            self.bucket.setting("PUT", "", "versioning", versioning).await?;
        }
        self.put_directory(contents.entry(OBJECTS)?, false).await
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
                    None if self.is_selected(key) => keys.entry(key.to_owned()).or_default().push(node),
                    None => {}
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

    async fn put_object(&self, key: &str, node: &Node) -> Result<()> {
        let Attributes { mut headers, mut settings } = Option::deserialize(&node.ika)
            .map_err(|error| Error::damaged(format!("the backup has invalid attributes: {error}")))?
            .unwrap_or_default();
        let had_parts = headers.remove("etag").is_some_and(|etag| etag.contains('-'));
        let until =
            headers.get("x-amz-object-lock-retain-until-date").and_then(|date| Timestamp::try_from(date.clone()).ok());
        if until.is_some_and(|until| until.milliseconds() <= self.now_ms) {
            headers
                .retain(|name, _| !matches!(&**name, "x-amz-object-lock-retain-until-date" | "x-amz-object-lock-mode"));
        }
        // The tags go with the upload, because the bucket's policy may deny access by them.
        if let Some(document) = settings.remove("tagging") {
            let invalid = |error| Error::damaged(format!("the backup has invalid tags: {error}"));
            headers.insert("x-amz-tagging".to_owned(), xml_to_header(&document).map_err(invalid)?);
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
