//! Options that all gateways of a cluster share: the record `options` in the meta pool's object `config`.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use bytes::Bytes;
use client::{
    Comparison, Error, Object, OpBuilder, Result,
    classes::s3_index::{decode, encode},
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use telemetry::clock::boot_clock_now;
use types::Time;

use crate::{
    fills::{Fills, Lookup},
    indexes::unless_missing,
    pools::{loss_of, provide_object},
};

pub const DAY_MS: u64 = 86_400_000;
/// How long a gateway uses a shared record without reading it again.
const CACHE_TIME: Duration = Duration::from_secs(2);

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Options {
    /// Entries at which a leaf of a new bucket's index splits.
    pub leaf_keys: u64,
    /// The length of a day in lifecycle rules. Tests shorten it.
    pub lifecycle_day_ms: u64,
    /// The pool id for new data of each storage class. `None` is the default data pool.
    pub storage_classes: BTreeMap<String, Option<u64>>,
    /// Every pool that a storage class has ever named. An orphan scan searches them all.
    pub pools: Vec<u64>,
}

impl Default for Options {
    fn default() -> Self {
        let leaf_keys = index::Settings::default().leaf_keys;
        Self { leaf_keys, lifecycle_day_ms: DAY_MS, storage_classes: BTreeMap::new(), pools: Vec::new() }
    }
}

/// One omap value that gateways cache and operators change.
#[derive(Debug)]
pub struct Shared<T> {
    object: Object,
    key: &'static str,
    cached: Mutex<Option<(Arc<T>, Time)>>,
    fills: Fills,
}

impl<T: Default + Serialize + DeserializeOwned> Shared<T> {
    pub fn new(object: Object, key: &'static str) -> Self {
        Self { object, key, cached: Mutex::default(), fills: Fills::default() }
    }

    fn cached(&self) -> MutexGuard<'_, Option<(Arc<T>, Time)>> {
        self.cached.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn load(&self) -> Result<(T, Bytes)> {
        let found = unless_missing(self.object.omap_values([self.key]).await)?;
        match found.and_then(|found| found.into_values().next()) {
            Some(bytes) => Ok((decode(&bytes)?, bytes)),
            None => Ok((T::default(), Bytes::new())),
        }
    }

    /// The cached value, however old it is.
    pub fn last_read(&self) -> Option<Arc<T>> {
        self.cached().clone().map(|(value, _)| value)
    }

    /// The stored value.
    pub async fn read(&self) -> Result<Arc<T>> {
        let started = boot_clock_now();
        let value = Arc::new(self.load().await?.0);
        *self.cached() = Some((value.clone(), started));
        Ok(value)
    }

    /// Reads the value as [`Self::read`] does, and returns another omap value of the object from the same operation.
    pub async fn read_beside(&self, other: &'static str) -> Result<Option<Bytes>> {
        let started = boot_clock_now();
        let mut found = unless_missing(self.object.omap_values([self.key, other]).await)?.unwrap_or_default();
        let value: T = found.get(self.key.as_bytes()).map(|bytes| decode(bytes)).transpose()?.unwrap_or_default();
        *self.cached() = Some((Arc::new(value), started));
        Ok(found.remove(other.as_bytes()))
    }

    /// The value, which may be up to two seconds old.
    pub async fn recent(&self) -> Result<Arc<T>> {
        let now = boot_clock_now();
        match self.fills.look_up(self.key, || self.cached().clone().filter(|(_, read)| now < *read + CACHE_TIME)).await
        {
            Lookup::Hit((value, _)) => Ok(value),
            Lookup::Miss(_fill) => self.read().await,
        }
    }

    /// Changes the value atomically. `edit` may run several times.
    pub async fn change<V>(&self, edit: impl Fn(&mut T) -> Result<V>) -> Result<V> {
        // A new keyring would reuse the names of the lost keys.
        if let Some(loss) = loss_of(&self.object) {
            unless_missing(self.object.stat().await)?.ok_or(loss)?;
        }
        provide_object(&self.object).await?;
        for _ in 0..100 {
            let (mut value, old) = self.load().await?;
            let result = edit(&mut value)?;
            let new = encode(&value);
            // Another pool for new data, or a disabled key, must be possible on a full cluster.
            let fits_reserve = old.len() + new.len() <= client::RESERVE_OPERATION_BYTES_MAX / 2;
            let operation = if fits_reserve { OpBuilder::new().use_reserve() } else { OpBuilder::new() };
            let operation = operation
                .compare_omap(self.key, Comparison::Equal, old)
                .omap_set(BTreeMap::from([(self.key.into(), new)]));
            match self.object.operate(operation.full_try()).await {
                Ok(_) => {
                    *self.cached() = None;
                    return Ok(result);
                }
                Err(failure) if failure.step == Some(0) => {}
                Err(failure) => return Err(failure.error),
            }
        }
        Err(Error::retry(format!("the record `{}` is being changed concurrently", self.key)))
    }
}
