//! Restores the objects of a backup into an existing pool. A small object appears with one atomic operation.

use std::{cell::RefCell, collections::BTreeMap, future::ready, mem::take};

use backup_repository::Node;
use block::nonzero_runs;
use bytes::Bytes;
use client::{Cluster, Error, ErrorKind, Object, OpBuilder, Result, SubOpResult};
use futures::{StreamExt, TryStreamExt, stream};

use super::{
    Attribute, DIRECTORY, OBJECTS_AT_ONCE, PROPERTIES, Properties, Selection, UNFINISHED_MS, UNFINISHED_XATTR,
    data_bytes, is_unfinished, object_name,
};
use crate::{
    contents::Contents,
    findings::{Findings, concerns_one_item},
    lines::decode_lines,
    restore::{Restorer, already_exists, subtree},
    saver::length,
};

/// A run of zeroes of this length becomes a hole. Shorter ones would need too many sub-operations.
const HOLE_BYTES: usize = 256 << 10;
/// The sub-operations and the bytes that one operation collects, besides its guards.
const STEPS_MAX: usize = 56;
const OPERATION_BYTES_MAX: usize = 8 << 20;
/// Omap keys count this many times, because an erasure-coded pool keeps them in an undo record of 1 MiB.
const KEY_WEIGHT: usize = 16;

/// The pool must have no objects of applications, unless the restore is forced.
pub(crate) async fn restore(restorer: &Restorer<'_>, cluster: &Cluster, pool: &str) -> Result<Vec<String>> {
    let selection = Selection::of(cluster, pool).await?;
    if !restorer.options.force && selection.has_any(usize::MAX).await? {
        return Err(already_exists());
    }
    let target = Target { restorer, selection: &selection, remarks: RefCell::default() };
    Box::pin(for_each_whole_file(restorer.contents, async |file, size| target.put(file, size).await)).await?;
    Ok(target.remarks.into_inner().lines())
}

/// Notes every object that another program has cut or removed.
pub(crate) async fn find_losses(contents: &Contents<'_>) -> Result<()> {
    for_each_whole_file(contents, async |_, _| Ok(())).await
}

/// Passes each file with the size of its object to `visit`. A failure that concerns one object becomes a loss.
async fn for_each_whole_file(contents: &Contents<'_>, visit: impl AsyncFn(&Node, u64) -> Result<()>) -> Result<()> {
    let expected = match contents.document::<Properties>(PROPERTIES).await {
        Err(error) if error.kind == ErrorKind::Damaged && contents.needs_check() => {
            contents.note_loss(error.context("the number of objects is unknown"));
            0
        }
        properties => properties?.objects,
    };
    let visit_whole = async |file: Node| {
        let name = object_name(&file)?;
        match Box::pin(async { visit(&file, data_bytes(&file)?).await }).await {
            Err(error) if concerns_one_item(&error) => contents.note_loss(error.context(format!("`{name}`"))),
            outcome => outcome?,
        }
        Ok::<(), Error>(())
    };
    let mut found = 0;
    for directory in contents.repository.tree(subtree(contents.entry(DIRECTORY)?)?).await?.into_nodes() {
        let files = match contents.repository.tree(subtree(&directory)?).await {
            Err(error) if error.kind == ErrorKind::Damaged => {
                contents.note_loss(error.context(format!("the objects in `{DIRECTORY}/{}`", directory.name)));
                continue;
            }
            tree => tree?.into_nodes(),
        };
        found += files.len() as u64;
        stream::iter(files).map(&visit_whole).buffer_unordered(OBJECTS_AT_ONCE).try_collect::<()>().await?;
    }
    if found < expected {
        contents.note_loss(format!("the backup has {found} of its {expected} objects"));
    }
    Ok(())
}

struct Target<'a> {
    restorer: &'a Restorer<'a>,
    selection: &'a Selection,
    remarks: RefCell<Findings>,
}

