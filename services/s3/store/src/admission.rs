//! Admission control: divides the gateway's memory and its window to the cluster among access keys (decision 0601).
//!
//! A request needs a permit of the window while it waits for the cluster. A request with more than one private buffer
//! of data also needs a transfer slot, which pays for the buffers that its client can hold up. Background work has no
//! [`Ticket`], and never waits here.
//!
//! The window takes at most a quarter of the memory, and the shared buffers a quarter. The rest is for transfer slots.
//! A request holds a slot throughout an upload, download or copy of more than 128 KiB or of unknown length. It holds
//! shared buffers while it moves data quickly, or has an XML body of more than 128 KiB.
//!
//! The window and the slots have a reserve for keys that use little. One key's stalled clients therefore delay only
//! that key's large transfers, and only if they hold all its slots: 2,457 with 1,536 MiB, and 68 with 64 MiB.
//!
//! No request waits for a shared buffer. A transfer continues in steps of 128 KiB, and an XML body gets `SlowDown`.
//!
//! Each lookup and each index call of DeleteObjects counts as a small request.
//!
//! Anonymous requests count as one key, and so do the temporary credentials of an account. The memory does not cover
//! listings, small bodies, incoming replication and the HTTP buffers, which only `--max-connections` bounds.
//!
//! Invariants
//! 1. No request holds a permit of the window while it waits for its client or for a transfer slot.
//! 2. A permit of the window counts for at most [`PERMIT_LIFETIME`], so an inactive PG cannot close the window.
//! 3. A request is refused only before it has written anything.

mod fair_queue;
#[cfg(test)]
mod tests;

