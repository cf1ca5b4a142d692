//! The upload records that this gateway has last stored, so that the next part is added without reading them.
//!
//! The record is only a guess: the update expects its guard, and that the part is new.

use std::{
    collections::HashMap,
    sync::{Mutex, MutexGuard, PoisonError},
};

use client::classes::s3_index::Tag;

use super::Upload;

/// The uploads that are remembered for one bucket. The table starts over when it is full.
const UPLOADS_MAX: usize = 64;

#[derive(Debug)]
struct Entry {
    key: String,
    upload: Upload,
    /// Unset once a guess has failed, usually because other gateways add parts too. A failed guess costs a write, so it
    /// is not tried again.
    is_current: bool,
}

#[derive(Debug, Default)]
pub(crate) struct LastUploads(Mutex<HashMap<Tag, Entry>>);

impl LastUploads {
    fn lock(&self) -> MutexGuard<'_, HashMap<Tag, Entry>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// An upload of `key` as it once was. It may have grown or ended since.
    pub fn get(&self, key: &str, id: Tag) -> Option<Upload> {
        self.lock().get(&id).filter(|entry| entry.key == key).map(|entry| entry.upload.clone())
    }

    /// The guess for an upload. It counts as failed unless [`Self::confirm`] follows.
    pub fn take(&self, id: Tag) -> Option<Upload> {
        let mut uploads = self.lock();
        let entry = uploads.get_mut(&id)?;
        std::mem::take(&mut entry.is_current).then(|| entry.upload.clone())
    }

    /// Remembers the record that was stored after a right guess.
    pub fn confirm(&self, key: &str, upload: Upload) {
        self.lock().insert(upload.id, Entry { key: key.to_owned(), upload, is_current: true });
    }

    /// Remembers a new record, or one that was stored after a read, unless a guess has failed before.
    pub fn offer(&self, key: &str, upload: Upload) {
        let mut uploads = self.lock();
        if uploads.len() >= UPLOADS_MAX {
            uploads.clear();
        }
        uploads.entry(upload.id).or_insert(Entry { key: key.to_owned(), upload, is_current: true });
    }

    /// Forgets an upload that has ended.
    pub fn forget(&self, key: &str, id: Tag) {
        self.lock().retain(|other, entry| *other != id || entry.key != key);
    }
}
