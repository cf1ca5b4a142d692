//! What operators configure about stored objects: storage classes, encryption keys and shared options.

use std::time::Duration;

use client::{Error, Result};
use futures::future::BoxFuture;
use s3_store::{
    attributes::STANDARD,
    encryption::{EncryptionKey, vault::VaultKey},
    inline::{InlineOptions, OBJECT_BYTES_MAX},
    options::{DAY_MS, Options},
    queue::Next,
    storage_classes::BUILT_IN,
    timers::pause,
};
use s3_workers::{Relocated, gather_in_pool};

use super::Administration;
use crate::notifications::Internal;

const CLASS_BYTES_MAX: usize = 64;
/// Storage classes, and pools that they have ever used.
const CLASSES_MAX: usize = 64;

/// Gateways follow a change of a class within two seconds.
const FOLLOW_TIME: Duration = Duration::from_secs(3);
/// Passes of a move. A later pass finds the uploads that began before the class had its new pool.
const PASSES_MAX: usize = 4;

/// Options that all gateways of a cluster share.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct SharedOptions {
    /// Entries at which a leaf of a new bucket's index splits: 2 to 100,000.
    pub index_leaf_keys: u64,
    /// The length of a day in lifecycle rules: one second to 24 hours. A shorter day is for tests, as it makes the
    /// rules of all buckets delete objects early.
    pub lifecycle_day: Duration,
    /// The size up to which the data of a new object is stored in its bucket's index: 0 to 16 KiB.
    pub inline_object_bytes: u64,
    /// The size of the index pool, without its replicas, from which no new object above 256 bytes is inline. With
    /// `None`, it is 128 MiB plus 0.5 % of the pool's free space. With 0, no new object is inline.
    pub inline_pool_bytes: Option<u64>,
}

impl SharedOptions {
    /// Checks the ranges. Returns the lifecycle day in milliseconds, and the options for inline objects.
    fn checked(&self) -> Result<(u64, InlineOptions)> {
        index::Settings { leaf_keys: self.index_leaf_keys, ..index::Settings::default() }.check()?;
        let day = self.lifecycle_day;
        let day_ms = (u64::try_from(day.as_millis()).ok().filter(|day| (1000..=DAY_MS).contains(day)))
            .ok_or_else(|| Error::invalid(format!("invalid lifecycle day `{day:?}`: expected 1s to 24h")))?;
        let inline = InlineOptions { object_bytes: self.inline_object_bytes, pool_bytes: self.inline_pool_bytes };
        if inline.object_bytes > OBJECT_BYTES_MAX {
            let bytes = inline.object_bytes;
            return Err(Error::invalid(format!(
                "invalid inline_object_bytes `{bytes}`: expected 0 to {OBJECT_BYTES_MAX}"
            )));
        }
        Ok((day_ms, inline))
    }
}

impl Administration {
    async fn require_new_formats(&self) -> Result<()> {
        if self.gateway.storage.is_upgraded().await? {
            return Ok(());
        }
        Err(Error::invalid(
            "the upgrade is not finished: upgrade all gateways, and run `ika osd require-osd-release 3`",
        ))
    }

    /// All storage classes, each with the name of the pool that receives its new data.
    pub async fn storage_classes(&self) -> Result<Vec<(String, String)>> {
        let (options, map) = (self.gateway.storage.options.read().await?, self.gateway.storage.cluster.map());
        let own = options.storage_classes.keys().map(String::as_str).filter(|own| !BUILT_IN.contains(own));
        let pool_of = |class: &str| match options.storage_classes.get(class).or(options.storage_classes.get(STANDARD)) {
            Some(Some(id)) => (map.pools.values().find(|pool| pool.id.0 == *id))
                .map_or_else(|| format!("(deleted pool {id})"), |pool| pool.name.clone()),
            _ => self.gateway.storage.pools.data.name().to_owned(),
        };
        Ok(BUILT_IN.into_iter().chain(own).map(|class| (class.to_owned(), pool_of(class))).collect())
    }

