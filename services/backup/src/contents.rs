//! The root of one backup, and what the backup lacks (decision 0420).
//!
//! `restic repair snapshots` cuts lost chunks out of files, empties lost directories, and drops the fields that it does
//! not know. The result is consistent in itself. So a backup records in ordinary files what it should have:
//! `contents.json` for the files of its root, `sizes.jsonl` for a volume and `records.jsonl` for a bucket.
//!
//! Verification never counts a backup as intact that restic has repaired, rewritten, tagged or copied, but says whether
//! it lacks anything.

use std::{
    cell::RefCell,
    collections::{BTreeMap, VecDeque},
    fmt,
    sync::Arc,
};

use backup_repository::{BlobKind, Node, Repository, Tree};
use client::{Error, ErrorKind, Result};
use futures::{
    StreamExt, TryStreamExt,
    stream::{self, LocalBoxStream},
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use crate::{Backup, Source, bucket, findings::Findings, lines::decode_lines, objects, volume};

pub(crate) const LISTING: &str = "contents.json";
/// The version of the JSON documents in a backup's root that release 4 can restore.
pub(crate) const DOCUMENT_VERSION: u32 = 1;
/// The version of a document whose backup release 4 would restore wrongly, and therefore must refuse.
pub(crate) const DOCUMENT_VERSION_2: u32 = 2;

const UNCHECKED: &str = "another program has rewritten this backup of release 4, which records no sizes: if that was \
                         `restic repair snapshots`, files may be missing or cut, with their remaining data shifted";

/// The file [`LISTING`].
#[derive(Serialize, Deserialize)]
pub(crate) struct Listing {
    pub version: u32,
    /// Of the other files in the root.
    pub sizes: BTreeMap<String, u64>,
    /// What the backup could not read.
    pub omissions: Findings,
}

/// What is known about the sizes of the root's files.
enum Expected {
    /// The trees are as ika has written them.
    Unchanged,
    Sizes(BTreeMap<String, u64>),
    /// Another program has rewritten the backup and cut its listing.
    Lost,
    /// Another program has rewritten a backup of release 4.
    Unknown,
}

pub(crate) struct Contents<'a> {
    pub repository: &'a Arc<Repository>,
    root: Tree,
    expected: Expected,
    omissions: Findings,
    losses: RefCell<Findings>,
}

impl<'a> Contents<'a> {
    /// The repository's index must be loaded.
    pub async fn open(repository: &'a Arc<Repository>, backup: &Backup) -> Result<Self> {
        let root = repository.tree(backup.manifest.tree).await?;
        let has_listing = root.find(LISTING.as_bytes()).is_some();
        let mut contents = Self {
            repository,
            root,
            expected: Expected::Unchanged,
            omissions: Findings::default(),
            losses: RefCell::default(),
        };
        if has_listing && (backup.is_rewritten() || backup.is_incomplete()) {
            match contents.document::<Listing>(LISTING).await {
                Ok(listing) => {
                    contents.omissions = listing.omissions;
                    if backup.is_rewritten() {
                        contents.expected = Expected::Sizes(listing.sizes);
                    }
                }
                Err(error) if error.kind == ErrorKind::Damaged && backup.is_rewritten() => {
                    contents.expected = Expected::Lost;
                    contents.note_loss(error);
                }
                Err(error) => return Err(error),
            }
        } else if backup.is_rewritten() {
            let is_bucket = matches!(backup.source, Source::Bucket(_));
            if !(is_bucket && bucket::has_original_trees(&contents).await?) {
                contents.expected = Expected::Unknown;
            }
        }
        Ok(contents)
    }

    /// Whether the trees must be compared with the sizes that the backup has recorded.
    pub fn needs_check(&self) -> bool {
        matches!(self.expected, Expected::Sizes(_) | Expected::Lost)
    }

