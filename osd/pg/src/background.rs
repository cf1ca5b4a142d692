//! Permits for background work. The OSD grants one permit per work item: an object to recover, a batch of small objects
//! to backfill, a chunk to scrub or a batch of clones to trim. Recovery of an object that a client waits for needs no permit.
//!
//! Invariants
//! 1. A permit is used in the event that grants it or not at all, so it cannot leak.
//! 2. Requests for permits are computed again in every event.

/// The classes of background work.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum WorkClass {
    /// Log-based recovery.
    Recovery,
    /// Backfill.
    Backfill,
    /// Scrub and deep scrub.
    Scrub,
    /// Snapshot trimming, and the rescan after a split or merge.
    Trim,
}

impl WorkClass {
    /// All classes.
    pub const ALL: [Self; 4] = [Self::Recovery, Self::Backfill, Self::Scrub, Self::Trim];
}

/// How much time clients leave to background work.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Throttle {
    /// An item must be short, because the OSD can pause only between items.
    #[default]
    Tight,
    /// An item may take seconds.
    Loose,
}

/// The background work of a PG, by class.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Background {
    /// Work items in progress.
    pub running: [u32; WorkClass::ALL.len()],
    /// Whether the PG requests a permit.
    pub wanted: [bool; WorkClass::ALL.len()],
}

impl Background {
    /// Whether nothing is running or requested.
    pub fn is_none(&self) -> bool {
        *self == Self::default()
    }
}

/// The permit and the requests of one event.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Permits {
    permitted: Option<WorkClass>,
    wanted: [bool; WorkClass::ALL.len()],
}

impl Permits {
    /// Drops the permit and the requests of the previous event.
    pub fn begin_event(&mut self, permitted: Option<WorkClass>) {
        *self = Self { permitted, wanted: Default::default() };
    }

    /// Uses the permit for this class, or records a request for one.
    pub fn may_begin(&mut self, class: WorkClass) -> bool {
        if self.permitted == Some(class) {
            self.permitted = None;
            return true;
        }
        self.wanted[class as usize] = true;
        false
    }

    /// The requests, by class.
    pub fn wanted(&self) -> [bool; WorkClass::ALL.len()] {
        self.wanted
    }

    /// Whether a permit of this class is requested.
    pub fn is_waiting(&self, class: WorkClass) -> bool {
        self.wanted[class as usize]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_permit_is_for_one_item_of_its_class_and_ends_with_the_event() {
        let mut permits = Permits::default();
        assert!(!permits.may_begin(WorkClass::Scrub));
        assert!(permits.is_waiting(WorkClass::Scrub));
        permits.begin_event(Some(WorkClass::Scrub));
        assert!(!permits.is_waiting(WorkClass::Scrub));
        assert!(!permits.may_begin(WorkClass::Trim));
        assert!(permits.may_begin(WorkClass::Scrub));
        assert!(!permits.may_begin(WorkClass::Scrub));
        permits.begin_event(Some(WorkClass::Scrub));
        permits.begin_event(None);
        assert!(!permits.may_begin(WorkClass::Scrub));
    }
}
