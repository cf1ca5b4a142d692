//! Backs up a bucket. A bucket has no snapshots: each version is saved whole, with the record that it had at one moment.
//!
//! If the bucket's policy, ACL, ownership or public access block changes meanwhile, the backup reads the bucket again.

use std::collections::BTreeMap;

use backup_repository::{BlobKind, Id, Node, NodeKind, Timestamp};
use client::{Error, ErrorKind, Result};
use futures::{StreamExt, TryStreamExt, stream};
use s3::{
    Holder,
    archive::{Listed, Record, Versions},
};
use s3_http::xml::Element;

use super::{
    Bucket, EARLY_SETTINGS, LATE_SETTINGS, OBJECTS, OBJECTS_AT_ONCE, POLICY, PROPERTIES, Properties, REPLICATION,
    VERSIONS, administration,
    keys::Builder,
    records::{Files, RECORDS, inode_of, path_of, subject},
};
use crate::{
    Backup,
    contents::DOCUMENT_VERSION_2,
    findings::concerns_one_item,
    lines::LineWriter,
    saver::{Saver, to_json},
};

/// The subresources that decide who may read the objects.
const ACCESS_SETTINGS: [&str; 4] = [POLICY, "acl", "ownershipControls", "publicAccessBlock"];
/// Passes over a bucket whose access settings keep changing.
const PASSES_MAX: usize = 3;
/// Reads of an object that keeps being replaced.
const READS_MAX: usize = 16;

pub(crate) async fn save(saver: &Saver<'_>, name: &str) -> Result<Backup> {
    let administration = administration(saver.cluster).await?;
    let owner = administration.bucket_owner(name).await?;
    let client = administration.as_privileged_user(&owner).await?;
    let bucket = Bucket { client: &client, name };
    let origin = format!("bucket {name}");
    // A version's identity includes its ETag, so any earlier backup is a valid base.
    let last = saver.earlier(&origin).next_back();
    let mut base = [None; 2];
    for (tree, directory) in base.iter_mut().zip([OBJECTS, VERSIONS]) {
        *tree = saver.entry_of(last, directory).await?.and_then(|node| node.subtree);
    }
    let mut before = bucket.read_settings().await?;
    for _ in 0..PASSES_MAX {
        saver.meter.expect(administration.usage(Holder::Bucket(name)).await?.1);
        let pass = Pass { saver, versions: Versions::open(&client, name).await? };
        let [objects, versions, records] = pass.run(base).await?;
        let settings = bucket.read_settings().await?;
        if ACCESS_SETTINGS.iter().all(|name| settings.get(*name) == before.get(*name)) {
            let (quota, rate_limit) = administration.limits(Holder::Bucket(name)).await?;
            let owns_uploads = administration.owns_uploads(name).await?;
            let properties =
                to_json(&Properties { version: DOCUMENT_VERSION_2, owner, quota, rate_limit, settings, owns_uploads });
            let root = vec![objects, versions, records, saver.save_file(PROPERTIES, properties).await?];
            return saver.commit(root, origin, None).await;
        }
        // An object that was deleted before the bucket became public must not be saved with the public settings.
        saver.begin_again().await?;
        base = [objects.subtree, versions.subtree];
        before = settings;
    }
    Err(Error::retry("the bucket's policy, ACL, ownership or public access block keeps changing"))
}

/// What became of one listed version.
enum Outcome {
    /// A delete marker has no file.
    Saved(Box<(Record, Option<Node>)>),
    Deleted,
    Unreadable(Error),
}

/// One pass over all versions.
struct Pass<'a> {
    saver: &'a Saver<'a>,
    versions: Versions<'a>,
}

