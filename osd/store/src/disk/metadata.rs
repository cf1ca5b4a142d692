//! The metadata of a store that nobody changes: the database, with what the journal still has to tell on top of it.
//!
//! Owns: one view of the database and the journal's changes. Does not know: what any value means.

use bytes::Bytes;
use types::Result;

use super::{
    keys::{segment_key, segment_range},
    links::SegmentKey,
    overlay::{Overlay, Pending},
};
use crate::key_value::{KeyValue, KeyValueView, ReadTier};

/// All keys and values at one moment.
pub(crate) struct Metadata<'a> {
    pub view: Box<dyn KeyValueView + 'a>,
    /// Changes of journal records that the database lacks.
    pub pending: Overlay,
}

impl<'a> Metadata<'a> {
    /// The database alone, as it is now.
    pub fn of(keys: &'a dyn KeyValue) -> Self {
        Self { view: keys.view(), pending: Overlay::default() }
    }

    /// One value.
    pub fn get(&self, key: &Bytes) -> Result<Option<Bytes>> {
        match self.pending.get(key) {
            Pending::Value(value) => Ok(Some(value)),
            Pending::Absent => Ok(None),
            Pending::Unknown => self.view.get(key, ReadTier::Disk)?.on_disk(),
        }
    }

    /// Visits the private segments of an object, and then those of its shared segments that exist.
    pub fn scan_segments(
        &self,
        number: u64,
        links: &[SegmentKey],
        mut visit: impl FnMut(&[u8], &[u8]) -> Result<()>,
    ) -> Result<()> {
        self.scan(&segment_range(number), &mut visit)?;
        links.iter().try_for_each(|(number, slot)| {
            let key = segment_key(*number, *slot);
            self.get(&key)?.map_or(Ok(()), |value| visit(&key, &value))
        })
    }

    /// Visits a range in key order, to its end or to the first error.
    pub fn scan(&self, range: &(Bytes, Bytes), mut visit: impl FnMut(&[u8], &[u8]) -> Result<()>) -> Result<()> {
        let part = self.pending.part(&range.0, &range.1);
        let visit = &mut |key: &[u8], value: &[u8]| visit(key, value).map(|()| true);
        part.scan(&*self.view, &range.0, &range.1, ReadTier::Disk, visit).map(drop)
    }
}
