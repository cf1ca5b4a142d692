//! The cluster: what it is made of, how it starts, how its OSDs die and come back.

use std::{
    net::{IpAddr, Ipv4Addr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use client::{ClusterKey, CommandArguments, Config, Error, Result};
use futures::future::{FutureExt, LocalBoxFuture, pending, try_join_all};
use osd::OsdSettings;
use platform::{random_bytes, random_number};
use store::MemoryStore;
use tokio::{runtime, sync::Mutex, time::timeout};
use types::{BootNonce, ClusterId, OsdId, OsdUuid, Release, Uuid};

use crate::daemon::Daemon;

/// Where everything listens.
const LOOPBACK: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);
/// OSDs of one cluster; each is a thread.
const OSDS_MAX: u32 = 32;
/// Copies in a pool where there are enough OSDs for them.
const COPIES: u32 = 3;
/// How long daemons may take until the map has them. They take milliseconds; a machine may be very busy.
const UP_DEADLINE: Duration = Duration::from_secs(60);

/// What a cluster shall be like.
///
/// ```
/// let single = testing::Settings { osds: 1, ..Default::default() };
/// # assert_eq!(single.osds, 1);
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Settings {
    /// How many OSDs: 1 to 32, each on a host of its own. With fewer than three, pools have as many copies as there are
    /// OSDs.
    pub osds: u32,
    /// How many bytes of objects fit on each OSD. Memory is taken only for what is stored.
    pub osd_bytes: u64,
    /// Placement groups of a new pool. Few make a pool ready sooner.
    pub pg_num: u32,
}

impl Default for Settings {
    fn default() -> Self {
        Self { osds: 3, osd_bytes: 64 << 30, pg_num: 8 }
    }
}

/// One OSD: what stays when it is killed, and its life.
#[derive(Debug)]
struct Osd {
    uuid: OsdUuid,
    store: Arc<MemoryStore>,
    results_max: Option<usize>,
    daemon: Option<Daemon>,
}

/// A cluster in memory. It ends when it is dropped.
///
/// ```
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> client::Result<()> {
/// let cluster = testing::Cluster::start(testing::Settings::default()).await?;
/// cluster.create_pool("demo").await?;
/// let object = cluster.connect().await?.pool("demo").await?.object("safe");
///
/// object.write_full("three copies").await?;
/// cluster.kill_osd(0).await?;
/// assert_eq!(object.read_all().await?, "three copies");
/// cluster.start_osd(0).await?;
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
pub struct Cluster {
    config: Config,
    osds: Mutex<Vec<Osd>>,
    /// Ends after the OSDs.
    monitor: Option<Daemon>,
    memory: mon::Memory,
}

/// What the monitor and the OSDs had stored at one moment.
#[doc(hidden)]
#[derive(Debug)]
pub struct MachineSnapshot {
    monitor: mon::Memory,
    stores: Vec<MemoryStore>,
}

impl Cluster {
    /// Starts a monitor and the OSDs, and waits until the cluster map has all of them up.
    // Boxed, so that the daemons are compiled here: the body of an `async fn` is compiled in every crate that awaits it.
    #[inline(never)]
    pub fn start(settings: Settings) -> impl Future<Output = Result<Self>> + Send {
        Self::start_daemons(settings, None, Release::CURRENT).boxed()
    }

    /// Starts a cluster whose PGs keep only `results_max` log entries and as many further results, so that a short
    /// outage of a client gives its writes an [unknown outcome](client::is_outcome_unknown).
    #[doc(hidden)]
    #[inline(never)]
    pub fn start_forgetful(settings: Settings, results_max: usize) -> impl Future<Output = Result<Self>> + Send {
        Self::start_forgetful_at_gate(settings, results_max, Release::CURRENT)
    }

    /// Starts a forgetful cluster whose upgrade gate is `gate`. Below gate 7, a forgotten write runs again.
    #[doc(hidden)]
    #[inline(never)]
    pub fn start_forgetful_at_gate(
        settings: Settings,
        results_max: usize,
        gate: Release,
    ) -> impl Future<Output = Result<Self>> + Send {
        Self::start_daemons(settings, Some(results_max), gate).boxed()
    }

    async fn start_daemons(settings: Settings, results_max: Option<usize>, gate: Release) -> Result<Self> {
        if !(1..=OSDS_MAX).contains(&settings.osds) {
            return Err(Error::invalid(format!("invalid OSD count {}: expected 1 to {OSDS_MAX}", settings.osds)));
        }
        let (cluster, key) = (ClusterId(random_uuid()?), random_bytes()?);
        let mut memory = mon::Memory::new(LOOPBACK).map_err(|error| Error::internal(error.to_string()))?;
        memory.gate = gate;
        let (monitor, address) = start_monitor(memory.clone(), cluster, ClusterKey(key)).await?;
        let config = Config::new(cluster, ClusterKey(key), vec![address]);
        let new_osd = |_| {
            let store = MemoryStore::new();
            store.set_capacity(settings.osd_bytes);
            Ok(Osd { uuid: OsdUuid(random_uuid()?), store: Arc::new(store), results_max, daemon: None })
        };
        let mut osds = (0..settings.osds).map(new_osd).collect::<Result<Vec<Osd>>>()?;
        let started = try_join_all((0..).zip(&osds).map(|(id, osd)| start_daemon(&config, id, osd))).await?;
        let mut addresses = Vec::new();
        for (id, (osd, (daemon, address))) in (0..).zip(osds.iter_mut().zip(started)) {
            osd.daemon = Some(daemon);
            addresses.push((OsdId(id), address));
        }
        let started = Self { config, osds: Mutex::new(osds), monitor: Some(monitor), memory };
        let client = started.connect().await?;
        for (option, value) in
            [("osd_pool_default_size", COPIES.min(settings.osds)), ("osd_pool_default_pg_num", settings.pg_num)]
        {
            let arguments = [("who", "global".to_owned()), ("name", option.to_owned()), ("value", value.to_string())];
            let arguments = arguments.map(|(name, value)| (name.to_owned(), value));
            client.command("config set", CommandArguments::from(arguments), Vec::new()).await?;
        }
        wait_until_up(&client, &addresses).await?;
        Ok(started)
    }

    /// A cluster of the usual kind with a pool, and the pool, by a client of its own.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> client::Result<()> {
    /// let (_cluster, pool) = testing::Cluster::with_pool("demo").await?;
    /// pool.object("greeting").write_full("hello").await?;
    /// # Ok(())
    /// # }
    /// ```
    pub async fn with_pool(name: &str) -> Result<(Self, client::Pool)> {
        let cluster = Self::start(Settings::default()).await?;
        cluster.create_pool(name).await?;
        let pool = cluster.connect().await?.pool(name).await?;
        Ok((cluster, pool))
    }

    /// An ordinary client. It belongs to the runtime that this is called on.
    pub async fn connect(&self) -> Result<client::Cluster> {
        client::Cluster::connect(&self.config).await
    }

    /// What a client must know to connect: for [`client::Cluster::connect_with`], or for [`Config::save`] and other
    /// processes on this machine.
    pub fn config(&self) -> &Config {
        &self.config
    }

    /// Makes a pool with as many copies as there are OSDs, at most three.
    pub async fn create_pool(&self, name: &str) -> Result<()> {
        let arguments = CommandArguments::from([("pool".to_owned(), name.to_owned())]);
        self.connect().await?.command("osd pool create", arguments, Vec::new()).await.map(drop)
    }

    /// Kills an OSD as `kill -9` would: what it had not made known is lost, what it had stored stays.
    pub async fn kill_osd(&self, id: u32) -> Result<()> {
        let mut osds = self.osds.lock().await;
        let daemon = osd_of(&mut osds, id)?.daemon.take();
        daemon.map(drop).ok_or_else(|| Error::not_found(format!("osd.{id} is not running")))
    }

    /// Starts an OSD that was killed, and waits until the cluster map has it up again.
    // Boxed like `start`.
    #[inline(never)]
    pub fn start_osd(&self, id: u32) -> impl Future<Output = Result<()>> + Send {
        self.start_again(id).boxed()
    }

    /// Gives up the PGs of these objects with `osd force-create-pg`, and restarts all OSDs.
    #[doc(hidden)]
    pub fn lose_pgs_of<'a>(&'a self, objects: &'a [client::Object]) -> LocalBoxFuture<'a, Result<()>> {
        Box::pin(async move {
            let map = self.connect().await?.wait_for(|map| map.creating_pgs.is_empty()).await?;
            let pgs = objects.iter().map(|object| Ok(map.object_pg(object.pool().id(), object.name())?.0));
            let pgs = pgs.collect::<Result<Vec<_>>>()?;
            self.osds.lock().await.iter_mut().for_each(|osd| osd.daemon = None);
            crate::loss::recreate(&self.config, pgs).await?;
            try_join_all(map.osds.keys().map(|osd| self.start_osd(osd.0))).await.map(drop)
        })
    }

    /// Copies what all daemons have stored, as a snapshot of their machine does. No request may be in flight.
    #[doc(hidden)]
    pub async fn machine_snapshot(&self) -> MachineSnapshot {
        let stores = self.osds.lock().await.iter().map(|osd| MemoryStore::clone(&osd.store)).collect();
        MachineSnapshot { monitor: self.memory.copy(self.config.monitors[0]), stores }
    }

    /// Kills all daemons, and starts them on the snapshot's state. The monitor issues the ids of later clients again, so
    /// those must connect again.
    #[doc(hidden)]
    pub fn revert<'a>(&'a mut self, snapshot: &'a MachineSnapshot) -> LocalBoxFuture<'a, Result<()>> {
        Box::pin(async move {
            for (osd, store) in self.osds.get_mut().iter_mut().zip(&snapshot.stores) {
                (osd.daemon, osd.store) = (None, Arc::new(store.clone()));
            }
            (self.monitor, self.memory) = (None, snapshot.monitor.copy(self.config.monitors[0]));
            let key = self.config.cluster_key()?;
            self.monitor = Some(start_monitor(self.memory.clone(), self.config.cluster, key).await?.0);
            try_join_all((0..).zip(&snapshot.stores).map(|(id, _)| self.start_osd(id))).await.map(drop)
        })
    }

    async fn start_again(&self, id: u32) -> Result<()> {
        let mut osds = self.osds.lock().await;
        let osd = osd_of(&mut osds, id)?;
        if osd.daemon.is_some() {
            return Err(Error::exists(format!("osd.{id} is already running")));
        }
        let (daemon, address) = start_daemon(&self.config, id, osd).await?;
        osd.daemon = Some(daemon);
        wait_until_up(&self.connect().await?, &[(OsdId(id), address)]).await
    }
}

/// Runs async code with a pool of a new cluster: for short tests, without a runtime of their own.
///
/// ```
/// testing::run(async |pool| {
///     pool.object("greeting").write_full("hello").await?;
///     assert_eq!(pool.object("greeting").read_all().await?, "hello");
///     Ok(())
/// });
/// ```
///
/// # Panics
/// When the code fails, with its error.
pub fn run(work: impl AsyncFnOnce(client::Pool) -> Result<()>) {
    let runtime = runtime::Builder::new_current_thread().enable_all().build().expect("tests may have a runtime");
    let outcome = runtime.block_on(async {
        let (_cluster, pool) = Cluster::with_pool("demo").await?;
        work(pool).await
    });
    outcome.unwrap_or_else(|error| panic!("{error}"));
}

impl Drop for Cluster {
    fn drop(&mut self) {
        // All are told before the first is waited for.
        self.osds.get_mut().iter_mut().filter_map(|osd| osd.daemon.as_mut()).for_each(Daemon::kill);
    }
}

fn osd_of(osds: &mut [Osd], id: u32) -> Result<&mut Osd> {
    let count = osds.len();
    let found = usize::try_from(id).ok().and_then(|index| osds.get_mut(index));
    found.ok_or_else(|| {
        Error::not_found(format!("osd.{id} does not exist; this cluster has {count} OSDs, numbered from 0"))
    })
}

async fn start_monitor(memory: mon::Memory, cluster: ClusterId, key: ClusterKey) -> Result<(Daemon, SocketAddr)> {
    let key = net::ClusterKey::new(key.0);
    Daemon::start("mon.a", move |serving| mon::run_on_memory(memory, cluster, key, serving, pending())).await
}

async fn start_daemon(config: &Config, id: u32, osd: &Osd) -> Result<(Daemon, SocketAddr)> {
    let settings = OsdSettings {
        admin: telemetry::admin::AdminDesk::default(),
        cluster: config.cluster,
        key: net::ClusterKey::new(config.cluster_key()?.0),
        monitors: config.monitors.clone(),
        id: OsdId(id),
        nonce: BootNonce(random_number()?),
        host: format!("host{id}"),
        listen: LOOPBACK,
        // As between hosts.
        local_socket: false,
    };
    let settings = osd::RunSettings::from(settings).results_max(osd.results_max);
    let (store, uuid) = (Arc::clone(&osd.store), osd.uuid);
    Daemon::start(&format!("osd.{id}"), move |serving| osd::run_over(settings, store, uuid, serving, pending())).await
}

/// Waits until the map has these OSDs up, as the processes that listen there.
async fn wait_until_up(client: &client::Cluster, osds: &[(OsdId, SocketAddr)]) -> Result<()> {
    let up = client.wait_for(|map| {
        let mut known = osds.iter().map(|(id, address)| (map.osds.get(id), address));
        known.all(|(osd, address)| osd.is_some_and(|osd| osd.up && osd.address == Some(*address)))
    });
    let late = || Error::retry(format!("not all OSDs were up after {} s", UP_DEADLINE.as_secs()));
    timeout(UP_DEADLINE, up).await.map_err(|_| late())?.map(drop)
}

fn random_uuid() -> Result<Uuid> {
    Ok(Uuid::from_random(random_bytes()?))
}
