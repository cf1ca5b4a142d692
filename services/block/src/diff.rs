//! Allocated and changed extents. The object map selects the objects; the OSDs narrow each down to byte ranges.

use std::ops::Range;

use client::{CloneRecord, ErrorKind, OpBuilder, Result, SnapshotId, SubOpResult};
use futures::{FutureExt, future::BoxFuture};
use types::Extent;

use crate::{
    layout::{intersect, subtract},
    location::unexpected_reply,
    object_map::ObjectMap,
    tasks::for_each,
    view::View,
};

/// A range of an image that is allocated or has changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DiffExtent {
    /// In bytes from the start of the image.
    pub offset: u64,
    /// In bytes.
    pub length: u64,
    /// If false, the range reads as zeroes. If true, it may hold data.
    pub exists: bool,
}

/// What [`Image::diff`](crate::Image::diff) reports. The default is the exact allocation, including the parent's.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DiffOptions {
    /// Report the changes since this snapshot. With `None`, report the allocated extents; the gaps read as zeroes.
    pub from_snapshot: Option<String>,
    /// Without `from_snapshot`, also report the extents that a clone inherits.
    pub include_parent: bool,
    /// Report whole objects, from the object map alone. Otherwise each reported object costs one or two reads.
    pub whole_object: bool,
}

impl Default for DiffOptions {
    fn default() -> Self {
        Self { from_snapshot: None, include_parent: true, whole_object: false }
    }
}

/// An existing data object. Offsets are within the object.
pub(crate) struct Allocation {
    size: u64,
    pub data: Vec<Range<u64>>,
}

