//! A group is divided when its pool has more groups than before (docs/internals/split-and-merge.md).
//!
//! Objects stay where they lie: a group is a range of their order, and so are its parts
//! (docs/internals/invariants.md#partitions, #split-and-merge). What is divided is what this member knows of them.
//!
//! ```text
//! log               entries of objects elsewhere keep their places only, so that logs of members join as before
//! missing set       by object
//! undo records      by object; their stashes lie in the object's range
//! answers           copied to every part: they do not say of which object they are
//! past intervals    copied: an OSD that served the parent served every child
//! cursor of a copy  cut to the part
//! scrubs            stamps copied; findings are divided, and an interrupted run restarts
//! counts            shared out evenly; a rescan corrects them (`rescan.rs`)
//! on its way        dropped, as at the end of every interval
//! ```
//! Invariants
//! 1. Each member divides its copy at the same epoch, whenever it comes to it, by the same function.
//! 2. A part exists on disk from the moment at which the group itself is divided there, and not before: both are one
//!    transaction. What was written of a part before that, without its epoch, counts as nothing.

use types::{Cursor, PgId, PgRange};
use wire::{InconsistentObject, PgInfo, ScrubRecord};

use crate::{Action, pg::Pg};

/// A part that has become a group of its own, and what it wants at once.
#[derive(Debug)]
pub struct Born {
    /// The group.
    pub pg: Pg,
    /// What it wants, to be carried out after what the group wants that it was part of.
    pub actions: Vec<Action>,
}

/// What a copy that is good up to `cursor` is for a part of its range.
fn cursor_within(cursor: &Cursor, range: &PgRange) -> Cursor {
    if *cursor >= range.end() {
        Cursor::End
    } else if *cursor <= range.begin() {
        Cursor::Start
    } else {
        cursor.clone()
    }
}

/// The record of scrubs for a part. Errors that were only counted may be anywhere.
pub(crate) fn scrubs_within(
    record: &ScrubRecord,
    found: &[InconsistentObject],
    range: &PgRange,
) -> (ScrubRecord, Vec<InconsistentObject>) {
    let within: Vec<_> = found.iter().filter(|object| range.contains(&object.object)).cloned().collect();
    let only_counted = record.errors.saturating_sub(found.len() as u64);
    let errors = only_counted + within.len() as u64;
    (ScrubRecord { errors, cursor: None, cursor_depth: None, ..record.clone() }, within)
}

/// The PG info for a part, one of so many.
pub(crate) fn info_within(info: &PgInfo, pg: PgId, range: &PgRange, parts: u64) -> PgInfo {
    PgInfo {
        pg,
        backfill: cursor_within(&info.backfill, range),
        objects: info.objects / parts,
        bytes: info.bytes / parts,
        ..info.clone()
    }
}

#[cfg(test)]
mod tests;
