//! Whole pools: into files, out of them, and from one to another.
//!
//! An object is exported as it was at one moment; the pool is not, unless it is exported at a snapshot. Striped objects are
//! exported as the objects that they consist of.

use std::path::Path;

use bytes::Bytes;
use client::{Error, ErrorKind, Object, ObjectName, OpBuilder, OpFailure, Pool, Result, SubOpResult};
use futures::{FutureExt, StreamExt, TryStreamExt, future::BoxFuture, stream::FuturesUnordered};
use serde_json::json;
use telemetry::clock::wall_clock_milliseconds;

use super::{
    OPERATIONS_AT_ONCE,
    archive::{Decoder, Encoder, Record},
};
use crate::{
    console::Console,
    files::{CHUNK_BYTES, Sink, Source},
    progress::{Progress, Unit},
};

/// Objects that are read ahead: at worst a chunk and a page of omap of each, 12 MiB.
const OBJECTS_AHEAD: usize = 8;
/// Keys in one page of omap.
const PAGE_KEYS: u32 = 1000;
/// Steps and bytes of one operation of an import.
const STEPS_MAX: usize = 60;
const STEP_BYTES_MAX: usize = 2 * CHUNK_BYTES;

/// Where records go.
enum Target {
    File(Box<Sink>, Encoder),
    Pool(Box<Import>),
}

impl Target {
    async fn take(&mut self, record: Record, data: Bytes) -> Result<()> {
        match self {
            Self::File(sink, encoder) => {
                sink.write(&encoder.frame(&record, &data)).await?;
                sink.write(&data).await
            }
            Self::Pool(import) => import.take(record, data).await,
        }
    }
}

/// Writes all objects of the pool into a file, or to standard output for `-`.
pub(super) async fn export(pool: &Pool, path: &Path, console: Console) -> Result<()> {
    let mut sink = Box::new(Sink::create(path).await?);
    sink.write(&Encoder::header()).await?;
    let mut target = Target::File(sink, Encoder::default());
    let objects = export_to(pool, &mut target).await?;
    if let Target::File(sink, _) = target {
        sink.finish().await?;
    }
    console.remark(&format!("exported {objects} objects of pool {}", pool.name()));
    Ok(())
}

/// Copies all objects of a pool to another one, through this client.
pub(super) async fn copy_pool(from: &Pool, to: &Pool, console: Console) -> Result<()> {
    if from.id() == to.id() {
        return Err(Error::invalid("cannot copy a pool to itself"));
    }
    let mut target = Target::Pool(Box::new(Import::new(to.clone(), Existing::Replaced)));
    let objects = export_to(from, &mut target).await?;
    console.remark(&format!("copied {objects} objects from pool {} to pool {}", from.name(), to.name()));
    Ok(())
}

async fn export_to(pool: &Pool, target: &mut Target) -> Result<u64> {
    let snapshot = pool.read_snapshot().map(|snapshot| snapshot.0);
    let first = Record::Pool { name: pool.name().to_owned(), begun_ms: wall_clock_milliseconds(), snapshot };
    target.take(first, Bytes::new()).await?;
    let mut progress = Progress::new(Unit::Things("objects"), None);
    let mut objects = 0;
    let mut ahead = pool
        .objects_of_all_namespaces()
        .map_ok(|name| {
            let object = pool.object_named(name);
            async move { Ok((first_part(&object).await?, object)) }
        })
        .try_buffered(OBJECTS_AHEAD);
    while let Some((part, object)) = ahead.try_next().await? {
        // Removed since it was listed.
        let Some(part) = part else { continue };
        if export_object(&object, part, target).await? {
            objects += 1;
        }
        progress.add(1);
    }
    target.take(Record::End { objects }, Bytes::new()).await?;
    Ok(objects)
}

/// What one look at an object gives.
struct FirstPart {
    version: u64,
    size: u64,
    record: Record,
    data: Vec<(u64, Bytes)>,
    omap: client::OmapPage,
}