impl View {
    /// An offset from `offset` to the size, before which neither the image nor an ancestor was ever written.
    pub fn next_written(&self, offset: u64) -> BoxFuture<'_, Result<u64>> {
        async move {
            // The parent comes first, as in `allocated`.
            let inherited = match &self.parent {
                Some(parent) if offset < self.overlap => {
                    Some(parent.next_written(offset).await?).filter(|next| *next < self.overlap)
                }
                _ => None,
            };
            let own = ObjectMap::next_covered(&self.location.map(), offset >> self.layout.order).await?;
            let own = own.map(|index| index.saturating_mul(self.layout.object_size()).max(offset));
            Ok(own.into_iter().chain(inherited).fold(self.size, u64::min))
        }
        .boxed()
    }

    /// The extents within `range` that may hold data.
    pub fn allocated<'a>(
        &'a self,
        range: Range<u64>,
        options: &'a DiffOptions,
    ) -> BoxFuture<'a, Result<Vec<DiffExtent>>> {
        async move {
            // The parent comes first. If a concurrent flatten releases the parent, the map below has every copy-up.
            let inherited = match &self.parent {
                Some(parent) if options.include_parent => {
                    parent.allocated(intersect(&range, &(0..self.overlap)), options).await?
                }
                _ => Vec::new(),
            };
            let objects = self.layout.objects(&range);
            let objects = ObjectMap::read(&self.location.map(), &objects).await?.existing(&objects, self.at);
            let mut found: Vec<(u64, Vec<Range<u64>>)> = if options.whole_object {
                objects.into_iter().map(|index| (index, vec![self.whole_object()])).collect()
            } else {
                let inspect = |index| async move { Ok(self.allocation(index).await?.map(|found| (index, found.data))) };
                for_each(objects, inspect).await?.into_iter().flatten().collect()
            };
            found.sort_unstable_by_key(|(index, _)| *index);

            let own: Vec<_> = found.iter().map(|(index, _)| self.layout.clip(*index, &range)).collect();
            let inherited: Vec<_> =
                inherited.iter().map(|extent| extent.offset..extent.offset + extent.length).collect();
            let mut extents: Vec<_> = subtract(&inherited, &own).into_iter().map(|part| (part, true)).collect();
            for (index, data) in found {
                extents.extend(data.into_iter().map(|part| (self.in_image(index, &part), true)));
            }
            Ok(merge(extents, &range))
        }
        .boxed()
    }

    /// The extents within `range` that may differ from the snapshot `from`.
    pub async fn changed(&self, range: Range<u64>, from: &Self, whole_object: bool) -> Result<Vec<DiffExtent>> {
        let objects = self.layout.objects(&range);
        let map = ObjectMap::read(&self.location.map(), &objects).await?;
        let objects = map.differing(&objects, from.at, self.at);
        // `from` is the newer one only while a rollback to an older snapshot is pending.
        let extents = if whole_object || from.at > self.at {
            let whole = |index| (self.layout.clip(index, &range), map.may_exist(index, self.at));
            objects.into_iter().map(whole).collect()
        } else {
            for_each(objects, |index| self.changes_in(index, from)).await?.into_iter().flatten().collect()
        };
        Ok(merge(extents, &range))
    }

    async fn changes_in(&self, index: u64, from: &Self) -> Result<Vec<(Range<u64>, bool)>> {
        let records = match self.object(index).at(SnapshotId::HEAD).clones().await {
            Err(error) if error.kind == ErrorKind::NotFound && error.code().is_none() => Vec::new(),
            outcome => outcome?,
        };
        let now = self.allocation(index).await?;
        let before = records.iter().position(|record| record.snapshots.contains(&from.at));
        let Allocation { size, data } = match now {
            Some(allocation) => allocation,
            None if before.is_none() => return Ok(Vec::new()),
            None => {
                let inherits = self.layout.start(index) < self.overlap;
                return Ok(vec![(self.in_image(index, &self.whole_object()), inherits)]);
            }
        };
        let changed = match before {
            Some(before) => changed_since(&records[before..], self.at, size),
            // An object with data in the parent is copied up into every snapshot, so this one started as zeroes.
            None => data.clone(),
        };
        let zeroed = subtract(&changed, &data);
        let written = subtract(&changed, &zeroed);
        let extents = zeroed.into_iter().map(|part| (part, false)).chain(written.into_iter().map(|part| (part, true)));
        Ok(extents.map(|(part, exists)| (self.in_image(index, &part), exists)).collect())
    }

    pub async fn allocation(&self, index: u64) -> Result<Option<Allocation>> {
        let read = OpBuilder::new().stat().map_extents(self.whole_object());
        let Some(reply) = self.inspect(index, read).await? else { return Ok(None) };
        let [SubOpResult::Stat { size, .. }, SubOpResult::Extents(extents)] = &reply.results[..] else {
            return Err(unexpected_reply());
        };
        Ok(Some(Allocation { size: *size, data: ranges(extents) }))
    }

    fn whole_object(&self) -> Range<u64> {
        0..self.layout.object_size()
    }

    fn in_image(&self, index: u64, part: &Range<u64>) -> Range<u64> {
        let start = self.layout.start(index);
        self.layout.clip(index, &(start + part.start..start + part.end))
    }
}

fn ranges(extents: &[Extent]) -> Vec<Range<u64>> {
    extents.iter().map(|extent| extent.offset..extent.end()).collect()
}

/// The ranges of an object that may differ between the first of `records` and the state at `to`, which has `size`.
fn changed_since(records: &[CloneRecord], to: SnapshotId, size: u64) -> Vec<Range<u64>> {
    let everything = vec![Range { start: 0, end: records.first().map_or(0, |record| record.size).max(size) }];
    let mut unchanged = everything.clone();
    for record in records.iter().take_while(|record| record.clone < to) {
        unchanged = subtract(&unchanged, &subtract(&everything, &ranges(&record.overlap)));
    }
    subtract(&everything, &unchanged)
}

/// Clips disjoint extents to `range`, sorts them, and joins adjacent ones of the same kind.
fn merge(mut parts: Vec<(Range<u64>, bool)>, range: &Range<u64>) -> Vec<DiffExtent> {
    parts.sort_unstable_by_key(|(part, _)| part.start);
    let mut extents: Vec<DiffExtent> = Vec::new();
    for (part, exists) in parts {
        let part = intersect(&part, range);
        let length = part.end - part.start;
        match extents.last_mut() {
            _ if length == 0 => {}
            Some(last) if last.exists == exists && last.offset + last.length == part.start => last.length += length,
            _ => extents.push(DiffExtent { offset: part.start, length, exists }),
        }
    }
    extents
}
