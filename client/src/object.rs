//! One object: the operations that need no builder.

use std::{collections::BTreeMap, ops::Range, sync::Arc};

use bytes::{Bytes, BytesMut};
use client_ops::{Submission, Target};
use types::{Error, ErrorKind, ObjectName, OmapPage, Result, SnapshotId, XattrMap, limits};
use wire::{OpFailure, OpSuccess, SnapshotContext, SubOp, SubOpResult};

use crate::{OpBuilder, Pool, operation::extent, submit::Terms};

/// Bytes in one of the reads that a long read is cut into: several are under way before the first is consumed,
/// and none holds an OSD for long.
const READ_BYTES: u64 = 8 << 20;

/// The size, modification time and version of an object.
///
/// ```
/// # testing::run(async |pool| {
/// pool.object("greeting").write_full("hello").await?;
/// assert_eq!(pool.object("greeting").stat().await?.size, 5);
/// # Ok(())
/// # });
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ObjectStat {
    /// The size in bytes.
    pub size: u64,
    /// The time of the last write by the writer's clock, in milliseconds since the Unix epoch.
    pub modified_ms: u64,
    /// A version that increases with every modification.
    pub user_version: u64,
}

/// A handle to an object in a pool. The object need not exist.
///
/// ```
/// # testing::run(async |pool| {
/// let greeting = pool.object("greeting");
/// greeting.write_full("hello").await?;
/// greeting.append(" world").await?;
/// assert_eq!(greeting.read(6..11).await?, "world");
/// greeting.set_xattr("language", "en").await?;
/// greeting.remove().await?;
/// assert_eq!(greeting.read_all().await.unwrap_err().kind, client::ErrorKind::NotFound);
/// # Ok(())
/// # });
/// ```
#[derive(Debug, Clone)]
pub struct Object {
    pool: Pool,
    name: Arc<ObjectName>,
}

impl Object {
    pub(crate) fn new(pool: Pool, name: ObjectName) -> Self {
        Self { pool, name: name.into() }
    }

    /// The pool that contains the object.
    pub fn pool(&self) -> &Pool {
        &self.pool
    }

    /// The object's full name.
    pub fn name(&self) -> &ObjectName {
        &self.name
    }

    /// Starts building an atomic operation on this object: either all of its sub-operations take effect, or none does.
    ///
    /// ```
    /// # testing::run(async |pool| {
    /// pool.object("x").update().create().write_at(0, "bytes").set_xattr("colour", "blue").run().await?;
    /// # Ok(())
    /// # });
    /// ```
    pub fn update(&self) -> OpBuilder<Self> {
        OpBuilder::on(self.clone())
    }

    /// Runs a prepared operation on this object.
    pub async fn operate(&self, operation: OpBuilder) -> Result<OpSuccess, OpFailure> {
        self.submit(self.describe(operation), None).await
    }

    fn describe(&self, operation: OpBuilder) -> Box<Submission> {
        let OpBuilder { ops, flags, timeout, may_fail, modified_ms, snapshot_context, .. } = operation;
        let pool = &self.pool;
        // What only looks preserves nothing, and says nothing of contexts.
        let own = snapshot_context.as_ref().unwrap_or(pool.snapshot_context());
        let preserved =
            if ops.iter().any(SubOp::is_write) { SnapshotContext::clone(own) } else { SnapshotContext::default() };
        let terms =
            Terms { flags: flags.with(pool.flags()), read: pool.snapshot(), preserved, timeout, may_fail, modified_ms };
        pool.submitter().describe(pool.id(), Target::Object(Arc::clone(&self.name)), ops, terms)
    }

    async fn submit(
        &self,
        submission: Box<Submission>,
        chunks: Option<&mut Vec<Bytes>>,
    ) -> Result<OpSuccess, OpFailure> {
        if submission.snapshot_context.sequence > 0 || snapshots_of(&submission).next().is_some() {
            // In a box: every operation's future would have room for it, and futures are moved.
            Box::pin(self.know_snapshots(&submission)).await.map_err(|error| OpFailure { error, step: None })?;
        }
        self.pool.submitter().submit_into(submission, chunks).await
    }

