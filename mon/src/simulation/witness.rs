//! Sees every entry take effect on every monitor, and holds the states against each other.
//!
//! Invariant that it judges: whoever has applied the log up to an index holds the same bytes as everybody else did there.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, PoisonError},
};

use super::story::Story;
use crate::consensus::{LogId, Observer, SharedState, StoredMembership};

/// What was agreed on, by the monitor that applied it first.
pub(super) struct Book {
    story: Arc<Story>,
    pages: Mutex<Pages>,
}

#[derive(Default)]
struct Pages {
    agreed: BTreeMap<u64, (LogId, u32)>,
    /// The newest membership that was agreed on, and where.
    members: Option<(u64, Vec<BTreeSet<u64>>)>,
    compared: u64,
    snapshots: u64,
}

impl Book {
    pub fn new(story: Arc<Story>) -> Self {
        Self { story, pages: Mutex::default() }
    }

    fn with<T>(&self, look: impl FnOnce(&mut Pages) -> T) -> T {
        look(&mut self.pages.lock().unwrap_or_else(PoisonError::into_inner))
    }

    fn compare(&self, who: &str, at: LogId, checksum: u32) {
        let first = self.with(|pages| {
            pages.compared += 1;
            *pages.agreed.entry(at.index).or_insert((at, checksum))
        });
        if first != (at, checksum) {
            self.story
                .fail(format_args!("{who} holds {checksum:08x} at {at}, and others {:08x} at {}", first.1, first.0));
        }
    }

    fn note_members(&self, index: u64, membership: &StoredMembership) {
        self.with(|pages| {
            if pages.members.as_ref().is_none_or(|(newest, _)| index > *newest) {
                pages.members = Some((index, membership.get_joint_config().clone()));
            }
        });
    }

    /// The newest membership that took effect anywhere, and its index.
    pub fn members(&self) -> Option<(u64, Vec<BTreeSet<u64>>)> {
        self.with(|pages| pages.members.clone())
    }

    /// States compared, and snapshots taken over.
    pub fn figures(&self) -> (u64, u64) {
        self.with(|pages| (pages.compared, pages.snapshots))
    }
}

/// Watches a monitor's state machine.
pub(super) struct Witness {
    pub who: String,
    pub shared: Arc<SharedState>,
    pub book: Arc<Book>,
}

impl Witness {
    fn compare(&self, at: LogId) {
        let checksum = self.shared.read().checksum();
        self.book.compare(&self.who, at, checksum);
    }
}

impl Observer for Witness {
    fn applied(&self, at: LogId, membership: &StoredMembership) {
        if *membership.log_id() == Some(at) {
            self.book.note_members(at.index, membership);
        }
        self.compare(at);
    }

    fn installed(&self, at: LogId) {
        self.compare(at);
        self.book.with(|pages| pages.snapshots += 1);
        self.book.story.tell(format_args!("{} takes over the snapshot of {at}", self.who));
    }
}
