//! Moves the data of versions to another pool. Clients see no change of id, ETag, time or encryption.
//!
//! A part is copied first, and then its record points to the copy if the version is unchanged. The same transaction
//! makes the old data garbage. A crash leaves at most an orphan, which the orphan scan removes.
//!
//! A pass begins only when all gateways know the new pool. So each writer looks the pool up again after its index
//! update, in [`follow_storage_class`] or [`begin_upload`]: either the writer sees the new pool, or the pass sees the
//! update.
//!
//! A move fails while a multipart upload that began earlier is in progress, and its job is then repeated. A writer that
//! cannot move its own data reports an error, and its object stays in the old pool.

use std::sync::Arc;

use client::{Error, ErrorKind, Result, classes::s3_index::Data};
use futures::future::{BoxFuture, join_all};
use s3_store::{
    Storage, StoreError, StoreResult,
    blobs::Written,
    body::Body,
    objects::{Actor, Item, Part, Placement, Query, Store, Upload, Version},
    storage::BEGINNINGS_MAX,
};

const VERSIONS_AT_ONCE: usize = 8;

/// The result of one pass over all buckets.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct Relocated {
    /// Versions whose data was moved.
    pub versions: u64,
    /// Their bytes.
    pub bytes: u64,
    /// Versions that a client changed while they were copied.
    pub changed: u64,
    /// Versions that could not be moved.
    pub failed: u64,
    /// The cause of the first failure.
    pub first_error: Option<Error>,
    /// Multipart uploads in progress that still write to another pool.
    pub uploads: u64,
}

/// Copies the stored bytes of a part from another pool or from the index. Encrypted data stays encrypted.
async fn copy(
    store: &Store,
    key: &str,
    version: &Version,
    part: &Part,
    pool: Option<u64>,
) -> StoreResult<Option<Written>> {
    let Data::Blob(blob) = part.data else { return Ok(None) };
    if part.placement.pool == pool && !version.is_inline() {
        return Ok(None);
    }
    let stored = vec![Part { size: blob.size, ..part.clone() }];
    let bytes = store.storage.blobs.read(version.data, stored, 0..blob.size, None)?;
    let upload = if let Data::Parts { upload, .. } = version.data { Some((upload, part.number)) } else { None };
    let (owner, mut body) = (store.data_owner(key, upload), Body::of_object(bytes, blob.size, None));
    store.storage.blobs.write(pool, &owner, &mut body).await.map(Some)
}

/// The pool that the version's storage class has now, or `chosen` if the class has been removed.
async fn current_pool(store: &Store, version: &Version, chosen: Option<u64>) -> StoreResult<Option<u64>> {
    match store.storage.pool_of(version.attributes.storage_class.as_deref()).await {
        Err(StoreError::UnknownStorageClass { .. }) => Ok(chosen),
        pool => pool,
    }
}

/// Moves the parts of `old` one by one, and then replaces its record with `new`. Returns `false` if the version has
/// changed. A repeated call skips the parts that have moved.
///
/// `pool` is that of the storage class of `new`. If the class gets another pool meanwhile, the data goes there.
pub(crate) async fn relocate(
    store: &Store,
    key: &str,
    (old, mut new): (&Version, Version),
    mut pool: Option<u64>,
    cause: (&dyn Actor, Option<&'static str>),
) -> StoreResult<bool> {
    let settle = |written, outcome| store.storage.settle(written, matches!(outcome, Ok(true)), outcome);
    'pools: for _ in 0..BEGINNINGS_MAX {
        let Some(parts) = store.parts_of(key, old).await? else { return Ok(false) };
        let mut whole = None;
        for part in parts {
            let Some(written) = copy(store, key, old, &part, pool).await? else { continue };
            // A copy in a pool that the operator may be about to delete must not replace the original.
            let current = current_pool(store, &new, pool).await;
            if current.as_ref().ok() != Some(&pool) {
                store.storage.blobs.undo(written).await?;
                pool = current?;
                continue 'pools;
            }
            let (data, placement) = (written.data, Placement { pool, ..part.placement });
            if matches!(old.data, Data::Parts { .. }) {
                let outcome = store.move_part(key, old, &part, &Part { data, placement, ..part.clone() }).await;
                if !settle(Some(written), outcome).await? {
                    return Ok(false);
                }
            } else {
                (new.data, new.placement, whole) = (data, placement, Some(written));
            }
        }
        let is_replaced = settle(whole, store.replace(key, old, &new, cause).await).await?;
        if is_replaced {
            follow_storage_class(store, key, &new, pool, cause.0).await?;
        }
        return Ok(is_replaced);
    }
    Err(StoreError::Busy)
}

