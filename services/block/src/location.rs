//! The objects of one image, and the header operations that need no open image.

use std::{collections::BTreeMap, time::Duration};

use bytes::Bytes;
use client::{
    Cluster, Error, ErrorCode, ErrorKind, Object, OpBuilder, OpFailure, OpSuccess, Pool, Result, SubOpResult,
    classes::{
        decode_json, encode_json,
        rbd::{self, Change, ChildLink, Header, HeaderChange, ImageRef, Parent},
    },
};
use serde::Serialize;
use types::{
    ClientId, PoolId,
    error_text::{Feature, lacks},
    limits,
};

use crate::{
    cache_options::CACHE,
    features::Disabled,
    gateways::GATEWAY_PREFIX,
    object_map,
    options::PREFIX,
    outcomes::{repeat, resolve, shows},
    peers::Message,
    throttle::QOS_PREFIX,
};

/// How long a notification waits for a watcher that does not reply.
pub(crate) const NOTIFY_TIMEOUT: Duration = Duration::from_secs(2);
pub(crate) const PAGE_KEYS: u32 = 1000;
const _: () = assert!(PAGE_KEYS as usize <= limits::PAGE_KEYS_MAX);

/// What is read from the header's omap together with the header.
pub(crate) struct StoredSettings {
    /// The metadata entries that set I/O limits and cache options.
    pub options: Vec<(String, String)>,
    pub disabled_features: Disabled,
    pub gateways: Vec<ClientId>,
}

/// An image's pool, namespace and id.
#[derive(Debug, Clone)]
pub(crate) struct Location {
    /// With the namespace applied.
    pub pool: Pool,
    pub image: ImageRef,
}

impl Location {
    pub fn new(pool: &Pool, namespace: &str, id: &str) -> Self {
        let image = ImageRef { pool: pool.id(), namespace: namespace.to_owned(), id: id.to_owned() };
        Self { pool: pool.namespace(namespace), image }
    }

    pub async fn find(cluster: &Cluster, image: &ImageRef) -> Result<Self> {
        Ok(Self::new(&pool_by_id(cluster, image.pool).await?, &image.namespace, &image.id))
    }

    pub fn cluster(&self) -> &Cluster {
        self.pool.cluster()
    }

    pub fn header(&self) -> Object {
        self.pool.object(format!("rbd_header.{}", self.image.id))
    }

    pub fn map(&self) -> Object {
        self.pool.object(format!("rbd_object_map.{}", self.image.id))
    }

    pub fn data_prefix(&self) -> String {
        format!("rbd_data.{}", self.image.id)
    }

    pub fn data_object(&self, data_pool: &Pool, index: u64) -> Object {
        data_pool.object(format!("rbd_data.{}.{index:016x}", self.image.id))
    }

    /// Every write of a data object is idempotent, and no other client changes those bytes until it has returned. On a
    /// shared image, the writers must ensure that themselves (decision 0790).
    pub async fn data_pool(&self, header: &Header) -> Result<Pool> {
        let pool = match header.data_pool {
            Some(id) => pool_by_id(self.cluster(), id).await?.namespace(&self.image.namespace),
            None => self.pool.clone(),
        };
        Ok(pool.repeating_forgotten_writes())
    }

    /// Fails unless this client may write the image's data objects. The probe removes an index that no image reaches.
    pub async fn check_data_pool(&self, header: &Header) -> Result<()> {
        if header.data_pool.is_none() {
            return Ok(());
        }
        let data = self.data_pool(header).await?;
        let probe = if_exists(self.data_object(&data, u64::MAX).operate(reserved().remove()).await);
        probe.map(drop).map_err(|error| error.context(format!("use the data pool `{}`", data.name())))
    }

    /// `None` if the data pool has been deleted.
    pub async fn surviving_data_pool(&self, header: &Header) -> Result<Option<Pool>> {
        unless_pool_is_gone(self.data_pool(header).await)
    }

