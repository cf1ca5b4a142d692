//! Serializes this gateway's changes of one key, so that only changes through other gateways cause conflicts.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex, PoisonError},
};

use client::classes::s3_index::Tag;
use tokio::sync::OwnedMutexGuard;

/// A bucket's id and an object key.
type Name = (Tag, String);

#[derive(Debug, Default)]
pub(crate) struct KeyLocks(Mutex<HashMap<Name, Arc<tokio::sync::Mutex<()>>>>);

pub(crate) struct KeyLock<'a> {
    locks: &'a KeyLocks,
    name: Name,
    guard: Option<OwnedMutexGuard<()>>,
}

impl KeyLocks {
    pub async fn lock(&self, name: Name) -> KeyLock<'_> {
        let mutex = Arc::clone(self.0.lock().unwrap_or_else(PoisonError::into_inner).entry(name.clone()).or_default());
        let mut lock = KeyLock { locks: self, name, guard: None };
        lock.guard = Some(mutex.lock_owned().await);
        lock
    }
}

impl Drop for KeyLock<'_> {
    fn drop(&mut self) {
        self.guard = None;
        let mut locks = self.locks.0.lock().unwrap_or_else(PoisonError::into_inner);
        if locks.get(&self.name).is_some_and(|mutex| Arc::strong_count(mutex) == 1) {
            locks.remove(&self.name);
        }
    }
}
