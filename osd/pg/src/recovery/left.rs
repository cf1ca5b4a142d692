//! How much is still to be copied, as far as that can be known without reading anything.
//!
//! Of what the log knows the changed bytes are counted, or the mean size of an object; of a scan the part of the hash range
//! that lies ahead, since hashes spread objects evenly. A target that has some of that already gets less. Copies for OSDs
//! that are not there are not counted, because recovery cannot copy them now.

use types::{Cursor, ObjectId, PgRange};
use wire::{MissingObject, PushSource};

use super::{Availability, Difference};

/// Missing objects that are looked at one by one; the rest is taken to be like them.
const LOOKED_AT_MAX: usize = 256;

impl Availability<'_> {
    /// Bytes that members which are there still lack, as their primary knows.
    pub(crate) fn left_bytes(&self) -> u64 {
        if !self.view.is_primary() || !self.peering.stage().is_serving() {
            return 0;
        }
        let mut left = self.missing_bytes(self.meta.missing().objects().iter(), self.meta.missing().len());
        for osd in self.view.write_members() {
            if let Some(peer) = self.peers.get(&osd) {
                left = left.saturating_add(self.missing_bytes(peer.missing.iter(), peer.missing.len()));
            }
        }
        for backfill in self.recovery.backfills.values() {
            let ahead = ahead_permille(&self.view.range(), &backfill.passed);
            let pushed = self.recovery.pushes.values().filter(|push| push.source == PushSource::Backfill).count();
            let on_their_way = self.mean_object_bytes().saturating_mul(pushed as u64);
            left =
                left.saturating_add((self.meta.info().bytes / 1000).saturating_mul(ahead)).saturating_add(on_their_way);
        }
        left
    }

    fn mean_object_bytes(&self) -> u64 {
        self.meta.info().bytes / self.meta.info().objects.max(1)
    }

    fn missing_bytes<'m>(&self, objects: impl Iterator<Item = (&'m ObjectId, &'m MissingObject)>, count: usize) -> u64 {
        let bytes_of = |(object, missing): (&ObjectId, &MissingObject)| {
            let difference = missing.have.and_then(|base| Difference::of(self.meta.log(), object, base, missing.need));
            match difference {
                Some(difference) => difference.extents.iter().map(|extent| extent.length).sum(),
                None if missing.deleted => 0,
                None => self.mean_object_bytes(),
            }
        };
        let looked_at: u64 = objects.take(LOOKED_AT_MAX).map(bytes_of).sum();
        let count = count as u64;
        let sample = count.min(LOOKED_AT_MAX as u64).max(1);
        looked_at.saturating_mul(count.max(1)) / sample
    }
}

/// How much of a group's range lies behind a cursor, in thousandths.
fn ahead_permille(range: &PgRange, cursor: &Cursor) -> u64 {
    let (first, last) = (u64::from(range.first_reversed_hash), u64::from(range.last_reversed_hash));
    let at = match cursor {
        Cursor::Start => first,
        Cursor::Before(object) => u64::from(object.hash.reverse_bits()).clamp(first, last + 1),
        Cursor::End => last + 1,
    };
    (last + 1 - at) * 1000 / (last + 1 - first)
}

#[cfg(test)]
mod tests {
    use types::{PgId, PoolId};

    use super::*;

    #[test]
    fn a_scan_has_ahead_what_lies_behind_its_cursor() {
        let range = PgRange::of(PgId { pool: PoolId(1), seed: 3 }, 8);
        let at = |reversed_hash| ahead_permille(&range, &Cursor::before_hash(PoolId(1), reversed_hash));
        assert_eq!(ahead_permille(&range, &Cursor::Start), 1000);
        assert_eq!(at(range.first_reversed_hash), 1000);
        let middle = range.first_reversed_hash + (range.last_reversed_hash - range.first_reversed_hash) / 2 + 1;
        assert_eq!(at(middle), 500);
        assert_eq!(at(range.last_reversed_hash), 0);
        assert_eq!(ahead_permille(&range, &Cursor::End), 0);
    }
}
