//! Backs up each object as it was at one moment. An object is unchanged if it has the version, time and size that the
//! last backup has recorded, and the cluster's history includes that backup.
//!
//! An object of more than 16 MiB or 1,000 omap keys takes several reads. If it changes during each of five attempts,
//! the backup is incomplete. Snapshots and watches are not saved. Advisory locks are xattrs, so they return with their
//! former holders.

use std::{cell::Cell, future::ready, mem::take, pin::pin};

use backup_repository::{BlobKind, Node, NodeKind, PagedTree, Timestamp, Tree, TreeBuilder};
use client::{Error, ErrorKind, Object, ObjectName, OpBuilder, OpFailure, Result, SubOpResult};
use futures::{StreamExt, TryStreamExt, stream};

use super::{
    Attribute, Base64, DIRECTORY, OBJECTS_AT_ONCE, PROPERTIES, Properties, Selection, data_bytes, file_name,
    is_unfinished, marks::Mark, record_sizes,
};
use crate::{
    Backup,
    contents::DOCUMENT_VERSION,
    lines::LineWriter,
    saver::{Chunk, FILE_CHUNK_BYTES, Layout, READ_BYTES, Saver, length, to_json},
};

/// The bytes that each attempt reads with its first request. Later requests fail if the object has changed meanwhile.
const FIRST_READ_BYTES: [u64; 5] = [READ_BYTES, 16 << 20, 16 << 20, 16 << 20, 16 << 20];
const PAGE_KEYS: u32 = 1000;

pub(crate) async fn save(saver: &Saver<'_>, pool: &str) -> Result<Backup> {
    let selection = Selection::of(saver.cluster, pool).await?;
    let origin = format!("pool {}", selection.pool.id().0);
    let mark = Mark::new(&selection.pool, saver.repository.id());
    let tokens = mark.tokens().await?;
    let base = tokens.iter().find_map(|token| saver.earlier(&origin).find(|it| it.summary.token == Some(*token)));
    let old = saver.entry_of(base, DIRECTORY).await?.and_then(|node| node.subtree);
    let scan = Scan { saver, selection: &selection, old: saver.old_tree(old).await?, objects: Cell::new(0) };
    let mut directories = Vec::new();
    let mut listing = pin!(selection.list());
    let mut next = listing.try_next().await?;
    while let Some(&(position, _)) = next.as_ref() {
        let mut names = Vec::new();
        while let Some((_, name)) = next.take_if(|(other, _)| *other == position) {
            names.push(name);
            next = listing.try_next().await?;
        }
        directories.push(Box::pin(scan.directory(position, names)).await?);
    }
    let mut root = saver.node(DIRECTORY, NodeKind::Dir);
    root.subtree = Some(saver.writer.save_tree(&Tree::new(directories)?).await?);
    let properties = Properties { version: DOCUMENT_VERSION, objects: scan.objects.get() };
    let properties = saver.save_file(PROPERTIES, to_json(&properties)).await?;
    mark.set(saver.token, base.and_then(|base| base.summary.token)).await?;
    saver.commit(vec![root, properties], origin, Some((saver.time.milliseconds(), saver.token))).await
}

struct Scan<'a> {
    saver: &'a Saver<'a>,
    selection: &'a Selection,
    /// The directories of the last backup.
    old: PagedTree,
    objects: Cell<u64>,
}

/// The result of one attempt to read an object.
enum Attempt {
    Saved(Box<Node>),
    Removed,
    Changed,
}

fn unexpected_reply() -> Error {
    Error::internal("unexpected reply type from the OSD")
}

