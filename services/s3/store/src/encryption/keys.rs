//! Named keys, and the master key that wraps them.
//!
//! The keyring is the record `keyring` in the meta pool's object `config`. The master key is in the monitors'
//! key-value store, so the devices of the OSDs hold no key in the clear.

use std::{
    collections::BTreeMap,
    sync::{Mutex, PoisonError},
};

use client::{
    Cluster, Error, ErrorKind, Object, Result,
    records::{Key, S3_MASTER_KEY},
};
use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};

use super::{
    DEFAULT_KEY,
    cipher::{Secret, unwrap_key, wrap_key},
    vault::{Sealed, Transit, VaultKey},
};
use crate::{StoreError, StoreResult, objects::records::random, options::Shared};

/// Bytes in the name of an encryption key.
const NAME_BYTES_MAX: usize = 128;
/// Versions of all named encryption keys together. The keyring is one record.
const VERSIONS_MAX: usize = 4000;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Keyring {
    /// The id of the master key that wraps all versions.
    pub master: Option<u64>,
    pub keys: BTreeMap<String, NamedKey>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NamedKey {
    pub created_ms: u64,
    pub is_enabled: bool,
    /// Wrapped. The last one encrypts new objects.
    pub versions: Vec<Vec<u8>>,
}

/// A named key, without its secret.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct EncryptionKey {
    /// The key id by which clients name it.
    pub name: String,
    /// In milliseconds since 1970.
    pub created_ms: u64,
    /// A disabled key neither encrypts nor decrypts.
    pub is_enabled: bool,
    /// One more than the number of its rotations.
    pub versions: usize,
}

#[derive(Debug)]
pub struct Keys {
    cluster: Cluster,
    keyring: Shared<Keyring>,
    transit: &'static dyn Transit,
    master: Mutex<Option<(u64, Secret)>>,
}

fn master_record(id: u64) -> Key {
    S3_MASTER_KEY.of(format!("{id:016x}"))
}

fn master_name(id: u64) -> String {
    master_record(id).to_string()
}

/// The name in a key id, which may also be an alias or an ARN.
pub fn name_in(key_id: &str) -> &str {
    let resource = key_id.strip_prefix("arn:").and_then(|arn| arn.splitn(5, ':').nth(4));
    // MinIO's ARNs have neither a region nor an account.
    let resource = resource.or_else(|| key_id.strip_prefix("arn:aws:kms:"));
    resource.and_then(|resource| resource.strip_prefix("key/")).unwrap_or_else(|| {
        let name = resource.unwrap_or(key_id);
        name.strip_prefix("alias/").unwrap_or(name)
    })
}

fn damaged(name: &str) -> Error {
    Error::damaged(format!("the master key does not unwrap the encryption key `{name}`"))
}

fn no_such_key(name: &str) -> Error {
    Error::not_found(format!("encryption key `{name}` does not exist"))
}

impl Keys {
    pub fn new(cluster: Cluster, config: Object, transit: &'static dyn Transit) -> Self {
        Self { cluster, transit, keyring: Shared::new(config, "keyring"), master: Mutex::default() }
    }

    async fn stored_master(&self, id: u64) -> Result<bytes::Bytes> {
        let (name, stored) = (master_name(id), self.cluster.record(master_record(id)).bytes().await);
        let stored =
            stored.and_then(|value| value.ok_or_else(|| Error::not_found(format!("key `{name}` does not exist"))));
        stored.map_err(|error| error.context(format_args!("read the master key `{name}`")))
    }

    /// The key of Vault that encrypts the master key, if any.
    pub async fn vault(&self) -> Result<Option<VaultKey>> {
        let Some(id) = self.keyring.read().await?.master else { return Ok(None) };
        Ok(serde_json::from_slice::<Sealed>(&self.stored_master(id).await?).ok().map(|sealed| sealed.vault))
    }

