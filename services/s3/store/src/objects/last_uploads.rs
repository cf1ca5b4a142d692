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

/// `None` marks an upload for which a guess has failed, usually because other gateways add parts too. A failed guess
/// costs a write, so it is not tried again.
#[derive(Debug, Default)]
pub(crate) struct LastUploads(Mutex<HashMap<Tag, Option<Upload>>>);

impl LastUploads {
    fn lock(&self) -> MutexGuard<'_, HashMap<Tag, Option<Upload>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The guess for an upload. It counts as failed unless [`Self::confirm`] follows.
    pub fn take(&self, id: Tag) -> Option<Upload> {
        self.lock().get_mut(&id)?.take()
    }

    /// Remembers the record that was stored after a right guess.
    pub fn confirm(&self, upload: Upload) {
        self.lock().insert(upload.id, Some(upload));
    }

    /// Remembers the record that was stored after a read, unless a guess has failed before.
    pub fn offer(&self, upload: Upload) {
        let mut uploads = self.lock();
        if uploads.len() >= UPLOADS_MAX {
            uploads.clear();
        }
        uploads.entry(upload.id).or_insert(Some(upload));
    }
}