    async fn know_snapshots(&self, submission: &Submission) -> Result<()> {
        for snapshot in snapshots_of(submission) {
            self.pool.know_snapshot(snapshot).await?;
        }
        self.pool.know_context(&submission.snapshot_context).await
    }

    fn run(&self, operation: OpBuilder) -> impl Future<Output = Result<OpSuccess>> + Send + use<'_> {
        let submission = self.describe(operation);
        async move { self.submit(submission, None).await.map_err(|failure| about(Error::from(failure), &self.name)) }
    }

    pub(crate) async fn run_one(&self, op: SubOp) -> Result<SubOpResult> {
        let mut success = self.run(OpBuilder::new().sub_op(op)).await?;
        success.results.pop().ok_or_else(|| unexpected(&self.name))
    }

    async fn data(&self, op: SubOp) -> Result<Bytes> {
        match self.run_one(op).await? {
            SubOpResult::Data(data) => Ok(data),
            _ => Err(unexpected(&self.name)),
        }
    }

    /// Reads a byte range, up to the end of the object. A range larger than the payload limit is read with several
    /// requests, and so is not atomic.
    pub async fn read(&self, range: Range<u64>) -> Result<Bytes> {
        let whole = extent(&range);
        if whole.length <= limits::OPERATION_PAYLOAD_BYTES_MAX as u64 {
            return self.data(SubOp::Read(whole)).await;
        }
        let mut bytes = BytesMut::new();
        let mut at = range.start;
        while at < range.end {
            let end = range.end.min(at + READ_BYTES);
            let part = self.data(SubOp::Read(extent(&(at..end)))).await?;
            bytes.extend_from_slice(&part);
            if (part.len() as u64) < end - at {
                break;
            }
            at = end;
        }
        Ok(bytes.freeze())
    }

    /// Reads a byte range like [`Self::read`], as consecutive chunks. This saves a copy in an erasure-coded pool, where
    /// the chunks reference the replies of the shards.
    ///
    /// ```
    /// # testing::run(async |pool| {
    /// let object = pool.object("greeting");
    /// object.write_full("hello").await?;
    /// assert_eq!(object.read_chunks(1..9).await?.concat(), b"ello");
    /// # Ok(())
    /// # });
    /// ```
    pub async fn read_chunks(&self, range: Range<u64>) -> Result<Vec<Bytes>> {
        if extent(&range).length > limits::OPERATION_PAYLOAD_BYTES_MAX as u64 {
            return Ok(vec![self.read(range).await?]);
        }
        let mut chunks = Vec::new();
        let outcome = self.submit(self.describe(OpBuilder::new().read(range)), Some(&mut chunks)).await;
        match outcome.map_err(|failure| about(Error::from(failure), &self.name))?.results.pop() {
            Some(SubOpResult::Data(data)) => Ok(if chunks.is_empty() { vec![data] } else { chunks }),
            _ => Err(unexpected(&self.name)),
        }
    }

    /// Reads the whole object atomically.
    pub async fn read_all(&self) -> Result<Bytes> {
        'again: loop {
            let first = self.run(OpBuilder::new().stat().read(0..READ_BYTES)).await?;
            let [SubOpResult::Stat { size, .. }, SubOpResult::Data(data)] = &first.results[..] else {
                return Err(unexpected(&self.name));
            };
            if *size <= READ_BYTES {
                return Ok(data.clone());
            }
            let mut bytes = BytesMut::with_capacity(usize::try_from(*size).map_err(|_| unexpected(&self.name))?);
            bytes.extend_from_slice(data);
            let mut at = READ_BYTES;
            while at < *size {
                let same = OpBuilder::new().assert_version(first.user_version).read(at..(at + READ_BYTES));
                match self.operate(same).await {
                    Ok(success) => match success.results.last() {
                        Some(SubOpResult::Data(data)) => bytes.extend_from_slice(data),
                        _ => return Err(unexpected(&self.name)),
                    },
                    // Somebody wrote in between.
                    Err(failure) if failure.step == Some(0) || failure.error.kind == ErrorKind::Exists => {
                        continue 'again;
                    }
                    Err(failure) => return Err(about(Error::from(failure), &self.name)),
                }
                at += READ_BYTES;
            }
            return Ok(bytes.freeze());
        }
    }

    /// Writes at an offset. A hole reads as zeros. `data` must not exceed the payload limit.
    pub async fn write(&self, offset: u64, data: impl Into<Bytes>) -> Result<()> {
        self.run(OpBuilder::new().write_at(offset, data)).await.map(drop)
    }

    /// Replaces the object's data. `data` must not exceed the payload limit.
    pub async fn write_full(&self, data: impl Into<Bytes>) -> Result<()> {
        self.run(OpBuilder::new().write_full(data)).await.map(drop)
    }

    /// Copies another object of the same pool over this object. See [`OpBuilder::copy_from`].
    pub async fn copy_from(&self, source: &Self) -> Result<()> {
        let name = source.name().clone();
        if source.pool.id() != self.pool.id() {
            return Err(Error::invalid(format!(
                "cannot copy {name} from another pool inside the cluster; read it and write it instead"
            )));
        }
        let copy = OpBuilder::new().copy_from_snapshot(name, source.pool.snapshot());
        self.run(copy).await.map(drop)
    }

    /// Appends to the object.
    pub async fn append(&self, data: impl Into<Bytes>) -> Result<()> {
        self.run(OpBuilder::new().append(data)).await.map(drop)
    }

    /// Returns the object's size, modification time and version.
    pub async fn stat(&self) -> Result<ObjectStat> {
        let success = self.run(OpBuilder::new().stat()).await?;
        match success.results[..] {
            [SubOpResult::Stat { size, modified_ms }] => {
                Ok(ObjectStat { size, modified_ms, user_version: success.user_version })
            }
            _ => Err(unexpected(&self.name)),
        }
    }

    /// Removes the object. Fails with `NotFound` if it does not exist.
    pub async fn remove(&self) -> Result<()> {
        self.run(OpBuilder::new().remove()).await.map(drop)
    }

    /// Truncates or extends the object to `size` bytes.
    pub async fn truncate(&self, size: u64) -> Result<()> {
        self.run(OpBuilder::new().truncate(size)).await.map(drop)
    }

    /// Zeroes a byte range.
    pub async fn zero(&self, range: Range<u64>) -> Result<()> {
        self.run(OpBuilder::new().zero(range)).await.map(drop)
    }

    /// Reads an extended attribute (xattr). Fails with `NotFound` if it does not exist.
    pub async fn xattr(&self, name: impl AsRef<[u8]>) -> Result<Bytes> {
        self.data(SubOp::GetXattr(name.as_ref().to_vec())).await
    }

    /// Reads all extended attributes.
    pub async fn xattrs(&self) -> Result<XattrMap> {
        match self.run_one(SubOp::GetXattrs).await? {
            SubOpResult::Xattrs(xattrs) => Ok(xattrs),
            _ => Err(unexpected(&self.name)),
        }
    }

    /// Sets an extended attribute.
    pub async fn set_xattr(&self, name: impl AsRef<[u8]>, value: impl Into<Bytes>) -> Result<()> {
        self.run(OpBuilder::new().set_xattr(name, value)).await.map(drop)
    }

    /// Removes an extended attribute.
    pub async fn remove_xattr(&self, name: impl AsRef<[u8]>) -> Result<()> {
        self.run(OpBuilder::new().remove_xattr(name)).await.map(drop)
    }

    /// Reads up to `keys_max` omap entries whose keys start with `prefix` and sort after `after`.
    pub async fn omap_page(
        &self,
        after: impl AsRef<[u8]>,
        prefix: impl AsRef<[u8]>,
        keys_max: u32,
    ) -> Result<OmapPage> {
        let (after, prefix) = (after.as_ref().to_vec(), prefix.as_ref().to_vec());
        self.omap(SubOp::OmapGet { after, prefix, keys_max }).await
    }

    /// Reads omap values by key. Keys that do not exist are omitted.
    pub async fn omap_values(
        &self,
        keys: impl IntoIterator<Item = impl Into<Vec<u8>>>,
    ) -> Result<BTreeMap<Vec<u8>, Bytes>> {
        let mut wanted: Vec<Vec<u8>> = keys.into_iter().map(Into::into).collect();
        let mut values = BTreeMap::new();
        // An answer holds so many bytes; the OSD says whether there are more, in key order.
        wanted.sort_unstable();
        loop {
            let page = self.omap(SubOp::OmapGetKeys(wanted.clone())).await?;
            let last = page.entries.last().map(|(key, _)| key.clone());
            values.extend(page.entries);
            match last {
                Some(last) if page.more => wanted.retain(|key| *key > last),
                _ => return Ok(values),
            }
        }
    }

    async fn omap(&self, op: SubOp) -> Result<OmapPage> {
        match self.run_one(op).await? {
            SubOpResult::Omap(page) => Ok(page),
            _ => Err(unexpected(&self.name)),
        }
    }

    /// Sets omap keys.
    pub async fn omap_set(&self, entries: BTreeMap<Vec<u8>, Bytes>) -> Result<()> {
        self.run(OpBuilder::new().omap_set(entries)).await.map(drop)
    }

    /// Removes omap keys.
    pub async fn omap_remove(&self, keys: impl IntoIterator<Item = impl Into<Vec<u8>>>) -> Result<()> {
        self.run(OpBuilder::new().omap_remove(keys)).await.map(drop)
    }

    /// Removes all omap keys and the header.
    pub async fn omap_clear(&self) -> Result<()> {
        self.run(OpBuilder::new().omap_clear()).await.map(drop)
    }

    /// Reads the omap header.
    pub async fn omap_header(&self) -> Result<Bytes> {
        self.data(SubOp::OmapGetHeader).await
    }

    /// Sets the omap header.
    pub async fn set_omap_header(&self, header: impl Into<Bytes>) -> Result<()> {
        self.run(OpBuilder::new().set_omap_header(header)).await.map(drop)
    }

    /// Calls an object class method on the OSD that stores the object. A writing method takes effect at most once: a
    /// retry after a broken session returns the original output.
    ///
    /// ```
    /// # testing::run(async |pool| {
    /// # let object = pool.object("x");
    /// let greeting = object.call("hello", "say_hello", "ika").await?;
    /// assert_eq!(greeting, "Hello, ika!");
    /// let count = object.call("numeric", "add", r#"{"key": "visits", "value": "1"}"#).await?;
    /// # Ok(())
    /// # });
    /// ```
    pub async fn call(
        &self,
        class: impl Into<String>,
        method: impl Into<String>,
        input: impl Into<Bytes>,
    ) -> Result<Bytes> {
        let (class, method, input) = (class.into(), method.into(), input.into());
        self.data(SubOp::Call { class, method, input }).await
    }
}

/// The snapshots that an operation reads or names.
fn snapshots_of(submission: &Submission) -> impl Iterator<Item = SnapshotId> + use<> {
    let named = submission.ops.iter().find_map(|op| match op {
        SubOp::Rollback(snapshot) | SubOp::CopyFrom { snapshot, .. } => Some(*snapshot),
        _ => None,
    });
    named.into_iter().chain([submission.snapshot]).filter(|snapshot| *snapshot != SnapshotId::HEAD)
}

/// Says which object the error is about, unless its sentence does already.
pub(crate) fn about(error: Error, name: &ObjectName) -> Error {
    if error.message.contains(&name.to_string()) { error } else { error.context(name) }
}

/// An OSD's answer that does not fit the question.
pub(crate) fn unexpected(about: impl std::fmt::Display) -> Error {
    Error::internal(format!("{about}: unexpected reply type from the OSD"))
}
