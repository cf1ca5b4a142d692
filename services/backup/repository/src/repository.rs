//! An open repository: its key, its files and its index.

use std::{
    collections::{BTreeMap, BTreeSet, HashSet},
    fmt,
    ops::Range,
    path::PathBuf,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
};

use backup_cipher::Cipher;
use bytes::Bytes;
use futures::{StreamExt, stream};
use platform::random_bytes;
use serde::{Serialize, de::DeserializeOwned};
use telemetry::clock::wall_clock_milliseconds;
use tokio::sync::OnceCell;
use types::{Error, ErrorCode, ErrorKind, Result};

use crate::{
    Backend, BlobKind, Id, Timestamp,
    damage::Records,
    index::{Index, IndexFile},
    keys::{Config, KeyFile},
    pack::{compress, decompress},
    read_ahead::ReadAhead,
    unfinished::Upload,
};

pub(crate) const CONFIG: &str = "config";
pub(crate) const KEYS: &str = "keys";
pub(crate) const DAMAGE: &str = "damage";
pub(crate) const DATA: &str = "data";
pub(crate) const INDEX: &str = "index";
pub(crate) const LOCKS: &str = "locks";
pub(crate) const SNAPSHOTS: &str = "snapshots";

/// Reads or deletions that one operation has in flight.
pub(crate) const REQUESTS_AT_ONCE: usize = 4;
/// Reads of manifests and other small files that one operation has in flight.
pub(crate) const SMALL_REQUESTS_AT_ONCE: usize = 16;
/// Key files that a passphrase is tried on. Each takes a fraction of a second.
const KEYS_MAX: usize = 32;
/// Bytes of an index file, a manifest or a lock, stored or as JSON. An index file usually has at most 8 MiB, and a
/// larger file counts as damaged.
const FILE_BYTES_MAX: usize = 128 << 20;
/// Begins the plaintext of a file whose JSON is compressed.
const COMPRESSED: u8 = 2;

pub(crate) fn to_json(value: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(value).expect("the documents have only text as keys")
}

pub(crate) fn from_json<T: DeserializeOwned>(json: &[u8]) -> Result<T> {
    serde_json::from_slice(json).map_err(|error| Error::damaged(format!("invalid JSON: {error}")))
}

/// Runs work that needs the CPU or the disk outside the runtime's threads.
pub(crate) async fn blocking<T: Send + 'static>(work: impl FnOnce() -> Result<T> + Send + 'static) -> Result<T> {
    tokio::task::spawn_blocking(work).await.map_err(|error| Error::internal(format!("a task failed: {error}")))?
}

pub(crate) fn guard<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

pub(crate) fn path_of(directory: &str, id: Id) -> String {
    let name = id.to_string();
    if directory == DATA { format!("{DATA}/{}/{name}", &name[..2]) } else { format!("{directory}/{name}") }
}

async fn list(backend: &dyn Backend, directory: &str) -> Result<BTreeMap<Id, u64>> {
    let known = |(path, size): (String, u64)| {
        let id = path.rsplit('/').next()?.parse().ok()?;
        (path_of(directory, id) == path).then_some((id, size))
    };
    Ok(backend.list(directory).await?.into_iter().filter_map(known).collect())
}

/// What loading the index has found.
#[derive(Default)]
pub(crate) struct Inventory {
    /// The readable index files.
    pub files: Vec<Id>,
    /// Those among them that a rewrite would not improve, with the numbers of their packs.
    pub compact_files: Vec<(Id, Range<usize>)>,
    pub damaged_files: Vec<Error>,
    /// The sizes of the pack files, indexed or not.
    pub packs: BTreeMap<Id, u64>,
    /// Indexed packs that are missing or have the wrong size. The index in memory omits them.
    pub lost_packs: HashSet<Id>,
    /// Whether a pack is in several index files.
    pub has_duplicates: bool,
    /// The records of damage, also of packs that are gone.
    pub damage: Records,
    pub uploads: Vec<Upload>,
}

