//! The return of one inode's shared lease by a mount, as a pure state machine (decisions 0531 and 0533).
//!
//! Owns: the order of the steps, and what each step allows. Does not know: the kernel, the session or the time that
//! a step takes. `settling` and `coherence` perform the steps and report their ends.
//!
//! ```text
//! Idle → WithholdingSizes ⇄ Settling
//!  ↑            ↓
//!  │      DroppingPages → AwaitingReaders → MergingStores
//!  └──────────────────────────────────────────────┘
//! ```
//!
//! The last three steps are an *invalidation*. The lease is returned from `WithholdingSizes`, once the kernel caches
//! nothing. Pages that have outlived their lease start an invalidation from any of the first three states.
//!
//! Invariants
//! 1. One invalidation of an inode runs at a time, and it passes through all its steps.
//! 2. Collected stores exist only during an invalidation, which ends after they are buffered.

use std::mem;

use super::stores::Stores;

#[derive(Debug, Default)]
enum Step {
    #[default]
    Idle,
    /// Step 1: requests for the size wait for the next lease, while the users of this lease finish.
    WithholdingSizes,
    /// Step 2: the threads of this many replies with attributes finish. Reads that have locked pages are served.
    Settling { replies: u64 },
    /// Step 3: the kernel drops attributes, names and pages, and sends the dirty pages.
    DroppingPages(Stores),
    /// Step 4: the threads that hold a dropped page finish. Copies of dirty pages may still arrive.
    AwaitingReaders(Stores),
    /// All dirty pages have arrived, and their changed bytes are written.
    MergingStores(Stores),
}

/// The search for the locked pages of the reads that a new size has overtaken. It runs once for each lease, because
/// the replies to this mount's own changes carry sizes too, and would otherwise keep the lease without limit.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum FillSearch {
    #[default]
    Unneeded,
    /// The next invalidation performs it.
    Due,
    Done,
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Event {
    /// The shared lease has to be returned.
    Requested,
    /// A size was sent that may have overtaken a read.
    SizeSent,
    SettlingStarted {
        replies: u64,
    },
    Settled {
        replies: u64,
    },
    InvalidationStarted,
    PagesDropped,
    /// The readers have finished, and all dirty pages have arrived.
    ReadersFinished,
    StoresMerged,
    /// The lease was returned, or lost with the session.
    LeaseEnded,
    /// The kernel no longer has the inode.
    Forgotten,
}

#[derive(Debug, Default)]
pub(super) struct Recall {
    step: Step,
    fill_search: FillSearch,
}

impl Recall {
    /// # Panics
    /// If the event would skip or repeat a step.
    pub fn handle(&mut self, event: Event) {
        self.fill_search = match (self.fill_search, event) {
            (FillSearch::Unneeded, Event::SizeSent) => FillSearch::Due,
            (FillSearch::Due, Event::InvalidationStarted) => FillSearch::Done,
            (FillSearch::Done, Event::LeaseEnded) | (_, Event::Forgotten) => FillSearch::Unneeded,
            (search, _) => search,
        };
        self.step = match (mem::take(&mut self.step), event) {
            (Step::Idle, Event::Requested) => Step::WithholdingSizes,
            (Step::WithholdingSizes, Event::SettlingStarted { replies }) => Step::Settling { replies },
            (Step::Settling { replies }, Event::Settled { replies: settled }) if settled == replies => {
                Step::WithholdingSizes
            }
            (Step::Idle | Step::WithholdingSizes | Step::Settling { .. }, Event::InvalidationStarted) => {
                Step::DroppingPages(Stores::default())
            }
            (Step::DroppingPages(stores), Event::PagesDropped) => Step::AwaitingReaders(stores),
            (Step::AwaitingReaders(stores) | Step::MergingStores(stores), Event::ReadersFinished) => {
                Step::MergingStores(stores)
            }
            (Step::MergingStores(stores), Event::StoresMerged) if stores.is_empty() => Step::Idle,
            (Step::WithholdingSizes | Step::Settling { .. }, Event::LeaseEnded | Event::Forgotten) => Step::Idle,
            (
                step,
                Event::Requested | Event::SizeSent | Event::Settled { .. } | Event::LeaseEnded | Event::Forgotten,
            ) => step,
            (step, event) => unreachable!("a recall received {event:?} in {step:?}"),
        };
    }

    pub fn is_idle(&self) -> bool {
        matches!(self.step, Step::Idle)
    }

    pub fn is_settling(&self) -> bool {
        matches!(self.step, Step::Settling { .. })
    }

    pub fn is_invalidating(&self) -> bool {
        self.stores().is_some()
    }

    /// Whether dirty pages of the recalled lease may still arrive.
    pub fn is_collecting(&self) -> bool {
        matches!(self.step, Step::DroppingPages(_) | Step::AwaitingReaders(_))
    }

    pub fn fill_search(&self) -> FillSearch {
        self.fill_search
    }

    /// What the running invalidation has collected.
    pub fn stores(&self) -> Option<&Stores> {
        match &self.step {
            Step::DroppingPages(stores) | Step::AwaitingReaders(stores) | Step::MergingStores(stores) => Some(stores),
            Step::Idle | Step::WithholdingSizes | Step::Settling { .. } => None,
        }
    }

    pub fn stores_mut(&mut self) -> Option<&mut Stores> {
        match &mut self.step {
            Step::DroppingPages(stores) | Step::AwaitingReaders(stores) | Step::MergingStores(stores) => Some(stores),
            Step::Idle | Step::WithholdingSizes | Step::Settling { .. } => None,
        }
    }
}
