//! Work in the background goes piece by piece, and the OSD says when the next one may begin: an object copied, a chunk
//! scrubbed, a handful of clones trimmed.
//!
//! Owns: what this group would begin now, and the permission for one piece. Does not know: what other groups do, what
//! clients feel, how fast devices are; whoever permits does. What a client waits for asks nobody.
//!
//! Invariants
//! 1. A permission is used in the event that brings it, or not at all: nobody holds one, so none can get lost.
//! 2. What is wanted is found anew in every event.

use crate::Pg;

/// Kinds of work that a group does besides serving clients.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum WorkClass {
    /// Copying by log: an object that a member lacks is one failure closer to loss.
    Recovery,
    /// Copying by scan.
    Backfill,
    /// Reading copies again.
    Scrub,
    /// Removing what only removed snapshots needed, and finding it after a split.
    Trim,
}

impl WorkClass {
    /// All of them.
    pub const ALL: [Self; 4] = [Self::Recovery, Self::Backfill, Self::Scrub, Self::Trim];
}

/// What a group does in the background, by class.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Background {
    /// Pieces that have begun and not ended.
    pub running: [u32; WorkClass::ALL.len()],
    /// Whether it would begin another one at once.
    pub wanted: [bool; WorkClass::ALL.len()],
}

impl Background {
    /// Whether there is nothing.
    pub fn is_none(&self) -> bool {
        *self == Self::default()
    }
}

/// Permission and wishes during one event.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Pieces {
    permitted: Option<WorkClass>,
    wanted: [bool; WorkClass::ALL.len()],
}

impl Pieces {
    /// A new event: what was wanted before it is asked again.
    pub fn begin_event(&mut self, permitted: Option<WorkClass>) {
        *self = Self { permitted, wanted: Default::default() };
    }

    /// Whether a piece of this class may begin now. If not, the wish is noted.
    pub fn may_begin(&mut self, class: WorkClass) -> bool {
        if self.permitted == Some(class) {
            self.permitted = None;
            return true;
        }
        self.wanted[class as usize] = true;
        false
    }

    /// Whether a permission is waited for.
    pub fn is_waiting(&self, class: WorkClass) -> bool {
        self.wanted[class as usize]
    }
}

impl Pg {
    /// What this member does in the background as primary; others work at its word.
    pub fn background(&self) -> Background {
        if self.routine_until.is_some() || !self.is_primary() { Background::default() } else { self.background_work() }
    }

    pub(crate) fn background_work(&self) -> Background {
        let mut running = [0; WorkClass::ALL.len()];
        let copies = self.recovery.pulls.len() + self.recovery.pushes.len();
        // While objects are missing here nothing is scanned; afterwards nothing else is copied in a scan.
        let copying = if self.recovery.backfills.is_empty() { WorkClass::Recovery } else { WorkClass::Backfill };
        running[copying as usize] = u32::try_from(copies).unwrap_or(u32::MAX);
        running[WorkClass::Scrub as usize] = u32::from(self.scrub.is_chunk_open());
        let trims = self.trim.is_busy(self.writes.committed_to) || self.survey.is_reading();
        running[WorkClass::Trim as usize] = u32::from(trims);
        Background { running, wanted: self.pieces.wanted }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_permission_is_for_one_piece_of_its_class_and_ends_with_the_event() {
        let mut pieces = Pieces::default();
        assert!(!pieces.may_begin(WorkClass::Scrub));
        assert!(pieces.is_waiting(WorkClass::Scrub));
        pieces.begin_event(Some(WorkClass::Scrub));
        assert!(!pieces.is_waiting(WorkClass::Scrub));
        assert!(!pieces.may_begin(WorkClass::Trim));
        assert!(pieces.may_begin(WorkClass::Scrub));
        assert!(!pieces.may_begin(WorkClass::Scrub));
        pieces.begin_event(Some(WorkClass::Scrub));
        pieces.begin_event(None);
        assert!(!pieces.may_begin(WorkClass::Scrub));
    }
}
