//! A repository in memory whose requests can fail, and backups of seeded files.

mod caching;
mod chunking;
mod cost_laws;
mod costs;
mod failures;
mod formats;
mod healing;
mod large_trees;
mod remote;
mod resuming;

use std::{
    collections::BTreeMap,
    fmt,
    ops::Range,
    sync::{Arc, Mutex},
};

use async_trait::async_trait;
use bytes::Bytes;
use types::{Error, Result, Seed, SeededRandom};

use crate::{Backend, BlobKind, Id, LockKind, Manifest, Node, NodeKind, Pruned, Repository, Timestamp, Tree, Writer};

const PASSPHRASE: &str = "correct horse";

#[derive(Default, Clone)]
struct Contents {
    files: BTreeMap<String, Bytes>,
    /// Writes and removals that still succeed. All later ones fail, as after a kill.
    changes_left: Option<usize>,
    /// Packs are refused.
    is_full: bool,
    /// Removals are refused.
    is_append_only: bool,
    /// Reads that touch this byte of this file fail.
    bad_sector: Option<(String, u64)>,
    reads: usize,
    /// Of all kinds, and the bytes of the files that they have carried.
    requests: usize,
    bytes: usize,
    pack_bytes_read: usize,
}

#[derive(Default)]
struct Memory(Mutex<Contents>);

impl Memory {
    fn with<T>(&self, edit: impl FnOnce(&mut Contents) -> T) -> T {
        edit(&mut self.0.lock().unwrap())
    }

    fn change(&self, path: &str, bytes: Option<Bytes>) -> Result<()> {
        self.with(|contents| {
            if let Some(left) = &mut contents.changes_left {
                *left = left.checked_sub(1).ok_or_else(|| Error::closed("killed"))?;
            }
            contents.requests += 1;
            contents.bytes += bytes.as_ref().map_or(0, Bytes::len);
            match bytes {
                Some(_) if contents.is_full && path.starts_with("data/") => return Err(Error::full("no space")),
                Some(bytes) => contents.files.insert(path.to_owned(), bytes),
                None if contents.is_append_only => return Err(Error::denied("the key cannot delete")),
                None => contents.files.remove(path),
            };
            Ok(())
        })
    }

    fn paths(&self, prefix: &str) -> Vec<String> {
        self.with(|contents| contents.files.keys().filter(|path| path.starts_with(prefix)).cloned().collect())
    }

    fn data_bytes(&self) -> usize {
        self.paths("data/").iter().map(|path| self.with(|contents| contents.files[path].len())).sum()
    }

    /// The same files without the locks, which a killed process on this host no longer holds.
    fn after_restart(&self) -> Arc<Self> {
        let mut files = self.with(|contents| contents.files.clone());
        files.retain(|path, _| !path.starts_with("locks/"));
        Arc::new(Self(Mutex::new(Contents { files, ..Contents::default() })))
    }

    async fn open(self: &Arc<Self>) -> Arc<Repository> {
        Repository::open(self.clone(), PASSPHRASE).await.unwrap()
    }
}

impl fmt::Display for Memory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("memory")
    }
}

#[async_trait]
impl Backend for Memory {
    async fn prepare(&self) -> Result<()> {
        Ok(())
    }

    async fn put(&self, path: &str, bytes: Bytes) -> Result<()> {
        self.change(path, Some(bytes))
    }

    async fn put_new(&self, path: &str, bytes: Bytes) -> Result<()> {
        self.change(path, Some(bytes))
    }

