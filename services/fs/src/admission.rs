//! Lets a program refuse the new session that follows an eviction, which makes the eviction a permanent fence.

use std::{fmt, panic::AssertUnwindSafe, sync::Arc};

use futures::future::BoxFuture;

type Check = dyn Fn(u64) -> BoxFuture<'static, types::Result<()>> + Send + Sync;

/// A check that each new session must pass after the MDS has recorded it, and before its first request.
#[derive(Clone)]
pub struct Admission(Arc<AssertUnwindSafe<Box<Check>>>);

impl Admission {
    /// `check` receives the session's client id. After an error, every call on the volume fails with `EIO`.
    pub fn new<F>(check: impl Fn(u64) -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = types::Result<()>> + Send + 'static,
    {
        let check: Box<Check> = Box::new(move |client| Box::pin(check(client)));
        Self(Arc::new(AssertUnwindSafe(check)))
    }

    pub(crate) fn check(&self, client: u64) -> BoxFuture<'static, types::Result<()>> {
        (self.0.0)(client)
    }
}

impl fmt::Debug for Admission {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Admission")
    }
}