/// Moves the data of a version that has just been stored, if the pool of its storage class is no longer `chosen`.
/// Call it after the commit and before the write is acknowledged.
///
/// # Errors
/// Always `Retry`, which leaves the outcome of the write open: the version is stored, so the write was not refused, but
/// its data may be in a pool that the operator is about to delete.
pub fn follow_storage_class<'a>(
    store: &'a Store,
    key: &'a str,
    stored: &'a Version,
    chosen: Option<u64>,
    actor: &'a dyn Actor,
) -> BoxFuture<'a, StoreResult<()>> {
    Box::pin(async move {
        match move_stored(store, key, stored, chosen, actor).await {
            Ok(()) | Err(StoreError::NoSuchBucket) => Ok(()),
            Err(cause) => {
                let error = Error::retry(format!(
                    "{key:?} in `{}` is stored, but may be in the former pool of its storage class ({cause}); repeat \
                     `ika s3 storage-class move` before you delete that pool",
                    store.bucket.name
                ));
                tracing::warn!(%error, "cannot move new data to the pool of its storage class");
                Err(error.into())
            }
        }
    })
}

async fn move_stored(
    store: &Store,
    key: &str,
    stored: &Version,
    chosen: Option<u64>,
    actor: &dyn Actor,
) -> StoreResult<()> {
    if stored.data == Data::Nothing {
        return Ok(());
    }
    let pool = current_pool(store, stored, chosen).await?;
    if pool == chosen {
        return Ok(());
    }
    let (storage, class) = (&store.storage, &stored.attributes.storage_class);
    let store = storage.store(&storage.converted(&store.bucket).await?).await?;
    let is_stored = |now: &Version| {
        // Inline data stays in the index, but data that the index has refused is in a blob that `stored` does not name.
        let has_data = if stored.is_inline() {
            now.position == stored.position && !now.is_inline()
        } else {
            now.data == stored.data
        };
        has_data && now.attributes.storage_class == *class
    };
    for _ in 0..BEGINNINGS_MAX {
        let Some(now) = store.history(key).await?.into_iter().find(is_stored) else { return Ok(()) };
        match relocate(&store, key, (&now, now.clone()), pool, (actor, None)).await {
            Ok(true) => return Ok(()),
            Ok(false) => {}
            // A pass may have moved the version, and its old data may be gone.
            Err(StoreError::Cluster(error)) if error.kind == ErrorKind::NotFound => {}
            Err(error) => return Err(error),
        }
    }
    Err(StoreError::Busy)
}

/// Begins a multipart upload, and returns it. It has another id and pool if its storage class got another pool meanwhile.
pub fn begin_upload<'a>(
    store: &'a Store,
    key: &'a str,
    mut upload: Upload,
    actor: &'a dyn Actor,
) -> BoxFuture<'a, StoreResult<Upload>> {
    Box::pin(async move {
        for _ in 0..BEGINNINGS_MAX {
            store.begin(key, &upload).await?;
            let pool = current_pool(store, &upload.object, upload.object.placement.pool).await?;
            if pool == upload.object.placement.pool {
                return Ok(upload);
            }
            store.abort(key, upload.id, actor).await?;
            (upload.id, upload.object.placement.pool) = (store.storage.unique_id().await?, pool);
        }
        Err(StoreError::Busy)
    })
}

struct Pass<'a> {
    actor: &'a dyn Actor,
    pool: Option<u64>,
    progress: &'a (dyn Fn(&Relocated) + Sync),
    result: Relocated,
}

