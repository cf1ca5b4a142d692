//! Outages during which a PG of a [forgetful](Cluster::start_forgetful) cluster drops the results of a client.

use std::cell::Cell;

use client::{Error, Pool, Result};
use futures::future::{join, join_all};

use crate::Cluster;

/// More writes than the PG keeps results.
const WRITES: u64 = 20;

impl Cluster {
    /// Cuts off the client of `pool` until the only PG of that pool has forgotten the results of the client's writes.
    /// `meanwhile` runs after those writes, and before the client repeats them.
    #[doc(hidden)]
    pub async fn outage(&self, pool: &Pool, meanwhile: impl Future<Output = ()>) -> Result<()> {
        pool.cluster().set_cut_off(true);
        let other = self.connect().await?.pool(pool.name()).await?.namespace("outage");
        let name = format!("{:x}", platform::random_number()?);
        let own = pool.namespace("outage").object(&name);
        // A request that keeps waiting makes the PG drop the results of all clients.
        let writes = join_all((0..WRITES).map(|_| own.append("x")));
        let reconnect = async {
            while other.object(&name).stat().await.map(|stat| stat.size).ok() != Some(WRITES) {}
            meanwhile.await;
            let mut trimmed = Ok(());
            for _ in 0..8 {
                trimmed = trimmed.and(other.object("other").write_full("trims the log").await.map(drop));
            }
            pool.cluster().set_cut_off(false);
            trimmed
        };
        let (outcomes, trimmed) = join(writes, reconnect).await;
        trimmed?;
        if outcomes[0].as_ref().is_err_and(client::is_outcome_unknown) || own.stat().await?.size > WRITES {
            return Ok(());
        }
        Err(Error::internal(format!("the PG has forgotten no result: {outcomes:?}")))
    }

    /// Runs `work` with an [outage](Self::outage) after its first `requests`. Returns false if it has ended before.
    #[doc(hidden)]
    pub async fn with_outage(
        &self,
        pool: &Pool,
        requests: u64,
        work: impl Future<Output = Result<()>>,
    ) -> Result<bool> {
        let (first, has_ended) = (pool.cluster().operation_count(), Cell::new(false));
        let work = async {
            let outcome = work.await;
            has_ended.set(true);
            outcome.map_err(|error| error.context(format!("outage after {requests} requests")))
        };
        let interrupt = async {
            while pool.cluster().operation_count() < first + requests {
                if has_ended.get() {
                    return Ok(false);
                }
                tokio::task::yield_now().await;
            }
            self.outage(pool, async {}).await.map(|()| true)
        };
        let (outcome, was_interrupted) = join(work, interrupt).await;
        outcome.and(was_interrupted)
    }
}
