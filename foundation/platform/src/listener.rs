//! Accepts connections from any kind of socket, within a limit and despite failures.
//!
//! Dropping a future of this module loses no connection, provided that the same holds for the caller's `accept`.

use std::{io, sync::Arc, time::Duration};

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The pause after a failed accept, which usually means that the process is out of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Calls `accept` until it succeeds. Only for servers that limit their connections by other means than an [`Acceptor`].
pub async fn next_connection<T, F: Future<Output = io::Result<T>>>(mut accept: impl FnMut() -> F) -> T {
    loop {
        match accept().await {
            Ok(connection) => return connection,
            Err(error) => tracing::warn!(%error, "cannot accept a connection"),
        }
        crate::pause(ACCEPT_PAUSE).await;
    }
}

/// Limits the open connections of a server. Further clients wait in the kernel's backlog.
#[derive(Debug)]
#[non_exhaustive]
pub struct Acceptor(Arc<Semaphore>);

impl Acceptor {
    /// Allows `connections_max` connections at once.
    pub fn new(connections_max: usize) -> Self {
        Self(Arc::new(Semaphore::new(connections_max)))
    }

    /// Waits for a free slot, and then for a connection. Dropping the permit frees the slot.
    pub async fn next<T, F: Future<Output = io::Result<T>>>(
        &self,
        accept: impl FnMut() -> F,
    ) -> (T, OwnedSemaphorePermit) {
        let slot = Arc::clone(&self.0).acquire_owned().await.expect("the semaphore is never closed");
        (next_connection(accept).await, slot)
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use tokio::time::{Instant, timeout};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_failed_accept_is_retried_after_a_pause() {
        let (start, mut outcomes) = (Instant::now(), [Err(io::Error::other("planted")), Ok(7)].into_iter());
        assert_eq!(next_connection(|| ready(outcomes.next().unwrap())).await, 7);
        assert!(start.elapsed() >= ACCEPT_PAUSE);
    }

    #[tokio::test(start_paused = true)]
    async fn only_an_open_connection_holds_a_slot() {
        let acceptor = Acceptor::new(1);
        assert!(timeout(ACCEPT_PAUSE, acceptor.next(pending::<io::Result<()>>)).await.is_err());
        let next = || timeout(ACCEPT_PAUSE, acceptor.next(|| ready(Ok(()))));
        let open = next().await.unwrap();
        assert!(next().await.is_err());
        drop(open);
        assert!(next().await.is_ok());
    }
}
