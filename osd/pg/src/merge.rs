//! Two groups become one when their pool has fewer groups than before (docs/internals/split-and-merge.md).
//!
//! ```text
//! the map says that the last group is to be merged
//!   -> it and the one that it once split off from take no writes any more; reads go on
//!   -> each comes to rest: clean, everything on every disk; its primary tells the monitors its newest log entry
//!   -> the map has one group less, and says which two entries those were
//!   -> every member puts its two copies together, at the epoch of that map
//! ```
//! Objects stay in place. The merged PG begins with an empty log, so an OSD that missed the merge and lacked either
//! replica up to date is filled by a scan; answers to requests are kept.
//!
//! Invariants
//! 1. While a map says that a group is to be merged, nothing is added to its log.
//! 2. A merged copy goes on as what it was only when both of its parts end with the entries that the map names. Otherwise it
//!    counts as empty, whatever lies there: a scan compares it with a whole one (decision 0055).
//! 3. The merged copy exists on disk from the moment at which the other part is gone there: both are one transaction.
//! 4. What this member granted to the primary of either group bounds reads by both.

use types::limits;
use wire::{InconsistentObject, ScrubRecord};

/// What scrubs of two groups have found, as one.
pub(crate) fn scrubs_together(
    one: (&ScrubRecord, &[InconsistentObject]),
    other: (&ScrubRecord, &[InconsistentObject]),
) -> (ScrubRecord, Vec<InconsistentObject>) {
    let ((record, found), (theirs, found_there)) = (one, other);
    let record = ScrubRecord {
        number: record.number.max(theirs.number) + 1,
        scrub_stamp_ms: record.scrub_stamp_ms.min(theirs.scrub_stamp_ms),
        deep_stamp_ms: record.deep_stamp_ms.min(theirs.deep_stamp_ms),
        scrub_due_ms: record.scrub_due_ms.min(theirs.scrub_due_ms),
        deep_due_ms: record.deep_due_ms.min(theirs.deep_due_ms),
        errors: record.errors + theirs.errors,
        repaired: record.repaired + theirs.repaired,
        cursor: None,
        cursor_depth: None,
        ..record.clone()
    };
    let mut found: Vec<_> = found.iter().chain(found_there).cloned().collect();
    found.sort_by(|one, other| one.object.cmp(&other.object));
    found.truncate(limits::INCONSISTENT_OBJECTS_MAX);
    (record, found)
}