impl Scan<'_> {
    async fn directory(&self, position: u8, mut names: Vec<ObjectName>) -> Result<Node> {
        let name = format!("{position:02x}");
        let old = self.saver.old_tree(self.old.find(name.as_bytes())?.and_then(|node| node.subtree)).await?;
        // Lookups in the last backup are fast in this order.
        names.sort_by_cached_key(file_name);
        let save = async |name: ObjectName| {
            let old = old.find(file_name(&name).as_bytes())?;
            let object = self.selection.pool.object_named(name);
            match Box::pin(self.file(&object, old)).await.map_err(|error| error.context(format!("`{}`", object.name())))
            {
                Err(error) if error.kind == ErrorKind::Damaged => {
                    self.saver.omit(error);
                    Ok(None)
                }
                outcome => outcome,
            }
        };
        let mut files = TreeBuilder::default();
        let add = |file: Option<Node>| ready(file.map_or(Ok(()), |file| files.push(file)));
        stream::iter(names).map(save).buffer_unordered(OBJECTS_AT_ONCE).try_for_each(add).await?;
        self.objects.set(self.objects.get() + files.count() as u64);
        let mut directory = self.saver.node(&name, NodeKind::Dir);
        directory.subtree = Some(self.saver.writer.save_entries(files).await?);
        Ok(directory)
    }

    /// `None` if the object has been removed since it was listed.
    async fn file(&self, object: &Object, old: Option<Node>) -> Result<Option<Node>> {
        if let Some(old) = old.filter(|old| self.saver.repository.has_all(BlobKind::Data, old.blobs())) {
            let stat = match object.stat().await {
                Err(error) if error.kind == ErrorKind::NotFound => return Ok(None),
                stat => stat?,
            };
            if (stat.user_version, stat.modified_ms, stat.size)
                == (old.inode, old.mtime.milliseconds(), data_bytes(&old)?)
            {
                self.saver.meter.advance(stat.size);
                return Ok(Some(old));
            }
        }
        for first_bytes in FIRST_READ_BYTES {
            match self.attempt(object, first_bytes).await? {
                Attempt::Saved(file) => return Ok(Some(*file)),
                Attempt::Removed => return Ok(None),
                Attempt::Changed => {}
            }
        }
        Err(Error::damaged(format!("a client changed it during each of {} attempts", FIRST_READ_BYTES.len())))
    }

    async fn attempt(&self, object: &Object, first_bytes: u64) -> Result<Attempt> {
        let read = OpBuilder::new().stat().get_xattrs().omap_get_header().omap_get("", "", PAGE_KEYS);
        let first = match object.operate(read.read(0..first_bytes)).await {
            Err(failure) if failure.error.kind == ErrorKind::NotFound => return Ok(Attempt::Removed),
            first => first?,
        };
        let Ok(
            [
                SubOpResult::Stat { size, modified_ms },
                SubOpResult::Xattrs(xattrs),
                SubOpResult::Data(header),
                SubOpResult::Omap(mut page),
                SubOpResult::Data(data),
            ],
        ) = <[SubOpResult; 5]>::try_from(first.results)
        else {
            return Err(unexpected_reply());
        };
        if is_unfinished(&xattrs, modified_ms) {
            return Err(Error::damaged("a restore has not finished it"));
        }
        let version = first.user_version;
        let has_changed = Cell::new(false);
        let same_version = || OpBuilder::new().assert_version(version);
        let run = async |operation: OpBuilder| -> Result<SubOpResult> {
            let note = |failure: &OpFailure| {
                if failure.step == Some(0) || failure.error.kind == ErrorKind::NotFound {
                    has_changed.set(true);
                }
            };
            object.operate(operation).await.inspect_err(note)?.results.pop().ok_or_else(unexpected_reply)
        };
        let read_data = async |offset: u64, count: usize| {
            if let Some(part) = data.get(length(offset)..length(offset) + count) {
                return Ok(data.slice_ref(part));
            }
            match run(same_version().read(offset..offset + count as u64)).await? {
                SubOpResult::Data(part) => Ok(part),
                _ => Err(unexpected_reply()),
            }
        };
        let save = async {
            let mut lines = LineWriter::new(self.saver, &file_name(object.name()));
            for (name, value) in xattrs {
                lines.add(&Attribute::Xattr(Base64(name), Base64(value.into()))).await?;
            }
            if !header.is_empty() {
                lines.add(&Attribute::OmapHeader(Base64(header.into()))).await?;
            }
            loop {
                let after = page.entries.last().filter(|_| page.more).map(|(key, _)| key.clone());
                for (key, value) in take(&mut page.entries) {
                    self.saver.meter.transfer((key.len() + value.len()) as u64).await;
                    lines.add(&Attribute::Omap(Base64(key), Base64(value.into()))).await?;
                }
                let Some(after) = after else { break };
                let SubOpResult::Omap(next) = run(same_version().omap_get(after, "", PAGE_KEYS)).await? else {
                    return Err(unexpected_reply());
                };
                page = next;
            }
            let mut file = lines.finish().await?;
            let layout = Layout::new(size, FILE_CHUNK_BYTES)?;
            let chunks = self.saver.save_chunks(layout, vec![Chunk::Read; layout.count()], read_data).await?;
            file.content = Some([&chunks[..], file.blobs()].concat());
            file.size += size;
            file.inode = version;
            file.mtime = Timestamp::from_milliseconds(modified_ms);
            record_sizes(&mut file, size);
            Ok(file)
        };
        match Box::pin(save).await {
            Err(_) if has_changed.get() => Ok(Attempt::Changed),
            saved => saved.map(|file| Attempt::Saved(Box::new(file))),
        }
    }
}
