//! Time limits and pauses.

use std::time::Duration;

/// The future's output, or `None` if it takes longer than `limit`.
pub async fn within<F: Future>(limit: Duration, future: F) -> Option<F::Output> {
    tokio::time::timeout(limit, future).await.ok()
}

pub async fn pause(duration: Duration) {
    within(duration, std::future::pending::<()>()).await;
}
