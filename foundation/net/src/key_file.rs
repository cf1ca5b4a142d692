//! A keyring file that is read again for every handshake, so that its key can be replaced while the process runs.
//!
//! A monitor's file holds the cluster keys as `mon.0` and, during a rotation, `mon.1`.
//!
//! Invariants
//! 1. Once a key has been read from the file, the fallback is never used again.
//! 2. A crash during a write leaves the old or the new file, and the file is durable before its keys are used.

use std::{
    fs::{self, File},
    io::{self, Read},
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use auth::{Capabilities, EntityKey, Keyring, KeyringEntry};
use platform::{durable::Replacement, hangs::Operation};
use types::{EntityKind, EntityName, Error, Result};

use crate::{ChangingKeys, ClusterKey, Credential, key_source::KeySource};

/// Bytes of a keyring that are read.
const FILE_BYTES_MAX: u64 = 16 << 20;
/// How long a handshake waits for the file. On a disk that hangs, only the first handshake waits.
const READ_TIMEOUT: Duration = Duration::from_secs(2);

/// The key of one entity in a keyring file.
#[derive(Debug)]
pub struct KeyFile {
    path: PathBuf,
    name: EntityName,
    fallback: Option<Credential>,
    /// What the file held when it was last readable, oldest key first.
    keys: Mutex<Vec<EntityKey>>,
    has_keys: AtomicBool,
}

fn read_keyring(path: &Path) -> Result<Keyring> {
    let mut bytes = Vec::new();
    match File::open(path).and_then(|file| file.take(FILE_BYTES_MAX).read_to_end(&mut bytes)) {
        Ok(_) => {}
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Keyring::default()),
        Err(error) => return Err(Error::invalid(format!("read the keyring {}: {error}", path.display()))),
    }
    types::decode_text(&bytes).and_then(|text| Keyring::parse(&text)).map_err(|error| error.context(path.display()))
}

fn read_keyring_unless_hung(path: &Path) -> Result<Keyring> {
    let file = path.to_owned();
    let read = Operation::begin(path, READ_TIMEOUT, move || read_keyring(&file)).and_then(Operation::finish);
    read.map_err(|error| Error::retry(format!("read the keyring: {error}")))?
}

/// Replaces the file, or the target of a link. A new file is private; an existing one keeps its owner and mode.
fn write_keyring(path: &Path, keyring: &Keyring) -> Result<()> {
    let target = fs::canonicalize(path).unwrap_or_else(|_| path.to_owned());
    let (owner, permissions) =
        fs::metadata(&target).ok().map(|old| ((old.uid(), old.gid()), old.permissions())).unzip();
    let replacement = Replacement::of(&target).private().owner(owner).permissions(permissions);
    replacement
        .write(keyring.to_text().as_bytes())
        .map_err(|error| Error::invalid(format!("write the keyring {}: {error}", path.display())))
}

/// The cluster keys that a monitor holds after it has seen `agreed`; both lists are oldest first. `agreed` may be
/// outdated while the log is replayed, so a monitor neither takes back a retired key nor drops a newer one.
fn merge(held: &[EntityKey], agreed: &[EntityKey]) -> Vec<EntityKey> {
    let mut merged: Vec<EntityKey> = agreed.iter().skip_while(|key| !held.contains(key)).cloned().collect();
    let Some(last) = merged.last().cloned() else { return held.to_vec() };
    merged.extend(held.iter().skip_while(|key| **key != last).skip(1).cloned());
    merged
}

impl KeyFile {
    /// Reads the file. `fallback` is used for as long as the file is missing or has no key for `name`.
    pub fn open(path: &Path, name: EntityName, fallback: Option<Credential>) -> Result<Arc<Self>> {
        let path = std::path::absolute(path)
            .map_err(|error| Error::invalid(format!("invalid keyring path {}: {error}", path.display())))?;
        let file = Self { path, name, fallback, keys: Mutex::default(), has_keys: AtomicBool::new(false) };
        file.reload()?;
        Ok(Arc::new(file))
    }

    /// The credential that follows this file.
    pub fn credential(self: &Arc<Self>) -> Credential {
        Credential::Changing(ChangingKeys(Arc::<Self>::clone(self)))
    }

    /// The file's absolute path.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The newest key that was read from the file.
    pub fn key(&self) -> Option<EntityKey> {
        self.lock().last().cloned()
    }

