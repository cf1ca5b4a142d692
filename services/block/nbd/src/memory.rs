//! The memory for the data of requests. Each connection has a limit, and all connections share a budget.
//!
//! One request of each connection needs no share of the budget, so stalled clients cannot stop the others.

use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::request::PAYLOAD_BYTES_MAX;

/// Bytes of the requests of one connection that have been received and not yet answered.
const CONNECTION_BYTES: u32 = PAYLOAD_BYTES_MAX;
/// Requests of one connection that have been received and not yet answered.
pub(crate) const REQUESTS_MAX: u32 = 256;

/// The memory of one request, until it is dropped.
pub(crate) type Permit = [OwnedSemaphorePermit; 2];

#[derive(Debug)]
pub(crate) struct SharedBudget(Arc<Semaphore>);

impl SharedBudget {
    /// The budget suffices for at least one connection.
    pub fn new(bytes: usize) -> Self {
        Self(Arc::new(Semaphore::new(bytes.clamp(CONNECTION_BYTES as usize, Semaphore::MAX_PERMITS))))
    }

    pub fn for_connection(&self) -> ConnectionBudget {
        let [own, exempt] = [CONNECTION_BYTES as usize, 1].map(|permits| Arc::new(Semaphore::new(permits)));
        ConnectionBudget { own, exempt, shared: Arc::clone(&self.0) }
    }
}

pub(crate) struct ConnectionBudget {
    own: Arc<Semaphore>,
    exempt: Arc<Semaphore>,
    shared: Arc<Semaphore>,
}

impl ConnectionBudget {
    pub async fn acquire(&self, bytes: u32) -> Permit {
        let own = Arc::clone(&self.own).acquire_many_owned(bytes.max(CONNECTION_BYTES / REQUESTS_MAX)).await;
        let shared = tokio::select! {
            biased;
            permit = Arc::clone(&self.exempt).acquire_owned() => permit,
            permit = Arc::clone(&self.shared).acquire_many_owned(bytes) => permit,
        };
        [own, shared].map(|permit| permit.expect("a budget is never closed"))
    }
}

#[cfg(test)]
#[test]
fn each_connection_has_one_request_beyond_the_shared_budget() {
    use std::task::{Context, Poll, Waker};
    for connections in [3, 30] {
        let (shared, mut permits) = (SharedBudget::new(0), Vec::new());
        for _ in 0..connections {
            let budget = shared.for_connection();
            while let Poll::Ready(permit) =
                std::pin::pin!(budget.acquire(1 << 20)).poll(&mut Context::from_waker(Waker::noop()))
            {
                permits.push(permit);
            }
        }
        assert_eq!(permits.len(), 32 + connections);
    }
}
