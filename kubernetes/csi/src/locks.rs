//! Admits one operation per volume or name at a time.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex, PoisonError, Weak},
    time::Duration,
};

use tokio::sync::OwnedMutexGuard;
use tonic::Code;

use crate::fault::{Fault, Result};

/// How long a call waits for an earlier one before it tells its caller to retry.
const WAIT_MAX: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
pub(crate) struct Locks(Mutex<HashMap<String, Weak<tokio::sync::Mutex<()>>>>);

impl Locks {
    pub async fn acquire(&self, key: &str) -> Result<OwnedMutexGuard<()>> {
        let lock = {
            let mut locks = self.0.lock().unwrap_or_else(PoisonError::into_inner);
            locks.retain(|_, lock| lock.strong_count() > 0);
            let lock = locks.get(key).and_then(Weak::upgrade).unwrap_or_default();
            locks.insert(key.to_owned(), Arc::downgrade(&lock));
            lock
        };
        let busy = |_| Fault::new(Code::Aborted, format!("an earlier operation on `{key}` is still running"));
        tokio::time::timeout(WAIT_MAX, lock.lock_owned()).await.map_err(busy)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_stalled_operation_blocks_only_its_own_key() {
        let locks = Locks::default();
        let held = locks.acquire("a").await.unwrap();
        assert_eq!(locks.acquire("a").await.unwrap_err().code, Code::Aborted);
        drop((locks.acquire("b").await.unwrap(), held));
        drop(locks.acquire("a").await.unwrap());
        assert_eq!(locks.0.lock().unwrap().len(), 1);
    }
}
