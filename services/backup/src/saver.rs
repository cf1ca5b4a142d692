//! What the backups of all sources share: the lock, chunks, documents and the manifest.
//!
//! A small write is sent as one chunk: 64 KiB in an image of up to 16 GiB, and 4 MiB at 1 TiB. An insertion into an S3
//! object, or into a file that is written whole, sends one or two content-defined chunks (decision 0642). In a sparse
//! file, a file of over 256 GiB or an object of librados, it sends the rest again. A renamed directory is read again,
//! but not sent again.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    ops::Range,
    sync::Arc,
};

use backup_repository::{
    BlobKind, Id, Lock, LockKind, Manifest, Node, NodeKind, PagedTree, Repository, Timestamp, Tree, Writer,
};
use bytes::Bytes;
use client::{Cluster, Error, ErrorKind, Result};
use futures::{StreamExt, future::LocalBoxFuture, stream};
use jobs::Meter;
use platform::random_bytes;
use serde::Serialize;
use tokio::sync::{Semaphore, SemaphorePermit};
use types::Release;

use crate::{
    Backup, Catalog, Source, Summary, base_snapshots, bucket,
    catalog::{INCOMPLETE_TAG, JOB_TAG, RUN_TAG, SOURCE_TAG},
    cluster_state,
    contents::{DOCUMENT_VERSION, LISTING, Listing},
    findings::Findings,
    image,
    lines::short_hash,
    objects,
    streaming::check_length,
    volume,
};

/// The chunks of files and objects, unless they are very large.
pub(crate) const FILE_CHUNK_BYTES: u64 = 1 << 20;
/// Ends the origin of a volume's backup that may have content-defined chunks. Earlier programs compute the offset of a
/// chunk from its number, so they must not find such a backup as their base.
pub(crate) const VARIABLE_SUFFIX: &str = ", variable chunks";
/// Chunks double in size until there are at most this many, or until they reach restic's limit.
const CHUNKS_WANTED: u64 = 1 << 18;
/// A file or image that grows keeps the size of its chunks up to this many. Each backup stores all their ids.
const CHUNKS_KEPT_MAX: u64 = 1 << 21;
/// Bytes of one chunk of an image or a file.
const CHUNK_BYTES_MAX: u64 = 8 << 20;
/// Chunks of one image or file, which thus has at most 32 TiB. Their ids must fit into memory.
const CHUNKS_MAX: u64 = 1 << 22;
/// Adjacent chunks are read together, up to this many bytes.
pub(crate) const READ_BYTES: u64 = 4 << 20;
/// The reads of one file, and the KiB of all reads, that are in memory.
const READS_OF_FILE: usize = 6;
const BUFFER_KIB: usize = 48 << 10;

pub(crate) fn to_json(value: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(value).expect("the documents have only text as keys")
}

pub(crate) fn length(bytes: u64) -> usize {
    usize::try_from(bytes).expect("ika runs on 64-bit systems")
}

fn manifest_path(source: &Source) -> String {
    format!("/{}", source.to_string().replacen(':', "/", 1))
}

/// How a file or an image is cut into chunks. The next backup finds a chunk of this one by its position.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Layout {
    pub size: u64,
    pub chunk_bytes: u64,
}

impl Layout {
    pub fn new(size: u64, chunk_bytes_min: u64) -> Result<Self> {
        let chunk_bytes = size.div_ceil(CHUNKS_WANTED).next_power_of_two().clamp(chunk_bytes_min, CHUNK_BYTES_MAX);
        if size.div_ceil(chunk_bytes) > CHUNKS_MAX {
            return Err(Error::invalid(format!("the size is {size} bytes; the limit of a backup is 32 TiB")));
        }
        Ok(Self { size, chunk_bytes })
    }

    /// The layout of a stored file. `None` if the number of its chunks fits none.
    pub fn of(node: &Node, chunk_bytes_min: u64) -> Option<Self> {
        let count = node.blobs().len();
        let chunk_bytes = node.size.div_ceil(count.max(1) as u64).checked_next_power_of_two()?.max(chunk_bytes_min);
        Some(Self { size: node.size, chunk_bytes }).filter(|it| chunk_bytes <= CHUNK_BYTES_MAX && it.count() == count)
    }