    /// Why the backup may have lost data without a trace.
    pub fn doubt(&self) -> Option<&'static str> {
        matches!(self.expected, Expected::Unknown).then_some(UNCHECKED)
    }

    /// An entry of the root, which may have been cut.
    pub fn find(&self, name: &str) -> Option<&Node> {
        self.root.find(name.as_bytes())
    }

    /// An entry of the root. Fails if it is known to have been cut.
    pub fn entry(&self, name: &str) -> Result<&Node> {
        let node = self.find(name).ok_or_else(|| Error::damaged(format!("the backup has no `{name}`")))?;
        match &self.expected {
            Expected::Sizes(sizes) if sizes.get(name).is_some_and(|size| *size != node.size) => {
                Err(Error::damaged(format!("`{name}` {}", was_cut(node.size, sizes[name]))))
            }
            _ => Ok(node),
        }
    }

    /// A file of the root whose content would not show that it has been cut.
    pub fn whole_file(&self, name: &str) -> Result<&Node> {
        if matches!(self.expected, Expected::Lost) {
            return Err(Error::damaged(format!("`{name}` may have been cut: the backup has lost `{LISTING}`")));
        }
        self.entry(name)
    }

    /// The names of the files that the root should have, except the listing.
    pub fn file_names(&self) -> Vec<String> {
        if let Expected::Sizes(sizes) = &self.expected {
            return sizes.keys().cloned().collect();
        }
        let files = self.root.clone().into_nodes().into_iter().filter(|node| node.subtree.is_none());
        files.map(|node| node.name.to_string()).filter(|name| name != LISTING).collect()
    }

    pub async fn document<T: DeserializeOwned>(&self, name: &str) -> Result<T> {
        let invalid = |error| Error::damaged(format!("the backup's `{name}` is invalid: {error}"));
        let bytes = self.repository.read_all(self.entry(name)?).await?;
        let document: serde_json::Value = serde_json::from_slice(&bytes).map_err(invalid)?;
        if document["version"] != DOCUMENT_VERSION && document["version"] != DOCUMENT_VERSION_2 {
            return Err(Error::invalid("a later release of ika has made this backup"));
        }
        T::deserialize(document).map_err(invalid)
    }

    /// The remaining values of a file of lines, chunk by chunk. A file that has been cut counts as a loss.
    /// The stream continues after an error of the kind `Damaged`, which stands for one chunk.
    pub async fn lines<T: DeserializeOwned + 'static>(
        &self,
        name: &'static str,
    ) -> Result<LocalBoxStream<'static, Result<Vec<T>>>> {
        if let Err(error) = self.entry(name) {
            self.note_loss(error.context("the backup no longer describes all of its files or objects"));
        }
        let Some(node) = self.find(name) else { return Ok(stream::empty().boxed_local()) };
        let ahead = match self.repository.content(node, false).await {
            Err(error) if error.kind == ErrorKind::Damaged => {
                self.note_loss(error.context(format!("`{name}` is incomplete")));
                stream::empty().boxed()
            }
            ahead => ahead?,
        };
        let state = (Arc::clone(self.repository), VecDeque::from(node.blobs().to_vec()), ahead);
        let chunks = stream::unfold(state, |(repository, mut ids, mut ahead)| async move {
            let id = ids.pop_front()?;
            let chunk = match ahead.next().await {
                Some(Ok((_, chunk))) => Ok(chunk),
                Some(Err(error)) if error.kind != ErrorKind::Damaged => Err(error),
                // One damaged chunk fails a read of several, so the remaining chunks are read one by one.
                _ => {
                    ahead = stream::empty().boxed();
                    repository.blob(BlobKind::Data, id).await
                }
            };
            Some((chunk, (repository, ids, ahead)))
        });
        Ok(chunks.and_then(move |chunk| std::future::ready(decode_lines(name, &chunk))).boxed_local())
    }

    /// Records something that the backup once had, and that cannot be restored.
    pub fn note_loss(&self, loss: impl fmt::Display) {
        self.losses.borrow_mut().add(loss);
    }

    /// What the backup could not read.
    pub fn omissions(&self) -> Vec<String> {
        self.omissions.lines()
    }

    /// Forgets the omissions outside `path`: a path of a volume, or a key or a prefix of a bucket.
    pub fn narrow_to(&mut self, path: &str, is_volume: bool) {
        self.omissions.retain(|omission| is_within(omission, path, is_volume));
    }

    /// Ends a restore. Fails if the target lacks anything that the source had, or if that is unknown.
    pub fn conclude(&self, remarks: Vec<String>) -> Result<Vec<String>> {
        let mut gaps = self.losses.borrow().lines();
        gaps.extend(self.omissions.lines().into_iter().map(|omission| format!("not in the backup: {omission}")));
        let verdict = if gaps.is_empty() { "the restored data cannot be checked" } else { "only a part was restored" };
        gaps.extend(self.doubt().map(str::to_owned));
        if gaps.is_empty() {
            return Ok(remarks);
        }
        gaps.extend(remarks.into_iter().map(|remark| format!("note: {remark}")));
        Err(Error::damaged(format!("{verdict}: {}", gaps.join("; "))))
    }
}

/// Continues a sentence about a file or an object.
pub(crate) fn was_cut(size: u64, expected: u64) -> String {
    format!("was cut by another program, and has {size} of its {expected} bytes")
}

/// Checks that a backup which another program has rewritten still has all that ika saved. Fails with `Damaged` if it
/// does not, or if that is unknown. The repository's index must be loaded.
pub async fn check_rewritten(repository: &Arc<Repository>, backup: &Backup) -> Result<()> {
    let contents = Contents::open(repository, backup).await?;
    if let Some(doubt) = contents.doubt() {
        return Err(Error::damaged(doubt));
    }
    if !contents.needs_check() {
        return Ok(());
    }
    for name in contents.file_names().iter().filter(|name| !name.ends_with(".jsonl")) {
        if let Err(error) = contents.entry(name) {
            contents.note_loss(error);
        }
    }
    match backup.source {
        Source::Volume(..) => drop(Box::pin(volume::find_cut_files(&contents)).await?),
        Source::Bucket(_) => Box::pin(bucket::find_losses(&contents)).await?,
        Source::Objects(_) => Box::pin(objects::find_losses(&contents)).await?,
        _ => {}
    }
    let losses = contents.losses.into_inner();
    if losses.is_empty() { Ok(()) } else { Err(Error::damaged(losses.to_string())) }
}

/// An omission begins with its path or key in backquotes.
fn is_within(omission: &str, path: &str, is_volume: bool) -> bool {
    let names = path.split('/').filter(|name| !matches!(*name, "" | "."));
    let path = if is_volume { names.flat_map(|name| ["/", name]).collect() } else { path.to_owned() };
    let rest = omission.strip_prefix('`').and_then(|rest| rest.strip_prefix(&path.escape_debug().to_string()));
    let selects_prefix = path.is_empty() || path.ends_with('/');
    rest.is_some_and(|rest| {
        (!is_volume && selects_prefix) || rest.starts_with('`') || (is_volume && rest.starts_with('/'))
    })
}

#[cfg(test)]
mod tests {
    use super::is_within;

    #[test]
    fn an_omission_counts_for_every_spelling_of_its_directory_and_for_no_other() {
        let counts = |path| is_within("`/notes/x`: I/O error", path, true);
        assert_eq!(
            ["./notes", ".", "/notes/", "notes//x", "note", "notes/y"].map(counts),
            [true, true, true, true, false, false]
        );
        let counts = |path| is_within("`2026/x`: I/O error", path, false);
        assert_eq!(["2026/", "2026/x", "202", "2027/"].map(counts), [true, true, false, false]);
    }
}
