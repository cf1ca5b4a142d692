//! A connection to a cluster.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU32, AtomicU64, Ordering},
    },
    time::Duration,
};

use client_ops::{Checks, Settings};
use futures::future::BoxFuture;
use map::{ClusterMap, PublishedMap};
use net::Identity;
use platform::random_number;
use replies::osd::OsdStat;
use telemetry::clock::boot_clock_now;
use tokio::{
    sync::{mpsc, watch},
    task::AbortHandle,
};
use types::{BootNonce, ClientId, Epoch, Error, ErrorCode, ErrorKind, Result, Time};
use wire::{ControlReply, ControlRequest, MapShare};

use crate::{
    CommandArguments, Config, Pool,
    commands::Asker,
    direct_reads,
    driver::{Channels, Driver, closed},
    monitors::{MapWanted, Monitors, follow_maps},
    submit::Submitter,
    tickets::Tickets,
};

/// Map shares that wait for the driver.
const SHARES_MAX: usize = 16;

/// The limits and timeout of a connection.
///
/// ```
/// use std::time::Duration;
/// use client::{Cluster, Options};
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> client::Result<()> {
/// # let memory = testing::Cluster::start(testing::Settings::default()).await?;
/// # let config = memory.config();
/// let options = Options { timeout: Some(Duration::from_secs(5)), operations_max: 64, ..Options::default() };
/// let cluster = Cluster::connect_with(config, options).await?;
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone)]
pub struct Options {
    /// The maximum number of operations in flight. Further callers wait.
    pub operations_max: usize,
    /// The maximum number of payload bytes in flight. Further callers wait.
    pub bytes_max: usize,
    /// The time after which an operation or command fails with `Retry`. With `None`, it waits for the cluster
    /// indefinitely. A write that timed out may have taken effect.
    pub timeout: Option<Duration>,
}

impl Default for Options {
    fn default() -> Self {
        let settings = Settings::default();
        Self { operations_max: settings.operations_max, bytes_max: settings.bytes_max, timeout: None }
    }
}

/// A connection to a cluster. Clones share the connection, which closes when the last clone, pool handle and object
/// handle are dropped.
///
/// ```
/// # testing::run(async |pool| {
/// # let cluster = pool.cluster();
/// let map = cluster.refresh_map().await?;
/// println!("epoch {} has {} OSDs", map.epoch(), map.osds.len());
/// let pool = cluster.pool("demo").await?;
/// assert_eq!(cluster.pool("none").await.unwrap_err().kind, client::ErrorKind::NotFound);
/// # Ok(())
/// # });
/// ```
#[derive(Debug, Clone)]
pub struct Cluster {
    shared: Arc<Shared>,
    scope: Arc<Scope>,
}

/// What differs between the handles that share a connection.
#[derive(Debug)]
struct Scope {
    submitter: Submitter,
    monitor_timeout: Option<Duration>,
}

#[derive(Debug)]
struct Shared {
    client: ClientId,
    /// The proof that the client id belongs to this connection.
    claim: Option<wire::ClientClaim>,
    monitors: Arc<Monitors>,
    /// The number of child ids that were issued.
    children: AtomicU64,
    maps: watch::Receiver<Arc<PublishedMap>>,
    /// Counts sessions that ended.
    resets: watch::Receiver<u64>,
    shares: mpsc::Sender<MapShare>,
    asker: Asker,
    unique: AtomicU64,
    config: Config,
    options: Options,
    /// The highest epoch barrier that was set.
    barrier: AtomicU32,
    runner: AbortHandle,
    follower: AbortHandle,
}

impl Drop for Shared {
    fn drop(&mut self) {
        self.runner.abort();
        self.follower.abort();
    }
}

impl Cluster {
    /// Connects with the default limits and no timeout.
    pub async fn connect(config: &Config) -> Result<Self> {
        Self::connect_with(config, Options::default()).await
    }

    /// Connects to any reachable monitor, and gets a client ID and the latest cluster map.
    pub async fn connect_with(config: &Config, options: Options) -> Result<Self> {
        Self::connect_boxed(config, options).await
    }

