//! Counts the connections of one listener against its [`ConnectionLimits`].
//!
//! Invariants
//! 1. Every accepted connection holds one [`Slot`] until its socket is closed.
//! 2. Idle unauthenticated connections cannot keep others out: when all their slots are taken, the oldest is evicted.
//! 3. An authenticated daemon is never refused or evicted.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll},
    time::Duration,
};

use futures::task::AtomicWaker;
use tokio::{
    sync::Notify,
    time::{Instant, timeout_at},
};
use types::EntityKind;

use crate::{ConnectionLimits, Refusal, RefusalReason};

/// How long a connection may take to authenticate before it can be evicted. Without this period, a burst of genuine
/// clients would evict each other.
const EVICTION_GRACE: Duration = Duration::from_millis(500);

/// The slots of one listener.
#[derive(Debug)]
pub(crate) struct Slots {
    state: Mutex<State>,
    /// Signalled when a connection authenticates or an unauthenticated one closes.
    freed: Notify,
}

#[derive(Debug)]
struct State {
    limits: ConnectionLimits,
    next_number: u64,
    /// By order of arrival.
    unauthenticated: BTreeMap<u64, (Instant, Arc<Eviction>)>,
    clients: usize,
}

#[derive(Debug, Default)]
struct Eviction {
    is_due: AtomicBool,
    waker: AtomicWaker,
}

impl Slots {
    pub(crate) fn new(limits: ConnectionLimits) -> Arc<Self> {
        let state = State { limits, next_number: 0, unauthenticated: BTreeMap::new(), clients: 0 };
        Arc::new(Self { state: Mutex::new(state), freed: Notify::new() })
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Applies to connections that arrive or authenticate from now on.
    pub(crate) fn set_limits(&self, limits: ConnectionLimits) {
        self.state().limits = limits;
        self.freed.notify_one();
    }

    /// Waits until one more connection may be accepted. Only the listener's task calls this.
    pub(crate) async fn room(&self) {
        loop {
            let oldest = {
                let state = self.state();
                let is_full = state.unauthenticated.len() >= state.limits.unauthenticated;
                state.unauthenticated.values().next().filter(|_| is_full).cloned()
            };
            let Some((arrived, eviction)) = oldest else { return };
            if timeout_at(arrived + EVICTION_GRACE, self.freed.notified()).await.is_err() {
                eviction.is_due.store(true, Ordering::Release);
                eviction.waker.wake();
                self.freed.notified().await;
            }
        }
    }

    /// The slot of a connection that was just accepted.
    pub(crate) fn take(self: &Arc<Self>) -> Slot {
        let eviction = Arc::new(Eviction::default());
        let mut state = self.state();
        let number = state.next_number;
        state.next_number += 1;
        state.unauthenticated.insert(number, (Instant::now(), Arc::clone(&eviction)));
        Slot { slots: Arc::clone(self), number, eviction, is_client: AtomicBool::new(false) }
    }
}

/// One open connection.
#[derive(Debug)]
pub(crate) struct Slot {
    slots: Arc<Slots>,
    number: u64,
    eviction: Arc<Eviction>,
    is_client: AtomicBool,
}

impl Slot {
    /// Records that the peer has authenticated, or refuses a client above the limit. Repeated calls change nothing.
    pub(crate) fn admit(&self, kind: EntityKind) -> Result<(), Refusal> {
        let mut state = self.slots.state();
        if !state.unauthenticated.contains_key(&self.number) {
            return Ok(());
        }
        if kind == EntityKind::Client {
            if state.clients >= state.limits.clients {
                let message = format!("the limit of {} client connections is reached", state.limits.clients);
                return Err(Refusal::new(RefusalReason::Busy, message));
            }
            state.clients += 1;
            self.is_client.store(true, Ordering::Relaxed);
        }
        state.unauthenticated.remove(&self.number);
        self.slots.freed.notify_one();
        Ok(())
    }

    /// Ready when the connection must close, unless its peer has authenticated by then.
    pub(crate) fn poll_evicted(&self, context: &Context<'_>) -> Poll<()> {
        self.eviction.waker.register(context.waker());
        if self.eviction.is_due.load(Ordering::Acquire) { Poll::Ready(()) } else { Poll::Pending }
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        let mut state = self.slots.state();
        state.clients -= usize::from(*self.is_client.get_mut());
        if state.unauthenticated.remove(&self.number).is_some() {
            self.slots.freed.notify_one();
        }
    }
}
