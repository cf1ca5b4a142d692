//! Advisory locks on objects and counters in them, by the built-in classes.

use bytes::Bytes;
use osd_classes::{decode_json, encode_json, lock, numeric};
use types::{Error, Result};

use crate::Object;

impl Object {
    /// Acquires an advisory lock on the object, and creates the object if necessary. Fails with `Exists` if a
    /// conflicting lock is held.
    ///
    /// ```
    /// # testing::run(async |pool| {
    /// use std::time::Duration;
    /// use client::classes::lock::LockRequest;
    ///
    /// let journal = pool.object("journal");
    /// let lock = LockRequest::exclusive("owner").lasting(Duration::from_secs(30));
    /// journal.lock(&lock).await?;
    /// // Writes only while the lock is held.
    /// journal.update().assert_locked(&lock.held()).append("one more line").run().await?;
    /// journal.unlock("owner", "").await?;
    /// # Ok(())
    /// # });
    /// ```
    pub async fn lock(&self, request: &lock::LockRequest) -> Result<()> {
        self.call("lock", "lock", encode_json(request)).await.map(drop)
    }

    /// Releases a lock. Fails with `NotFound` unless this client holds the lock with this cookie.
    pub async fn unlock(&self, name: impl Into<String>, cookie: impl Into<String>) -> Result<()> {
        let request = lock::UnlockRequest { name: name.into(), cookie: cookie.into() };
        self.call("lock", "unlock", encode_json(&request)).await.map(drop)
    }

    /// Breaks another client's lock. Blocklist that client too if it may still be writing.
    pub async fn break_lock(&self, request: &lock::BreakRequest) -> Result<()> {
        self.call("lock", "break_lock", encode_json(request)).await.map(drop)
    }

    /// Returns the kind and the holders of a lock. Fails with `NotFound` if there is no such lock.
    pub async fn lock_info(&self, name: impl Into<String>) -> Result<lock::LockInfo> {
        let request = lock::InfoRequest { name: name.into() };
        answer(&self.call("lock", "get_info", encode_json(&request)).await?)
    }

    /// The names of the object's locks.
    pub async fn locks(&self) -> Result<Vec<String>> {
        answer(&self.call("lock", "list_locks", Bytes::new()).await?)
    }

    /// Atomically adds to a decimal number in an omap value, and returns the sum. A missing key counts as zero. Fails
    /// with `Invalid` if the sum overflows 128 bits or the stored value is not a number.
    pub async fn add(&self, key: impl Into<String>, summand: i128) -> Result<i128> {
        let operand = numeric::Operand { key: key.into(), value: summand.to_string() };
        answer(&self.call("numeric", "add", encode_json(&operand)).await?)
    }
}

impl<On> crate::OpBuilder<On> {
    /// Aborts the operation unless the caller holds the lock described by `request`.
    pub fn assert_locked(self, request: &lock::AssertRequest) -> Self {
        self.call("lock", "assert_locked", encode_json(request))
    }
}

fn answer<T: serde::de::DeserializeOwned>(output: &[u8]) -> Result<T> {
    decode_json(output).map_err(|error| Error::internal(format!("invalid output from an object class: {error}")))
}
