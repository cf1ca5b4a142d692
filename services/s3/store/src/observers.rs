//! Detects the clients that may wait for an idle gateway's heartbeat without requesting one.
//!
//! The orphan scan of an earlier program fences a gateway whose record stays unchanged for a minute. The monitors count
//! the connected clients by release. The first builds of release 6 also request nothing, so every new client counts too.

use std::{collections::VecDeque, time::Duration};

use client::{Cluster, CommandArguments};
use serde::Deserialize;
use types::Release;

use crate::timers::{pause, within};

/// For how many heartbeats a client is new.
const SAMPLES_MAX: usize = 12;
/// A client that leaves within this time, as a health probe does, waits for no heartbeat.
const BRIEF_VISIT: Duration = Duration::from_millis(500);
const REPLY_TIMEOUT: Duration = Duration::from_secs(2);

/// A part of the reply to `features`.
#[derive(Deserialize)]
struct Census {
    mon: Vec<ReleaseGroup>,
    client: Vec<ReleaseGroup>,
}

#[derive(Deserialize)]
struct ReleaseGroup {
    /// `None` for the monitors that have not replied, whose clients are missing.
    release: Option<Release>,
    num: u64,
}

impl Census {
    /// The number of clients, if none can be older than release 6.
    fn current_clients(&self) -> Option<u64> {
        let is_current = self.mon.iter().chain(&self.client).all(|group| group.release >= Some(Release::SIXTH));
        is_current.then(|| self.client.iter().map(|group| group.num).sum())
    }
}

async fn count_current_clients(cluster: &Cluster) -> Option<u64> {
    let reply = within(REPLY_TIMEOUT, cluster.command_as::<Census>("features", CommandArguments::new())).await?;
    reply.inspect_err(|error| tracing::debug!(%error, "cannot count the clients")).ok()?.current_clients()
}

/// The number of clients at each of the latest consecutive idle heartbeats.
#[derive(Debug, Default)]
pub(crate) struct Observers(VecDeque<u64>);

impl Observers {
    /// Whether the heartbeat can be omitted. Without a complete count, it cannot.
    pub async fn are_absent(&mut self, cluster: &Cluster) -> bool {
        let mut clients = count_current_clients(cluster).await;
        if clients.is_some_and(|clients| self.has_grown_to(clients)) {
            pause(BRIEF_VISIT).await;
            clients = count_current_clients(cluster).await;
        }
        self.note(clients)
    }

    fn has_grown_to(&self, clients: u64) -> bool {
        self.0.iter().any(|earlier| *earlier < clients)
    }

    /// Returns whether the sample shows no observer.
    fn note(&mut self, clients: Option<u64>) -> bool {
        let Some(clients) = clients else {
            self.0.clear();
            return false;
        };
        let are_absent = !self.0.is_empty() && !self.has_grown_to(clients);
        self.0.push_front(clients);
        self.0.truncate(SAMPLES_MAX);
        are_absent
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn an_older_client_or_a_silent_monitor_voids_the_count() {
        let count = |mon: Option<u32>, client: u32| {
            let clients = json!([{ "release": client, "num": 1 }, { "release": 7, "num": 2 }]);
            let reply = json!({ "mon": [{ "release": mon, "num": 1 }], "client": clients });
            serde_json::from_value::<Census>(reply).unwrap().current_clients()
        };
        assert_eq!([count(Some(6), 6), count(Some(6), 5), count(None, 6)], [Some(3), None, None]);
    }

    #[test]
    fn a_new_client_gets_heartbeats_until_it_leaves_or_a_minute_has_passed() {
        let mut observers = Observers::default();
        assert_eq!([3, 3, 4, 4, 3].map(|clients| observers.note(Some(clients))), [false, true, false, false, true]);
        assert_eq!((0..99).position(|_| observers.note(Some(4))), Some(SAMPLES_MAX));
        assert_eq!([None, Some(4), Some(4)].map(|clients| observers.note(clients)), [false, false, true]);
    }
}
