//! The daemon's life: it follows the file system map, reports to the monitors, and rejoins after it was fenced.

use std::{
    collections::BTreeMap,
    net::SocketAddr,
    pin::pin,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use auth::Service;
use client::{
    Cluster, Config,
    mds::{BEACON_INTERVAL, FsMap, MdsBeacon, VolumeId},
};
use map::{ConfigOption, ConfigSubject};
use net::{
    ClientAccess, Identity, ServiceTickets,
    data::{EncryptionRules, Listener},
};
use platform::random_number;
use telemetry::admin::AdminDesk;
use tokio::{
    sync::Notify,
    task::JoinSet,
    time::{Instant, sleep_until, timeout},
};
use types::{BootNonce, EntityKind, EntityName, Error, ErrorCode, ErrorKind, Result};

use crate::{
    admin, cache_budget, connection,
    volume::{Assignment, VolumeHandle},
};

const CACHE_BYTES_MIN: u64 = 1 << 20;
const SESSION_TIMEOUT_MIN: Duration = Duration::from_secs(1);
const SESSION_TIMEOUT_MAX: Duration = Duration::from_secs(3600);
/// How often the cache is divided again. The volumes can exceed it by what they load in this time.
const BALANCE_INTERVAL: Duration = Duration::from_millis(500);
/// The shortest time between two beacons.
const BEACON_PAUSE: Duration = Duration::from_millis(50);
/// The shortest time between two requests for ticket keys.
const KEYS_PAUSE: Duration = Duration::from_secs(1);
/// How long a shutdown waits for the monitors to take the last beacon.
const STOP_TIMEOUT: Duration = Duration::from_secs(2);

/// The settings of an MDS.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct MdsSettings {
    /// The cluster's configuration, with the daemon's keyring or the cluster key.
    pub config: Config,
    /// The daemon's name without `mds.`.
    pub name: String,
    /// The address for clients. With port zero, the daemon takes one of `ports`.
    pub listen: SocketAddr,
    /// The ports to try, in this order. With none, the kernel chooses.
    pub ports: Vec<u16>,
    /// The memory for cached metadata and leases, which the volumes share by use. At least 1 MiB.
    pub cache_bytes: u64,
    /// The silence after which a client may be evicted: one second to one hour.
    pub session_timeout: Duration,
    /// Receives the commands `status` and `perf dump`.
    pub admin: AdminDesk,
}

impl MdsSettings {
    /// Settings with a cache of 256 MiB and a session timeout of 20 seconds.
    pub fn new(config: Config, name: impl Into<String>, listen: SocketAddr) -> Self {
        let mds_state::Config { cache_bytes, session_timeout, .. } = mds_state::Config::default();
        let (name, ports, admin) = (name.into(), Vec::new(), AdminDesk::default());
        Self { config, name, listen, ports, cache_bytes, session_timeout, admin }
    }

    fn bind(&self, identity: &Identity, tickets: &ServiceTickets) -> Result<Listener> {
        let (ip, ports) = (self.listen.ip(), &self.ports);
        let bind = |port| Listener::bind((ip, port).into(), identity.clone(), ClientAccess::Tickets(tickets.clone()));
        let (0, Some(min), Some(max)) = (self.listen.port(), ports.iter().min(), ports.iter().max()) else {
            return bind(self.listen.port());
        };
        let is_in_use = |bound: &Result<Listener>| bound.as_ref().is_err_and(|error| error.kind == ErrorKind::Exists);
        ports.iter().copied().map(bind).find(|bound| !is_in_use(bound)).unwrap_or_else(|| {
            Err(Error::exists(format!(
                "no port from {min} to {max} is free on {ip}; change --ms-bind-port-min or --ms-bind-port-max"
            )))
        })
    }

    fn check(&self) -> Result<()> {
        if self.cache_bytes < CACHE_BYTES_MIN {
            return Err(Error::invalid(format!("invalid cache size `{}`: expected at least 1 MiB", self.cache_bytes)));
        }
        if !(SESSION_TIMEOUT_MIN..=SESSION_TIMEOUT_MAX).contains(&self.session_timeout) {
            let timeout = self.session_timeout;
            return Err(Error::invalid(format!("invalid session timeout `{timeout:?}`: expected 1s to 1h")));
        }
        Ok(())
    }
}