    /// Keeps the chunk size of the file's previous backup, so that a new size alone sends no data again.
    pub fn following(old: Option<&Node>, size: u64, chunk_bytes_min: u64) -> Result<Self> {
        let kept = old.and_then(|old| Self::of(old, chunk_bytes_min)).filter(|old| old.count() > 1);
        let kept = kept.map(|old| Self { size, ..old }).filter(|kept| kept.count() as u64 <= CHUNKS_KEPT_MAX);
        kept.map_or_else(|| Self::new(size, chunk_bytes_min), Ok)
    }

    pub fn count(self) -> usize {
        length(self.size.div_ceil(self.chunk_bytes))
    }

    /// The bytes of some chunks.
    pub fn bytes(self, chunks: Range<usize>) -> Range<u64> {
        chunks.start as u64 * self.chunk_bytes..self.size.min(chunks.end as u64 * self.chunk_bytes)
    }

    /// The chunks that a range of bytes touches.
    pub fn chunks(self, bytes: Range<u64>) -> Range<usize> {
        length(bytes.start / self.chunk_bytes)..length(bytes.end.min(self.size).div_ceil(self.chunk_bytes))
    }
}

/// Where the content of one chunk comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Chunk {
    Known(Id),
    Hole,
    Read,
}

/// What a backup is part of.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Labels<'a> {
    pub job: Option<&'a str>,
    /// As [`Backup::run`].
    pub run: Option<u64>,
}

/// Makes backups into one repository, under one shared lock.
#[derive(Debug)]
pub struct Session {
    repository: Arc<Repository>,
    lock: Lock,
    catalog: Catalog,
}

impl Session {
    /// Locks the repository and loads its index.
    pub async fn begin(repository: &Arc<Repository>) -> Result<Self> {
        let lock = repository.lock(LockKind::Shared).await?;
        // The index need not cover a manifest that arrives meanwhile: a backup reuses only what the index has.
        let (catalog, ()) = futures::try_join!(Box::pin(Catalog::read(repository)), repository.load_index())?;
        Ok(Self { repository: Arc::clone(repository), lock, catalog })
    }

    /// Backs up one source. `job` names the job that does so. The backup omits files and objects that cannot be read;
    /// see [`Backup::check_complete`].
    pub async fn back_up(
        &self,
        cluster: &Cluster,
        source: &Source,
        job: Option<&str>,
        meter: &Meter,
    ) -> Result<Backup> {
        self.back_up_as(cluster, source, Labels { job, run: None }, meter).await
    }

    /// The backups that the repository had at the beginning.
    pub(crate) fn catalog(&self) -> &Catalog {
        &self.catalog
    }