impl Target<'_> {
    async fn put(&self, file: &Node, size: u64) -> Result<()> {
        let name = object_name(file)?;
        if !self.selection.includes(&name) {
            return Err(Error::invalid("in this pool, the name belongs to a service of ika"));
        }
        let object = self.selection.pool.object_named(name);
        if let Some(operation) = self.make_room(&object, file, size).await? {
            let modified_ms = file.mtime.milliseconds();
            let mut writing = Writing { object: &object, modified_ms, operation, steps: 0, bytes: 0, version: None };
            if let Err(error) = self.write(&mut writing, file, size).await {
                writing.abandon().await.map_err(|failure| failure.context(&error))?;
                return Err(error);
            }
        }
        self.restorer.meter.advance(size);
        Ok(())
    }

    /// The sub-operations that begin the new object. `None` if an existing object stays.
    async fn make_room(&self, object: &Object, file: &Node, size: u64) -> Result<Option<OpBuilder>> {
        let found = match object.operate(OpBuilder::new().stat().get_xattrs()).await {
            Err(failure) if failure.error.kind == ErrorKind::NotFound => {
                return Ok(Some(OpBuilder::new().create_exclusive()));
            }
            found => found?,
        };
        let [SubOpResult::Stat { size: found_size, modified_ms }, SubOpResult::Xattrs(xattrs)] = &found.results[..]
        else {
            return Err(Error::internal("unexpected reply type from the OSD"));
        };
        let options = self.restorer.options;
        if !is_unfinished(xattrs, *modified_ms) {
            if options.is_part_of_all || !options.force {
                if (*found_size, *modified_ms) != (size, file.mtime.milliseconds()) {
                    let remark = format!("a client has written `{}`, and that object stays", object.name());
                    self.remarks.borrow_mut().add(remark);
                }
                return Ok(None);
            }
            // The first operation removes the existing object, so the saved one must be known to be whole.
            self.restorer.repository.content(file, false).await?.try_for_each(|_| ready(Ok(()))).await?;
        }
        Ok(Some(OpBuilder::new().assert_version(found.user_version).remove().create()))
    }

    async fn write(&self, writing: &mut Writing<'_>, file: &Node, size: u64) -> Result<()> {
        let mut content = self.restorer.repository.content(file, false).await?;
        while let Some((offset, chunk)) = content.try_next().await? {
            self.restorer.meter.transfer(chunk.len() as u64).await;
            if offset < size {
                for run in nonzero_runs(&chunk, HOLE_BYTES) {
                    let data = chunk.slice(length(run.start)..length(run.end));
                    writing.add(data.len(), |it| it.write_at(offset + run.start, data)).await?;
                }
            } else {
                writing.add_attributes(decode_lines(&file.name.to_string(), &chunk)?).await?;
            }
        }
        writing.finish(size).await
    }
}

/// Collects the sub-operations that write one object, and sends them in as few operations as the limits allow.
struct Writing<'a> {
    object: &'a Object,
    modified_ms: u64,
    operation: OpBuilder,
    steps: usize,
    bytes: usize,
    /// Of the unfinished object, once a part has been sent.
    version: Option<u64>,
}

impl Writing<'_> {
    async fn add(&mut self, bytes: usize, step: impl FnOnce(OpBuilder) -> OpBuilder) -> Result<()> {
        if self.steps == STEPS_MAX || (self.steps > 0 && self.bytes + bytes > OPERATION_BYTES_MAX) {
            let part = take(&mut self.operation).set_xattr(UNFINISHED_XATTR, "1").modified_at(UNFINISHED_MS);
            let version = self.object.operate(part).await?.user_version;
            self.operation = OpBuilder::new().assert_version(version);
            self.version = Some(version);
            self.steps = 0;
            self.bytes = 0;
        }
        self.operation = step(take(&mut self.operation));
        self.steps += 1;
        self.bytes += bytes;
        Ok(())
    }

    async fn add_attributes(&mut self, attributes: Vec<Attribute>) -> Result<()> {
        let mut entries = BTreeMap::<Vec<u8>, Bytes>::new();
        for attribute in attributes {
            match attribute {
                Attribute::Xattr(name, value) => self.add(value.0.len(), |it| it.set_xattr(name.0, value.0)).await?,
                Attribute::OmapHeader(header) => self.add(header.0.len(), |it| it.set_omap_header(header.0)).await?,
                Attribute::Omap(key, value) => drop(entries.insert(key.0, value.0.into())),
            }
        }
        if entries.is_empty() {
            return Ok(());
        }
        let bytes = entries.iter().map(|(key, value)| KEY_WEIGHT * (key.len() + 8) + value.len()).sum();
        self.add(bytes, |it| it.omap_set(entries)).await
    }

    async fn finish(&mut self, size: u64) -> Result<()> {
        let last = take(&mut self.operation).truncate(size).modified_at(self.modified_ms);
        let last = if self.version.is_some() { last.remove_xattr(UNFINISHED_XATTR) } else { last };
        Ok(self.object.operate(last).await.map(drop)?)
    }

    /// A part of an object must not be taken for the whole.
    async fn abandon(self) -> Result<()> {
        let Some(version) = self.version else { return Ok(()) };
        Ok(self.object.operate(OpBuilder::new().assert_version(version).full_try().remove()).await.map(drop)?)
    }
}