    /// Reads the header and the settings, and applies the header's epoch barrier. `None` if the header does not exist.
    pub async fn try_read(&self) -> Result<Option<(Header, StoredSettings)>> {
        let prefix = format!("{}{QOS_PREFIX}", rbd::METADATA_PREFIX);
        let read = OpBuilder::new()
            .read(0..rbd::HEADER_BYTES_MAX)
            .omap_get("", prefix, PAGE_KEYS)
            .omap_get("", format!("{}{PREFIX}{CACHE}", rbd::METADATA_PREFIX), PAGE_KEYS)
            .omap_get_keys([rbd::DISABLED_FEATURES_KEY])
            .omap_get("", GATEWAY_PREFIX, PAGE_KEYS);
        let Some(reply) = if_exists(self.header().operate(read).await)? else { return Ok(None) };
        let [
            SubOpResult::Data(bytes),
            SubOpResult::Omap(limits),
            SubOpResult::Omap(cache),
            SubOpResult::Omap(features),
            SubOpResult::Omap(gateways),
        ] = &reply.results[..]
        else {
            return Err(unexpected_reply());
        };
        let header = Header::decode(bytes)?;
        self.cluster().set_epoch_barrier(header.barrier).await?;
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        let options = limits
            .entries
            .iter()
            .chain(&cache.entries)
            .map(|(key, value)| (text(key.get(rbd::METADATA_PREFIX.len()..).unwrap_or_default()), text(value)))
            .collect();
        let disabled_features =
            features.entries.first().map(|(_, list)| decode_json(list)).transpose()?.unwrap_or_default();
        let client_of = |key: &[u8]| {
            let id = text(key.get(GATEWAY_PREFIX.len()..).unwrap_or_default());
            let invalid = |_| Error::damaged(format!("invalid gateway `{id}` of the image: expected a client id"));
            id.parse().map(ClientId).map_err(invalid)
        };
        let gateways = gateways.entries.iter().map(|(key, _)| client_of(key)).collect::<Result<_>>()?;
        Ok(Some((header, StoredSettings { options, disabled_features, gateways })))
    }

    pub async fn read(&self) -> Result<(Header, StoredSettings)> {
        self.try_read().await?.ok_or_else(|| self.missing())
    }

    pub fn missing(&self) -> Error {
        if let Some(loss) = loss_of(&self.header()) {
            return loss;
        }
        Error::not_found(format!(
            "the image with id `{}` has no header: it was removed, or its creation or removal was interrupted",
            self.image.id
        ))
    }

    /// Changes the header, whether or not the image is write-protected.
    pub async fn change(&self, change: &Change) -> Result<()> {
        self.submit(&HeaderChange { change: change.clone(), overrides_protection: true }, None).await
    }

    /// The removal and the renaming of a snapshot need `before`, a header that has the snapshot.
    pub async fn submit(&self, change: &HeaderChange, before: Option<&Header>) -> Result<()> {
        let header = self.header();
        let has_taken_effect = || async { shows(&self.read().await?.0, &change.change, before) };
        resolve(|| call_once(&header, reserved(), "header_change", change), has_taken_effect).await
    }

    /// Makes every client that has the image open read the header again. Clients that miss this lose their watch or
    /// catch up with their next periodic refresh, so a failure is not an error of the change.
    pub async fn announce(&self) {
        if let Err(error) = self.header().notify(encode_json(&Message::HeaderChanged), NOTIFY_TIMEOUT).await {
            tracing::debug!(image = self.image.id, %error, "cannot announce a header change");
        }
    }

    pub async fn is_watched_by(&self, client: ClientId) -> Result<bool> {
        Ok(self.header().watchers().await?.iter().any(|watcher| watcher.client == client))
    }

    /// Fences the lock owner and frees the lock. Fails with `CompareFailed` if the lock has changed hands.
    pub async fn break_lock(&self, owner: ClientId) -> Result<()> {
        let barrier = self.cluster().blocklist(owner).await?;
        self.change(&Change::BreakLock { owner, barrier }).await
    }

