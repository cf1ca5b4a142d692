//! Tells the monitors which pools an open image or a gateway uses (docs/operating/guards.md).

use std::{collections::BTreeSet, time::Duration};

use telemetry::clock::boot_clock_now;
use tokio::{sync::watch, time::timeout};
use types::{ErrorKind, PoolId};
use wire::CommandId;

use crate::{Cluster, monitors::Monitors};

/// How often an announcement is repeated. The monitors forget it after 25 s.
const INTERVAL: Duration = Duration::from_secs(10);
/// The deadline of one request. It is short enough that the client does not warn of absent monitors.
const DEADLINE: Duration = Duration::from_secs(4);
/// How long [`Announcement::end`] waits, and the pause after a request that no monitor received.
const PATIENCE: Duration = Duration::from_secs(1);
/// Characters of a name that are sent; the monitors accept 1,024 bytes.
const NAME_CHARACTERS_MAX: usize = 256;

/// While this exists, the monitors refuse to delete or snapshot its pools without `--force`.
///
/// It is sent in the background, so the service does not depend on the monitors. Monitors before release 4 ignore it.
///
/// ```
/// # testing::run(async |pool| {
/// let announcement = pool.cluster().announce_image("demo/disk", [pool.id()]);
/// announcement.end().await;
/// # Ok(())
/// # });
/// ```
#[derive(Debug)]
#[must_use = "dropping an announcement ends it"]
pub struct Announcement {
    /// `None` once the announcement has ended.
    pools: watch::Sender<Option<BTreeSet<PoolId>>>,
}

impl Announcement {
    /// Replaces the pools. Sends nothing if they are unchanged.
    pub fn set_pools(&self, pools: impl IntoIterator<Item = PoolId>) {
        let next: BTreeSet<PoolId> = pools.into_iter().collect();
        self.pools
            .send_if_modified(|pools| pools.as_mut().is_some_and(|pools| std::mem::replace(pools, next) != *pools));
    }

    /// Ends the announcement, and waits up to a second for the monitors to confirm that.
    pub async fn end(&self) {
        self.pools.send_replace(None);
        if timeout(PATIENCE, self.pools.closed()).await.is_err() {
            tracing::debug!("the monitors have not confirmed the end of an announcement; it will expire");
        }
    }
}

impl Drop for Announcement {
    fn drop(&mut self) {
        self.pools.send_replace(None);
    }
}

impl Cluster {
    /// Announces an open block image. Must be called on a tokio runtime.
    pub fn announce_image(&self, name: &str, pools: impl IntoIterator<Item = PoolId>) -> Announcement {
        self.announce("image", name, pools.into_iter().collect())
    }

    /// Announces a running S3 gateway. Its pools stay guarded after it stops, and health warns while no gateway runs.
    /// Must be called on a tokio runtime.
    pub fn announce_gateway(&self, name: &str, pools: impl IntoIterator<Item = PoolId>) -> Announcement {
        self.announce("s3", name, pools.into_iter().collect())
    }

    fn announce(&self, kind: &str, name: &str, pools: BTreeSet<PoolId>) -> Announcement {
        let name = name.chars().take(NAME_CHARACTERS_MAX).collect();
        let (pools, changes) = watch::channel(Some(pools));
        tokio::spawn(repeat(self.monitors().detached(), [kind.to_owned(), self.unique(), name], changes));
        Announcement { pools }
    }
}

async fn repeat(
    monitors: Monitors,
    [kind, id, name]: [String; 3],
    mut changes: watch::Receiver<Option<BTreeSet<PoolId>>>,
) {
    loop {
        let pools = changes.borrow_and_update().clone();
        let ids = Vec::from_iter(pools.iter().flatten().map(ToString::to_string)).join(" ");
        let mut arguments = vec![("kind", &*kind), ("id", &id), ("name", &name)];
        arguments.extend((!ids.is_empty()).then_some(("pool_ids", &*ids)));
        let request = CommandId::UNRECORDED.request("mon announce", &arguments, "");
        let pause = match monitors.ask(request, Some(boot_clock_now() + DEADLINE)).await {
            Ok(_) => INTERVAL,
            Err(error) => {
                tracing::debug!(%error, "cannot announce the pools in use");
                if error.kind == ErrorKind::Retry { PATIENCE } else { INTERVAL }
            }
        };
        if pools.is_none() {
            return;
        }
        // A change and the end of the pause both call for the next request.
        let _ = timeout(pause, changes.changed()).await;
    }
}
