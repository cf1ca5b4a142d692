//! The life of a manager process.

use std::{
    convert::Infallible,
    net::SocketAddr,
    sync::{Arc, Mutex, OnceLock},
    time::Duration,
};

use anyhow::{Context, Result};
use client::{Cluster, Config};
use futures::future::BoxFuture;
use map::{ClusterMap, ConfigOption, ConfigSubject, Mapping, PublishedMap, ReportPacer};
use net::{
    ClientAccess, Identity, Service, ServiceTickets,
    control::{ControlClient, ControlHandler, ControlPeer, ControlServer},
};
use platform::random_number;
use telemetry::clock::{boot_clock_now, wall_clock_milliseconds};
use tokio::{
    net::TcpListener,
    sync::{Notify, mpsc},
};
use types::{BootNonce, EntityKind, EntityName, Epoch, Error, Release};
use wire::{CommandAnswer, CommandRequest, ControlReply, ControlRequest, MapShare, MessageReply, SpaceReport};

use crate::{
    Collector, Extensions, ManagerSettings, admin,
    api::Gateways,
    board::{Board, Role},
    digests::{Updates, shortened},
    http::{Site, metrics_router, router, serve},
    inquiries,
    shared_state::{Manager, lock, ticks},
    tell,
};

/// How often the monitors hear that this manager lives, and what it knows.
const BEACON_INTERVAL: Duration = Duration::from_secs(1);
/// A standby sends fewer beacons, but at least three within `mon_mgr_beacon_grace`.
const STANDBY_BEACON_INTERVAL: Duration = Duration::from_secs(3);
/// Limits the traffic of space reports in a large cluster to about 200 kB/s.
const REPORTED_PGS_PER_SECOND: u64 = 4000;
/// A new leader lacks the space report for at most this long.
const SPACE_REPEATED_AFTER: Duration = Duration::from_secs(5);
/// How long the monitors have for an answer.
const ANSWER_DEADLINE: Duration = Duration::from_secs(5);

/// Receives reports from OSDs, commands from monitors, and polls from all daemons.
#[derive(Default)]
struct Handler {
    collector: Arc<Mutex<Collector>>,
    /// Notified when the last inactive PG becomes active.
    all_serve: Notify,
    /// Set once the monitors are reached.
    manager: OnceLock<Manager>,
}

impl Handler {
    async fn command(&self, peer: &EntityName, command: &CommandRequest) -> Result<CommandAnswer, Error> {
        let active = self.manager.get().filter(|manager| manager.board.role() == Role::Active);
        let manager = active.ok_or_else(|| Error::retry("this manager is not active"))?;
        if command.prefix == tell::POLL {
            manager.tells.poll(peer, command, manager.cluster.map().idle_interval()).await
        } else if let Some(osd) = peer.osd_id().filter(|_| command.prefix == SpaceReport::COMMAND) {
            let report = wire::decode_space_report(&command.input)?;
            lock(&self.collector).note_space(osd, report);
            Ok(CommandAnswer::default())
        } else if peer.kind == EntityKind::Mon {
            manager.execute(command).await
        } else {
            Err(Error::denied(format!("{peer} must send commands to a monitor")))
        }
    }
}