async fn first_part(object: &Object) -> Result<Option<FirstPart>> {
    let look = OpBuilder::new().stat().get_xattrs().omap_get_header().sparse_read(0..CHUNK_BYTES as u64);
    let success = match object.operate(look.omap_get("", "", PAGE_KEYS)).await {
        Ok(success) => success,
        Err(failure) if failure.error.kind == ErrorKind::NotFound => return Ok(None),
        Err(failure) => return Err(failure.error.context(object.name())),
    };
    let Ok(
        [
            SubOpResult::Stat { size, .. },
            SubOpResult::Xattrs(xattrs),
            SubOpResult::Data(header),
            SubOpResult::Sparse { extents, data },
            SubOpResult::Omap(omap),
        ],
    ) = <[SubOpResult; 5]>::try_from(success.results)
    else {
        return Err(misfit(object));
    };
    let ObjectName { namespace, key, name } = object.name().clone();
    let xattrs = xattrs.into_iter().map(|(name, value)| (name, value.to_vec())).collect();
    let record = Record::Object { namespace, key, name, size, xattrs, omap_header: header.to_vec() };
    Ok(Some(FirstPart { version: success.user_version, size, record, data: pieces(extents, data), omap }))
}

fn misfit(object: &Object) -> Error {
    Error::internal(format!("{}: unexpected reply type from the OSD", object.name()))
}

fn pieces(extents: Vec<types::Extent>, mut data: Bytes) -> Vec<(u64, Bytes)> {
    let piece = |extent: types::Extent| {
        let length = usize::try_from(extent.length).unwrap_or(usize::MAX).min(data.len());
        (extent.offset, data.split_to(length))
    };
    extents.into_iter().map(piece).collect()
}

/// Tells all of an object; anew as often as it changes meanwhile. Says whether it is still there.
async fn export_object(object: &Object, first: FirstPart, target: &mut Target) -> Result<bool> {
    let mut first = Some(first);
    loop {
        let part = match first.take() {
            Some(part) => part,
            None => match first_part(object).await? {
                Some(part) => part,
                // What was told of it is void: it is told as an object without anything, and then removed by its end being
                // left out.
                None => return Ok(false),
            },
        };
        let FirstPart { version, size, record, data, omap } = part;
        target.take(record, Bytes::new()).await?;
        for (offset, data) in data {
            target.take(Record::Data { offset }, data).await?;
        }
        let rest = async {
            let mut at = CHUNK_BYTES as u64;
            while at < size {
                let end = size.min(at + CHUNK_BYTES as u64);
                let read = OpBuilder::new().assert_version(version).sparse_read(at..end);
                match object.operate(read).await?.results.pop() {
                    Some(SubOpResult::Sparse { extents, data }) => {
                        for (offset, data) in pieces(extents, data) {
                            target.take(Record::Data { offset }, data).await.map_err(whole)?;
                        }
                    }
                    _ => return Err(whole(misfit(object))),
                }
                at = end;
            }
            let mut page = omap;
            loop {
                let after = page.entries.last().map(|(key, _)| key.clone());
                if let Some(after) = after {
                    let entries = page.entries.into_iter().map(|(key, value)| (key, value.to_vec())).collect();
                    target.take(Record::Omap(entries), Bytes::new()).await.map_err(whole)?;
                    if page.more {
                        let read = OpBuilder::new().assert_version(version).omap_get(after, "", PAGE_KEYS);
                        match object.operate(read).await?.results.pop() {
                            Some(SubOpResult::Omap(next)) => page = next,
                            _ => return Err(whole(misfit(object))),
                        }
                        continue;
                    }
                }
                return Ok::<(), OpFailure>(());
            }
        };
        match rest.await {
            Ok(()) => {
                target.take(Record::ObjectEnd, Bytes::new()).await?;
                return Ok(true);
            }
            // Somebody wrote it.
            Err(OpFailure { step: Some(0), .. }) => {}
            Err(failure) => return Err(failure.error.context(object.name())),
        }
    }
}