/// The volumes that the daemon serves.
#[derive(Debug, Clone, Default)]
pub(crate) struct Volumes(Arc<Mutex<BTreeMap<VolumeId, VolumeHandle>>>);

impl Volumes {
    pub fn lock(&self) -> MutexGuard<'_, BTreeMap<VolumeId, VolumeHandle>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

struct Daemon {
    settings: MdsSettings,
    entity: EntityName,
    address: SocketAddr,
    tickets: ServiceTickets,
    encryption: EncryptionRules,
    volumes: Volumes,
    /// Requests the next beacon early, because `fs subvolume rm` decides on the reported state and snapshots.
    news: Arc<Notify>,
}

/// Runs an MDS until `shutdown` resolves. `serving` receives the address once the daemon listens.
///
/// Every reply is backed by the journal, so a shutdown has nothing to flush. It asks the monitors to hand the volumes
/// over at once.
pub async fn run(
    settings: MdsSettings,
    serving: impl FnOnce(SocketAddr) + Send,
    shutdown: impl Future<Output = ()> + Send,
) -> Result<()> {
    settings.check()?;
    let entity: EntityName = format!("{}.{}", EntityKind::Mds.name(), settings.name).parse()?;
    let config = Config { name: entity.clone(), ..settings.config.clone() };
    let identity = Identity {
        cluster: settings.config.cluster,
        entity: entity.clone(),
        nonce: BootNonce(random_number()?.max(1)),
        // Only clients connect to an MDS, and they present tickets. No peer knows this key.
        credential: net::ClusterKey::generate()?.into(),
    };
    let (tickets, volumes) = (ServiceTickets::new(Service::Mds), Volumes::default());
    let listener = settings.bind(&identity, &tickets)?;
    let (address, encryption) = (listener.local_address(), listener.encryption());
    admin::declare(&settings.admin, &settings.name, &volumes);
    serving(address);
    let mut accepting = connection::accept(listener, tickets.clone(), volumes.clone());
    let mut shutdown = pin!(shutdown);
    let mut rotating = pin!(config.follow_pending_keys());
    let daemon = Daemon { settings, entity, address, tickets, encryption, volumes, news: Arc::default() };
    loop {
        let cluster = tokio::select! {
            () = &mut shutdown => return Ok(()),
            cluster = Cluster::connect(&config) => cluster?,
        };
        let outcome = tokio::select! {
            () = &mut shutdown => None,
            error = &mut accepting => Some(error),
            Err(error) = &mut rotating => Some(error),
            error = daemon.follow_map(&cluster) => Some(error),
            error = daemon.send_beacons(&cluster) => Some(error),
            error = daemon.balance_caches() => Some(error),
            error = daemon.renew_ticket_keys(&cluster) => Some(error),
        };
        daemon.volumes.lock().clear();
        match outcome {
            Some(error) if is_fenced(&error) => {
                tracing::warn!("the monitors have replaced this MDS; rejoining as a standby")
            }
            outcome => {
                if !matches!(timeout(STOP_TIMEOUT, cluster.mds_beacon(daemon.beacon(&cluster, true))).await, Ok(Ok(())))
                {
                    tracing::warn!("the monitors did not take the last beacon; they will notice the silence");
                }
                return outcome.map_or(Ok(()), Err);
            }
        }
    }
}

pub(crate) fn is_fenced(error: &Error) -> bool {
    error.code() == Some(ErrorCode::Blocklisted)
}

impl Daemon {
    /// Starts and stops volumes as the map says, until the daemon is fenced or fails.
    async fn follow_map(&self, cluster: &Cluster) -> Error {
        let mut tasks = JoinSet::new();
        loop {
            let map = cluster.map();
            if cluster.is_blocklisted() {
                return Error::coded(ErrorCode::Blocklisted, "this MDS is blocklisted");
            }
            let effective = map.map().configuration.effective(&ConfigSubject::new(self.entity.clone()));
            let is_secure = |option| effective.word(option) == "secure";
            self.encryption.require(is_secure(ConfigOption::ServiceMode), is_secure(ConfigOption::ClusterMode));
            match FsMap::of(map.map()) {
                Ok(file_systems) => self.assign(cluster, &file_systems, &mut tasks),
                Err(error) => return error,
            }
            tokio::select! {
                newer = cluster.wait_for(|newer| newer.epoch > map.epoch()) => if let Err(error) = newer {
                    return error;
                },
                Some(ended) = tasks.join_next() => if let Some(error) = ended.err().filter(|error| !error.is_cancelled()) {
                    return Error::internal(format!("the task of a volume has failed: {error}"));
                },
            }
        }
    }

