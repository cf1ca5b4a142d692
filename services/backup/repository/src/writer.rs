//! Stores new blobs in packs, then the index of those packs, and at last a manifest.

use std::{
    collections::HashSet,
    mem::take,
    sync::{Arc, Mutex},
    time::Duration,
};

use bytes::Bytes;
use tokio::{task::JoinSet, time::Instant};
use types::{Error, Result};

use crate::{
    BlobKind, Id, Lock, Manifest, Timestamp, Tree, TreeBuilder,
    index::IndexFile,
    pack::{Blob, OpenPack, Pack},
    repository::{DATA, INDEX, SNAPSHOTS, blocking, guard},
    unfinished::Label,
};

/// Packs that are in memory while they are uploaded.
const UPLOADS_MAX: usize = 3;
/// How often uploaded packs are indexed. After an interruption, the next backup does not send indexed packs again.
const INDEX_INTERVAL: Duration = Duration::from_secs(if cfg!(test) { 3600 } else { 30 });

/// Writes one backup. After an error or a dropped call it cannot commit. Dropping it stops its uploads.
pub struct Writer<'a> {
    lock: &'a Lock,
    /// The blobs that a call has begun to store and that are not indexed yet.
    claimed: Arc<Mutex<HashSet<(BlobKind, Id)>>>,
    output: tokio::sync::Mutex<Output>,
    /// For the index files, with the moment at which the backup began.
    label: Option<(Label, Instant)>,
}

struct Output {
    data: OpenPack,
    trees: OpenPack,
    uploads: JoinSet<Result<Pack>>,
    uploaded: IndexFile,
    indexed_at: Instant,
}

impl std::fmt::Debug for Writer<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Writer")
    }
}

impl<'a> Writer<'a> {
    /// The repository's index must have been loaded under `lock`.
    pub fn new(lock: &'a Lock) -> Self {
        let (data, trees, uploads, uploaded) = Default::default();
        let output = Output { data, trees, uploads, uploaded, indexed_at: Instant::now() };
        Self { lock, claimed: Arc::default(), output: output.into(), label: None }
    }

    /// Names the manifest that this writer will commit. Until that source has a backup,
    /// [`crate::PruneSettings::sparing_unfinished`] keeps what this writer has uploaded.
    pub fn announce(&mut self, hostname: String, path: String, time: Timestamp) {
        let began_ms = time.milliseconds();
        self.label = Some((Label { hostname, path, began_ms, written_ms: began_ms }, Instant::now()));
    }

    /// Ends a backup that has failed. Indexes the packs that have arrived, so that the next backup does not send them.
    pub async fn abandon(self) -> Result<()> {
        let output = &mut *self.output.lock().await;
        while let Some(joined) = output.uploads.join_next().await {
            // The caller reports the first failure, which the other uploads usually share.
            output.uploaded.packs.extend(joined.ok().and_then(Result::ok));
        }
        self.write_index(output).await
    }

    /// Stores the chunks that the repository lacks, next to each other, and returns the ids of all.
    pub async fn save(&self, kind: BlobKind, chunks: Vec<Bytes>) -> Result<Vec<Id>> {
        let (repository, claimed) = (Arc::clone(self.lock.repository()), Arc::clone(&self.claimed));
        let (ids, sealed) = blocking(move || {
            let (mut ids, mut sealed) = (Vec::new(), Vec::new());
            for chunk in chunks {
                let id = Id::of(&chunk);
                let mut claimed = guard(&claimed);
                let is_new = !repository.index().has(kind, id)? && claimed.insert((kind, id));
                drop(claimed);
                if is_new {
                    sealed.push(Blob::seal(&repository.cipher, kind, id, &chunk)?);
                }
                ids.push(id);
            }
            Ok((ids, sealed))
        })
        .await?;
        self.append(sealed).await.map(|()| ids)
    }

    /// Stores a tree.
    pub async fn save_tree(&self, tree: &Tree) -> Result<Id> {
        Ok(self.save(BlobKind::Tree, vec![tree.encode().into()]).await?[0])
    }

