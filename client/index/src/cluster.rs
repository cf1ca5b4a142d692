//! The transport over a pool of a cluster.

use std::time::Duration;

use bytes::Bytes;
use client::{
    OpBuilder, Pool, SubOpResult,
    classes::index::{CLASS, Settings},
};
use types::{Error, Result};

use crate::{Index, Request, Transport, guesses::GUESS_METHOD};

impl Transport for Pool {
    async fn call(&self, request: Request) -> Result<Bytes> {
        // A write that waited for space would hold up this client's deletions in the same leaf.
        let mut operation = OpBuilder::new().full_try();
        if request.use_reserve {
            operation = operation.use_reserve();
        }
        if request.method == GUESS_METHOD {
            operation = operation.skip_log_if_unchanged();
        }
        let operation = operation.call(CLASS, request.method, request.input);
        match self.object(&request.object).operate(operation).await?.results.pop() {
            Some(SubOpResult::Data(output)) => Ok(output),
            _ => Err(Error::internal(format!("the OSD returned no output for `{CLASS}.{}`", request.method))),
        }
    }

    async fn back_off(&self, duration: Duration) -> bool {
        // A pool's futures also run on other executors.
        let has_timers = tokio::runtime::Handle::try_current().is_ok();
        if has_timers {
            platform::pause(duration).await;
        }
        has_timers
    }
}

impl Index<Pool> {
    /// Creates an empty index in the pool's namespace. Fails with `Exists` if the name is taken.
    pub async fn create(pool: Pool, name: &str, settings: Settings) -> Result<Self> {
        Self::create_instance(pool, name, settings, platform::random_number()?).await
    }
}
