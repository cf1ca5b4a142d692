//! A semaphore that divides its capacity evenly among flows.
//!
//! Invariants
//! 1. The waiting flow that holds the least is served first. Equal flows take turns. A flow is served by [`Stage`], and
//!    then in order.
//! 2. A permit is granted only while less than the limit is in use, or, for a light flow, less than 5/4 of it.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use tokio::{sync::oneshot, time::Instant};

use crate::timers::within;

/// A flow is light while it holds less than this fraction of the limit.
const LIGHT_DIVISOR: usize = 16;
/// How often a waiting task looks for permits that have expired.
const EXPIRY_INTERVAL: Duration = Duration::from_millis(500);

/// An access key's bulk data is a flow of its own, so that it does not delay the key's small requests.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct FlowId {
    pub key: Arc<str>,
    pub is_bulk: bool,
}

/// Admitted requests go first, because they hold their bodies in memory.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Stage {
    Admitted,
    New,
}

#[derive(Debug, Default)]
struct Flow {
    used: usize,
    /// The sequence number of the flow's last grant, or of its first request.
    served: u64,
    /// The costs of the waiting permits, by stage and sequence number.
    waiting: BTreeMap<(Stage, u64), (usize, oneshot::Sender<()>)>,
    /// The costs of the granted permits, which are zero after their expiry.
    granted: BTreeMap<u64, (usize, Instant)>,
}

#[derive(Debug, Default)]
struct State {
    limit: usize,
    used: usize,
    sequence: u64,
    flows: BTreeMap<FlowId, Flow>,
}

impl State {
    fn grant(&mut self, now: Instant) {
        loop {
            let waiting = self.flows.values_mut().filter(|flow| !flow.waiting.is_empty());
            let Some(flow) = waiting.min_by_key(|flow| (flow.used, flow.served)) else { return };
            let reserve = if flow.used * LIGHT_DIVISOR < self.limit { self.limit / 4 } else { 0 };
            if self.used >= self.limit + reserve {
                return;
            }
            // Dropping the sender wakes the task.
            let ((_, number), (cost, _sender)) = flow.waiting.pop_first().expect("the flow has a waiting permit");
            flow.granted.insert(number, (cost, now));
            self.sequence += 1;
            (self.used, flow.used, flow.served) = (self.used + cost, flow.used + cost, self.sequence);
        }
    }

    fn expire(&mut self, now: Instant, lifetime: Duration) {
        for flow in self.flows.values_mut() {
            let expired = flow.granted.values_mut().filter(|(_, since)| now - *since >= lifetime);
            let freed: usize = expired.map(|(cost, _)| std::mem::take(cost)).sum();
            (self.used, flow.used) = (self.used - freed, flow.used - freed);
        }
        self.grant(now);
    }

    fn release(&mut self, now: Instant, id: &FlowId, stage: Stage, number: u64) {
        let flow = self.flows.get_mut(id).expect("a flow exists while it has a permit");
        flow.waiting.remove(&(stage, number));
        if let Some((cost, _)) = flow.granted.remove(&number) {
            (self.used, flow.used) = (self.used - cost, flow.used - cost);
        }
        if flow.waiting.is_empty() && flow.granted.is_empty() {
            self.flows.remove(id);
        }
        self.grant(now);
    }
}

#[derive(Debug, Clone)]
pub(super) struct FairQueue {
    state: Arc<Mutex<State>>,
    /// The time after which a granted permit no longer counts toward the limit.
    lifetime: Duration,
}

/// Dropping a permit returns its cost.
#[derive(Debug)]
pub struct Permit {
    queue: FairQueue,
    flow: FlowId,
    stage: Stage,
    number: u64,
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.queue.state().release(Instant::now(), &self.flow, self.stage, self.number);
    }
}

impl FairQueue {
    /// The limit is zero at first.
    pub fn new(lifetime: Duration) -> Self {
        Self { state: Arc::default(), lifetime }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn set_limit(&self, limit: usize) {
        let mut state = self.state();
        state.limit = limit;
        state.grant(Instant::now());
    }

    /// Dropping the future leaves the queue.
    pub async fn acquire(&self, flow: FlowId, stage: Stage, cost: usize) -> Permit {
        let (sender, mut granted) = oneshot::channel();
        let permit = {
            let mut state = self.state();
            state.sequence += 1;
            let number = state.sequence;
            let own = state.flows.entry(flow.clone()).or_insert_with(|| Flow { served: number, ..Flow::default() });
            own.waiting.insert((stage, number), (cost, sender));
            state.grant(Instant::now());
            Permit { queue: self.clone(), flow, stage, number }
        };
        while within(EXPIRY_INTERVAL, &mut granted).await.is_none() {
            self.state().expire(Instant::now(), self.lifetime);
        }
        permit
    }

    pub fn waiting(&self) -> usize {
        self.state().flows.values().map(|flow| flow.waiting.len()).sum()
    }

    /// The number of permits that have been held for at least `time`.
    pub fn held_for(&self, time: Duration) -> usize {
        let (state, now) = (self.state(), Instant::now());
        state.flows.values().flat_map(|flow| flow.granted.values()).filter(|(_, since)| now - *since >= time).count()
    }
}
