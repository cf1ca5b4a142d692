//! The file `records.jsonl` has the record of every version, by key and newest first. A record names its file by its
//! key and version id, and the file's inode number is a hash of what identifies its bytes.

use backup_repository::{Id, Node, PagedTree};
use client::{Error, ErrorKind, Result};
use futures::{TryStreamExt, stream::LocalBoxStream};
use s3::archive::Record;
use s3_http::head::encode_component;

use super::{OBJECTS, VERSIONS, keys::Finder};
use crate::{
    contents::{Contents, was_cut},
    findings::concerns_one_item,
    lines::short_hash,
};

pub(super) const RECORDS: &str = "records.jsonl";

/// The key by which a version's file is found in the directory `objects` or `versions`.
pub(super) fn path_of(key: &str, id: &str, is_current: bool) -> String {
    if is_current { key.to_owned() } else { format!("{key}@{}", encode_component(id)) }
}

pub(super) fn inode_of(record: &Record) -> u64 {
    short_hash(&record.data_identity())
}

/// Names a version in a message.
pub(super) fn subject(key: &str, id: &str) -> String {
    let version = if id == "null" { String::new() } else { format!(" version {}", id.escape_debug()) };
    format!("`{}`{version}", key.escape_debug())
}

/// Finds the files of versions in the order of their records.
pub(super) struct Files {
    objects: Finder,
    versions: Finder,
}

impl Files {
    /// Takes the trees of the directories `objects` and `versions`.
    pub fn new(objects: PagedTree, versions: PagedTree) -> Self {
        Self { objects: Finder::new(objects), versions: Finder::new(versions) }
    }

    pub async fn find(
        &mut self,
        read: &impl AsyncFn(Option<Id>) -> Result<PagedTree>,
        key: &str,
        id: &str,
        is_current: bool,
    ) -> Result<Option<Node>> {
        let finder = if is_current { &mut self.objects } else { &mut self.versions };
        finder.find(read, &path_of(key, id, is_current)).await
    }
}

async fn read_tree(contents: &Contents<'_>, id: Option<Id>) -> Result<PagedTree> {
    match id {
        Some(id) => contents.repository.paged_tree(id).await,
        None => Ok(PagedTree::default()),
    }
}

/// Reads the versions of a backup that are whole, and notes the others as losses.
pub(super) struct WholeVersions<'a> {
    contents: &'a Contents<'a>,
    records: LocalBoxStream<'static, Result<Vec<Record>>>,
    files: Files,
    /// Of the last intact chunk, quoted for a message.
    last_key: Option<String>,
}

impl<'a> WholeVersions<'a> {
    pub async fn open(contents: &'a Contents<'a>) -> Result<Self> {
        let directory = |name| read_tree(contents, contents.find(name).and_then(|node| node.subtree));
        let files = Files::new(directory(OBJECTS).await?, directory(VERSIONS).await?);
        Ok(Self { contents, records: contents.lines(RECORDS).await?, files, last_key: None })
    }

    /// Some wanted records, each with its file. That of a delete marker is empty. `None` at the end.
    pub async fn next(&mut self, is_wanted: &dyn Fn(&Record) -> bool) -> Result<Option<Vec<(Record, Node)>>> {
        let Some(records) = self.next_records().await? else { return Ok(None) };
        let mut whole = Vec::new();
        for record in records.into_iter().filter(is_wanted) {
            match self.file_of(&record).await {
                Ok(node) => whole.push((record, node)),
                Err(error) if concerns_one_item(&error) => {
                    self.contents.note_loss(error.context(subject(record.key(), &record.version_id())));
                }
                Err(error) => return Err(error),
            }
        }
        Ok(Some(whole))
    }

    /// The next intact chunk. The keys on both sides of a damaged one may have lost versions too.
    async fn next_records(&mut self) -> Result<Option<Vec<Record>>> {
        let mut damage = None;
        let records = loop {
            match self.records.try_next().await {
                Err(error) if error.kind == ErrorKind::Damaged => damage = Some(error),
                records => break records?,
            }
        };
        let mut keys = records.iter().flatten().map(|record| format!("`{}`", record.key().escape_debug()));
        if let Some(error) = damage {
            let first = self.last_key.as_deref().unwrap_or("the first");
            let last = keys.clone().next().unwrap_or_else(|| "the last".to_owned());
            self.contents.note_loss(error.context(format!("the keys from {first} to {last} may lack versions")));
        }
        self.last_key = keys.next_back();
        Ok(records)
    }

    async fn file_of(&mut self, record: &Record) -> Result<Node> {
        if record.is_marker() {
            return Ok(Node::default());
        }
        let contents = self.contents;
        let read = async |id| read_tree(contents, id).await;
        let found = self.files.find(&read, record.key(), &record.version_id(), record.is_current()).await?;
        let node = found.filter(|node| node.inode == inode_of(record));
        let node = node.ok_or_else(|| Error::damaged("another program has removed its file"))?;
        if node.size != record.saved_size() {
            return Err(Error::damaged(format!("its file {}", was_cut(node.size, record.saved_size()))));
        }
        Ok(node)
    }
}

/// Notes every loss of a rewritten backup.
pub(crate) async fn find_losses(contents: &Contents<'_>) -> Result<()> {
    let mut versions = WholeVersions::open(contents).await?;
    while versions.next(&|_| true).await?.is_some() {}
    Ok(())
}