    pub async fn child_links(&self) -> Result<Vec<ChildLink>> {
        let damaged = |error| Error::damaged(format!("cannot decode the link to a clone: {error}"));
        list_omap(&self.header(), rbd::CHILD_PREFIX)
            .await?
            .values()
            .map(|record| serde_json::from_slice(record).map_err(damaged))
            .collect()
    }

    /// Drops the links to clones whose pool has been deleted.
    pub async fn forget_lost_children(&self) -> Result<()> {
        for link in self.child_links().await? {
            if unless_pool_is_gone(pool_by_id(self.cluster(), link.child.pool).await)?.is_none() {
                call(&self.header(), reserved(), "child_detach", &link).await?;
            }
        }
        Ok(())
    }

    /// Frees the removed snapshots that have no clones. Every step is idempotent, and any client may run it.
    pub async fn free_snapshots(&self, header: &Header) -> Result<()> {
        let garbage: Vec<_> = header.snapshots.iter().filter(|snapshot| snapshot.is_garbage()).collect();
        if garbage.is_empty() {
            return Ok(());
        }
        let data = self.surviving_data_pool(header).await?;
        object_map::compact(&self.map(), header).await?;
        for snapshot in garbage {
            if let Some(data) = &data {
                data.self_managed_snapshots().remove(snapshot.id).await?;
            }
            self.change(&Change::ForgetSnapshot(snapshot.id)).await?;
        }
        Ok(())
    }

    /// Removes this image from its parent's clones, and frees the parent's snapshot if it was only kept for them.
    pub async fn detach_from(&self, parent: &Parent) -> Result<()> {
        let link = ChildLink { snapshot: parent.snapshot, child: self.image.clone() };
        let detach = async {
            let parent = Self::find(self.cluster(), &parent.image).await?;
            call(&parent.header(), reserved(), "child_detach", &link).await?;
            match parent.free_snapshots(&parent.read().await?.0).await {
                // A client that may only read the parent leaves this to the parent's next snapshot or image removal.
                Err(error) if error.kind == ErrorKind::Denied && error.code().is_none() => Ok(()),
                outcome => outcome,
            }
        };
        ignore_not_found(detach.await)
    }
}

pub(crate) async fn pool_by_id(cluster: &Cluster, id: PoolId) -> Result<Pool> {
    // Ids are never reused, so any map from after the pool's creation shows whether it is gone.
    let map = cluster.map_with(|map| id < map.pool_next).await?;
    let missing = || Error::coded(ErrorCode::NoPool, format!("the pool with id {id} does not exist"));
    let pool = cluster.pool(&map.pools.get(&id).ok_or_else(missing)?.name).await?;
    if pool.id() != id {
        return Err(Error::retry(format!("the pool with id {id} was just renamed")));
    }
    Ok(pool)
}

/// Turns the failure that means "the pool has been deleted" into `None`.
pub(crate) fn unless_pool_is_gone<T>(outcome: Result<T>) -> Result<Option<T>> {
    match outcome {
        Err(error) if error.code() == Some(ErrorCode::NoPool) => Ok(None),
        outcome => outcome.map(Some),
    }
}

/// Begins a small operation that must also work on a full cluster.
pub(crate) fn reserved() -> OpBuilder {
    OpBuilder::new().use_reserve().full_try()
}

/// Appends a call of the `rbd` class to `operation`, and runs it. The outcome may be unknown.
pub(crate) async fn call_once(
    object: &Object,
    operation: OpBuilder,
    method: &str,
    input: &impl Serialize,
) -> Result<()> {
    object.operate(operation.call(rbd::CLASS, method, encode_json(input))).await.map(drop).map_err(explain)
}