impl Pass<'_> {
    /// Whether new data of the version's storage class goes to the pool.
    async fn belongs(&self, store: &Store, version: &Version) -> StoreResult<bool> {
        match store.storage.pool_of(version.attributes.storage_class.as_deref()).await {
            Err(StoreError::UnknownStorageClass { .. }) => Ok(false),
            pool => Ok(pool? == self.pool),
        }
    }

    /// `None` if there is nothing to move.
    async fn move_version(&self, store: &Store, key: &str, version: &Version) -> StoreResult<Option<bool>> {
        let is_elsewhere = |part: &Part| part.data != Data::Nothing && part.placement.pool != self.pool;
        let is_due = self.belongs(store, version).await?
            && match version.is_inline() {
                true => {
                    let object_bytes = store.storage.inlining.options.recent().await?.object_bytes;
                    let class = version.attributes.storage_class.as_deref();
                    version.size > store.storage.inline_limit(object_bytes, class, self.pool)
                }
                false => store.parts_of(key, version).await?.is_some_and(|parts| parts.iter().any(is_elsewhere)),
            };
        if !is_due {
            return Ok(None);
        }
        relocate(store, key, (version, version.clone()), self.pool, (self.actor, None)).await.map(Some)
    }

    async fn move_bucket(&mut self, store: &Store) -> StoreResult<()> {
        // The uploads come first, because one that is completed meanwhile may become a version behind the pass.
        self.count_uploads(store).await?;
        let mut page = store.versions_after(None).await?;
        while !page.is_empty() {
            for versions in page.chunks(VERSIONS_AT_ONCE) {
                let moves: Vec<_> = versions.iter().map(|(key, old)| self.move_version(store, key, old)).collect();
                for ((key, version), outcome) in versions.iter().zip(join_all(moves).await) {
                    match outcome.map_err(Error::from) {
                        Ok(None) => {}
                        Ok(Some(false)) => self.result.changed += 1,
                        Ok(Some(true)) => {
                            self.result.versions += 1;
                            self.result.bytes += version.size;
                        }
                        Err(error) if error.kind == ErrorKind::Full => return Err(error.into()),
                        Err(error) => {
                            self.result.failed += 1;
                            let error = error.context(format_args!("move {key:?} in `{}`", store.bucket.name));
                            self.result.first_error.get_or_insert(error);
                        }
                    }
                }
                (self.progress)(&self.result);
            }
            page = store.versions_after(page.last()).await?;
        }
        Ok(())
    }

    async fn count_uploads(&mut self, store: &Store) -> StoreResult<()> {
        let (mut query, mut after) = (Query { items_max: 500, ..Query::default() }, None);
        loop {
            let page = store.uploads(&query, after).await?;
            for item in page.items {
                let Item::Entry { key, value: upload, .. } = item else { continue };
                let is_elsewhere = upload.object.placement.pool != self.pool;
                self.result.uploads += u64::from(is_elsewhere && self.belongs(store, &upload.object).await?);
                (query.after, after) = (key.into(), Some(upload.id));
            }
            if !page.more {
                return Ok(());
            }
        }
    }
}

/// Moves every version whose storage class has `pool`, and whose data is elsewhere. Inline data stays, unless it is
/// larger than the options permit now. Stops when the pool is full.
pub fn gather_in_pool<'a>(
    storage: &'a Arc<Storage>,
    actor: &'a dyn Actor,
    pool: Option<u64>,
    progress: &'a (dyn Fn(&Relocated) + Sync),
) -> BoxFuture<'a, Result<Relocated>> {
    Box::pin(async move {
        let mut pass = Pass { actor, pool, progress, result: Relocated::default() };
        for listed in storage.buckets.list(None).await? {
            let Some(bucket) = storage.buckets.look(&listed.name).await? else { continue };
            let moving = async { pass.move_bucket(&storage.store(&storage.converted(&bucket).await?).await?).await };
            match moving.await {
                Ok(()) | Err(StoreError::NoSuchBucket) => {}
                Err(error) => return Err(Error::from(error).context(format_args!("move the bucket `{}`", bucket.name))),
            }
        }
        Ok(pass.result)
    })
}