    async fn seal(&self, vault: VaultKey, key: &Secret) -> Result<String> {
        let ciphertext = self.transit.encrypt(&vault, key).await?;
        // The token may lack the right to decrypt.
        if self.transit.decrypt(&vault, &ciphertext).await? != *key {
            return Err(Error::damaged("Vault did not return the key that it had encrypted"));
        }
        serde_json::to_string(&Sealed { vault, ciphertext })
            .map_err(|error| Error::invalid(format!("invalid token file: {error}")))
    }

    async fn master(&self, id: u64) -> Result<Secret> {
        let cached = || self.master.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((_, key)) = cached().clone().filter(|(cached, _)| *cached == id) {
            return Ok(key);
        }
        let stored = self.stored_master(id).await?;
        let key = match serde_json::from_slice(&stored) {
            Ok(Sealed { vault, ciphertext }) => Some(self.transit.decrypt(&vault, &ciphertext).await?),
            Err(_) => hex::decode(stored.trim_ascii()).ok().and_then(|key| key.try_into().ok()).map(Secret),
        };
        let expected = "neither 64 hexadecimal digits nor a ciphertext of Vault";
        let key = key.ok_or_else(|| Error::damaged(format!("the value of `{}` is {expected}", master_name(id))))?;
        *cached() = Some((id, key.clone()));
        Ok(key)
    }

    /// One version of a key, or else its newest, with the version's number.
    pub fn key<'a>(&'a self, key_id: &'a str, version: Option<u32>) -> BoxFuture<'a, StoreResult<(u32, Secret)>> {
        Box::pin(async move {
            let name = name_in(key_id);
            let mut keyring = self.keyring.recent().await?;
            let mut is_fresh = false;
            loop {
                let found = keyring.keys.get(name).zip(keyring.master).and_then(|(key, master)| {
                    let number = version.or_else(|| u32::try_from(key.versions.len().checked_sub(1)?).ok())?;
                    Some((key.is_enabled, master, number, key.versions.get(number as usize)?))
                });
                let failure = match found {
                    Some((true, master, number, wrapped)) => match self.master(master).await {
                        Ok(master) => {
                            let key = unwrap_key(&master, wrapped, name.as_bytes());
                            return key.map(|key| (number, key)).ok_or_else(|| StoreError::from(damaged(name)));
                        }
                        Err(error) if is_fresh => Some(StoreError::from(error)),
                        // A rotation may have removed the master key of the cached keyring.
                        Err(_) => None,
                    },
                    Some(_) => Some(StoreError::KeyDisabled(name.to_owned())),
                    None if name == DEFAULT_KEY && version.is_none() && !is_fresh => match self.create(name).await {
                        Err(error) if error.kind != ErrorKind::Exists => return Err(StoreError::from(error)),
                        _ => None,
                    },
                    None => Some(StoreError::KeyNotFound(name.to_owned())),
                };
                if let Some(failure) = failure.filter(|_| is_fresh) {
                    return Err(failure);
                }
                (keyring, is_fresh) = (self.keyring.read().await?, true);
            }
        })
    }

    pub async fn list(&self) -> Result<Vec<EncryptionKey>> {
        let keyring = self.keyring.read().await?;
        let shown = keyring.keys.iter().map(|(name, NamedKey { created_ms, is_enabled, versions })| EncryptionKey {
            name: name.clone(),
            created_ms: *created_ms,
            is_enabled: *is_enabled,
            versions: versions.len(),
        });
        Ok(shown.collect())
    }

