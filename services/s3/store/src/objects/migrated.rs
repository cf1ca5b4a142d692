//! Versions that keep the id and the time that they had on another server (decision 0430).

use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};

use super::{Actor, Backend, Completion, Conflicts, Edit, Store, Version, VersionId};
use crate::{StoreError, StoreResult, replication::FOREIGN_REPLICAS};

/// The name of the setting that holds a bucket's [`Migration`]. Such a bucket has foreign version ids.
pub const SETTING: &str = "migration";
/// The name of the setting that holds a bucket's [`Retained`] copies. Since release 7.
pub const RETAINED_SETTING: &str = "migration-retained";
/// Bytes of a foreign version id. AWS allows as many.
pub const ID_BYTES_MAX: usize = 1024;

/// No version has this id. As a marker of a listing, it repeats all versions of the key.
const UNKNOWN: VersionId = VersionId::Unique { position: u64::MAX, nonce: 0 };

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Migration {
    /// The URL of the other server.
    pub source: String,
    /// After the cut-over, the bucket no longer follows the source.
    pub is_finished: bool,
}

/// The times of the copies that no pass removes, because the source may have lost their versions (decision 0791).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Retained {
    pub first_ms: u64,
    pub last_ms: u64,
}

impl Version {
    /// The id by which clients know the version.
    pub fn shown_id(&self) -> String {
        self.foreign_id.clone().unwrap_or_else(|| self.id.to_string())
    }
}

impl Store {
    /// Translates a client's version id. `None` if no version of this bucket can have it.
    pub fn resolve<'a>(&'a self, key: &'a str, text: &'a str) -> BoxFuture<'a, StoreResult<Option<VersionId>>> {
        Box::pin(async move {
            let own = VersionId::parse(text);
            match self.backend() {
                Backend::Indexed(index)
                    if [SETTING, FOREIGN_REPLICAS].iter().any(|name| self.bucket.setting(name).is_some())
                        && own != Some(VersionId::Null)
                        && key.len() <= client::classes::s3_index::KEY_BYTES_MAX =>
                {
                    Ok(Some(index.by_foreign_id(key, text).await?.or(own).unwrap_or(UNKNOWN)))
                }
                _ => Ok(own),
            }
        })
    }

    /// Stores `new` with its own id, time and position, in place of the null version `old` if there is one. Returns
    /// `false`, without a change, if the position or the id is in use or the null version has changed.
    pub fn insert<'a>(
        &'a self,
        key: &'a str,
        old: Option<&'a Version>,
        new: &'a Version,
        actor: &'a dyn Actor,
    ) -> BoxFuture<'a, StoreResult<bool>> {
        self.insert_completing(key, old, new, None, actor)
    }

    /// Acts as [`Self::insert`] for a version whose data may be the parts of an upload.
    pub fn insert_completing<'a>(
        &'a self,
        key: &'a str,
        old: Option<&'a Version>,
        new: &'a Version,
        completion: Option<Completion<'a>>,
        actor: &'a dyn Actor,
    ) -> BoxFuture<'a, StoreResult<bool>> {
        Box::pin(async move {
            assert!(old.is_none_or(|old| (old.id, new.id) == (VersionId::Null, VersionId::Null)));
            let Backend::Indexed(index) = self.backend() else { return Err(StoreError::NotUpgraded) };
            old.map_or(Ok(()), |old| old.lock.check_removal(false, self.storage.clock.now().earliest_ms()))?;
            let (bucket, new) = (self.storage.bucket_again(&self.bucket).await?, &mut new.clone());
            let (changes, new) = (self.track_creation(&bucket, key, new)?, &*new);
            let mut conflicts = Conflicts::default();
            loop {
                // Every write by a client changes the newest version, so this also guards against a second null version.
                let current = self.version(key, None).await?;
                if new.id == VersionId::Null && self.null_version(key, current.as_ref()).await?.as_ref() != old {
                    return Ok(false);
                }
                let edit = Edit { current: Some(current.as_ref()), old, new: Some(new), completion, ..Edit::default() };
                if self.apply(actor, key, Edit { needs_vacancy: true, changes: changes.clone(), ..edit }).await? {
                    return Ok(true);
                }
                if index.newest(key).await? == current {
                    return Ok(false);
                }
                conflicts.note().await?;
            }
        })
    }

    /// All versions and delete markers of a key, newest first.
    pub fn history<'a>(&'a self, key: &'a str) -> BoxFuture<'a, StoreResult<Vec<Version>>> {
        Box::pin(async move {
            let Backend::Indexed(index) = self.backend() else { return Err(StoreError::NotUpgraded) };
            Ok(index.history(key).await?)
        })
    }
}