    pub(crate) async fn saver<'a>(
        &'a self,
        cluster: &'a Cluster,
        source: &'a Source,
        labels: Labels<'a>,
        meter: &'a Meter,
    ) -> Result<Saver<'a>> {
        let time = Timestamp::from_milliseconds(cluster.time().await?.now_ms());
        let mut writer = Writer::new(&self.lock);
        if cluster.map().daemons_support(Release::SIXTH) {
            writer.announce(cluster.map().cluster.to_string(), manifest_path(source), time);
        } else {
            self.repository.withhold_damage_records();
        }
        Ok(Saver {
            cluster,
            repository: &self.repository,
            writer,
            meter,
            time,
            token: self.draw_token(source)?,
            corrected: Cell::new(0),
            catalog: &self.catalog,
            source,
            labels,
            before: [meter.transferred(), self.repository.bytes_sent()],
            done_before: meter.progress().done.into(),
            omissions: RefCell::default(),
            buffer: Semaphore::new(BUFFER_KIB),
            holes: RefCell::default(),
        })
    }

    /// A machine that returns to a snapshot of its memory may repeat its random bytes. The repository does not return
    /// with it, so the ids of its backups keep the token from repeating one of theirs.
    fn draw_token(&self, source: &Source) -> Result<u64> {
        let ids: Vec<Id> = self.catalog.backups.iter().map(|backup| backup.id).collect();
        Ok(short_hash(&to_json(&(random_bytes::<16>()?, source, ids))))
    }

    /// The future is boxed so that it is compiled once, with this crate's optimization.
    pub(crate) fn back_up_as<'a>(
        &'a self,
        cluster: &'a Cluster,
        source: &'a Source,
        labels: Labels<'a>,
        meter: &'a Meter,
    ) -> LocalBoxFuture<'a, Result<Backup>> {
        Box::pin(self.save_source(cluster, source, labels, meter))
    }

    async fn save_source(
        &self,
        cluster: &Cluster,
        source: &Source,
        labels: Labels<'_>,
        meter: &Meter,
    ) -> Result<Backup> {
        let saver = self.saver(cluster, source, labels, meter).await?;
        let outcome = match source {
            Source::Image(spec) => Box::pin(image::save(&saver, spec)).await,
            Source::Volume(file_system, name) => Box::pin(volume::save(&saver, file_system, name.as_deref())).await,
            Source::Bucket(name) => Box::pin(bucket::save(&saver, name)).await,
            Source::Objects(pool) => Box::pin(objects::save(&saver, pool)).await,
            Source::Cluster => Box::pin(cluster_state::save(&saver)).await,
            Source::All => Err(Error::invalid("`all` includes every other source, and must be the only one")),
            Source::Group(_) => return Err(source.check_has_backups().expect_err("a group has no backups")),
        };
        if outcome.is_err()
            && let Err(error) = saver.writer.abandon().await
        {
            tracing::warn!(%error, "the next backup sends the last packs of this one again");
        }
        outcome.map_err(|error| error.context(format!("back up {source}")))
    }

    /// If the remote has object lock, keeps all that these backups need locked for as long as their manifests.
    pub async fn extend_object_lock(&self, is_selected: impl Fn(&Backup) -> bool) -> Result<()> {
        let extend = async {
            let lock = match self.repository.object_lock().await {
                // `Remote::check_object_lock` reports this.
                Err(error) if error.kind == ErrorKind::Denied => None,
                lock => lock?,
            };
            let Some(lock) = lock else { return Ok(()) };
            let backups = self.catalog.updated(&self.repository).await?.backups;
            let roots: Vec<Id> = backups.iter().filter(|it| is_selected(it)).map(|it| it.manifest.tree).collect();
            if roots.is_empty() { Ok(()) } else { self.repository.extend_object_lock(&lock, &roots).await }
        };
        Box::pin(extend).await.map_err(|error| error.context("extend the object lock of reused data"))
    }

    /// Releases the lock, retires the damaged packs that the backups have healed, and returns `outcome`.
    pub async fn end<T>(self, outcome: Result<T>) -> Result<T> {
        let outcome = self.lock.release_after(outcome).await;
        if let Err(error) = Box::pin(self.repository.retire_healed_packs()).await {
            tracing::warn!(%error, "a healed pack stays in the index; run `ika backup prune` before restic prunes");
        }
        outcome
    }
}

/// The backup of one source, while it is made.
pub(crate) struct Saver<'a> {
    pub cluster: &'a Cluster,
    pub repository: &'a Arc<Repository>,
    pub writer: Writer<'a>,
    pub meter: &'a Meter,
    pub time: Timestamp,
    /// Differs from that of every other backup.
    pub token: u64,
    /// As [`Summary::bytes_corrected`].
    corrected: Cell<u64>,
    catalog: &'a Catalog,
    source: &'a Source,
    labels: Labels<'a>,
    /// The counts of bytes read and sent at the start.
    before: [u64; 2],
    /// The count of bytes processed when the current pass over the source began.
    done_before: Cell<u64>,
    omissions: RefCell<Findings>,
    buffer: Semaphore,
    /// The chunks of zeroes that are stored, by length.
    holes: RefCell<BTreeMap<u64, Id>>,
}

