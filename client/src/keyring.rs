//! Which key a client proves: one that the program gives, one of a keyring, or the administrator's first.

use std::{fs, os::unix::fs::PermissionsExt, path::Path};

use auth::{Capabilities, EntityKey, Keyring, KeyringEntry};
use net::Credential;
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
    /// What this client proves to the monitors. Daemons have the cluster key, all others a key of their own.
    pub(crate) fn credential(&self) -> Result<Credential> {
        if self.name.kind != EntityKind::Client {
            return Ok(net::ClusterKey::new(self.cluster_key()?.0).into());
        }
        if let Some(secret) = &self.secret {
            return Ok(Credential::Entity(secret.clone()));
        }
        let beside = self.folder.join(format!("{}.keyring", self.name));
        let path = self.keyring.as_ref().map_or(beside, |named| self.folder.join(named));
        if let Some(key) = read_key(&path, &self.name)? {
            return Ok(Credential::Entity(key));
        }
        match &self.key {
            Some(key) if self.name.id == "admin" && self.keyring.is_none() => {
                Ok(Credential::Entity(net::ClusterKey::new(key.0).admin_key()))
            }
            _ => Err(Error::not_found(format!(
                "no key for {}: {} does not exist; create a keyring with `ika auth get-or-create {} -o FILE` \
                     and pass it with --keyring",
                self.name,
                path.display(),
                self.name
            ))),
        }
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