    /// Stores a tree of any size. Fails as [`Tree::new`] does.
    pub async fn save_entries(&self, entries: TreeBuilder) -> Result<Id> {
        if !entries.is_large() {
            return self.save_tree(&Tree::new(entries.into_sorted().collect::<Result<_>>()?)?).await;
        }
        let repository = self.lock.repository();
        let cipher = repository.cipher.clone();
        let (blob, sealed) =
            blocking(move || Blob::seal_stream(&cipher, BlobKind::Tree, |write| entries.encode(write))).await?;
        let is_new = {
            let mut claimed = guard(&self.claimed);
            !repository.index().has(blob.kind, blob.id)? && claimed.insert((blob.kind, blob.id))
        };
        self.append(Vec::from_iter(is_new.then_some((blob, sealed)))).await.map(|()| blob.id)
    }

    /// Makes all blobs durable, and then writes the manifest. Returns the backup's id.
    pub async fn commit(&self, manifest: &Manifest) -> Result<Id> {
        let repository = self.lock.repository();
        self.flush().await?;
        self.lock.check().await?;
        let id = repository.write_file(SNAPSHOTS, manifest).await?;
        // A prune that broke the lock may have listed the manifests before this one arrived.
        if let Err(error) = self.lock.check().await {
            repository.remove_manifest(id).await.map_err(|failure| failure.context(&error))?;
            return Err(error);
        }
        Ok(id)
    }

    /// Uploads and indexes all blobs.
    pub async fn flush(&self) -> Result<()> {
        let output = &mut *self.output.lock().await;
        for pack in [take(&mut output.data), take(&mut output.trees)].into_iter().filter(|pack| !pack.is_empty()) {
            self.upload(output, pack).await?;
        }
        self.await_uploads(output, 0).await?;
        self.write_index(output).await?;
        if !guard(&self.claimed).is_empty() {
            return Err(Error::internal("a blob of this backup was not stored"));
        }
        Ok(())
    }

    pub(crate) async fn append(&self, sealed: Vec<(Blob, Vec<u8>)>) -> Result<()> {
        if sealed.is_empty() {
            return Ok(());
        }
        let output = &mut *self.output.lock().await;
        for (blob, bytes) in sealed {
            let pack = if blob.kind == BlobKind::Data { &mut output.data } else { &mut output.trees };
            pack.add(blob, &bytes);
            if pack.is_full() {
                let pack = take(pack);
                self.upload(output, pack).await?;
            }
        }
        Ok(())
    }

    async fn upload(&self, output: &mut Output, pack: OpenPack) -> Result<()> {
        self.await_uploads(output, UPLOADS_MAX - 1).await?;
        let repository = Arc::clone(self.lock.repository());
        output.uploads.spawn(async move {
            let cipher = repository.cipher.clone();
            let (pack, bytes) = blocking(move || pack.close(&cipher)).await?;
            repository.put(DATA, pack.id, bytes.into()).await.map(|()| pack)
        });
        Ok(())
    }

    async fn await_uploads(&self, output: &mut Output, remaining: usize) -> Result<()> {
        while output.uploads.len() > remaining
            && let Some(joined) = output.uploads.join_next().await
        {
            output.uploaded.packs.push(joined.map_err(|error| Error::internal(format!("upload a pack: {error}")))??);
            if output.uploaded.is_full() || output.indexed_at.elapsed() >= INDEX_INTERVAL {
                self.write_index(output).await?;
            }
        }
        Ok(())
    }

    async fn write_index(&self, output: &mut Output) -> Result<()> {
        let (repository, file) = (self.lock.repository(), &mut output.uploaded);
        if file.packs.is_empty() {
            return Ok(());
        }
        file.ika = self.label.as_ref().map(|(label, began)| Label {
            written_ms: label.began_ms + began.elapsed().as_secs() * 1000,
            ..label.clone()
        });
        // Without the lock, a prune may be deleting these packs.
        self.lock.check().await?;
        repository.write_file(INDEX, file).await?;
        output.indexed_at = Instant::now();
        let mut claimed = guard(&self.claimed);
        for pack in &take(file).packs {
            repository.index_mut().add(pack);
            for blob in &pack.blobs {
                claimed.remove(&(blob.kind, blob.id));
            }
        }
        Ok(())
    }
}