    fn lock(&self) -> MutexGuard<'_, Vec<EntityKey>> {
        self.keys.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Reads the file again. The known keys stay if the file is missing or unreadable.
    pub fn reload(&self) -> Result<()> {
        self.reload_with(read_keyring)
    }

    fn reload_with(&self, read: fn(&Path) -> Result<Keyring>) -> Result<()> {
        let mut keys = self.lock();
        let is_own = |name: &EntityName| match self.name.kind {
            EntityKind::Mon => name.kind == EntityKind::Mon,
            _ => *name == self.name,
        };
        let entries = read(&self.path)?.entities.into_iter();
        let found: Vec<EntityKey> = entries.filter(|(name, _)| is_own(name)).map(|(_, entry)| entry.key).collect();
        if !found.is_empty() {
            *keys = found;
            self.has_keys.store(true, Ordering::Relaxed);
        }
        Ok(())
    }

    /// Stores the entity's key durably, and keeps the file's other entries.
    pub fn store(&self, key: EntityKey) -> Result<()> {
        let mut keyring = read_keyring(&self.path)?;
        let capabilities = keyring.entities.remove(&self.name).map(|entry| entry.capabilities).unwrap_or_default();
        keyring.entities.insert(self.name.clone(), KeyringEntry { key, capabilities });
        write_keyring(&self.path, &keyring)?;
        self.reload()
    }

    /// Makes a monitor's file follow the cluster keys of the replicated state, which are given oldest first.
    pub fn adopt_cluster_keys(&self, agreed: &[EntityKey]) -> Result<()> {
        let mut keys = self.lock();
        let held = if keys.is_empty() { self.fallback_keys() } else { keys.clone() };
        let merged = merge(&held, agreed);
        if merged != held {
            let entry = |(index, key): (usize, &EntityKey)| {
                let entry = KeyringEntry { key: key.clone(), capabilities: Capabilities::default() };
                (EntityName::new(EntityKind::Mon, index.to_string()), entry)
            };
            write_keyring(&self.path, &Keyring { entities: merged.iter().enumerate().map(entry).collect() })?;
            *keys = merged;
            self.has_keys.store(true, Ordering::Relaxed);
        }
        Ok(())
    }

    fn fallback_keys(&self) -> Vec<EntityKey> {
        self.fallback.as_ref().map(Credential::cluster_keys).unwrap_or_default()
    }
}

#[async_trait::async_trait]
impl KeySource for KeyFile {
    async fn offer(&self, refused: usize) -> Result<Option<Credential>> {
        if let Err(error) = self.reload_with(read_keyring_unless_hung) {
            tracing::warn!(%error, "cannot read the keyring; using the previous key");
        }
        let keys = self.lock();
        if keys.is_empty() {
            return Ok(self.fallback.clone().filter(|_| refused == 0));
        }
        Ok(keys.iter().rev().nth(refused).map(|key| match self.name.kind {
            EntityKind::Mon => ClusterKey::new(*key.expose()).into(),
            _ => Credential::Entity(key.clone()),
        }))
    }

    fn cluster_keys(&self) -> Vec<EntityKey> {
        match self.name.kind {
            _ if !self.has_keys.load(Ordering::Relaxed) => self.fallback_keys(),
            EntityKind::Mon => self.lock().iter().rev().cloned().collect(),
            _ => Vec::new(),
        }
    }

    fn has_cluster_key(&self) -> bool {
        match self.has_keys.load(Ordering::Relaxed) {
            true => self.name.kind == EntityKind::Mon,
            false => self.fallback.as_ref().is_some_and(Credential::has_cluster_key),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cluster_keys_only_move_forward() {
        let keys = |bytes: &[u8]| bytes.iter().map(|byte| EntityKey::new([*byte; 32])).collect::<Vec<_>>();
        let cases: [[&[u8]; 3]; 7] = [
            [&[0], &[], &[0]],
            [&[0], &[0, 1], &[0, 1]],
            [&[0, 1], &[1], &[1]],
            [&[0, 1], &[1, 2], &[1, 2]],
            [&[1], &[0, 1], &[1]],
            [&[1, 2], &[0, 1], &[1, 2]],
            [&[2], &[0, 1], &[2]],
        ];
        for [held, agreed, expected] in cases {
            assert!(merge(&keys(held), &keys(agreed)) == keys(expected), "{held:?} and {agreed:?}");
        }
    }
}
