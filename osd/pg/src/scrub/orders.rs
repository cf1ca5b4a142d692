//! Operators' requests to scrub a PG and to list its inconsistent objects.

use types::{Time, limits};
use wire::{ScrubOrder, SubOpResult};

use super::Scrub;
use crate::metadata::Metadata;

/// Whether an order asks for more than another.
fn weight(order: ScrubOrder) -> u32 {
    match order {
        ScrubOrder::Scrub => 0,
        ScrubOrder::DeepScrub => 1,
        ScrubOrder::Repair => 2,
    }
}

impl Metadata {
    pub(crate) fn inconsistent_page(&self, skip: u32, objects_max: u32) -> SubOpResult {
        let skip = usize::try_from(skip).unwrap_or(usize::MAX);
        let most = usize::try_from(objects_max).unwrap_or(usize::MAX).min(limits::INCONSISTENT_PAGE_OBJECTS);
        SubOpResult::Inconsistents {
            stamp_ms: self.scrub_record().scrub_stamp_ms.max(self.scrub_record().deep_stamp_ms),
            total: self.scrub_record().errors,
            objects: self.inconsistent().iter().skip(skip).take(most).cloned().collect(),
        }
    }
}

impl Scrub {
    /// Records an operator's request, unless one for a more thorough scrub is waiting.
    pub(crate) fn request_scrub(&mut self, order: ScrubOrder, now: Time) {
        let known = self.ordered.filter(|known| weight(*known) > weight(order));
        self.ordered = Some(known.unwrap_or(order));
        self.put_off_until = now;
    }
}