fn whole(error: Error) -> OpFailure {
    OpFailure { error, step: None }
}

/// What becomes of objects that are there already.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Existing {
    /// They make way.
    Replaced,
    /// They stay, and what would take their place is left out.
    Kept,
}

/// Whether anything is written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Run {
    /// It is.
    Real,
    /// The file is only checked.
    Dry,
}

/// Writes the objects of a file, or of standard input for `-`, into the pool. A file is checked to its end before the first
/// object is written.
pub(super) async fn import(pool: &Pool, path: &Path, existing: Existing, run: Run, console: Console) -> Result<()> {
    let is_stream = path == Path::new("-");
    if !is_stream || run == Run::Dry {
        let objects = check(path).await?;
        if run == Run::Dry {
            return console.show(
                || format!("the export file is intact and contains {objects} objects"),
                || json!({ "objects": objects }),
            );
        }
    }
    let mut decoder = Decoder::open(Source::open(path).await?).await?;
    let mut import = Import::new(pool.clone(), existing);
    let mut progress = Progress::new(Unit::Bytes, decoder.size);
    loop {
        let (record, data) = decoder.next().await.map_err(|error| {
            let begun = import.written;
            error.context(format!("import stopped after {begun} objects (a new import replaces them)"))
        })?;
        progress.reach(decoder.read);
        let is_last = matches!(record, Record::End { .. });
        import.take(record, data).await?;
        if is_last {
            decoder.finish().await?;
            break;
        }
    }
    drop(progress);
    let Import { written, kept, .. } = import;
    console.show(
        || format!("imported {written} objects into pool {}, skipped {kept} existing objects", pool.name()),
        || json!({ "imported": written, "left_out": kept }),
    )
}

async fn check(path: &Path) -> Result<u64> {
    let mut decoder = Decoder::open(Source::open(path).await?).await?;
    let mut progress = Progress::new(Unit::Bytes, decoder.size);
    loop {
        let (record, _) = decoder.next().await?;
        progress.reach(decoder.read);
        if let Record::End { objects } = record {
            decoder.finish().await?;
            return Ok(objects);
        }
    }
}

/// Operations that make one object, in order.
struct Making {
    object: Object,
    size: u64,
    operations: Vec<OpBuilder>,
    /// Steps and bytes of the last of them.
    steps: usize,
    bytes: usize,
    /// Bytes of all of them.
    held: usize,
}

impl Making {
    fn new(object: Object, size: u64, existing: Existing) -> Self {
        let first = match existing {
            Existing::Replaced => OpBuilder::new().create().remove().create(),
            Existing::Kept => OpBuilder::new().create_exclusive(),
        };
        Self { object, size, operations: vec![first], steps: 3, bytes: 0, held: 0 }
    }

    fn add(&mut self, bytes: usize, step: impl FnOnce(OpBuilder) -> OpBuilder) {
        if self.steps >= STEPS_MAX || self.bytes > 0 && self.bytes + bytes > STEP_BYTES_MAX {
            self.operations.push(OpBuilder::new());
            (self.steps, self.bytes) = (0, 0);
        }
        let last = self.operations.pop().unwrap_or_default();
        self.operations.push(step(last));
        self.steps += 1;
        self.bytes += bytes;
        self.held += bytes;
    }
}

/// An object that was made, or was there.
type Made = BoxFuture<'static, Result<bool>>;

/// Carries out operations one behind the other. `false` when the object is there and stays.
async fn make(object: Object, operations: Vec<OpBuilder>, existing: Existing) -> Result<bool> {
    for (index, operation) in operations.into_iter().enumerate() {
        match object.operate(operation).await {
            Ok(_) => {}
            Err(failure) if existing == Existing::Kept && index == 0 && failure.error.kind == ErrorKind::Exists => {
                return Ok(false);
            }
            Err(failure) => return Err(failure.error.context(object.name())),
        }
    }
    Ok(true)
}

