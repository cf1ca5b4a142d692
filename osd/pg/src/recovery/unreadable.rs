//! The objects whose data the primary cannot produce: too few shards are reachable, or a block is damaged on every
//! replica. They count as unfound until another peer reports.

use std::collections::BTreeMap;

use types::{LogVersion, ObjectId};

use super::Recovery;

#[derive(Debug, Default)]
pub(crate) struct Unreadable {
    /// The version, and whether reads wait. Reads go on while only recovery has failed: their ranges may be intact.
    objects: BTreeMap<ObjectId, (LogVersion, bool)>,
}

impl Unreadable {
    pub(super) fn remove(&mut self, object: &ObjectId) {
        self.objects.remove(object);
    }

    pub(super) fn clear(&mut self) {
        self.objects.clear();
    }

    pub fn contains(&self, object: &ObjectId) -> bool {
        self.objects.contains_key(object)
    }

    pub fn version(&self, object: &ObjectId) -> Option<LogVersion> {
        self.objects.get(object).map(|(version, _)| *version)
    }

    pub fn objects(&self) -> impl Iterator<Item = &ObjectId> {
        self.objects.keys()
    }

    /// The object of this name, head or clone, for which reads wait.
    pub fn blocking_reads_of(&self, head: &ObjectId) -> Option<&ObjectId> {
        let mut blocking = self.objects.iter().filter(|(_, (_, blocks_reads))| *blocks_reads).map(|(object, _)| object);
        blocking.find(|object| object.is_of_same_name(head))
    }
}

impl Recovery {
    pub fn unreadable(&self) -> &Unreadable {
        &self.unreadable
    }

    pub fn mark_unreadable(&mut self, object: ObjectId, version: LogVersion, blocks_reads: bool) {
        self.unreadable.objects.entry(object).or_insert((version, false)).1 |= blocks_reads;
    }
}
