//! Time limits and pauses.

use std::time::Duration;

pub use platform::pause;

/// The future's output, or `None` if it takes longer than `limit`.
pub async fn within<F: Future>(limit: Duration, future: F) -> Option<F::Output> {
    tokio::time::timeout(limit, future).await.ok()
}