    fn assign(&self, cluster: &Cluster, map: &FsMap, tasks: &mut JoinSet<()>) {
        let is_own = |volume: &&_| map.owner(volume).is_some_and(|owner| owner.client == cluster.client_id());
        let own: BTreeMap<_, _> = map.volumes.values().filter(is_own).map(|volume| (volume.id, volume)).collect();
        let mut volumes = self.volumes.lock();
        volumes.retain(|id, _| own.contains_key(id));
        let cache_bytes = self.cache_limit(&volumes);
        for (id, volume) in own {
            let assignment =
                Assignment { volume: volume.clone(), cache_bytes, session_timeout: self.settings.session_timeout };
            match volumes.get(&id) {
                Some(handle) => handle.reassign(assignment),
                None => {
                    volumes.insert(id, VolumeHandle::start(cluster.clone(), assignment, Arc::clone(&self.news), tasks));
                }
            }
        }
    }

    fn cache_limit(&self, volumes: &BTreeMap<VolumeId, VolumeHandle>) -> u64 {
        let used = volumes.values().map(VolumeHandle::memory_bytes).collect();
        cache_budget::limit_per_volume(self.settings.cache_bytes, used)
    }

    /// Never returns.
    async fn balance_caches(&self) -> Error {
        loop {
            platform::pause(BALANCE_INTERVAL).await;
            let volumes = self.volumes.lock();
            let limit = self.cache_limit(&volumes);
            volumes.values().for_each(|volume| volume.limit_cache(limit));
        }
    }

    fn beacon(&self, cluster: &Cluster, is_stopping: bool) -> MdsBeacon {
        let volumes = self.volumes.lock().values().map(VolumeHandle::report).collect();
        let (name, address) = (self.settings.name.clone(), self.address);
        MdsBeacon { name, address, client: cluster.client_id(), is_stopping, volumes }
    }

    async fn send_beacons(&self, cluster: &Cluster) -> Error {
        let mut was_taken = true;
        loop {
            let sent = Instant::now();
            let beacon = self.beacon(cluster, false);
            // No client waits for the replacement of an MDS without volumes.
            let interval = if beacon.volumes.is_empty() { 2 * BEACON_INTERVAL } else { BEACON_INTERVAL };
            let result = cluster.mds_beacon(beacon).await;
            match &result {
                Err(error) if is_fenced(error) => return error.clone(),
                Err(error) if was_taken => tracing::warn!(%error, "the monitors did not take a beacon"),
                _ => {}
            }
            was_taken = result.is_ok();
            sleep_until(sent + BEACON_PAUSE).await;
            tokio::select! {
                () = sleep_until(sent + interval) => {}
                () = self.news.notified() => {}
            }
        }
    }

    /// Never returns.
    async fn renew_ticket_keys(&self, cluster: &Cluster) -> Error {
        loop {
            let asked = Instant::now();
            let renew_after = match cluster.ticket_keys().await {
                Ok((keys, renew_after)) => {
                    self.tickets.set_keys(keys);
                    renew_after
                }
                Err(error) => {
                    tracing::debug!(%error, "cannot get the keys for clients' tickets");
                    KEYS_PAUSE
                }
            };
            sleep_until(asked + KEYS_PAUSE).await;
            tokio::select! {
                () = sleep_until(asked + renew_after) => {}
                () = self.tickets.keys_wanted() => {}
            }
        }
    }
}