use std::{
    sync::{
        Arc, Mutex, MutexGuard, OnceLock, PoisonError,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use telemetry::{CounterBy, MetricRegistry};

use crate::{
    StoreError, StoreResult,
    memory::{Budget, PRIVATE_BYTES},
    timers::within,
};
use fair_queue::{FairQueue, FlowId, Permit, Stage};

/// Enough for the shared buffers and for a transfer on each of 2,048 connections.
pub const MEMORY_BYTES_DEFAULT: usize = 1536 << 20;
/// With less, transfers could take the buffers that the largest XML body needs.
pub const MEMORY_BYTES_MIN: usize = 64 << 20;
const BUFFER_BYTES_MIN: usize = 32 << 20;
/// What a stalled client holds up: one private buffer in the transfer, and two in the HTTP library.
const TRANSFER_BYTES: usize = 3 * PRIVATE_BYTES;
/// The least that a permit takes of the window.
const REQUEST_BYTES: usize = 512 << 10;
/// Keeps an OSD busy, with 32 small requests or four stripe objects. The window is at least that of two OSDs.
const WINDOW_BYTES_PER_OSD: usize = 16 << 20;
const PERMIT_LIFETIME: Duration = Duration::from_secs(2);
/// How long a request waits for its admission, and for a transfer slot. SDKs give up after 60 s.
const WAIT_MAX: Duration = Duration::from_secs(20);
/// A request is overdue when it has waited this long for the cluster.
const OVERDUE_AFTER: Duration = Duration::from_secs(30);

tokio::task_local! {
    static TICKET: Ticket;
}

#[derive(Debug)]
pub struct Admission {
    /// For the large buffers of uploads and downloads, and for XML bodies.
    pub buffers: Budget,
    window: FairQueue,
    transfers: FairQueue,
    memory_bytes: AtomicUsize,
    refused: CounterBy,
}

impl Admission {
    pub fn new(registry: &MetricRegistry) -> Arc<Self> {
        let help = "Requests that got SlowDown after waiting for admission, by the exhausted resource.";
        let admission = Self {
            buffers: Budget::new(0),
            window: FairQueue::new(PERMIT_LIFETIME),
            transfers: FairQueue::new(Duration::MAX),
            memory_bytes: AtomicUsize::new(0),
            refused: registry.counter_by("admission_refused", "", "resource", help),
        };
        admission.set_memory(MEMORY_BYTES_DEFAULT);
        admission.set_osds(0);
        Arc::new(admission)
    }

    /// Gives a quarter of the bytes to the shared buffers, and the rest to transfer slots.
    pub fn set_memory(&self, bytes: usize) {
        let bytes = bytes.max(MEMORY_BYTES_MIN);
        let buffers = (bytes / 4).max(BUFFER_BYTES_MIN);
        self.memory_bytes.store(bytes, Relaxed);
        self.buffers.set_capacity(buffers);
        // The last fifth is the reserve of light keys.
        self.transfers.set_limit((bytes - buffers) / TRANSFER_BYTES * 4 / 5);
    }

    /// Fits the window to the number of OSDs that are up.
    pub fn set_osds(&self, osds: usize) {
        self.window
            .set_limit(osds.max(2).saturating_mul(WINDOW_BYTES_PER_OSD).min(self.memory_bytes.load(Relaxed) / 4));
    }

    /// Waits for the key's turn. Fails with `Overloaded` after [`WAIT_MAX`].
    pub async fn admit(self: &Arc<Self>, key: Arc<str>) -> StoreResult<Ticket> {
        let flow = FlowId { key, is_bulk: false };
        let granted = self.in_time("window", self.window.acquire(flow.clone(), Stage::New, REQUEST_BYTES)).await?;
        let permit = Mutex::new(Some(granted));
        Ok(Ticket(Some(Arc::new(Admitted { admission: Arc::clone(self), flow, permit, slot: OnceLock::new() }))))
    }

    async fn in_time(&self, resource: &'static str, permit: impl Future<Output = Permit>) -> StoreResult<Permit> {
        within(WAIT_MAX, permit).await.ok_or_else(|| {
            self.refused.with(resource).increment();
            StoreError::Overloaded
        })
    }

    /// Requests that wait for the window or for a transfer slot.
    pub fn waiting(&self) -> usize {
        self.window.waiting() + self.transfers.waiting()
    }

    /// Requests so far that were refused because the cluster did not keep up.
    pub fn timed_out(&self) -> u64 {
        self.refused.with("window").value()
    }

    /// Requests, and their reads and writes of data, that have waited for the cluster for [`OVERDUE_AFTER`].
    pub fn overdue(&self) -> usize {
        self.window.held_for(OVERDUE_AFTER)
    }
}

#[derive(Debug)]
struct Admitted {
    admission: Arc<Admission>,
    flow: FlowId,
    permit: Mutex<Option<Permit>>,
    slot: OnceLock<Permit>,
}

impl Admitted {
    async fn acquire(&self, is_bulk: bool, bytes: usize) -> Permit {
        self.admission.window.acquire(FlowId { is_bulk, ..self.flow.clone() }, Stage::Admitted, bytes).await
    }

    fn permit(&self) -> MutexGuard<'_, Option<Permit>> {
        self.permit.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The admission of one request. Its transfer slot returns with the last clone.
#[derive(Debug, Clone)]
pub struct Ticket(Option<Arc<Admitted>>);

impl Ticket {
    /// The ticket of the running request. Outside of [`Self::run`], it never waits.
    pub fn current() -> Self {
        TICKET.try_with(Self::clone).unwrap_or(Self(None))
    }

    /// Runs a request up to the headers of its reply.
    pub async fn run<T>(self, request: impl Future<Output = T>) -> T {
        let output = TICKET.scope(self.clone(), request).await;
        self.leave_window();
        output
    }

    /// Call before the request waits for its client.
    pub fn leave_window(&self) {
        if let Some(admitted) = &self.0 {
            admitted.permit().take();
        }
    }

    pub(crate) async fn enter_window(&self) {
        if let Some(admitted) = self.0.as_ref().filter(|admitted| admitted.permit().is_none()) {
            let permit = admitted.acquire(false, REQUEST_BYTES).await;
            *admitted.permit() = Some(permit);
        }
    }

    /// Takes a transfer slot, unless `length` is known to be small. Fails with `Overloaded` after [`WAIT_MAX`].
    pub async fn begin_transfer(&self, length: Option<u64>) -> StoreResult<()> {
        let is_large = length.is_none_or(|length| length > PRIVATE_BYTES as u64);
        if let Some(Admitted { admission, flow, slot, .. }) = self.0.as_deref()
            && is_large
            && slot.get().is_none()
        {
            self.leave_window();
            let granted = admission.in_time("memory", admission.transfers.acquire(flow.clone(), Stage::New, 1)).await?;
            slot.get_or_init(|| granted);
        }
        Ok(())
    }

    /// Runs one of the many concurrent steps of a request, such as a lookup of DeleteObjects, with its own permit.
    pub async fn run_step<T>(&self, step: impl Future<Output = T>) -> T {
        self.leave_window();
        let _permit = match self.0.as_deref() {
            Some(admitted) => Some(admitted.acquire(true, REQUEST_BYTES).await),
            None => None,
        };
        step.await
    }

    /// Waits for the turn of one read or write of data. Keep the result until that operation has ended.
    pub(crate) async fn permit_data(&self, bytes: usize) -> Option<Permit> {
        let admitted = self.0.as_ref()?;
        let is_bulk = admitted.slot.get().is_some();
        if !is_bulk && admitted.permit().is_some() {
            return None;
        }
        self.leave_window();
        Some(admitted.acquire(is_bulk, bytes.max(REQUEST_BYTES)).await)
    }
}