    /// Adds a version to the key, which must exist exactly if `exists` is set.
    fn add_version<'a>(&'a self, name: &'a str, exists: bool) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            let id = match self.keyring.read().await?.master {
                Some(id) => id,
                None => self.replace_master(None, None).await?,
            };
            let wrapped = wrap_key(&self.master(id).await?, &Secret::generate()?, name.as_bytes())?;
            let created_ms = self.cluster.time().await?.now_ms();
            let add = |keyring: &mut Keyring| {
                match (keyring.keys.contains_key(name), exists) {
                    (true, false) => return Err(Error::exists(format!("encryption key `{name}` already exists"))),
                    (false, true) => return Err(no_such_key(name)),
                    _ if keyring.master != Some(id) => return Err(Error::retry("the master key is being rotated")),
                    _ if keyring.keys.values().map(|key| key.versions.len()).sum::<usize>() >= VERSIONS_MAX => {
                        return Err(Error::invalid(format!("the keyring is full: it has {VERSIONS_MAX} key versions")));
                    }
                    _ => {}
                }
                let new = NamedKey { created_ms, is_enabled: true, versions: Vec::new() };
                keyring.keys.entry(name.to_owned()).or_insert(new).versions.push(wrapped.clone());
                Ok(())
            };
            self.keyring.change(add).await
        })
    }

    pub async fn create(&self, name: &str) -> Result<()> {
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_./".contains(&byte);
        if !(1..=NAME_BYTES_MAX).contains(&name.len()) || !name.bytes().all(is_plain) || name_in(name) != name {
            return Err(Error::invalid(format!(
                "invalid key name `{name}`: expected 1 to {NAME_BYTES_MAX} letters, digits or characters of `-_./`, \
                 without the prefix `alias/`"
            )));
        }
        self.add_version(name, false).await
    }

    pub async fn rotate(&self, name: &str) -> Result<()> {
        self.add_version(name, true).await
    }

    pub async fn set_enabled(&self, name: &str, is_enabled: bool) -> Result<()> {
        let set = |keyring: &mut Keyring| {
            keyring.keys.get_mut(name).ok_or_else(|| no_such_key(name))?.is_enabled = is_enabled;
            Ok(())
        };
        self.keyring.change(set).await
    }

    /// Stores a new master key and wraps all keys with it, if `old` is still the master key. Returns the id of the
    /// master key afterwards. Whatever fails, the keyring's master key exists.
    fn replace_master(&self, old: Option<u64>, vault: Option<VaultKey>) -> BoxFuture<'_, Result<u64>> {
        Box::pin(async move {
            let old_key = match old {
                Some(id) => Some(self.master(id).await?),
                None => None,
            };
            let (new, new_key) = (random()?, Secret::generate()?);
            let value = match vault {
                Some(vault) => self.seal(vault, &new_key).await?,
                None => hex::encode(new_key.0),
            };
            self.cluster.record(master_record(new)).set_text(value).await?;
            let rewrap = |keyring: &mut Keyring| {
                if keyring.master != old {
                    return keyring.master.ok_or_else(|| Error::damaged("the keyring has lost its master key"));
                }
                for (name, key) in &mut keyring.keys {
                    for wrapped in &mut key.versions {
                        let key = old_key.as_ref().and_then(|old_key| unwrap_key(old_key, wrapped, name.as_bytes()));
                        *wrapped = wrap_key(&new_key, &key.ok_or_else(|| damaged(name))?, name.as_bytes())?;
                    }
                }
                Ok(*keyring.master.insert(new))
            };
            let current = self.keyring.change(rewrap).await?;
            if let Some(unused) = if current == new { old } else { Some(new) } {
                self.cluster.record(master_record(unused)).force_removal().await?;
            }
            Ok(current)
        })
    }

    /// Returns the name of the new master key in the monitors' key-value store.
    pub async fn rotate_master(&self, vault: Option<VaultKey>) -> Result<String> {
        self.replace_master(self.keyring.read().await?.master, vault).await.map(master_name)
    }

    /// The name of the master key in the monitors' key-value store, if there is one.
    pub async fn master_key_name(&self) -> Result<Option<String>> {
        Ok(self.keyring.read().await?.master.map(master_name))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_id_is_a_name_an_alias_or_an_arn() {
        for id in ["a/b", "alias/a/b", "arn:aws:kms:us-east-1:1:key/a/b", "arn:aws:kms:::alias/a/b", "arn:aws:kms:a/b"]
        {
            assert_eq!(name_in(id), "a/b", "{id}");
        }
    }
}