/// Appends an idempotent call of the `rbd` class to `operation`, runs it, and returns the method's output.
pub(crate) async fn call(object: &Object, operation: OpBuilder, method: &str, input: &impl Serialize) -> Result<Bytes> {
    let mut reply = repeat(object, operation.call(rbd::CLASS, method, encode_json(input))).await.map_err(explain)?;
    match reply.results.pop() {
        Some(SubOpResult::Data(output)) => Ok(output),
        // The OSD answers a retry from its log, which keeps only outputs that are not empty.
        Some(SubOpResult::Done) => Ok(Bytes::new()),
        _ => Err(unexpected_reply()),
    }
}

fn explain(OpFailure { error, .. }: OpFailure) -> Error {
    if lacks(&error, Feature::RbdClass) {
        return Error::coded(ErrorCode::Unsupported, "an OSD does not support block images; upgrade all OSDs first");
    }
    error
}

/// Turns the failure that means "the object does not exist" into `None`.
///
/// A removed snapshot or pool is `NotFound` too, but fails the whole operation instead of a sub-operation. It must
/// stay an error, or its data would read as zeroes.
pub(crate) fn if_exists(outcome: Result<OpSuccess, OpFailure>) -> Result<Option<OpSuccess>> {
    match outcome {
        Ok(reply) => Ok(Some(reply)),
        Err(failure) if failure.error.kind == ErrorKind::NotFound && failure.step.is_some() => Ok(None),
        Err(failure) => Err(failure.error),
    }
}

/// The error for a missing object, if its PG was recreated and the operator has not accepted that loss.
pub(crate) fn loss_of(object: &Object) -> Option<Error> {
    let pool = object.pool();
    pool.cluster().map().loss_of(pool.id(), object.name()).map(|loss| loss.error(object.name()))
}

/// Fails if a directory or an object map is missing from a recreated PG. Costs nothing in other PGs.
pub(crate) async fn check_not_lost(object: &Object) -> Result<()> {
    let Some(loss) = loss_of(object) else { return Ok(()) };
    let remedy = format!("run `ika image pool repair {}`", object.pool().name());
    if_exists(object.operate(OpBuilder::new().stat()).await)?.map(drop).ok_or_else(|| loss.context(remedy))
}

pub(crate) fn ignore_not_found(outcome: Result<()>) -> Result<()> {
    outcome.or_else(|error| if error.kind == ErrorKind::NotFound { Ok(()) } else { Err(error) })
}

/// For the creation of something with a new random id, which only an earlier attempt can have created.
pub(crate) fn ignore_exists(outcome: Result<()>) -> Result<()> {
    outcome.or_else(|error| if error.kind == ErrorKind::Exists { Ok(()) } else { Err(error) })
}

/// All omap entries with a prefix, keyed by the rest of their keys. An absent object has none.
pub(crate) async fn list_omap(object: &Object, prefix: &str) -> Result<BTreeMap<String, Bytes>> {
    let (mut entries, mut after) = (BTreeMap::new(), Vec::new());
    loop {
        let read = OpBuilder::new().omap_get(after.clone(), prefix, PAGE_KEYS);
        let Some(mut reply) = if_exists(object.operate(read).await)? else { return Ok(entries) };
        let Some(SubOpResult::Omap(page)) = reply.results.pop() else { return Err(unexpected_reply()) };
        for (key, value) in page.entries {
            entries.insert(String::from_utf8_lossy(key.get(prefix.len()..).unwrap_or_default()).into_owned(), value);
            after = key;
        }
        if !page.more {
            return Ok(entries);
        }
    }
}

pub(crate) fn unexpected_reply() -> Error {
    Error::internal("the OSD's reply does not match the request")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_reply_of_an_osd_without_the_class_is_explained() {
        let error = explain(OpFailure { error: Error::invalid("there is no object class `rbd`"), step: Some(0) });
        assert_eq!(error.code(), Some(ErrorCode::Unsupported));
        assert!(error.message.contains("upgrade all OSDs"), "{error}");
    }
}
