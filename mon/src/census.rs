//! The census: which release each monitor runs, and which releases its clients run.
//!
//! A client counts for as long as it is subscribed to maps. The leader collects the reports when a command needs them.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use mon_state::{Census, MonitorReport};
use types::{ErrorKind, MonId, Release};

use crate::{
    calls::{Calls, ask_each},
    consensus::SharedState,
};

/// The method by which one monitor requests another's [`MonitorReport`].
pub(crate) const CENSUS: &str = "census";
const REPLY_TIMEOUT: Duration = Duration::from_secs(2);

/// The clients that are subscribed to this monitor, counted by release.
#[derive(Debug, Clone, Default)]
pub(crate) struct Clients(Arc<Mutex<BTreeMap<Release, u64>>>);

/// Counts one client until it is dropped.
pub(crate) struct CountedClient {
    clients: Clients,
    release: Release,
}

impl Clients {
    fn counts(&self) -> MutexGuard<'_, BTreeMap<Release, u64>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn count(&self, release: Release) -> CountedClient {
        *self.counts().entry(release).or_default() += 1;
        CountedClient { clients: self.clone(), release }
    }

    pub fn report(&self, keys: Option<&net::KeyFile>) -> MonitorReport {
        let cluster_key = keys.and_then(net::KeyFile::key).map(|key| key.fingerprint());
        MonitorReport { release: Release::CURRENT, clients: self.counts().clone(), cluster_key }
    }
}

impl Drop for CountedClient {
    fn drop(&mut self) {
        self.clients.counts().retain(|release, count| {
            *count -= u64::from(*release == self.release);
            *count > 0
        });
    }
}

/// Collects the reports of all monitors in the map. A monitor that does not reply is left out.
pub(crate) async fn take_census(
    own: MonId,
    report: MonitorReport,
    shared: &SharedState,
    calls: &Arc<dyn Calls>,
) -> Census {
    let mut others = shared.monitor_addresses();
    others.remove(&own);
    let mut census = Census::from([(own, report)]);
    for (id, reply) in ask_each(calls, others, CENSUS, REPLY_TIMEOUT).await {
        match reply {
            Ok(report) => drop(census.insert(id, report)),
            // Only a monitor of the first release rejects the method as unknown.
            Err(error) if error.kind == ErrorKind::Invalid => {
                census
                    .insert(id, MonitorReport { release: Release::FIRST, clients: BTreeMap::new(), cluster_key: None });
            }
            Err(error) => tracing::debug!(%error, monitor = id.0, "no reply to the census"),
        }
    }
    census
}
