//! Finds the parts that hold a range of an object, without reading the records of its other parts.

use std::ops::Range;

use client::{
    Result,
    classes::s3_index::{Data, Tag},
};
use types::limits::PAGE_KEYS_MAX;

use super::{Backend, Indexed, Part, Store, Version, records};
use crate::{StoreResult, indexes::unless_missing};

/// Reading this many needless records costs less than the second call that avoids them.
const SPARE_PARTS_MAX: usize = 16;

/// The positions of the parts that a non-empty range touches, and the offset of the first of them.
fn touched(sizes: &[u64], range: &Range<u64>) -> Option<(Range<usize>, u64)> {
    let mut extents = sizes.iter().scan(0_u64, |end, size| Some(std::mem::replace(end, *end + size)..*end)).enumerate();
    let (first, extent) = extents.find(|(_, extent)| extent.end > range.start)?;
    let last = if extent.end >= range.end { first } else { extents.find(|(_, extent)| extent.end >= range.end)?.0 };
    Some((first..last + 1, extent.start))
}

impl Indexed {
    /// The parts at some positions among the `count` parts of an upload. `None` unless their numbers are 1 to `count`.
    async fn parts_at(&self, key: &str, upload: Tag, count: u16, positions: Range<usize>) -> Result<Option<Vec<Part>>> {
        let (Ok(first), Ok(limit)) = (u16::try_from(positions.start + 1), u32::try_from(positions.len())) else {
            return Ok(None);
        };
        let prefix = records::parts_prefix(key, upload);
        // Garbage collection removes parts in ascending order, so it cannot make a part look like the last one.
        let last = records::part_key(key, upload, count);
        if !self.0.scan(&prefix, &last, 2).await?.entries.iter().map(|(record, _)| record).eq([&last]) {
            return Ok(None);
        }
        let page = self.0.scan(&prefix, &records::part_key(key, upload, first), limit).await?;
        let parts: Vec<Part> = page.entries.iter().map(|(_, value)| Part::of_value(value)).collect::<Result<_>>()?;
        let is_complete = parts.iter().map(|part| usize::from(part.number)).eq(positions.map(|position| position + 1));
        Ok(is_complete.then_some(parts))
    }
}

impl Store {
    /// Consecutive parts that include a non-empty range of a version, and that range within them. `None` in the same
    /// cases as [`Self::parts_of`].
    pub async fn parts_for(
        &self,
        key: &str,
        version: &Version,
        range: Range<u64>,
    ) -> StoreResult<Option<(Vec<Part>, Range<u64>)>> {
        let sizes = &version.attributes.part_sizes;
        if let Data::Parts { upload, count } = version.data
            && version.unused_parts.is_empty()
            && sizes.len() == usize::from(count)
            && let Some((positions, offset)) = touched(sizes, &range)
            && positions.len() < sizes.len().saturating_sub(SPARE_PARTS_MAX).min(PAGE_KEYS_MAX)
            && let Backend::Indexed(index) = self.backend()
            && let Some(Some(parts)) = unless_missing(index.parts_at(key, upload, count, positions.clone()).await)?
            && parts.iter().map(|part| &part.size).eq(&sizes[positions])
        {
            return Ok(Some((parts, range.start - offset..range.end - offset)));
        }
        Ok(self.parts_of(key, version).await?.map(|parts| (parts, range)))
    }
}