/// Records on their way into a pool.
struct Import {
    pool: Pool,
    existing: Existing,
    making: Option<Making>,
    /// Whether the object that is being made was begun in the pool; `false`: it is there and stays.
    begun: Option<bool>,
    under_way: FuturesUnordered<Made>,
    written: u64,
    kept: u64,
}

impl Import {
    fn new(pool: Pool, existing: Existing) -> Self {
        Self { pool, existing, making: None, begun: None, under_way: FuturesUnordered::new(), written: 0, kept: 0 }
    }

    async fn take(&mut self, record: Record, data: Bytes) -> Result<()> {
        let name = record.object_name();
        match record {
            Record::Pool { .. } => {}
            Record::Object { size, xattrs, omap_header, .. } => {
                self.abandon().await?;
                let name = name.ok_or_else(|| Error::internal("an object record has no name"))?;
                let mut making = Making::new(self.pool.object_named(name), size, self.existing);
                if !omap_header.is_empty() {
                    making.add(omap_header.len(), |operation| operation.set_omap_header(omap_header));
                }
                for (name, value) in xattrs {
                    making.add(name.len() + value.len(), |operation| operation.set_xattr(name, value));
                }
                self.making = Some(making);
            }
            Record::Data { offset } => {
                self.making()?.add(data.len(), |operation| operation.write_at(offset, data));
                self.send_held().await?;
            }
            Record::Omap(entries) => {
                let bytes = entries.iter().map(|(key, value)| key.len() + value.len()).sum();
                let entries = entries.into_iter().map(|(key, value)| (key, value.into())).collect();
                self.making()?.add(bytes, |operation| operation.omap_set(entries));
                self.send_held().await?;
            }
            Record::ObjectEnd => {
                let mut making = self.making.take().ok_or_else(out_of_order)?;
                let size = making.size;
                // Holes at the end have no data.
                making.add(0, |operation| operation.truncate(size));
                let begun = self.begun.take();
                let (existing, object, operations) = (self.existing, making.object, making.operations);
                match begun {
                    None => self.under_way.push(make(object, operations, existing).boxed()),
                    Some(true) => self.under_way.push(make(object, operations, Existing::Replaced).boxed()),
                    Some(false) => self.kept += 1,
                }
                while self.under_way.len() >= OPERATIONS_AT_ONCE {
                    self.wait_for_one().await?;
                }
            }
            Record::End { .. } => {
                self.abandon().await?;
                while !self.under_way.is_empty() {
                    self.wait_for_one().await?;
                }
            }
        }
        Ok(())
    }

    fn making(&mut self) -> Result<&mut Making> {
        self.making.as_mut().ok_or_else(out_of_order)
    }

    async fn wait_for_one(&mut self) -> Result<()> {
        if let Some(made) = self.under_way.next().await {
            let count = if made? { &mut self.written } else { &mut self.kept };
            *count += 1;
        }
        Ok(())
    }

    /// A large object is written while it is read.
    async fn send_held(&mut self) -> Result<()> {
        let Some(making) = self.making.as_mut().filter(|making| making.held > STEP_BYTES_MAX) else { return Ok(()) };
        let operations = std::mem::take(&mut making.operations);
        (making.steps, making.bytes, making.held) = (STEPS_MAX, 0, 0);
        let object = making.object.clone();
        match self.begun {
            None => self.begun = Some(make(object, operations, self.existing).await?),
            Some(true) => drop(make(object, operations, Existing::Replaced).await?),
            Some(false) => {}
        }
        Ok(())
    }

    /// The object that was begun changed while it was exported: what is there of it goes.
    async fn abandon(&mut self) -> Result<()> {
        if let Some(making) = self.making.take()
            && self.begun.take() == Some(true)
        {
            making.object.remove().await?;
        }
        Ok(())
    }
}

fn out_of_order() -> Error {
    Error {
        kind: ErrorKind::Damaged,
        message: "invalid export file: object data precedes the first object name".to_owned(),
    }
}
