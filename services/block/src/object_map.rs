//! An in-memory copy of a range of the object map. The stored format belongs to the `rbd` class.

use std::{collections::BTreeMap, ops::Range};

use client::{
    Error, Object, OpBuilder, Result, SnapshotId, SubOpResult,
    classes::{
        decode_json,
        rbd::{Compaction, Header, Mark, OBJECTS_PER_PAGE, Page, page_key, page_number},
    },
};

use crate::{
    layout::intersect,
    location::{PAGE_KEYS, call, check_not_lost, if_exists, reserved, unexpected_reply},
};

/// The indexes of all objects that an image can have.
pub(crate) const ALL_OBJECTS: Range<u64> = 0..u64::MAX;

#[derive(Debug, Default)]
pub(crate) struct ObjectMap {
    pages: BTreeMap<u64, Page>,
    /// The object that this client has marked last, and a range with all that it has marked since the last check.
    recent: Option<(u64, Range<u64>)>,
}

impl ObjectMap {
    /// Reads the pages that cover `objects`. `None` if the map object does not exist.
    pub async fn try_read(map: &Object, objects: &Range<u64>) -> Result<Option<Self>> {
        let Range { mut start, end } = pages_of(objects);
        let mut pages = BTreeMap::new();
        while start < end {
            let count = u32::try_from(end - start).map_or(PAGE_KEYS, |count| count.min(PAGE_KEYS));
            let read = OpBuilder::new().omap_get_range(page_key(start), page_key(end), count);
            let Some(reply) = if_exists(map.operate(read).await)? else { return Ok(None) };
            let [SubOpResult::Omap(stored)] = &reply.results[..] else { return Err(unexpected_reply()) };
            for (key, bytes) in &stored.entries {
                let number = page_number(key)?;
                pages.insert(number, Page::decode(bytes)?);
                start = number + 1;
            }
            if !stored.more {
                break;
            }
        }
        Ok(Some(Self { pages, recent: None }))
    }

    pub async fn read(map: &Object, objects: &Range<u64>) -> Result<Self> {
        let missing = || Error::not_found(format!("the object map {} does not exist", map.name()));
        match Self::try_read(map, objects).await? {
            Some(found) => Ok(found),
            None => check_not_lost(map).await.and_then(|()| Err(missing())),
        }
    }

    /// The first object from `start` on that a stored page covers.
    pub async fn next_covered(map: &Object, start: u64) -> Result<Option<u64>> {
        let read = OpBuilder::new().omap_get_range(page_key(start / OBJECTS_PER_PAGE), page_key(u64::MAX), 1);
        let reply = map.operate(read).await?;
        let [SubOpResult::Omap(stored)] = &reply.results[..] else { return Err(unexpected_reply()) };
        stored.entries.first().map(|(key, _)| Ok(start.max(page_number(key)? * OBJECTS_PER_PAGE))).transpose()
    }

    pub fn mark(&mut self, object: u64, mark: Mark) {
        self.pages.entry(object / OBJECTS_PER_PAGE).or_default().mark(object, mark);
        if matches!(mark, Mark::Changed(_)) {
            let range = self.recent.take().map_or(object..object, |(_, range)| range);
            self.recent = Some((object, range.start.min(object)..range.end.max(object + 1)));
        }
    }

    /// The objects whose marks the next check compares with the stored ones. They always include the last mark.
    pub fn take_recent(&mut self) -> Option<Range<u64>> {
        self.recent.as_mut().map(|(last, range)| std::mem::replace(range, *last..*last + 1))
    }

    /// Makes the next check compare all marks.
    pub fn note_failed_check(&mut self) {
        self.recent.iter_mut().for_each(|(_, range)| *range = ALL_OBJECTS);
    }

    pub fn has_changed(&self, object: u64, since: SnapshotId) -> bool {
        let generations = since.0..SnapshotId::HEAD.0;
        self.pages.get(&(object / OBJECTS_PER_PAGE)).is_some_and(|page| page.may_differ(object, generations))
    }

    pub fn is_writable(&self, object: u64, generation: u64) -> bool {
        self.pages.get(&(object / OBJECTS_PER_PAGE)).is_some_and(|page| page.is_writable(object, generation))
    }

    pub fn may_exist(&self, object: u64, at: SnapshotId) -> bool {
        self.pages.get(&(object / OBJECTS_PER_PAGE)).is_some_and(|page| page.may_exist(object, at.0))
    }

    /// The objects of a range that may exist at a snapshot, or at `HEAD`, in order.
    pub fn existing(&self, objects: &Range<u64>, at: SnapshotId) -> Vec<u64> {
        self.select(objects, |page, object| page.may_exist(object, at.0))
    }

    /// The objects of a range that may differ between two snapshots, in order.
    pub fn differing(&self, objects: &Range<u64>, one: SnapshotId, other: SnapshotId) -> Vec<u64> {
        self.select(objects, |page, object| page.may_differ(object, one.min(other).0..one.max(other).0))
    }

    /// Saves memory by keeping only what describes the live image and its current generation.
    pub fn forget_snapshots(&mut self, generation: u64) {
        self.pages.values_mut().for_each(|page| page.compact(&[generation], generation));
    }

    fn select(&self, objects: &Range<u64>, wanted: impl Fn(&Page, u64) -> bool) -> Vec<u64> {
        let mut selected = Vec::new();
        for (number, page) in self.pages.range(pages_of(objects)) {
            let covered = number * OBJECTS_PER_PAGE..(number + 1) * OBJECTS_PER_PAGE;
            selected.extend(intersect(&covered, objects).filter(|object| wanted(page, *object)));
        }
        selected
    }
}

fn pages_of(objects: &Range<u64>) -> Range<u64> {
    objects.start / OBJECTS_PER_PAGE..objects.end.div_ceil(OBJECTS_PER_PAGE)
}

/// Merges the stored layers that only garbage snapshots separate.
pub(crate) async fn compact(map: &Object, header: &Header) -> Result<()> {
    let snapshots = header.snapshots.iter().filter(|snapshot| !snapshot.is_garbage()).map(|snapshot| snapshot.id.0);
    let mut compaction = Compaction { snapshots: snapshots.collect(), sequence: header.sequence, after: None };
    loop {
        compaction.after = decode_json(&call(map, reserved(), "map_compact", &compaction).await?)?;
        if compaction.after.is_none() {
            return Ok(());
        }
    }
}