    async fn get(&self, path: &str, range: Option<Range<u64>>) -> Result<Bytes> {
        let bytes = self.with(|contents| contents.files.get(path).cloned()).ok_or_else(|| Error::not_found(path))?;
        let clip = |offset: u64| usize::try_from(offset).unwrap().min(bytes.len());
        let range = range.unwrap_or(0..u64::MAX);
        let bytes = bytes.slice(clip(range.start)..clip(range.end));
        self.with(|contents| {
            contents.reads += 1;
            contents.requests += 1;
            contents.bytes += bytes.len();
            contents.pack_bytes_read += if path.starts_with("data/") { bytes.len() } else { 0 };
            match &contents.bad_sector {
                Some((file, at)) if file == path && range.contains(at) => Err(Error::damaged("I/O error")),
                _ => Ok(bytes),
            }
        })
    }

    async fn list(&self, directory: &str) -> Result<Vec<(String, u64)>> {
        let prefix = format!("{directory}/");
        self.with(|contents| {
            contents.requests += 1;
            let files = contents.files.range(prefix.clone()..).take_while(|(path, _)| path.starts_with(&prefix));
            Ok(files.map(|(path, bytes)| (path.clone(), bytes.len() as u64)).collect())
        })
    }

    async fn remove(&self, path: &str) -> Result<()> {
        self.change(path, None)
    }
}

async fn create() -> (Arc<Memory>, Arc<Repository>) {
    let memory = Arc::new(Memory::default());
    (memory.clone(), Repository::create(memory, PASSPHRASE).await.unwrap())
}

/// One chunk of 8 KiB for each seed. Odd ones are compressible.
fn chunks(seeds: impl IntoIterator<Item = u64>) -> Vec<Bytes> {
    let chunk = |seed| {
        let mut random = SeededRandom::new(Seed(seed));
        (0..1024).flat_map(|_| (random.draw() >> (seed % 2 * 16)).to_le_bytes()).collect()
    };
    seeds.into_iter().map(chunk).collect()
}

fn manifest_of(tree: Id) -> Manifest {
    let (paths, hostname, tags, ika) = Default::default();
    Manifest { time: Timestamp::default(), tree, paths, hostname, tags, ika }
}

/// Stores the chunks as the file `directory/file`.
async fn store(writer: &Writer<'_>, chunks: &[Bytes]) -> Result<Manifest> {
    let mut file = Node::new("file", NodeKind::File, 0o644);
    (file.size, file.content) =
        (chunks.concat().len() as u64, Some(writer.save(BlobKind::Data, chunks.to_vec()).await?));
    let mut directory = Node::new("directory", NodeKind::Dir, 0o755);
    directory.subtree = Some(writer.save_tree(&Tree::new(vec![file])?).await?);
    Ok(manifest_of(writer.save_tree(&Tree::new(vec![directory])?).await?))
}

async fn back_up(repository: &Arc<Repository>, chunks: &[Bytes]) -> Result<Id> {
    let lock = repository.lock(LockKind::Shared).await?;
    let work = async {
        repository.load_index().await?;
        let writer = Writer::new(&lock);
        let manifest = store(&writer, chunks).await?;
        writer.commit(&manifest).await
    };
    let outcome = work.await;
    lock.release_after(outcome).await
}

async fn restore(repository: &Arc<Repository>, id: Id) -> Result<Vec<u8>> {
    let (_, manifest) = repository.manifests().await?.readable.into_iter().find(|(other, _)| *other == id).unwrap();
    repository.load_index().await?;
    let directory = repository.tree(manifest.tree).await?.find(b"directory").unwrap().subtree.unwrap();
    repository.read_all(repository.tree(directory).await?.find(b"file").unwrap()).await
}

async fn prune(repository: &Arc<Repository>) -> Result<Pruned> {
    let lock = repository.lock(LockKind::Exclusive).await?;
    let outcome = lock.prune().await;
    lock.release_after(outcome).await
}

/// The ids of the damaged backups, and the number of damaged files.
async fn verify(repository: &Repository) -> (Vec<Id>, usize) {
    let report = repository.verify(&repository.manifests().await.unwrap().readable, true, &|_, _| {}).await.unwrap();
    (report.damaged_backups.iter().map(|(id, _)| *id).collect(), report.problems.len())
}