impl Saver<'_> {
    /// Whether this backup, once it is complete, removes an older snapshot of its source.
    pub async fn supersedes(&self, snapshot: &str) -> Result<bool> {
        Ok(snapshot.starts_with(&base_snapshots::prefix(self.repository.id()))
            || base_snapshots::is_abandoned(self.cluster, snapshot, self.time.milliseconds()).await?)
    }

    pub fn snapshot_name(&self) -> String {
        base_snapshots::name(self.repository.id(), self.time.milliseconds(), self.token)
    }

    /// Records a chunk that is wrong in the preceding backup.
    pub fn note_corrected(&self, bytes: u64) {
        self.corrected.set(self.corrected.get() + bytes);
    }

    /// Records a file or object that cannot be read. The error names it.
    pub fn omit(&self, error: Error) {
        self.omissions.borrow_mut().add(error);
    }

    pub fn has_omissions(&self) -> bool {
        !self.omissions.borrow().is_empty()
    }

    /// Prepares another pass over the source, which can then read the trees of this one.
    pub async fn begin_again(&self) -> Result<()> {
        self.done_before.set(self.meter.progress().done);
        self.omissions.take();
        self.writer.flush().await
    }

    /// This cluster's backups of `origin`, oldest first. They may be from a history that the cluster no longer has.
    pub fn earlier(&self, origin: &str) -> impl DoubleEndedIterator<Item = &Backup> {
        let cluster = self.cluster.map().cluster.to_string();
        self.catalog.backups.iter().filter(move |backup| {
            backup.manifest.hostname == cluster && backup.summary.origin.trim_end_matches(VARIABLE_SUFFIX) == origin
        })
    }

    /// The entry `name` in the root of a backup.
    pub async fn entry_of(&self, backup: Option<&Backup>, name: &str) -> Result<Option<Node>> {
        self.old_tree(backup.map(|backup| backup.manifest.tree)).await?.find(name.as_bytes())
    }

    /// The entry `name` in the root of the last backup with this source's name. A restored source has its data.
    pub async fn namesake(&self, name: &str) -> Result<Option<Node>> {
        let last = self.catalog.backups.iter().rfind(|backup| backup.source == *self.source && !backup.is_rewritten());
        self.entry_of(last, name).await
    }

    /// A tree of an earlier backup. A missing or damaged one counts as empty, so that its files are read again.
    pub async fn old_tree(&self, id: Option<Id>) -> Result<PagedTree> {
        let Some(id) = id.filter(|id| self.repository.has_all(BlobKind::Tree, &[*id])) else {
            return Ok(PagedTree::default());
        };
        match self.repository.paged_tree(id).await {
            // Without the record, the new backup would refer to the damaged tree instead of storing it again.
            Err(error) if error.kind == ErrorKind::Damaged => Box::pin(self.repository.record_damage()).await?,
            tree => return tree,
        }
        if self.repository.has_all(BlobKind::Tree, &[id]) {
            self.repository.paged_tree(id).await
        } else {
            Ok(PagedTree::default())
        }
    }

    /// The chunk of the file `old` that has the same bytes as the chunk `at` of `layout`, if the repository has it.
    pub fn old_chunk(&self, old: &Node, chunk_bytes_min: u64, layout: Layout, at: usize) -> Option<Id> {
        let before = Layout::of(old, chunk_bytes_min)?;
        let is_aligned = before.bytes(at..at + 1) == layout.bytes(at..at + 1);
        old.blobs().get(at).copied().filter(|id| is_aligned && self.repository.has_all(BlobKind::Data, &[*id]))
    }

    /// Reads and stores what `plan` asks for, and returns the ids of all chunks.
    pub async fn save_chunks(
        &self,
        layout: Layout,
        mut plan: Vec<Chunk>,
        read: impl AsyncFn(u64, usize) -> Result<Bytes>,
    ) -> Result<Vec<Id>> {
        let mut runs: Vec<Range<usize>> = Vec::new();
        for (at, chunk) in plan.iter_mut().enumerate() {
            let Range { start, end } = layout.bytes(at..at + 1);
            match (*chunk, runs.last_mut()) {
                (Chunk::Read, Some(run)) if run.end == at && (run.len() as u64) < READ_BYTES / layout.chunk_bytes => {
                    run.end += 1
                }
                (Chunk::Read, _) => runs.push(at..at + 1),
                (Chunk::Hole, _) => *chunk = Chunk::Known(self.hole(end - start).await?),
                (Chunk::Known(_), _) => {}
            }
            self.meter.advance(if *chunk == Chunk::Read { 0 } else { end - start });
        }
        let save = async |run: Range<usize>| {
            let Range { start, end } = layout.bytes(run.clone());
            let _buffer = self.reserve(end - start).await;
            self.meter.transfer(end - start).await;
            let data = check_length(read(start, length(end - start)).await?, start, length(end - start))?;
            Ok((run, self.save_data(&data, layout.chunk_bytes).await?))
        };
        // The runs in flight end after a failure, because the writer cannot commit once a call has been dropped.
        let failure = RefCell::new(None::<Error>);
        let runs = runs.into_iter().take_while(|_| failure.borrow().is_none());
        let mut saved = stream::iter(runs).map(save).buffer_unordered(READS_OF_FILE);
        while let Some(outcome) = saved.next().await {
            match outcome {
                Ok((run, ids)) => run.zip(ids).for_each(|(at, id)| plan[at] = Chunk::Known(id)),
                Err(error) => _ = failure.borrow_mut().get_or_insert(error),
            }
        }
        failure.take().map_or(Ok(()), Err)?;
        let known = |chunk| if let Chunk::Known(id) = chunk { id } else { unreachable!("every chunk was stored") };
        Ok(plan.into_iter().map(known).collect())
    }

    /// Waits until this many bytes of reads may be in memory.
    pub async fn reserve(&self, bytes: u64) -> SemaphorePermit<'_> {
        let kibibytes = u32::try_from(bytes.div_ceil(1024)).expect("a reservation is smaller than the buffer");
        self.buffer.acquire_many(kibibytes).await.expect("the semaphore is never closed")
    }

    /// Cuts `data` into chunks and stores them.
    async fn save_data(&self, data: &Bytes, chunk_bytes: u64) -> Result<Vec<Id>> {
        let chunks = data.chunks(length(chunk_bytes)).map(|chunk| data.slice_ref(chunk)).collect();
        let ids = self.writer.save(BlobKind::Data, chunks).await?;
        self.meter.advance(data.len() as u64);
        Ok(ids)
    }

    /// Stores a chunk of zeroes.
    pub async fn hole(&self, bytes: u64) -> Result<Id> {
        let known = self.holes.borrow().get(&bytes).copied();
        let Some(id) = known else {
            let id = self.writer.save(BlobKind::Data, vec![vec![0; length(bytes)].into()]).await?[0];
            self.holes.borrow_mut().extend(bytes.is_power_of_two().then_some((bytes, id)));
            return Ok(id);
        };
        Ok(id)
    }

    /// A private file or directory with the time of the backup.
    pub fn node(&self, name: &str, kind: NodeKind) -> Node {
        let mut node = Node::new(name, kind, if kind == NodeKind::Dir { 0o700 } else { 0o600 });
        (node.mtime, node.atime, node.ctime) = (self.time, self.time, self.time);
        node
    }

    /// Stores a small file.
    pub async fn save_file(&self, name: &str, data: impl Into<Bytes>) -> Result<Node> {
        let (mut node, data): (_, Bytes) = (self.node(name, NodeKind::File), data.into());
        (node.size, node.content) = (data.len() as u64, Some(self.save_data(&data, FILE_CHUNK_BYTES).await?));
        Ok(node)
    }

    /// Completes the backup, whose root has these entries. `state` has the number and the token of what was read.
    pub async fn commit(&self, mut root: Vec<Node>, origin: String, state: Option<(u64, u64)>) -> Result<Backup> {
        let omissions = self.omissions.take();
        let files = root.iter().filter(|node| node.kind() == NodeKind::File);
        let sizes = files.map(|node| (node.name.to_string(), node.size)).collect();
        let listing = Listing { version: DOCUMENT_VERSION, sizes, omissions: omissions.clone() };
        root.push(self.save_file(LISTING, to_json(&listing)).await?);
        let documents: u64 = root.iter().filter(|node| node.name.0.ends_with(b".json")).map(|node| node.size).sum();
        let tree = self.writer.save_tree(&Tree::new(root)?).await?;
        self.writer.flush().await?;
        let summary = Summary {
            size: self.meter.progress().done.saturating_sub(self.done_before.get() + documents),
            bytes_read: self.meter.transferred() - self.before[0],
            bytes_sent: self.repository.bytes_sent() - self.before[1],
            origin,
            snapshot: state.map_or(0, |(number, _)| number),
            token: state.map(|(_, token)| token),
            bytes_corrected: self.corrected.get(),
        };
        let job = self.labels.job.map(|job| format!("{JOB_TAG}{job}"));
        let run = self.labels.run.map(|run| format!("{RUN_TAG}{run}"));
        let incomplete = (!omissions.is_empty()).then(|| INCOMPLETE_TAG.to_owned());
        let manifest = Manifest {
            time: self.time,
            tree,
            paths: vec![manifest_path(self.source)],
            hostname: self.cluster.map().cluster.to_string(),
            tags: [format!("{SOURCE_TAG}{}", self.source)]
                .into_iter()
                .chain(job)
                .chain(run)
                .chain(incomplete)
                .collect(),
            ika: serde_json::json!(summary),
        };
        let id = self.writer.commit(&manifest).await?;
        Ok(Backup {
            id,
            source: self.source.clone(),
            job: self.labels.job.map(str::to_owned),
            manifest,
            summary,
            omissions,
        })
    }
}

/// The error for a snapshot that has gone during a backup. What was read from it may be wrong.
pub(crate) fn snapshot_removed() -> Error {
    Error::retry("a snapshot that the backup needs was removed meanwhile, possibly by another backup or a mirror")
}

/// Logs the failure to remove a snapshot. The next backup tries again.
pub(crate) fn note_cleanup(outcome: Result<()>) {
    if let Err(error) = outcome {
        tracing::warn!(%error, "cannot remove the snapshot of a backup");
    }
}
