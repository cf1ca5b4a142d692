//! Which key a client proves: one that the program gives, one of a keyring, or the administrator's first.

use std::{
    fs,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    sync::Arc,
};

use auth::{Capabilities, EntityKey, Keyring, KeyringEntry};
use net::{Credential, KeyFile};
use types::{EntityKind, EntityName, Error, ErrorKind, Result};

use crate::Config;

/// What others may do with a file by its mode.
const MODE_OTHERS: u32 = 0o007;

/// Reads the entity's key out of a file; nothing when there is no such file.
fn read_key(path: &Path, name: &EntityName) -> Result<Option<EntityKey>> {
    let refuse = |error: std::io::Error| Error::invalid(format!("read the keyring {}: {error}", path.display()));
    let text = match crate::read_text_file(path) {
        Ok(text) => text,
        Err(error) if error.kind == ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(error),
    };
    if fs::metadata(path).map_err(refuse)?.permissions().mode() & MODE_OTHERS != 0 {
        tracing::warn!(path = %path.display(), "the keyring is accessible to all users of this host; restrict it with chmod 600");
    }
    let mut keyring = Keyring::parse(&text).map_err(|error| error.context(path.display()))?;
    let entry = keyring.entities.remove(name);
    let missing = || Error::not_found(format!("the keyring {} has no key for {name}", path.display()));
    entry.map(|entry| Some(entry.key)).ok_or_else(missing)
}

impl Config {
    /// What this entity proves to the monitors. A key in a keyring is read again for every new session.
    #[doc(hidden)]
    pub fn credential(&self) -> Result<Credential> {
        match &self.secret {
            Some(secret) if self.name.kind == EntityKind::Client => Ok(Credential::Entity(secret.clone())),
            _ => self.key_file().map(|file| file.credential()),
        }
    }

    /// The entity's keyring. Without one, a daemon uses the cluster key, and `client.admin` the key derived from it.
    pub(crate) fn key_file(&self) -> Result<Arc<KeyFile>> {
        let name = &self.name;
        let beside = self.folder.join(format!("{name}.keyring"));
        let named = self.keyring.as_ref().map(|named| self.folder.join(named));
        let cluster_key = self.key.map(|key| net::ClusterKey::new(key.0));
        let (path, fallback) = match name.kind {
            EntityKind::Client => {
                let is_first_admin = name.id == "admin" && named.is_none();
                let path = named.unwrap_or(beside);
                let derived = cluster_key.filter(|_| is_first_admin).map(|key| key.admin_key());
                let key = read_key(&path, name)?.or(derived);
                (path, key.map(Credential::Entity))
            }
            // A file that daemons share with clients may name a client's keyring.
            _ => {
                let is_own = |path: &PathBuf| match KeyFile::open(path, name.clone(), None) {
                    Ok(file) => file.key().is_some() || (name.kind == EntityKind::Mon && !path.exists()),
                    Err(_) => name.kind == EntityKind::Mon || cluster_key.is_none(),
                };
                (named.filter(is_own).unwrap_or(beside), cluster_key.map(Credential::from))
            }
        };
        let has_fallback = fallback.is_some();
        let file = KeyFile::open(&path, name.clone(), fallback)?;
        if has_fallback || file.key().is_some() {
            return Ok(file);
        }
        Err(Error::not_found(format!(
            "no key for {name}: {} does not exist; create a keyring with `ika auth get-or-create {name} -o FILE` and pass it \
             with --keyring",
            path.display()
        )))
    }

    /// The keyring text for `client.admin`, derived from the cluster key. With this keyring, an administrator does not
    /// need the cluster key.
    pub fn admin_keyring(&self) -> Result<impl AsRef<str> + use<>> {
        let key = net::ClusterKey::new(self.cluster_key()?.0).admin_key();
        let entry = KeyringEntry { key, capabilities: Capabilities::everything() };
        let admin = EntityName::new(EntityKind::Client, "admin");
        Ok(KeyringText(Keyring { entities: [(admin, entry)].into() }.to_text()))
    }
}

/// Wiped from memory when it is dropped.
struct KeyringText(zeroize::Zeroizing<String>);

impl AsRef<str> for KeyringText {
    fn as_ref(&self) -> &str {
        &self.0
    }
}