impl Pass<'_> {
    /// Returns the directories `objects` and `versions`, and the records. `base` has the trees of earlier directories.
    async fn run(&self, base: [Option<Id>; 2]) -> Result<[Node; 3]> {
        let saver = self.saver;
        let read = async |id| saver.old_tree(id).await;
        let mut old_files = Files::new(read(base[0]).await?, read(base[1]).await?);
        let mut objects = Builder::new(OBJECTS);
        let mut versions = Builder::new(VERSIONS);
        let mut records = LineWriter::new(saver, RECORDS);
        let mut page = self.versions.list(None).await?;
        while !page.is_empty() {
            let mut work = Vec::new();
            for listed in &page {
                work.push((
                    listed,
                    old_files.find(&read, listed.key(), &listed.version_id(), listed.is_current()).await?,
                ));
            }
            let save = async |(listed, old): (&Listed, Option<Node>)| {
                let outcome = Box::pin(self.save_version(listed, old)).await;
                outcome.map_err(|error| error.context(subject(listed.key(), &listed.version_id())))
            };
            let outcomes: Vec<Outcome> = stream::iter(work).map(save).buffered(OBJECTS_AT_ONCE).try_collect().await?;
            for (listed, outcome) in page.iter().zip(outcomes) {
                match outcome {
                    Outcome::Saved(saved) => {
                        let (record, node) = *saved;
                        records.add(&record).await?;
                        let Some(node) = node else { continue };
                        let directory = if record.is_current() { &mut objects } else { &mut versions };
                        directory
                            .add(saver, &path_of(record.key(), &record.version_id(), record.is_current()), node)
                            .await?;
                    }
                    Outcome::Deleted => {}
                    Outcome::Unreadable(error) => {
                        saver.omit(error.context(subject(listed.key(), &listed.version_id())))
                    }
                }
            }
            page = self.versions.list(page.last()).await?;
        }
        Ok([objects.finish(saver).await?, versions.finish(saver).await?, records.finish().await?])
    }

    /// If the version's data goes meanwhile, this saves the object that has replaced it, with that object's record.
    async fn save_version(&self, listed: &Listed, old: Option<Node>) -> Result<Outcome> {
        let mut found = self.versions.complete(listed).await?;
        // One failure proves nothing, because the parts of a version can move to another pool.
        let mut failed: Option<Listed> = None;
        for _ in 0..READS_MAX {
            let Some(listed) = found else { return Ok(Outcome::Deleted) };
            let error = match self.attempt(&listed, old.as_ref()).await? {
                Ok(saved) => return Ok(Outcome::Saved(Box::new(saved))),
                Err(error) if concerns_one_item(&error) => error,
                Err(error) => return Err(error),
            };
            found = self.versions.reload(&listed).await?;
            if [&failed, &found].into_iter().all(|other| other.as_ref().is_some_and(|it| it.has_data_of(&listed))) {
                return Ok(Outcome::Unreadable(error));
            }
            failed = Some(listed);
        }
        Ok(Outcome::Unreadable(Error::retry(format!("it was replaced during each of {READS_MAX} reads"))))
    }

    /// The outer error is the repository's, and the inner one the bucket's.
    async fn attempt(&self, listed: &Listed, old: Option<&Node>) -> Result<Result<(Record, Option<Node>)>> {
        let record = match self.versions.record(listed).await {
            Ok(record) if record.is_marker() => return Ok(Ok((record, None))),
            Ok(record) => record,
            Err(error) => return Ok(Err(error)),
        };
        let mut node = Node::new("", NodeKind::File, 0o600);
        node.mtime = Timestamp::from_milliseconds(record.modified_ms());
        node.inode = inode_of(&record);
        node.size = record.saved_size();
        let is_reusable = |old: &&Node| {
            // Release 4 kept the ETag in the node.
            (old.inode == node.inode || old.ika["headers"]["etag"] == *format!("\"{}\"", record.etag()))
                && (old.mtime, old.size) == (node.mtime, node.size)
                && self.saver.repository.has_all(BlobKind::Data, old.blobs())
        };
        if let Some(old) = old.filter(is_reusable) {
            node.content.clone_from(&old.content);
            self.saver.meter.advance(node.size);
            return Ok(Ok((record, Some(node))));
        }
        Ok(self.save_bytes(listed, node.size, old).await?.map(|content| {
            node.content = Some(content);
            (record, Some(node))
        }))
    }

    /// The errors are as in [`Self::attempt`].
    async fn save_bytes(&self, listed: &Listed, size: u64, old: Option<&Node>) -> Result<Result<Vec<Id>>> {
        let chunker = self.saver.chunker(old, size)?;
        match self.versions.read(listed).await {
            Ok(body) => self.saver.save_stream(chunker, (body.boxed_local(), size), 1).await,
            Err(error) => Ok(Err(error)),
        }
    }
}

impl Bucket<'_> {
    /// The documents of those subresources that are set.
    pub(super) async fn read_settings(&self) -> Result<BTreeMap<String, String>> {
        let mut settings = BTreeMap::new();
        for name in EARLY_SETTINGS.into_iter().chain([POLICY, REPLICATION]).chain(LATE_SETTINGS) {
            let document = match self.setting("GET", "", name, "").await {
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
