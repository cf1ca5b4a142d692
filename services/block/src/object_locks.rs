//! Reader-writer locks on the data objects of one open image.
//!
//! Plain writes share an object's lock. Whatever changes the object's state in the object map, or reads the object in
//! order to write it, holds the lock exclusively.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex},
};

use tokio::sync::RwLock;

use crate::tasks::locked;

#[derive(Debug, Default)]
pub(crate) struct ObjectLocks {
    in_use: Mutex<HashMap<u64, Entry>>,
}

#[derive(Debug, Default)]
struct Entry {
    lock: Arc<RwLock<()>>,
    handles: usize,
}

/// Keeps one object's lock in the table.
pub(crate) struct ObjectLock<'a> {
    table: &'a ObjectLocks,
    object: u64,
    pub lock: Arc<RwLock<()>>,
}

impl ObjectLocks {
    pub fn of(&self, object: u64) -> ObjectLock<'_> {
        let mut in_use = locked(&self.in_use);
        let Entry { lock, handles } = in_use.entry(object).or_default();
        *handles += 1;
        ObjectLock { table: self, object, lock: Arc::clone(lock) }
    }
}

impl Drop for ObjectLock<'_> {
    fn drop(&mut self) {
        let mut in_use = locked(&self.table.in_use);
        match in_use.get_mut(&self.object) {
            Some(Entry { handles, .. }) if *handles > 1 => *handles -= 1,
            _ => drop(in_use.remove(&self.object)),
        }
    }
}