/// An open repository.
pub struct Repository {
    pub(crate) backend: Arc<dyn Backend>,
    pub(crate) cipher: Cipher,
    id: Id,
    /// The key file that the passphrase has opened.
    key: Id,
    index: RwLock<Index>,
    /// The blobs of the lost packs. With their lengths, a backup cuts the same chunks again.
    lost: Mutex<Index>,
    /// The blobs of the packs that no index names. Only a reader that misses a blob loads them.
    pub(crate) unindexed: OnceCell<Index>,
    sent: AtomicU64,
    /// The recorded damage of the indexed packs.
    pub(crate) damage: Mutex<Records>,
    /// The packs in which a read has met damage, until they are examined.
    pub(crate) suspects: Mutex<BTreeSet<Id>>,
    pub(crate) examining: tokio::sync::Mutex<()>,
    pub(crate) read_ahead: Mutex<ReadAhead>,
    /// The directory of the cache, while it is used.
    pub(crate) cache: Mutex<Option<PathBuf>>,
    pub(crate) has_used_cache: AtomicBool,
    pub(crate) withholds_damage: AtomicBool,
}

impl fmt::Debug for Repository {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Repository({})", self.backend)
    }
}

impl Repository {
    /// Creates a repository. Fails with `Exists` if the location has one, or the remains of one.
    pub async fn create(backend: Arc<dyn Backend>, passphrase: &str) -> Result<Arc<Self>> {
        if passphrase.is_empty() {
            return Err(Error::invalid("the passphrase is empty"));
        }
        backend.prepare().await?;
        let has_config = match backend.get(CONFIG, None).await {
            Err(error) if error.kind == ErrorKind::NotFound => false,
            found => found.map(|_| true)?,
        };
        if has_config || !list(&*backend, DATA).await?.is_empty() {
            return Err(Error::exists(format!("{backend} already has a repository, or packs without a `config` file")));
        }
        let (cipher, config) = (Cipher::new(&random_bytes()?), Config::generate()?);
        let (master, secret, now) = (cipher.clone(), passphrase.to_owned(), wall_clock_milliseconds());
        let key = to_json(&blocking(move || KeyFile::new(&master, &secret, Timestamp::from_milliseconds(now))).await?);
        backend.put(&path_of(KEYS, Id::of(&key)), key.into()).await?;
        backend.put_new(CONFIG, cipher.seal(&to_json(&config))?.into()).await?;
        Self::open(backend, passphrase).await
    }

    /// Fails with `NotFound` if the location has no repository, and with `WrongPassphrase` if no key opens.
    pub async fn open(backend: Arc<dyn Backend>, passphrase: &str) -> Result<Arc<Self>> {
        let (config, keys) = futures::join!(backend.get(CONFIG, None), list(&*backend, KEYS));
        let config = config.map_err(|error| match error.kind {
            ErrorKind::NotFound => error.context(format!("{backend} has no backup repository")),
            _ => error,
        })?;
        let keys = keys?;
        let mut failure = match keys.len() {
            0 => Error::damaged(format!("{backend} has no key file")),
            1..=KEYS_MAX => {
                Error::coded(ErrorCode::WrongPassphrase, format!("wrong passphrase for the repository {backend}"))
            }
            count => return Err(Error::invalid(format!("{backend} has {count} key files; the limit is {KEYS_MAX}"))),
        };
        for id in keys.into_keys() {
            let (path, passphrase, config) = (path_of(KEYS, id), passphrase.to_owned(), config.clone());
            let key = backend.get(&path, None).await?;
            let unlock = move || {
                check_id(id, &key)?;
                let Some(cipher) = from_json::<KeyFile>(&key)?.open(&passphrase)? else { return Ok(None) };
                // An interrupted creation leaves a key that does not fit.
                let config = cipher.open(&config).map_err(|error| error.context("decrypt `config`"))?;
                Ok(Some((cipher, from_json::<Config>(&config)?)))
            };
            match blocking(unlock).await {
                Ok(Some((cipher, Config { version: Config::VERSION, id: own, .. }))) => {
                    let (index, unindexed, sent, damage, suspects, examining, read_ahead) = Default::default();
                    return Ok(Arc::new(Self {
                        backend,
                        cipher,
                        id: own,
                        key: id,
                        index,
                        unindexed,
                        sent,
                        damage,
                        suspects,
                        examining,
                        read_ahead,
                        cache: Mutex::default(),
                        lost: Mutex::default(),
                        has_used_cache: AtomicBool::new(false),
                        withholds_damage: AtomicBool::new(false),
                    }));
                }
                Ok(Some((_, Config { version, .. }))) => {
                    return Err(Error::invalid(format!("{backend} has the repository format {version}: expected 2")));
                }
                Ok(None) => {}
                Err(error) => failure = error.context(format!("use `{path}` of {backend}")),
            }
        }
        Err(failure)
    }