    /// Stores the new data of a storage class in a pool, and creates the class if needed. Existing data stays where it
    /// is. Gateways follow within two seconds.
    pub fn set_storage_class<'a>(&'a self, class: &'a str, pool: &'a str) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            let is_plain = |byte: u8| byte.is_ascii_uppercase() || byte.is_ascii_digit() || b"_-".contains(&byte);
            if !(1..=CLASS_BYTES_MAX).contains(&class.len()) || !class.bytes().all(is_plain) {
                return Err(Error::invalid(format!(
                    "invalid storage class `{class}`: expected 1 to {CLASS_BYTES_MAX} capital letters, digits, `_` or `-`"
                )));
            }
            self.require_new_formats().await?;
            let target = self.gateway.storage.cluster.pool(pool).await?;
            let (id, pools) = (target.id(), &self.gateway.storage.pools);
            if [pools.meta.id(), pools.index.id()].contains(&id) {
                return Err(Error::invalid(format!("invalid pool `{pool}`: it holds the gateways' metadata")));
            }
            let id = (id != pools.data.id()).then_some(id.0);
            if id.is_some() {
                s3_store::pools::open_to_gateways(&target).await?;
            }
            let set = |options: &mut Options| {
                options.storage_classes.insert(class.to_owned(), id);
                options.pools.extend(id.filter(|id| !options.pools.contains(id)));
                if options.storage_classes.len().max(options.pools.len()) > CLASSES_MAX {
                    return Err(Error::invalid(format!(
                        "at most {CLASSES_MAX} storage classes and pools are supported"
                    )));
                }
                Ok(())
            };
            self.gateway.storage.options.change(set).await
        })
    }

    /// Sets the pool of a storage class, and moves the existing data of the class there while the gateways serve. After
    /// an interruption, call it again. The result has the sums of `versions` and `bytes`, and otherwise what is left.
    ///
    /// # Errors
    /// `Full` when the pool is. The failure of a version is only counted.
    pub fn move_storage_class<'a>(
        &'a self,
        class: &'a str,
        pool: &'a str,
        progress: &'a (dyn Fn(u64, u64) + Sync),
    ) -> BoxFuture<'a, Result<Relocated>> {
        Box::pin(async move {
            self.set_storage_class(class, pool).await?;
            self.gather_storage_class(class, progress).await
        })
    }

    /// Whether gateways have stored uploads as replicas, because their erasure-coded pool took no writes.
    pub fn has_diverted_uploads(&self) -> BoxFuture<'_, Result<bool>> {
        Box::pin(self.gateway.storage.has_diverted())
    }

    /// Resets [`Self::has_diverted_uploads`], before a move of the class STANDARD.
    pub fn forget_diverted_uploads(&self) -> BoxFuture<'_, Result<()>> {
        Box::pin(self.gateway.storage.forget_diverted())
    }

    /// Moves the existing data of a storage class to the pool that the class has now, as [`Self::move_storage_class`] does.
    pub fn gather_storage_class<'a>(
        &'a self,
        class: &'a str,
        progress: &'a (dyn Fn(u64, u64) + Sync),
    ) -> BoxFuture<'a, Result<Relocated>> {
        let moving = async move {
            let (storage, mut sum) = (&self.gateway.storage, Relocated::default());
            let target = storage.pool_of(Some(class)).await?;
            pause(FOLLOW_TIME).await;
            for _ in 0..PASSES_MAX {
                let (versions, bytes) = (sum.versions, sum.bytes);
                let progress = |pass: &Relocated| progress(versions + pass.versions, bytes + pass.bytes);
                sum = gather_in_pool(storage, &Internal, target, &progress).await?;
                let is_last = sum.versions + sum.changed == 0;
                (sum.versions, sum.bytes) = (versions + sum.versions, bytes + sum.bytes);
                if is_last {
                    break;
                }
            }
            Ok(sum)
        };
        Box::pin(self.as_writer(Box::pin(moving)))
    }

    /// Removes the pool of a storage class. A class of AWS then follows STANDARD; another class takes no new objects.
    pub fn remove_storage_class<'a>(&'a self, class: &'a str) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            let missing = || Error::not_found(format!("storage class `{class}` has no pool of its own"));
            self.gateway
                .storage
                .options
                .change(|options| options.storage_classes.remove(class).map(drop).ok_or_else(missing))
                .await
        })
    }

    /// The options that all gateways share.
    pub async fn options(&self) -> Result<SharedOptions> {
        let options = self.gateway.storage.options.read().await?;
        let lifecycle_day = Duration::from_millis(options.lifecycle_day_ms);
        let inline = self.gateway.storage.inlining.options.read().await?;
        let (inline_object_bytes, inline_pool_bytes) = (inline.object_bytes, inline.pool_bytes);
        Ok(SharedOptions { index_leaf_keys: options.leaf_keys, lifecycle_day, inline_object_bytes, inline_pool_bytes })
    }

    /// Replaces the shared options.
    pub fn set_options<'a>(&'a self, new: &'a SharedOptions) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            let (day_ms, inline) = new.checked()?;
            let stored = &self.gateway.storage.inlining.options;
            if *stored.read().await? != inline {
                stored.change(|options| Ok(std::mem::replace(options, inline))).await?;
            }
            let set = |options: &mut Options| {
                options.leaf_keys = new.index_leaf_keys;
                Ok(std::mem::replace(&mut options.lifecycle_day_ms, day_ms))
            };
            if self.gateway.storage.options.change(set).await? != day_ms {
                self.start_lifecycle().await?;
            }
            Ok(())
        })
    }

    /// Makes the gateways apply the lifecycle rules of all buckets within 15 seconds. Does not wait for them.
    pub fn start_lifecycle(&self) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            let (queue, now) =
                (&self.gateway.storage.buckets.lifecycle, self.gateway.storage.clock.now().confirmed_ms());
            // A pass that is running, or due within the length of a lease, is left alone.
            let mut after = queue.position(now + s3_store::queue::LEASE_MS);
            loop {
                let tasks = queue.due(u64::MAX, &after, 100).await?;
                let Some(last) = tasks.last() else { return Ok(()) };
                after.clone_from(&last.key);
                for task in tasks {
                    queue.run(task, |payload| async move { Ok(Next::Again { due_ms: now, payload }) }).await?;
                }
            }
        })
    }

    /// The named keys of SSE-KMS and SSE-S3.
    pub async fn encryption_keys(&self) -> Result<Vec<EncryptionKey>> {
        self.gateway.storage.keys.list().await
    }

    /// Generates a named key.
    pub async fn create_encryption_key(&self, name: &str) -> Result<()> {
        self.gateway.storage.keys.create(name).await
    }

    /// Generates a new version of a key for new objects. Older versions are kept, and still decrypt their objects.
    pub async fn rotate_encryption_key(&self, name: &str) -> Result<()> {
        self.gateway.storage.keys.rotate(name).await
    }

    /// Objects of a disabled key can be neither read nor written. Gateways follow within two seconds.
    pub fn enable_encryption_key<'a>(&'a self, name: &'a str, is_enabled: bool) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move { self.gateway.storage.keys.set_enabled(name, is_enabled).await })
    }

    /// The name of the master key in the monitors' key-value store. `None` until a key is first needed.
    pub async fn master_key_name(&self) -> Result<Option<String>> {
        self.gateway.storage.keys.master_key_name().await
    }

    /// Wraps all named keys with a new master key, removes the old one, and returns the new one's name.
    pub async fn rotate_master_key(&self) -> Result<String> {
        self.move_master_key(self.gateway.storage.keys.vault().await?).await
    }

    /// Rotates the master key, and has Vault encrypt the new one. With `None`, the monitors store it in the clear.
    pub async fn move_master_key(&self, vault: Option<VaultKey>) -> Result<String> {
        if let Some(VaultKey { token_file, .. }) = &vault {
            if !token_file.is_absolute() {
                return Err(Error::invalid(format!("invalid token file {token_file:?}: expected an absolute path")));
            }
            self.gateway.storage.require_release_4().await?;
        }
        self.gateway.storage.keys.rotate_master(vault).await
    }
}

