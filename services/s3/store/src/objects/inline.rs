//! Versions whose data is attached to their record (decision 0500).

use bytes::Bytes;
use client::{Error, Result};
use futures::{StreamExt, future::BoxFuture, stream};
use index::Attached;
use types::ErrorCode;

use super::{Actor, Backend, Edit, Indexed, Placement, Store, Version, VersionId, records};
use crate::{StoreError, StoreResult, body::Body, inline::is_inline};

impl Version {
    pub fn is_inline(&self) -> bool {
        is_inline(self.data)
    }
}

impl Edit<'_> {
    /// The attachment that the record of `new` gets. Empty to remove one, and `None` to leave it as it is.
    pub(super) fn attachment(&self) -> Result<Option<Bytes>> {
        let Some(new) = self.new else { return Ok(None) };
        let replaced = self.old.filter(|old| old.position == new.position && old.is_inline());
        if replaced.is_some_and(|old| old.data == new.data) {
            Ok(None)
        } else if new.is_inline() {
            new.inline.clone().map(Some).ok_or_else(|| Error::internal("a new inline version has no data"))
        } else {
            Ok(replaced.map(|_| Bytes::new()))
        }
    }
}

impl Indexed {
    /// The first version whose record has this prefix, with its data if that is inline.
    pub(super) async fn first_with_data(&self, prefix: &[u8]) -> Result<Option<Version>> {
        let Some(Attached { key, value, attachment, .. }) = self.0.first(prefix).await? else { return Ok(None) };
        let version = Version::of_record(&key, &value)?;
        Ok(Some(Version { inline: version.is_inline().then_some(attachment), ..version }))
    }
}

/// Whether the index has refused an attachment that the data pool can take: the key's versions fill their leaf, or the
/// OSD is of an early build of release 4.
pub(super) fn is_refusal(error: &StoreError) -> bool {
    matches!(error, StoreError::Cluster(error)
        if matches!(error.code(), Some(ErrorCode::TooLarge | ErrorCode::Unsupported)))
}

impl Store {
    /// The size up to which the data of this new object may be inline.
    pub fn inline_bytes_max(&self, object: &Version) -> u64 {
        if matches!(self.backend(), Backend::Indexed(_)) { self.storage.inline_bytes_max(object) } else { 0 }
    }

    /// Looks a version up as [`Self::version`] does, and reads its inline data in the same call if the OSDs can.
    pub fn version_with_data<'a>(
        &'a self,
        key: &'a str,
        id: Option<VersionId>,
    ) -> BoxFuture<'a, StoreResult<Option<Version>>> {
        Box::pin(async move {
            if let Backend::Indexed(index) = self.backend()
                && self.storage.inlining.is_supported()
                && key.len() <= client::classes::s3_index::KEY_BYTES_MAX
            {
                match index.find(key, id, true).await {
                    Ok(found) => return Ok(found),
                    Err(error) if error.code() == Some(ErrorCode::Unsupported) => {}
                    Err(error) => self.recover(&Backend::Indexed(index), error.into()).await?,
                }
            }
            self.version(key, id).await
        })
    }

    /// The data of an inline version. `None` if the version has been deleted, or its data has been replaced or moved.
    pub(super) async fn inline_data(&self, key: &str, version: &Version) -> StoreResult<Option<Bytes>> {
        if version.inline.is_some() {
            return Ok(version.inline.clone());
        }
        let stored = self.ordered_index()?.first_with_data(&records::version_key(key, version.position)).await?;
        Ok(stored.filter(|stored| stored.data == version.data).and_then(|stored| stored.inline))
    }

    /// Applies an edit with the inline data of its new version in a blob instead.
    pub(super) fn apply_with_blob<'a>(
        &'a self,
        actor: &'a dyn Actor,
        key: &'a str,
        edit: Edit<'a>,
        (new, bytes): (&'a Version, Bytes),
    ) -> BoxFuture<'a, StoreResult<bool>> {
        Box::pin(async move {
            let size = bytes.len() as u64;
            let pool = self.storage.pool_of(new.attributes.storage_class.as_deref()).await?;
            let mut body = Body::of_object(stream::iter([Ok(bytes)]).boxed(), size, None);
            let (written, pool) = self.storage.write_or_divert(0, pool, &self.data_owner(key, None), &mut body).await?;
            let placement = Placement { pool, ..new.placement };
            let new = Version { data: written.data, placement, inline: None, ..new.clone() };
            let outcome = self.apply_as_given(actor, key, &Edit { new: Some(&new), ..edit }).await;
            self.storage.settle(Some(written), matches!(outcome, Ok(true)), outcome).await
        })
    }
}
