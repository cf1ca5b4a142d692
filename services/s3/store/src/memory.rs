//! Memory for object data in transit.
//!
//! Every transfer may use [`PRIVATE_BYTES`] at a time without asking. Larger buffers come from a shared [`Budget`] and
//! only make a transfer faster. Two rules keep slow clients from affecting others:
//!
//! 1. No request waits for a budget. A transfer that gets no share continues in private buffers.
//! 2. A transfer returns its share after [`HOLD_MAX`] of waiting for its client. An upload that still receives data
//!    keeps it while at most a quarter of the budget is in use, because each partial write costs disk flushes.
//!    For a download, the limit applies to each extent in turn.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use bytes::Bytes;

/// The size of a buffer that needs no share of a budget. [`crate::admission`] bounds their number.
pub const PRIVATE_BYTES: usize = 128 << 10;
/// How long a client may take to fill or drain a shared buffer.
pub(crate) const HOLD_MAX: Duration = Duration::from_secs(1);

/// A number of bytes that all requests share.
#[derive(Debug, Clone)]
pub struct Budget {
    level: Arc<Level>,
    /// This handle fills the budget only up to so many quarters.
    quarters: usize,
}

#[derive(Debug)]
struct Level {
    capacity: AtomicUsize,
    used: AtomicUsize,
}

/// Part of a budget. Dropping it returns the bytes.
#[derive(Debug)]
pub struct Share {
    level: Arc<Level>,
    bytes: usize,
}

impl Drop for Share {
    fn drop(&mut self) {
        self.level.used.fetch_sub(self.bytes, Relaxed);
    }
}

impl Budget {
    pub fn new(bytes: usize) -> Self {
        Self { level: Arc::new(Level { capacity: bytes.into(), used: 0.into() }), quarters: 4 }
    }

    pub(crate) fn set_capacity(&self, bytes: usize) {
        self.level.capacity.store(bytes, Relaxed);
    }

    /// A handle that leaves a quarter to XML bodies, which fail without a share.
    pub(crate) fn for_transfers(&self) -> Self {
        Self { quarters: 3, ..self.clone() }
    }

    /// A handle that leaves half, for buffers that a stalled client can hold beyond [`HOLD_MAX`].
    pub(crate) fn for_references(&self) -> Self {
        Self { quarters: 2, ..self.clone() }
    }

    /// Whether at most so many quarters of the whole budget are in use.
    pub(crate) fn is_within(&self, quarters: usize) -> bool {
        self.level.used.load(Relaxed) <= self.level.capacity.load(Relaxed) / 4 * quarters
    }

    /// `None` when the budget does not have that many bytes now.
    pub fn try_take(&self, bytes: usize) -> Option<Share> {
        let most = self.level.capacity.load(Relaxed).saturating_mul(self.quarters) / 4;
        self.level.used.try_update(Relaxed, Relaxed, |used| used.checked_add(bytes).filter(|sum| *sum <= most)).ok()?;
        Some(Share { level: Arc::clone(&self.level), bytes })
    }
}

/// Consecutive bytes of one stripe object.
#[derive(Debug)]
pub struct Extent {
    pub bytes: Bytes,
    /// `None` for a private buffer. The write and the hashing of an upload's extent each hold it.
    pub share: Option<Arc<Share>>,
}