#[cfg(test)]
#[test]
fn ranges_and_defaults_agree_with_the_option_table() {
    let (stored, inline) = (Options::default(), InlineOptions::default());
    let defaults = SharedOptions {
        index_leaf_keys: stored.leaf_keys,
        lifecycle_day: Duration::from_millis(stored.lifecycle_day_ms),
        inline_object_bytes: inline.object_bytes,
        inline_pool_bytes: inline.pool_bytes,
    };
    let declared = |name| map::DeclaredOption::by_name(name).unwrap();
    let compare = |name, unit: &str, default: u64, [min, max]: [u64; 2], set: fn(&mut SharedOptions, u64)| {
        let option = declared(name);
        assert_eq!(option.canonical(&format!("{default}{unit}")), Ok(option.default_text()));
        for value in [min.saturating_sub(1), min, max, max + 1] {
            let mut options = defaults.clone();
            set(&mut options, value);
            let accepted = [options.checked().is_ok(), option.canonical(&format!("{value}{unit}")).is_ok()];
            assert_eq!(accepted, [(min..=max).contains(&value); 2], "{name} = {value}");
        }
    };
    compare("s3_index_leaf_keys", "", stored.leaf_keys, [2, 100_000], |options, keys| options.index_leaf_keys = keys);
    compare("s3_inline_object_bytes", "", inline.object_bytes, [0, OBJECT_BYTES_MAX], |options, bytes| {
        options.inline_object_bytes = bytes;
    });
    compare("s3_lifecycle_day", "ms", stored.lifecycle_day_ms, [1000, DAY_MS], |options, day_ms| {
        options.lifecycle_day = Duration::from_millis(day_ms);
    });
    assert_eq!((declared("s3_inline_pool_bytes").default_text().as_str(), inline.pool_bytes), ("auto", None));
}
