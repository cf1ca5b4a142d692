//! Storage classes, and the pools that hold their data.
//!
//! The pool of a class has the application `rgw` with `use=storage-class`, which lets the gateways' keys use all of it.

use std::{sync::atomic::Ordering::Relaxed, time::Duration};

use crate::{Storage, StoreError, StoreResult, attributes::STANDARD, timers::within};

/// How long a write waits for a new map. Without a quorum it continues with the old one.
const MAP_WAIT_MAX: Duration = Duration::from_secs(2);

/// The classes of AWS, in the order in which lifecycle rules may move an object. They exist without configuration.
pub const BUILT_IN: [&str; 8] = [
    STANDARD,
    "REDUCED_REDUNDANCY",
    "STANDARD_IA",
    "INTELLIGENT_TIERING",
    "ONEZONE_IA",
    "GLACIER_IR",
    "GLACIER",
    "DEEP_ARCHIVE",
];

/// Whether a transition may move an object. Operators' own classes have no order.
pub(crate) fn may_follow(from: &str, to: &str) -> bool {
    let rank = |class| BUILT_IN.iter().position(|other| *other == class);
    from != to && rank(from).zip(rank(to)).is_none_or(|(from, to)| from < to)
}

impl Storage {
    /// Every pool that may hold object data, including deleted ones. `None` is the default data pool.
    pub async fn data_pools(&self) -> client::Result<Vec<Option<u64>>> {
        Ok([None].into_iter().chain(self.options.read().await?.pools.iter().copied().map(Some)).collect())
    }

    /// The pool for new data of a storage class. `None` stands for STANDARD, and for the default data pool.
    pub async fn pool_of(&self, class: Option<&str>) -> StoreResult<Option<u64>> {
        let class = class.unwrap_or(STANDARD);
        let mut options = self.options.recent().await?;
        if !BUILT_IN.contains(&class) && !options.storage_classes.contains_key(class) {
            options = self.options.read().await?;
        }
        if self.tagged_pools.load(Relaxed) < options.pools.len() {
            // An OSD admits the gateway to a new pool only from the epoch in which the pool has its tag.
            within(MAP_WAIT_MAX, self.cluster.refresh_map()).await.transpose()?;
            self.tagged_pools.fetch_max(options.pools.len(), Relaxed);
        }
        match options.storage_classes.get(class) {
            Some(pool) => Ok(*pool),
            None if BUILT_IN.contains(&class) => Ok(options.storage_classes.get(STANDARD).copied().flatten()),
            None => {
                let own = options.storage_classes.keys().map(String::as_str).filter(|own| !BUILT_IN.contains(own));
                let known = BUILT_IN.into_iter().chain(own).collect::<Vec<_>>().join(", ");
                Err(StoreError::UnknownStorageClass { class: class.to_owned(), known })
            }
        }
    }
}