#[async_trait::async_trait]
impl ControlHandler for Handler {
    async fn handle(&self, peer: ControlPeer, request: ControlRequest) -> ControlReply {
        let peer = peer.entity;
        let report = match request {
            ControlRequest::Statistics(report) => report,
            ControlRequest::Command(command) => {
                return self.command(&peer, &command).await.map_or_else(ControlReply::Failed, ControlReply::Answer);
            }
            _ => return ControlReply::Failed(Error::invalid("send this request to a monitor, not to a manager")),
        };
        if peer.osd_id() != Some(report.osd.osd) {
            return ControlReply::Failed(Error::denied(format!("{peer} cannot report for osd.{}", report.osd.osd)));
        }
        if lock(&self.collector).note(boot_clock_now(), *report) {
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
    run_with(settings, Extensions::default(), serving, shutdown).await
}

/// Like [`run`], with optional parts.
pub async fn run_with(
    settings: ManagerSettings,
    extensions: Extensions,
    serving: impl FnOnce(SocketAddr),
    shutdown: impl Future<Output = ()>,
) -> Result<()> {
    let nonce = BootNonce(random_number()?);
    let entity = EntityName::new(EntityKind::Mgr, settings.name.clone());
    let credential = Config { name: entity.clone(), ..settings.config.clone() }.credential()?;
    let identity = Identity { cluster: settings.config.cluster, entity, nonce, credential };
    let tickets = ServiceTickets::new(Service::Mgr);
    let handler = Arc::new(Handler::default());
    let (stop, stopping) = tokio::sync::oneshot::channel::<()>();
    // A dropped sender is a stop as well.
    let stopped = async move { drop(stopping.await) };
    let server = ControlServer::start(
        SocketAddr::new(settings.listen, 0),
        identity.clone(),
        ClientAccess::Tickets(tickets.clone()),
        handler.clone(),
        stopped,
    )
    .context("cannot listen for OSD reports")?;
    let dashboard = match &settings.dashboard {
        Some(dashboard) => Some(listen_for_browsers(SocketAddr::new(
            extensions.dashboard_listen.unwrap_or(settings.listen),
            dashboard.port,
        ))?),
        None => None,
    };
    let board = Arc::new(Board::default());
    admin::declare(&settings.admin, &settings.name, &board, server.visitors());
    let address = server.local_address();
    serving(address);
    let control = ControlClient::new(identity, settings.config.monitors.clone());
    let working = work(&settings, extensions, &control, &handler, &board, (address, nonce), dashboard);
    tokio::select! {
        result = working => result?,
        never = tickets.follow_on_demand(&control) => match never {},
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

/// The future is boxed so that it is compiled in this crate, with optimization, and not in the caller's.
fn work<'a>(
    settings: &'a ManagerSettings,
    extensions: Extensions,
    control: &'a ControlClient,
    handler: &'a Handler,
    board: &'a Arc<Board>,
    own: (SocketAddr, BootNonce),
    dashboard: Option<TcpListener>,
) -> BoxFuture<'a, Result<()>> {
    Box::pin(async move {
        let name = EntityName::new(EntityKind::Mgr, settings.name.clone());
        let config = Config { name: name.clone(), ..settings.config.clone() };
        let cluster = Cluster::connect(&config).await.context("cannot connect to the monitors")?;
        admin::declare_settings(&settings.admin, &settings.name, &cluster);
        let manager = handler.manager.get_or_init(|| Manager {
            cluster: cluster.clone(),
            subject: ConfigSubject::new(name),
            collector: Arc::clone(&handler.collector),
            board: Arc::clone(board),
            balancer: Default::default(),
            tells: Default::default(),
            owners: extensions.owners,
            history: Mutex::default(),
            mapping: Arc::default(),
        });
        let managing = async {
            tokio::select! {
                // The beacon computes the figures that the others use in the same tick.
                biased;
                never = beat(&settings.name, manager, control, &handler.all_serve, own) => never,
                never = manager.record_history() => never,
                never = report_space(manager, control) => never,
                never = manager.update_outlook() => never,
                never = manager.balance() => never,
                never = manager.repair_upmaps() => never,
            }
        };
        // This also starts the reports of a wrong clock and of failing tasks.
        let clock = cluster.clock().await?;
        let Some((listener, dashboard)) = dashboard.zip(settings.dashboard.as_ref()) else { match managing.await {} };
        let address = listener.local_addr().context("cannot get the dashboard's listening address")?;
        let address = if address.ip().is_unspecified() { (settings.listen, address.port()).into() } else { address };
        let scheme = if extensions.certificate.is_some() { "https" } else { "http" };
        let url = dashboard.url.clone().unwrap_or_else(|| format!("{scheme}://{address}/"));
        tracing::info!(url, "serving the dashboard");
        let key = session_key(&config, &cluster).await?;
        let gateways = Gateways::new(config.sockets_directory(), Arc::clone(&manager.tells));
        let site = Arc::new(Site::new(
            Arc::clone(board),
            cluster.clone(),
            clock,
            &key,
            url.clone(),
            extensions.directory,
            gateways,
        ));
        let routes = if extensions.metrics_only {
            metrics_router(Arc::clone(&site))
        } else {
            router(Arc::clone(&site), &extensions.endpoints)
        };
        tokio::select! {
            never = managing => match never {},
            never = serve(listener, extensions.certificate, extensions.behind_proxy, routes, board.broken_connections.clone()) => match never {},
            never = site.accounts.refresh() => match never {},
            never = inquiries::ask_monitors(&cluster, board, &url) => match never {},
            never = inquiries::ask_for_buckets(&cluster, board, dashboard.buckets.as_deref()) => match never {},
        }
    })
}

/// The secret behind dashboard sessions, which all managers share.
async fn session_key(config: &Config, cluster: &Cluster) -> Result<client::ClusterKey> {
    if config.credential()?.has_cluster_key() {
        return Ok(config.cluster_key()?);
    }
    let reply: replies::auth::Key = cluster.command_as("auth dashboard-key", client::CommandArguments::new()).await?;
    let key: client::EntityKey = reply.key.parse()?;
    Ok(client::ClusterKey(*key.expose()))
}

/// Sends beacons, and one at once when this manager becomes active, when all PGs do, or when a map moves some.
/// The active manager also sends the digest, which the dashboard shows as well.
async fn beat(
    name: &str,
    manager: &Manager,
    control: &ControlClient,
    all_serve: &Notify,
    (address, nonce): (SocketAddr, BootNonce),
) -> Infallible {
    let Manager { cluster, board, .. } = manager;
    let mut beacon = ticks(BEACON_INTERVAL);
    let is_active = |map: &ClusterMap| map.managers.active.as_ref().is_some_and(|manager| manager.nonce == nonce);
    let (mut active, mut updates) = (false, Updates::new(nonce));
    // A standby receives no reports, and so has no use for a mapping.
    let mut mapping: Option<Mapping> = None;
    // When and for which epoch the published figures were computed, and their scope.
    let (mut computed, mut scope) = (None, wire::DigestScope::default());
    let plain_beacon = ControlRequest::ManagerBeacon { name: name.to_owned(), address, nonce, digest: None };
    let mut rest_until = boot_clock_now();
    let mut standby_beacons = ReportPacer::new(0);
    loop {
        let followed = mapping.as_ref().map(|mapping| mapping.map().epoch());
        let is_news = |map: &ClusterMap| is_active(map) != active || followed.is_some_and(|epoch| epoch != map.epoch);
        let is_due = tokio::select! {
            _ = beacon.tick() => true,
            () = all_serve.notified() => true,
            Ok(_) = cluster.wait_for(is_news) => false,
        };
        let map = cluster.map();
        control.follow(map.map().monitor_addresses());
        let level = manager.settings().word(ConfigOption::LogLevel);
        telemetry::logging::follow_level(level);
        active = is_active(&map);
        let mut digest = None;
        if active {
            let mapping = match mapping.take_if(|mapping| Arc::ptr_eq(mapping.map(), &map)) {
                Some(current) => mapping.insert(current),
                None => {
                    let next = with_beacons(control, &plain_beacon, follow_map(mapping.take(), &map)).await;
                    mapping.insert(next)
                }
            };
            if boot_clock_now() < rest_until {
                send_beacon(control, plain_beacon.clone()).await;
                continue;
            }
            if !(lock(&manager.collector).follow(mapping) || is_due || followed.is_none()) {
                continue;
            }
            let now = boot_clock_now();
            let holds = |(at, epoch)| epoch == map.epoch() && lock(&manager.collector).is_idle_since(at, now, &map);
            if board.is_watched() || !computed.is_some_and(holds) {
                let mut figures;
                (figures, scope) = lock(&manager.collector).scoped_figures(now, &map);
                manager.add_overdue_scrubs(&mut figures.digest);
                board.set_served(lock(&manager.collector).served().clone());
                board.publish(wall_clock_milliseconds(), Arc::clone(&map), figures);
                computed = Some((now, map.epoch()));
            }
            let figures = board.figures();
            let call = |message: wire::ControlMessage| async move {
                MessageReply::try_from(control.send(&message.into(), ANSWER_DEADLINE).await?)
            };
            let has_gate = map.daemons_support(Release::SEVENTH);
            let sending = async {
                if has_gate { updates.send(&figures, &scope, call).await } else { Err(wire::unknown_message()) }
            };
            match with_beacons(control, &plain_beacon, sending).await {
                Ok(()) => board.acknowledged_digests.increment(),
                Err(error) if wire::is_unknown_message(&error) => digest = Some(Box::new(shortened(&figures.digest))),
                Err(error) => tracing::info!(%error, "cannot send the PG statistics to the monitors"),
            }
            // With very many PGs that are not clean, one digest after the other would leave no time for their reports.
            // The time of sending counts too, because the leader spends it on the same rows.
            let digest_time = boot_clock_now().since(now);
            if map.paces_reports() && digest_time > BEACON_INTERVAL / 2 {
                rest_until = boot_clock_now() + digest_time.min(ANSWER_DEADLINE);
            }
        } else {
            (mapping, computed) = (None, None);
            manager.tells.end_polls();
            board.stand_by();
            let (now, grace) = (boot_clock_now(), manager.settings().duration(ConfigOption::MgrBeaconGrace));
            if standby_beacons.take_due(now, STANDBY_BEACON_INTERVAL.min(grace / 3), &map.epoch())
                && send_beacon(control, plain_beacon.clone()).await
            {
                standby_beacons.note_delivered(now, map.epoch());
            }
            continue;
        }
        let has_digest = digest.is_some();
        let request = ControlRequest::ManagerBeacon { name: name.to_owned(), address, nonce, digest };
        if send_beacon(control, request).await && has_digest {
            board.acknowledged_digests.increment();
        }
    }
}

/// Returns whether the monitors have accepted the beacon.
async fn send_beacon(control: &ControlClient, beacon: ControlRequest) -> bool {
    let reply = control.call(beacon, ANSWER_DEADLINE).await;
    let reply = reply.inspect_err(|error| tracing::info!(%error, "cannot send the beacon to any monitor"));
    matches!(reply, Ok(ControlReply::Done))
}

/// Sends beacons for as long as `work` takes. The first digest of a large cluster can take longer than the monitors wait
/// for a beacon, and each successor would be replaced in the same way.
async fn with_beacons<T>(control: &ControlClient, beacon: &ControlRequest, work: impl Future<Output = T>) -> T {
    let beacons = async {
        loop {
            platform::pause(BEACON_INTERVAL).await;
            send_beacon(control, beacon.clone()).await;
        }
    };
    tokio::select! {
        outcome = work => outcome,
        never = beacons => never,
    }
}

/// Places the PGs by `map`, off the thread that receives reports.
async fn follow_map(mapping: Option<Mapping>, map: &Arc<PublishedMap>) -> Mapping {
    let map = Arc::clone(map);
    let placing = tokio::task::spawn_blocking(move || {
        let mut mapping = mapping.unwrap_or_else(|| Mapping::of(&map));
        mapping.follow(&map);
        mapping
    });
    placing.await.expect("placing PGs does not panic, and the runtime outlives this future")
}

/// Sends the monitors the space of the PGs while this manager is active.
async fn report_space(manager: &Manager, control: &ControlClient) -> Infallible {
    let mut interval = ticks(BEACON_INTERVAL);
    let mut pacer = ReportPacer::new(0);
    loop {
        interval.tick().await;
        let (map, now) = (manager.cluster.map(), boot_clock_now());
        if manager.board.role() != Role::Active || !map.daemons_support(Release::FOURTH) {
            continue;
        }
        let (pgs, request) = {
            let figures = manager.board.figures();
            (figures.space.pgs.len() as u64, figures.space.to_request())
        };
        if pacer.take_due(now, SPACE_REPEATED_AFTER, &request) {
            match control.call(request.clone(), ANSWER_DEADLINE).await {
                Ok(ControlReply::Failed(error)) | Err(error) => {
                    tracing::debug!(%error, "cannot report the space of the PGs");
                }
                Ok(_) => pacer.note_delivered(now, request),
            }
        }
        for _ in 0..pgs / REPORTED_PGS_PER_SECOND {
            interval.tick().await;
        }
    }
}
