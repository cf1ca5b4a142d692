//! How a log lies in the store (docs/internals/tuning.md#pg-log-format): in bundles of entries, and the newest entries
//! one by one in slots that are used again.
//!
//! A key for each entry would be set once and removed once. Of a slot's values the database gets only the last of each of its batches.
//!
//! Invariants
//! 1. Every entry is in one bundle, or in a slot and newer than all bundles.
//! 2. Whatever else a bundle has is trimmed: at or before the log's tail.
//! 3. Whatever else a slot has is trimmed, or no newer than the last bundle. So slots are emptied when the log goes back.

use std::collections::{BTreeMap, VecDeque};

use types::{
    Error, LogVersion, Result,
    simulation::{Bug, planted},
};
use wire::{LogBundle, LogEntry, encode_log_entry};

use crate::stored::Changes;

/// Entries of a bundle at most. With more, fewer of the slots' values would be replaced before the database gets them.
const BUNDLE_ENTRIES_MAX: u8 = 16;
/// Bytes from which on a bundle takes no further entry: one write pays for storing it.
const BUNDLE_BYTES_FULL: usize = 16 << 10;

/// What the store has of a log.
#[derive(Debug, Clone, Default)]
pub(crate) struct StoredLog {
    /// By their last versions.
    pub bundles: BTreeMap<LogVersion, Vec<LogEntry>>,
    pub slots: BTreeMap<u8, LogEntry>,
}

impl StoredLog {
    /// The entries above the tail, and which keys there are.
    pub(super) fn open(self, tail: LogVersion) -> Result<(Vec<LogEntry>, Bundles)> {
        let ends: VecDeque<LogVersion> = self.bundles.keys().copied().collect();
        let bundled_to = ends.back().copied().unwrap_or(LogVersion::ZERO);
        let slots_used = self.slots.keys().next_back().map_or(0, |last| last.saturating_add(1));
        let mut bundles = Bundles { ends, slots_used, ..Bundles::default() };
        let newest = self.slots.into_iter().filter(|(_, entry)| entry.version > bundled_to.max(tail));
        let newest = newest.map(|(slot, entry)| {
            bundles.next.push(&encode_log_entry(&entry));
            bundles.next_slot = slot.saturating_add(1).min(BUNDLE_ENTRIES_MAX - 1);
            entry
        });
        let all = self.bundles.into_values().flatten().chain(newest);
        let entries: Vec<LogEntry> = all.filter(|entry| entry.version > tail).collect();
        if let Some([one, next]) = entries.array_windows().find(|[one, next]| one.version >= next.version) {
            return Err(Error::damaged(format!("the stored log has entry {} after {}", next.version, one.version)));
        }
        Ok((entries, bundles))
    }
}

/// Which keys of a log the store has after the next commit.
#[derive(Debug, Clone, Default)]
pub(super) struct Bundles {
    /// The last version of each, oldest first.
    ends: VecDeque<LogVersion>,
    /// The entries behind them, which are in the slots before `next_slot`.
    next: LogBundle,
    next_slot: u8,
    slots_used: u8,
}

impl Bundles {
    /// Stores an entry behind the others.
    pub fn append(&mut self, entry: &LogEntry, changes: &mut Changes) {
        let encoded = encode_log_entry(entry);
        self.next.push(&encoded);
        if self.next_slot + 1 < BUNDLE_ENTRIES_MAX && self.next.bytes() < BUNDLE_BYTES_FULL {
            changes.put_log_slot(self.next_slot, encoded);
            self.next_slot += 1;
            self.slots_used = self.slots_used.max(self.next_slot);
        } else {
            changes.put_log_bundle(entry.version, self.next.take());
            self.ends.push_back(entry.version);
            self.next_slot = 0;
        }
    }

    /// Removes the bundles that have nothing above this tail.
    pub fn trim(&mut self, tail: LogVersion, changes: &mut Changes) {
        while let Some(end) = self.ends.pop_front_if(|end| *end <= tail) {
            changes.remove_log_bundle(end);
        }
    }

    /// Removes the slots, and the bundles that have anything above this version. What is to stay above the version that it gives back
    /// must be appended again.
    pub fn cut(&mut self, above: LogVersion, changes: &mut Changes) -> LogVersion {
        while let Some(end) = self.ends.pop_back_if(|end| *end > above) {
            changes.remove_log_bundle(end);
        }
        if !planted(Bug::CutEntriesStayStored) {
            (0..self.slots_used).for_each(|slot| changes.remove_log_slot(slot));
        }
        *self = Self { ends: std::mem::take(&mut self.ends), ..Self::default() };
        self.ends.back().copied().unwrap_or(LogVersion::ZERO)
    }
}

#[cfg(test)]
mod tests;