    /// Distinguishes the repository from all others, wherever it is stored.
    pub fn id(&self) -> Id {
        self.id
    }

    /// Where the repository is: a path or `s3:URL`.
    pub fn location(&self) -> String {
        self.backend.to_string()
    }

    /// The path of a file that only this repository and its copies have.
    pub fn key_path(&self) -> String {
        path_of(KEYS, self.key)
    }

    /// The bytes that this handle has written.
    pub fn bytes_sent(&self) -> u64 {
        self.sent.load(Ordering::Relaxed)
    }

    /// Loads the index. It omits lost packs, damaged blobs and damaged index files, so a backup stores those again.
    pub async fn load_index(&self) -> Result<()> {
        let inventory = self.take_inventory(&|_| false).await?;
        inventory.damaged_files.iter().for_each(|error| tracing::warn!(%error, "skipped an index"));
        Ok(())
    }

    /// Whether the index has all these blobs. In doubt it has not, so that a backup stores them.
    pub fn has_all(&self, kind: BlobKind, ids: &[Id]) -> bool {
        let index = self.index();
        ids.iter().all(|id| index.has(kind, *id) == Ok(true))
    }

    /// The lengths of these chunks of a file, also of damaged and lost ones. `None` if the index lacks one.
    pub fn chunk_lengths(&self, ids: &[Id]) -> Result<Option<Vec<u64>>> {
        let index = self.index();
        let length = |id: &Id| -> Result<Option<u64>> {
            let found = match index.find(BlobKind::Data, *id)? {
                None => guard(&self.lost).find(BlobKind::Data, *id)?,
                found => found,
            };
            Ok(found.map(|entry| entry.blob.plain_length()))
        };
        ids.iter().map(length).collect()
    }

    /// The index files that `verifies` selects never come from the cache.
    pub(crate) async fn take_inventory(&self, verifies: &(dyn Fn(&Id) -> bool + Sync)) -> Result<Inventory> {
        // In this order, the listing has every pack that the index files name.
        let files = self.list_for_cache(INDEX).await?;
        *self.index_mut() = Index::default();
        let (packs, damage) = futures::try_join!(self.list(DATA), self.read_damage())?;
        let mut found = Inventory { packs, damage, ..Inventory::default() };
        *guard(&self.read_ahead) = ReadAhead::default();
        guard(&self.damage).clear();
        *guard(&self.lost) = Index::default();
        let read = |(id, size): (Id, u64)| async move {
            if size > FILE_BYTES_MAX as u64 {
                let path = path_of(INDEX, id);
                return (id, Err(Error::damaged(format!("`{path}` has {size} bytes; the limit is {FILE_BYTES_MAX}"))));
            }
            (id, self.read_cached((INDEX, id), verifies(&id), IndexFile::decode).await)
        };
        let (mut files, mut seen) = (stream::iter(files).map(read).buffered(REQUESTS_AT_ONCE), HashSet::new());
        while let Some((id, outcome)) = files.next().await {
            let file = match outcome {
                Err(error) if error.kind == ErrorKind::Damaged => {
                    found.damaged_files.push(error);
                    continue;
                }
                outcome => outcome?,
            };
            found.files.push(id);
            let (first, is_compact) = (self.index().packs().len(), file.is_full() && file.ika.is_none());
            let packs = || file.packs.iter().map(|pack| pack.id).collect();
            found.uploads.extend(file.ika.map(|label| Upload { file: id, label, packs: packs() }));
            for pack in &file.packs {
                if !seen.insert(pack.id) {
                    found.has_duplicates = true;
                } else if found.packs.get(&pack.id) == Some(&pack.size()) {
                    let damage = found.damage.get(&pack.id);
                    self.index_mut().add(pack);
                    self.index_mut().mark(pack.id, damage.map(|recorded| &recorded.intact));
                    guard(&self.damage).extend(damage.map(|recorded| (pack.id, recorded.clone())));
                } else {
                    found.lost_packs.insert(pack.id);
                    guard(&self.lost).add(pack);
                }
            }
            let added = first..self.index().packs().len();
            found.compact_files.extend((is_compact && added.len() == file.packs.len()).then_some((id, added)));
        }
        Ok(found)
    }

