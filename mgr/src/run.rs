//! The life of a manager process.

use std::{
    convert::Infallible,
    net::SocketAddr,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use anyhow::{Context, Result};
use client::{Cluster, Config};
use map::{ClusterMap, ConfigOption, ConfigSubject};
use net::{
    ClientAccess, ClusterKey, Identity,
    control::{ControlClient, ControlHandler, ControlPeer, ControlServer},
};
use telemetry::clock::{boot_clock_now, wall_clock_milliseconds};
use tokio::{
    net::TcpListener,
    sync::{Notify, mpsc},
};
use types::{BootNonce, EntityKind, EntityName, Epoch, Error};
use wire::{ControlReply, ControlRequest, MapShare};

use crate::{
    Collector, ManagerSettings, admin,
    board::Board,
    http::{Site, router, serve},
    inquiries,
};

/// How often the monitors hear that this manager lives, and what it knows.
const BEACON_INTERVAL: Duration = Duration::from_secs(1);
/// How long the monitors have for an answer.
const ANSWER_DEADLINE: Duration = Duration::from_secs(5);

/// Hears OSDs.
struct Handler {
    collector: Arc<Mutex<Collector>>,
    /// Told when the last group serves that was waited for.
    all_serve: Arc<Notify>,
}

#[async_trait::async_trait]
impl ControlHandler for Handler {
    async fn handle(&self, peer: ControlPeer, request: ControlRequest) -> ControlReply {
        let peer = peer.entity;
        let ControlRequest::Statistics(report) = request else {
            return ControlReply::Failed(Error::invalid(
                "a manager accepts only statistics reports; send this request to a monitor",
            ));
        };
        if peer.osd_id() != Some(report.osd.osd) {
            return ControlReply::Failed(Error::denied(format!("{peer} cannot report for osd.{}", report.osd.osd)));
        }
        if self.collector.lock().unwrap_or_else(PoisonError::into_inner).note(boot_clock_now(), *report) {
            self.all_serve.notify_one();
        }
        ControlReply::Done
    }

    async fn subscribe(&self, _peer: ControlPeer, _have: Epoch) -> mpsc::Receiver<MapShare> {
        // A manager publishes no maps: the stream ends at once and the asker goes to a monitor.
        mpsc::channel(1).1
    }
}

/// Runs a manager until `shutdown` ends. `serving` is called once, with the address, when OSDs can report.
pub async fn run(
    settings: ManagerSettings,
    serving: impl FnOnce(SocketAddr),
    shutdown: impl Future<Output = ()>,
) -> Result<()> {
    let nonce = BootNonce(u64::from_le_bytes(random_bytes()?));
    let identity = Identity {
        cluster: settings.config.cluster,
        entity: EntityName::new(EntityKind::Mgr, settings.name.clone()),
        nonce,
        credential: ClusterKey::new(settings.config.cluster_key()?.0).into(),
    };
    let collector = Arc::new(Mutex::new(Collector::default()));
    let all_serve = Arc::new(Notify::new());
    let handler = Arc::new(Handler { collector: collector.clone(), all_serve: Arc::clone(&all_serve) });
    let (stop, stopping) = tokio::sync::oneshot::channel::<()>();
    // A dropped sender is a stop as well.
    let stopped = async move { drop(stopping.await) };
    let server = ControlServer::start(
        SocketAddr::new(settings.listen, 0),
        identity.clone(),
        ClientAccess::Nobody,
        handler,
        stopped,
    )
    .context("cannot listen for OSD reports")?;
    let dashboard = match &settings.dashboard {
        Some(dashboard) => Some(listen_for_browsers(SocketAddr::new(settings.listen, dashboard.port))?),
        None => None,
    };
    let board = Arc::new(Board::default());
    admin::declare(&settings.admin, &settings.name, &board, server.visitors());
    let address = server.local_address();
    serving(address);
    let control = ControlClient::new(identity, settings.config.monitors.clone());
    let heard = Heard { collector: &collector, all_serve: &all_serve };
    let working = work(&settings, &control, heard, &board, (address, nonce), dashboard);
    tokio::select! {
        result = working => result?,
        () = shutdown => {}
    }
    drop(stop);
    Ok(server.stopped().await?)
}

fn listen_for_browsers(address: SocketAddr) -> Result<TcpListener> {
    let listener = net::listen(address).map(|(listener, _)| listener);
    listener.with_context(|| {
        format!("cannot listen on {address} for the dashboard (choose another port with --dashboard-port)")
    })
}

/// What comes from OSDs.
#[derive(Clone, Copy)]
struct Heard<'a> {
    collector: &'a Mutex<Collector>,
    all_serve: &'a Notify,
}

