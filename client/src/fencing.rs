//! Fencing: taking a resource over from a client that may still be running (docs/internals/fencing.md).
//!
//! After a cluster has returned to a snapshot of its machine, monitors of release 7 fence each client that has a later
//! map. A mount then connects again. Its open files fail with `ESTALE`, and its unfinished calls with `ESTALE` or
//! `EIO`.

use std::{sync::atomic::Ordering, time::Duration};

use replies::osd::Fence;
use types::{Release, Result};

use crate::{Cluster, CommandArguments, Options};

/// The id of one connection. The monitors never issue an id twice.
///
/// ```
/// # testing::run(async |pool| {
/// let id: client::ClientId = pool.cluster().client_id();
/// assert_ne!(pool.cluster().connect_again().await?.client_id(), id);
/// # Ok(())
/// # });
/// ```
#[doc(inline)]
pub use types::ClientId;

/// The version of a cluster map.
///
/// ```
/// # testing::run(async |pool| {
/// let epoch: client::Epoch = pool.cluster().map().epoch();
/// pool.cluster().set_epoch_barrier(epoch).await?;
/// # Ok(())
/// # });
/// ```
#[doc(inline)]
pub use types::Epoch;

impl Cluster {
    /// Opens another connection with the same configuration and options, and a new client id.
    ///
    /// The new connection inherits the epoch barrier, unless the cluster [has another history](Self::has_other_history).
    /// A fence of either connection does not affect the other.
    pub async fn connect_again(&self) -> Result<Self> {
        let cluster = self.reconnect(self.monitor_timeout()).await?;
        Ok(cluster.with_timeouts(self.submitter().timeout, self.monitor_timeout()))
    }

    /// Returns a handle with a new client id and its own limits on operations in flight, on the same connections.
    ///
    /// A fence of the child affects only the child. A fence of the id that the monitors assigned to the connection
    /// covers all its children, present and future.
    ///
    /// Until `require_osd_release` is 4, after 8,388,607 children, and if the cluster
    /// [has another history](Self::has_other_history), the result is an independent connection as from
    /// [`connect_again`](Self::connect_again).
    pub async fn child(&self) -> Result<Self> {
        if self.map().daemons_support(Release::FOURTH)
            && !self.has_other_history()
            && let Some(child) = self.next_child()
        {
            return Ok(child);
        }
        self.connect_again().await
    }

    /// Opens another connection. The configured monitors may be gone, so those of the map come first.
    pub(crate) async fn reconnect(&self, timeout: Option<Duration>) -> Result<Self> {
        let (config, options) = self.settings();
        let (mut config, current) = (config.clone(), self.map().monitor_addresses().collect::<Vec<_>>());
        config.monitors.retain(|address| !current.contains(address));
        config.monitors.splice(0..0, current);
        let cluster = Self::connect_with(&config, Options { timeout, ..options.clone() }).await?;
        // The epochs of another history mean nothing, and an idle cluster would never reach them.
        if !self.has_other_history() {
            cluster.set_epoch_barrier(self.epoch_barrier()).await?;
        }
        Ok(cluster)
    }

    /// Fences a client permanently, and returns the barrier epoch, which is already set on this connection.
    ///
    /// Once this connection has received a reply for an object, no write of the fenced client can change that object.
    /// Store the epoch where later owners find it; they pass it to [`set_epoch_barrier`](Self::set_epoch_barrier).
    /// Repeating the call is harmless. The monitor capability `profile rbd` allows it.
    ///
    /// ```
    /// # testing::run(async |pool| {
    /// let old_owner = pool.cluster().connect_again().await?;
    /// let disk = old_owner.pool(pool.name()).await?.object("disk");
    ///
    /// pool.cluster().blocklist(old_owner.client_id()).await?;
    /// pool.object("disk").write_full("new owner").await?;
    /// let refused = disk.write_full("old owner").await.unwrap_err();
    /// assert_eq!(refused.code(), Some(client::ErrorCode::Blocklisted));
    /// # Ok(())
    /// # });
    /// ```
    pub async fn blocklist(&self, client: ClientId) -> Result<Epoch> {
        let arguments = [("client", client.to_string()), ("permanent", "true".to_owned())];
        let arguments = CommandArguments::from(arguments.map(|(name, value)| (name.to_owned(), value)));
        let epoch = Epoch(self.command_as::<Fence>("osd blocklist add", arguments).await?.epoch);
        self.set_epoch_barrier(epoch).await?;
        Ok(epoch)
    }

    /// Makes every request that this connection sends after the call returns carry at least this epoch. An OSD serves
    /// such a request only when it has that map, and with it every blocklist entry up to the epoch.
    ///
    /// Waits until the connection has the map, at most for the connection's timeout.
    pub async fn set_epoch_barrier(&self, epoch: Epoch) -> Result<()> {
        // Requests carry the epoch of the connection's newest map, and that epoch never decreases.
        self.wait_for_epoch(epoch).await?;
        self.barrier().fetch_max(epoch.0, Ordering::Relaxed);
        Ok(())
    }

    /// The highest epoch barrier set on this connection; zero if there is none.
    pub fn epoch_barrier(&self) -> Epoch {
        Epoch(self.barrier().load(Ordering::Relaxed))
    }

    /// Whether the newest map that this connection has received lists it, or its parent, on the blocklist, or
    /// [belongs to another history](Self::has_other_history).
    pub fn is_blocklisted(&self) -> bool {
        self.map().is_blocklisted(self.client_id()) || self.has_other_history()
    }

    /// Whether the cluster has returned to a state that does not know this connection, for example from a snapshot of
    /// its machine. The connection then counts as fenced.
    pub fn has_other_history(&self) -> bool {
        self.submitter().driver.has_other_history()
    }
}