    pub(crate) fn index(&self) -> RwLockReadGuard<'_, Index> {
        self.index.read().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn index_mut(&self) -> RwLockWriteGuard<'_, Index> {
        self.index.write().unwrap_or_else(PoisonError::into_inner)
    }

    /// The ids and sizes of the files in a directory. Files with other names are not part of the repository.
    pub(crate) async fn list(&self, directory: &str) -> Result<BTreeMap<Id, u64>> {
        list(&*self.backend, directory).await
    }

    pub(crate) async fn put(&self, directory: &str, id: Id, bytes: Bytes) -> Result<()> {
        let length = bytes.len() as u64;
        self.backend.put(&path_of(directory, id), bytes).await?;
        self.sent.fetch_add(length, Ordering::Relaxed);
        Ok(())
    }

    pub(crate) async fn write_file(&self, directory: &str, value: &impl Serialize) -> Result<Id> {
        let sealed = self.cipher.seal(&[&[COMPRESSED][..], &compress(&to_json(value))?].concat())?;
        let id = Id::of(&sealed);
        self.put(directory, id, sealed.into()).await.map(|()| id)
    }

    pub(crate) async fn read_file<T: DeserializeOwned>(&self, directory: &str, id: Id) -> Result<T> {
        self.decode_file((directory, id), &self.fetch_file(directory, id).await?, from_json)
    }

    /// The bytes of a file from the remote, after a check of their hash.
    pub(crate) async fn fetch_file(&self, directory: &str, id: Id) -> Result<Bytes> {
        let path = path_of(directory, id);
        let mut sealed = self.backend.get(&path, None).await?;
        if Id::of(&sealed) != id {
            // The transfer may have spoiled the bytes, so only a second read shows damage.
            sealed = self.backend.get(&path, None).await?;
            check_id(id, &sealed).map_err(|error| error.context(format!("`{path}` is damaged")))?;
        }
        Ok(sealed)
    }

    pub(crate) fn decode_file<T>(
        &self,
        (directory, id): (&str, Id),
        sealed: &[u8],
        decode: fn(&[u8]) -> Result<T>,
    ) -> Result<T> {
        let value = self.cipher.open(sealed).and_then(|plain| match &plain[..] {
            [COMPRESSED, compressed @ ..] => decode(&decompress(compressed, FILE_BYTES_MAX)?),
            json => decode(json),
        });
        value.map_err(|error| error.context(format!("`{}` is damaged", path_of(directory, id))))
    }

    pub(crate) async fn remove_file(&self, directory: &str, id: Id) -> Result<()> {
        self.backend.remove(&path_of(directory, id)).await
    }
}

pub(crate) fn check_id(id: Id, bytes: &[u8]) -> Result<()> {
    if Id::of(bytes) == id { Ok(()) } else { Err(Error::damaged("the file's SHA-256 differs from its name")) }
}