async fn work(
    settings: &ManagerSettings,
    control: &ControlClient,
    heard: Heard<'_>,
    board: &Arc<Board>,
    own: (SocketAddr, BootNonce),
    dashboard: Option<TcpListener>,
) -> Result<()> {
    // As itself, by the cluster key: a manager may do what managers do.
    let config = Config { name: EntityName::new(EntityKind::Mgr, settings.name.clone()), ..settings.config.clone() };
    let cluster = Cluster::connect(&config).await.context("cannot connect to the monitors")?;
    admin::declare_settings(&settings.admin, &settings.name, &cluster);
    let beating = beat(settings, &cluster, control, heard, own, board);
    let Some((listener, dashboard)) = dashboard.zip(settings.dashboard.as_ref()) else { match beating.await {} };
    let address = listener.local_addr().context("cannot get the dashboard's listening address")?;
    let url = dashboard.url.clone().unwrap_or_else(|| format!("http://{address}/"));
    tracing::info!(url, "serving the dashboard");
    let site = Site::new(Arc::clone(board), cluster.clone(), settings.config.cluster_key()?, url.clone());
    tokio::select! {
        never = beating => match never {},
        never = serve(listener, router(site), board.broken_connections.clone()) => match never {},
        never = inquiries::ask_monitors(&cluster, board, &url) => match never {},
        never = inquiries::ask_for_buckets(&cluster, board, dashboard.buckets.as_deref()) => match never {},
    }
}

/// Tells the monitors that this manager lives, and pages and monitors what it knows. Between two beats they hear at once that it
/// has begun to collect, and that all groups serve: somebody may wait for that.
async fn beat(
    settings: &ManagerSettings,
    cluster: &Cluster,
    control: &ControlClient,
    heard: Heard<'_>,
    (address, nonce): (SocketAddr, BootNonce),
    board: &Board,
) -> Infallible {
    let subject = ConfigSubject::new(EntityName::new(EntityKind::Mgr, settings.name.clone()));
    let mut beacon = tokio::time::interval(BEACON_INTERVAL);
    beacon.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let is_active = |map: &ClusterMap| map.managers.active.as_ref().is_some_and(|manager| manager.nonce == nonce);
    let mut active = false;
    loop {
        tokio::select! {
            _ = beacon.tick() => {}
            () = heard.all_serve.notified() => {}
            Ok(_) = cluster.wait_for(|map| is_active(map) != active) => {}
        }
        let map = cluster.map();
        control.follow(map.map().monitor_addresses());
        let level = map.map().configuration.effective(&subject).word(ConfigOption::LogLevel);
        telemetry::logging::follow_level(level);
        active = is_active(map.map());
        // A standby hears no reports and knows nothing.
        let digest = active.then(|| {
            let figures = {
                let mut collector = heard.collector.lock().unwrap_or_else(PoisonError::into_inner);
                collector.figures(boot_clock_now(), &map)
            };
            let digest = Box::new(figures.digest.clone());
            board.publish(wall_clock_milliseconds(), Arc::clone(&map), figures);
            digest
        });
        if !active {
            board.stand_by();
        }
        let request = ControlRequest::ManagerBeacon { name: settings.name.clone(), address, nonce, digest };
        if let Err(error) = control.call(request, ANSWER_DEADLINE).await {
            tracing::info!(%error, "cannot send the beacon to any monitor");
        }
    }
}

fn random_bytes() -> Result<[u8; 8]> {
    let mut bytes = [0; 8];
    getrandom::fill(&mut bytes).context("cannot get random bytes from the operating system")?;
    Ok(bytes)
}