    /// The future is boxed so that callers do not compile it again.
    fn connect_boxed(config: &Config, options: Options) -> BoxFuture<'_, Result<Self>> {
        Box::pin(Self::establish(config, options))
    }

    async fn establish(config: &Config, options: Options) -> Result<Self> {
        let reads_directly = direct_reads::are_allowed()?;
        let random = random_number()?;
        let identity = Identity {
            cluster: config.cluster,
            entity: config.name.clone(),
            nonce: BootNonce(random.max(1)),
            credential: config.credential()?,
        };
        // Not the nonce, which is sent in the clear.
        let asker = Asker::new(random_number()?);
        let monitors = Arc::new(Monitors::new(identity.clone(), config.monitors.clone()));
        let deadline = options.timeout.map(|timeout| boot_clock_now() + timeout);
        let (client, proof) = match monitors.ask(ControlRequest::NewClient(asker.next()), deadline).await? {
            ControlReply::Client(client, proof) => (client, proof),
            _ => return Err(misfit()),
        };
        let map = first_map(&monitors, config, deadline).await?;

        let own_address = map.monitor_addresses().find_map(|monitor| net::local_address_towards(monitor).ok());
        let (maps, maps_seen) = watch::channel(map);
        let (resets, resets_seen) = watch::channel(0);
        let (shares, shares_heard) = mpsc::channel(SHARES_MAX);
        let map_wanted = Arc::new(MapWanted::default());
        let channels = Channels { maps, shares: shares.clone(), map_wanted: Arc::clone(&map_wanted), resets };
        let settings = Settings {
            operations_max: options.operations_max,
            bytes_max: options.bytes_max,
            checks: Checks::Off,
            ..Settings::default()
        };
        let claim = proof.map(|proof| wire::ClientClaim { client, proof });
        let tickets = Arc::new(Tickets::new(identity, claim.clone(), Arc::clone(&monitors)));
        let driver = Driver::new(client, settings, tickets, channels);
        driver.set_direct_reads(reads_directly);
        if let Some(address) = own_address {
            driver.set_own_address(address);
        }
        let runner = tokio::spawn(Arc::clone(&driver).run(shares_heard)).abort_handle();
        let scope =
            Scope { submitter: Submitter::new(driver, client, options.timeout), monitor_timeout: options.timeout };
        let follower = follow_maps(Arc::clone(&monitors), maps_seen.clone(), shares.clone(), map_wanted);
        let follower = tokio::spawn(follower).abort_handle();
        let shared = Shared {
            client,
            claim,
            monitors,
            children: AtomicU64::new(0),
            maps: maps_seen,
            resets: resets_seen,
            shares,
            asker,
            unique: AtomicU64::new(1),
            config: config.clone(),
            options,
            barrier: AtomicU32::new(0),
            runner,
            follower,
        };
        Ok(Self { shared: Arc::new(shared), scope: Arc::new(scope) })
    }

    /// A handle of the same connection and client id with other timeouts, for requests to OSDs and to monitors.
    pub fn with_timeouts(&self, osd: Option<Duration>, monitor: Option<Duration>) -> Self {
        self.scoped(self.client_id(), osd, monitor)
    }

    /// A handle with an unused child id. `None` when the child ids are used up.
    pub(crate) fn next_child(&self) -> Option<Self> {
        let child = self.shared.client.child(self.shared.children.fetch_add(1, Ordering::Relaxed) + 1)?;
        Some(self.scoped(child, self.submitter().timeout, self.monitor_timeout()))
    }

    fn scoped(&self, client: ClientId, timeout: Option<Duration>, monitor_timeout: Option<Duration>) -> Self {
        let submitter = Submitter::new(Arc::clone(&self.submitter().driver), client, timeout);
        Self { shared: Arc::clone(&self.shared), scope: Arc::new(Scope { submitter, monitor_timeout }) }
    }

    pub(crate) fn monitor_timeout(&self) -> Option<Duration> {
        self.scope.monitor_timeout
    }

    /// The ID that the monitors assigned to this client, or the ID of a [child](Self::child).
    pub fn client_id(&self) -> ClientId {
        self.scope.submitter.client
    }

    /// The number of operations that this client has submitted to OSDs, not counting retries.
    pub fn operation_count(&self) -> u64 {
        self.scope.submitter.count()
    }

    /// How long the connection's oldest operation on an object has waited, and for what: "PG 1.3 of pool a on osd.2".
    pub fn longest_wait(&self) -> Option<(Duration, String)> {
        self.submitter().driver.longest_wait()
    }

    /// The latest cluster map that this client has received.
    pub fn map(&self) -> Arc<PublishedMap> {
        Arc::clone(&self.shared.maps.borrow())
    }

    /// Waits for a cluster map that satisfies `condition`, starting with the current map.
    pub async fn wait_for(&self, mut condition: impl FnMut(&ClusterMap) -> bool) -> Result<Arc<PublishedMap>> {
        let mut maps = self.shared.maps.clone();
        let map = maps.wait_for(|map| condition(map.map())).await;
        map.map(|map| Arc::clone(&map)).map_err(|_| closed())
    }

    /// Fetches a cluster map with every change that the monitors had acknowledged at the time of the call. If the
    /// monitor that it reaches has no contact with a leader, or is older than release 5, it gets that monitor's map.
    pub async fn refresh_map(&self) -> Result<Arc<PublishedMap>> {
        self.fetch_map().await
    }

    /// The future is boxed so that callers do not compile it again.
    fn fetch_map(&self) -> BoxFuture<'_, Result<Arc<PublishedMap>>> {
        Box::pin(async move {
            let have = self.map().epoch();
            let share = match self.ask_monitors(ControlRequest::GetMaps { have }).await? {
                ControlReply::Maps(share) => share,
                _ => return Err(misfit()),
            };
            let newest = share.newest;
            self.shared.shares.send(share).await.map_err(|_| closed())?;
            self.wait_for(|map| map.epoch >= newest).await
        })
    }

    /// Fetches a map that is at least as new as the leader's. Unlike [`Self::refresh_map`], it waits for a quorum, so
    /// what this map lacks does not exist. Use it before deleting anything for that reason.
    ///
    /// A key that may read maps but not run `osd stat` gets only a refreshed map.
    #[doc(hidden)]
    pub fn confirmed_map(&self) -> BoxFuture<'_, Result<Arc<PublishedMap>>> {
        Box::pin(async move {
            match self.command_as::<OsdStat>("osd stat", CommandArguments::new()).await {
                Err(error) if error.kind == ErrorKind::Denied => self.fetch_map().await,
                leader => self.reach_epoch(Epoch(leader?.epoch)).await,
            }
        })
    }

    /// Returns a map that satisfies `condition`, or else a [confirmed](Self::confirmed_map) one. It needs no quorum if
    /// this client or its monitor has such a map.
    #[doc(hidden)]
    pub async fn map_with(&self, condition: impl Fn(&PublishedMap) -> bool) -> Result<Arc<PublishedMap>> {
        let mut map = self.map();
        if !condition(&map) {
            map = self.fetch_map().await?;
        }
        if condition(&map) { Ok(map) } else { self.confirmed_map().await }
    }

    pub(crate) async fn reach_epoch(&self, epoch: Epoch) -> Result<Arc<PublishedMap>> {
        if self.map().epoch() < epoch {
            self.fetch_map().await?;
        }
        self.wait_for_epoch(epoch).await
    }

    /// Waits at most for the connection's timeout.
    pub(crate) async fn wait_for_epoch(&self, epoch: Epoch) -> Result<Arc<PublishedMap>> {
        let arrival = self.wait_for(|map| map.epoch >= epoch);
        let Some(timeout) = self.monitor_timeout() else { return arrival.await };
        tokio::time::timeout(timeout, arrival).await.unwrap_or_else(|_| {
            let have = self.map().epoch();
            Err(Error::coded(ErrorCode::TimedOut, format!("timed out waiting for map {epoch}; the newest is {have}")))
        })
    }

    /// Opens a pool by name. Fails with `NotFound` if the latest map has no such pool.
    pub async fn pool(&self, name: &str) -> Result<Pool> {
        let find = |map: &ClusterMap| map.pools.values().find(|pool| pool.name == name).map(|pool| pool.id);
        let id = match find(self.map().map()) {
            Some(id) => Some(id),
            None => find(self.refresh_map().await?.map()),
        };
        let id = id.ok_or_else(|| Error::coded(ErrorCode::NoPool, format!("pool `{name}` does not exist")))?;
        Ok(Pool::new(self.clone(), id, name))
    }

    /// A word that nobody else was or will be given: this client's number and its count.
    pub(crate) fn unique(&self) -> String {
        format!("{:x}-{:x}", self.shared.client.0, self.unique_number())
    }

    /// A number that nobody else of this client was or will be given.
    pub(crate) fn unique_number(&self) -> u64 {
        self.shared.unique.fetch_add(1, Ordering::Relaxed)
    }

    /// The newest maps, as they come.
    pub(crate) fn maps(&self) -> watch::Receiver<Arc<PublishedMap>> {
        self.shared.maps.clone()
    }

    /// A count of the sessions that ended, as they do.
    pub(crate) fn resets(&self) -> watch::Receiver<u64> {
        self.shared.resets.clone()
    }

    /// How many sessions with OSDs have broken since this connection was opened.
    #[doc(hidden)]
    pub fn broken_sessions(&self) -> u64 {
        *self.shared.resets.borrow()
    }

    /// For tests: while this connection is cut off, its requests run but their replies are lost. Afterwards it opens new
    /// sessions, and sends its open requests again.
    #[doc(hidden)]
    pub fn set_cut_off(&self, is_cut_off: bool) {
        self.submitter().driver.set_cut_off(is_cut_off);
    }

    pub(crate) fn submitter(&self) -> &Submitter {
        &self.scope.submitter
    }

    /// What this connection was opened with.
    pub(crate) fn settings(&self) -> (&Config, &Options) {
        (&self.shared.config, &self.shared.options)
    }

    pub(crate) fn barrier(&self) -> &AtomicU32 {
        &self.shared.barrier
    }

    pub(crate) fn claim(&self) -> Option<&wire::ClientClaim> {
        self.shared.claim.as_ref()
    }

    pub(crate) fn monitors(&self) -> &Monitors {
        &self.shared.monitors
    }

    pub(crate) fn asker(&self) -> &Asker {
        &self.shared.asker
    }

    /// The future is boxed so that callers do not compile the control client again.
    pub(crate) fn ask_monitors(&self, request: impl Into<wire::ControlCall>) -> BoxFuture<'_, Result<ControlReply>> {
        let deadline = self.monitor_timeout().map(|timeout| boot_clock_now() + timeout);
        Box::pin(self.shared.monitors.send(request.into(), deadline))
    }
}

async fn first_map(monitors: &Monitors, config: &Config, deadline: Option<Time>) -> Result<Arc<PublishedMap>> {
    let share = match monitors.ask(ControlRequest::GetMaps { have: Epoch::ZERO }, deadline).await? {
        ControlReply::Maps(share) => share,
        _ => return Err(misfit()),
    };
    let (_, bytes) =
        share.full.ok_or_else(|| Error::internal("the monitor did not send a full cluster map to a new client"))?;
    let map = map::decode_map(&bytes)?;
    if map.cluster != config.cluster {
        return Err(Error::denied(format!(
            "the monitors belong to cluster {}: expected cluster {}",
            map.cluster, config.cluster
        )));
    }
    let mut map = PublishedMap::new(map)?;
    for (epoch, bytes) in &share.increments {
        if *epoch > map.epoch() {
            map = map.apply(&map::decode_increment(bytes)?)?;
        }
    }
    Ok(map)
}

fn misfit() -> Error {
    Error::internal("unexpected reply type from the monitor")
}
