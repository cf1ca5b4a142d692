//! Memory for object data in transit.
//!
//! Every transfer may use [`PRIVATE_BYTES`] at a time without asking. Larger buffers come from a shared [`Budget`] and
//! only make a transfer faster. Two rules keep slow clients from affecting others:
//!
//! 1. No request waits for a budget. A transfer that gets no share continues in private buffers.
//! 2. A transfer returns its share after [`HOLD_MAX`] of waiting for its client.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The size of a buffer that needs no share of a budget. The limit on connections bounds their number.
pub const PRIVATE_BYTES: usize = 128 << 10;
/// How long a client may take to fill or drain a shared buffer.
pub(crate) const HOLD_MAX: Duration = Duration::from_secs(1);

/// A number of bytes that all requests share.
#[derive(Debug, Clone)]
pub struct Budget(Arc<Semaphore>);

/// Part of a budget. Dropping it returns the bytes.
pub type Share = OwnedSemaphorePermit;

impl Budget {
    pub fn new(bytes: usize) -> Self {
        Self(Arc::new(Semaphore::new(bytes)))
    }

    /// `None` when the budget does not have that many bytes now.
    pub fn try_take(&self, bytes: usize) -> Option<Share> {
        Arc::clone(&self.0).try_acquire_many_owned(u32::try_from(bytes).ok()?).ok()
    }
}

/// Consecutive bytes of one stripe object.
#[derive(Debug)]
pub struct Extent {
    pub bytes: Bytes,
    /// `None` for a private buffer. The write and the hashing of an upload's extent each hold it.
    pub share: Option<Arc<Share>>,
}
