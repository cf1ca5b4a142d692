//! Running one daemon: its log, its runtime, its signals.

use std::{
    io::Write,
    path::{Path, PathBuf},
    sync::Arc,
};

use anyhow::{Context, Result, anyhow};
use async_trait::async_trait;
use client::{Cluster, Config};
use map::MapHistory;
use mgr::{BucketRow, BucketSource, DashboardSettings, ManagerSettings};
use net::ClusterKey;
use osd::{CreateSettings, DeviceSettings, FreeSpace, OsdSettings, StoppedOsd, StorePaths};
use store::StoreOptions;
use telemetry::{
    admin::{AdminDesk, AdminSocket},
    logging::{Destination, LineKind},
};
use tokio::signal::unix::{SignalKind, signal};
use types::{OsdId, OsdUuid};

use crate::{
    arguments::{
        CreateMon, CreateOsd, Daemon, LogFormat, Mgr, MgrVerb, Mon, MonVerb, Osd, OsdVerb, RebuildMon, RunOsd, S3,
        S3Verb,
    },
    crash_reports,
    witness::{self, Witness},
};

/// Makes or runs a monitor.
pub fn mon(arguments: &Mon) -> Result<()> {
    match &arguments.verb {
        MonVerb::Run(daemon) => run_mon(daemon),
        MonVerb::Create(create) => create_mon(create),
        MonVerb::Rebuild(rebuild) => rebuild_mon(rebuild),
    }
}

fn rebuild_mon(arguments: &RebuildMon) -> Result<()> {
    let config = Config::load(&arguments.config)?;
    let history = |place: &PathBuf| -> Result<Option<MapHistory>> {
        let open = || -> types::Result<Option<MapHistory>> {
            let osd = StoppedOsd::open(&StorePaths::of(place, None), &StoreOptions::default())?;
            let history = osd.map_history()?;
            osd.close()?;
            Ok(history)
        };
        open().with_context(|| format!("read the maps of {}", place.display()))
    };
    let histories: Vec<Option<MapHistory>> = arguments.from_osds.iter().map(history).collect::<Result<_>>()?;
    let backup = arguments
        .from_backup
        .as_ref()
        .map(|path| std::fs::read(path).with_context(|| format!("read {}", path.display())));
    let rebuilt = current_thread()?.block_on(mon::rebuild(mon::RebuildSettings {
        cluster: config.cluster,
        key: ClusterKey::new(config.cluster_key()?.0),
        name: arguments.id.clone(),
        data: arguments.data.clone(),
        monitors: mon::members_in_order(&config.monitors),
        histories: histories.into_iter().flatten().collect(),
        backup: backup.transpose()?,
    }))?;
    println!(
        "mon.{} is made in {}; the newest map found is of epoch {}, and the new monitors go on at {}",
        arguments.id,
        arguments.data.display(),
        rebuilt.found,
        rebuilt.begins
    );
    println!("start it, and make the other monitors with `ika mon create --join`");
    Ok(())
}

fn create_mon(arguments: &CreateMon) -> Result<()> {
    let config = Config::load(&arguments.config)?;
    let members = mon::members_in_order(&config.monitors);
    let listed = members.iter().find(|member| member.name == arguments.id).map(|member| member.address);
    let address = arguments.address.or(listed).with_context(|| {
        format!("{} lists no address for mon.{}; give one with --address", arguments.config.display(), arguments.id)
    })?;
    mon::create(&mon::CreateSettings {
        cluster: config.cluster,
        name: arguments.id.clone(),
        data: arguments.data.clone(),
        address,
        beginning: if arguments.join { mon::Beginning::Joins } else { mon::Beginning::Founds(members) },
    })?;
    println!("mon.{} is made in {}", arguments.id, arguments.data.display());
    Ok(())
}

fn run_mon(daemon: &Daemon) -> Result<()> {
    let (config, admin) = begin("mon", daemon)?;
    let mut settings = mon::MonSettings::new(
        config.cluster,
        ClusterKey::new(config.cluster_key()?.0),
        daemon.id.clone(),
        daemon.data.clone(),
        config.monitors.clone(),
    );
    settings.admin = admin.desk.clone();
    let serving = |address: std::net::SocketAddr| say_serving(&format!("mon.{} serves on {address}", daemon.id));
    // One worker: monitors agree on one thing after the other, and whatever passes from thread to thread wakes one up.
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
    let name = format!("mon.{}", daemon.id);
    runtime.block_on(async {
        let running = mon::run(settings, serving, shutdown_signal()?);
        crash_reports::beside(running, config, &name, &crash_folder(daemon)).await
    })
}

/// Makes or runs an OSD.
pub fn osd(arguments: &Osd) -> Result<()> {
    match &arguments.verb {
        OsdVerb::Run(run) => run_osd(run),
        OsdVerb::Create(create) => create_osd(create),
        OsdVerb::Witness(of) => witness::witness(of),
    }
}

fn create_osd(arguments: &CreateOsd) -> Result<()> {
    let config = Config::load(&arguments.daemon.config)?;
    osd::create(&CreateSettings {
        cluster: config.cluster,
        id: osd_id(&arguments.daemon)?,
        uuid: arguments.uuid.map(OsdUuid),
        data: arguments.daemon.data.clone(),
        size: arguments.size,
        store: StoreOptions::default(),
    })?;
    println!("osd.{} is made in {}", arguments.daemon.id, arguments.daemon.data.display());
    Ok(())
}

fn run_osd(arguments: &RunOsd) -> Result<()> {
    let daemon = &arguments.daemon;
    let (config, admin) = begin("osd", daemon)?;
    let host = match &arguments.host {
        Some(host) => host.clone(),
        None => this_host()?,
    };
    let settings = OsdSettings {
        cluster: config.cluster,
        key: ClusterKey::new(config.cluster_key()?.0),
        monitors: config.monitors.clone(),
        id: osd_id(daemon)?,
        nonce: osd::draw_nonce()?,
        host,
        listen: daemon.listen,
        local_socket: !arguments.no_local_socket,
        admin: admin.desk.clone(),
    };
    let memory_bytes = usize::try_from(arguments.memory).context("--memory is more than this machine can address")?;
    let device = DeviceSettings {
        data: daemon.data.clone(),
        store: StoreOptions { memory_bytes, ..StoreOptions::default() },
        free_space: if arguments.discard { FreeSpace::Discarded } else { FreeSpace::Kept },
    };
    let serving = |address: std::net::SocketAddr| say_serving(&format!("osd.{} serves on {address}", daemon.id));
    let name = format!("osd.{}", daemon.id);
    let witness = Witness::start(arguments, settings.nonce);
    let runtime = tokio::runtime::LocalRuntime::new().context("start the runtime")?;
    let ended = runtime.block_on(async {
        let running = osd::run(settings, device, serving, shutdown_signal()?);
        crash_reports::beside(running, config, &name, &crash_folder(daemon)).await
    });
    // Its tasks have the OSD's sockets.
    drop(runtime);
    match &ended {
        Ok(()) => witness.into_iter().for_each(Witness::dismiss),
        Err(error) if error.is::<osd::DeviceFailed>() => telemetry::crash::report(&error.to_string(), ""),
        Err(_) => {}
    }
    ended
}

/// Runs a manager.
pub fn run_mgr(arguments: &Mgr) -> Result<()> {
    let MgrVerb::Run(run) = &arguments.verb;
    let daemon = &run.daemon;
    let (config, admin) = begin("mgr", daemon)?;
    let dashboard = run.dashboard_port.map(|port| DashboardSettings {
        port,
        url: run.dashboard_url.clone(),
        buckets: Some(Arc::new(GatewayBuckets)),
    });
    let settings = ManagerSettings {
        config: config.clone(),
        name: daemon.id.clone(),
        listen: daemon.listen,
        dashboard,
        admin: admin.desk.clone(),
    };
    let serving = |address: std::net::SocketAddr| say_serving(&format!("mgr.{} serves on {address}", daemon.id));
    let name = format!("mgr.{}", daemon.id);
    current_thread()?.block_on(async {
        let running = mgr::run(settings, serving, shutdown_signal()?);
        crash_reports::beside(running, config, &name, &crash_folder(daemon)).await
    })
}

/// The manager does not know the gateway; here both are known.
#[derive(Debug)]
struct GatewayBuckets;

#[async_trait]
impl BucketSource for GatewayBuckets {
    async fn buckets(&self, cluster: &Cluster, count_max: usize) -> client::Result<Vec<BucketRow>> {
        let Some(s3) = s3::Administration::open_existing(cluster.clone()).await? else { return Ok(Vec::new()) };
        let row = |usage: s3::BucketUsage| BucketRow {
            name: usage.bucket.name,
            owner: usage.bucket.owner,
            objects: usage.objects,
            bytes: usage.bytes,
            created_ms: usage.bucket.created_ms,
        };
        Ok(s3.buckets(count_max).await?.into_iter().map(row).collect())
    }
}

/// Runs an S3 gateway.
pub fn run_s3(arguments: &S3) -> Result<()> {
    let S3Verb::Run(options) = &arguments.verb;
    start_log("s3", &options.id, options.log.as_deref(), options.log_format)?;
    let config = load_config(&options.config)?;
    let admin = Admin::begin(&config, &format!("s3.{}", options.id));
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build().context("start the runtime")?;
    runtime.block_on(async {
        let shutdown = shutdown_signal()?;
        let listener = s3::listen((options.listen, options.port).into())?;
        let address = listener.local_addr().context("ask for the port's number")?;
        let metrics = match options.metrics_port {
            Some(port) => Some(s3::listen((options.listen, port).into())?),
            None => None,
        };
        let settings = s3::Settings {
            name: format!("s3.{}", options.id),
            endpoint: options.endpoint.clone().unwrap_or_else(|| format!("http://{address}")),
            region: options.region.clone(),
        };
        tokio::pin!(shutdown);
        let opened = async {
            let cluster = Cluster::connect(&config).await.context("connect to the monitors")?;
            s3::Server::open(cluster, settings).await.context("open the gateway's pools")
        };
        // Without a quorum, or with a full cluster, this may take for ever.
        let server = tokio::select! {
            server = opened => server?,
            () = &mut shutdown => return Ok(()),
        };
        server.declare_answers(&admin.desk);
        let figures = metrics.as_ref().map(tokio::net::TcpListener::local_addr).transpose();
        let figures = figures.context("ask for the number of the port of metrics")?;
        let figures = figures.map(|address| format!(", its metrics on {address}")).unwrap_or_default();
        say_serving(&format!("s3.{} serves on {address}{figures}", options.id));
        Ok(server.run(listener, metrics, shutdown).await?)
    })
}

/// Ends with the first SIGTERM or SIGINT.
pub fn shutdown_signal() -> Result<impl Future<Output = ()>> {
    let mut terminate = signal(SignalKind::terminate()).context("listen for SIGTERM")?;
    let mut interrupt = signal(SignalKind::interrupt()).context("listen for SIGINT")?;
    Ok(async move {
        tokio::select! {
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
        }
    })
}

/// The door for operators of this host. It is open before anything else of the daemon is.
struct Admin {
    desk: AdminDesk,
    /// Held for as long as it shall be found.
    _socket: Option<AdminSocket>,
}

impl Admin {
    /// A daemon that cannot have a socket does its work all the same.
    fn begin(config: &Config, name: &str) -> Self {
        let desk = AdminDesk::default();
        let socket = AdminSocket::serve(&config.sockets_directory(), name, desk.clone());
        let socket = socket.inspect_err(|error| tracing::warn!(%error, "`ika daemon {name}` will find nobody"));
        Self { desk, _socket: socket.ok() }
    }
}

/// Starts the log of a daemon.
pub fn start_log(role: &str, id: &str, file: Option<&Path>, format: LogFormat) -> Result<()> {
    let destination = file.map_or(Destination::Stderr, |path| Destination::File(path.to_owned()));
    let kind = match format {
        LogFormat::Text => LineKind::Text,
        LogFormat::Json => LineKind::Json,
    };
    telemetry::logging::start(role, id, destination, kind).context("start the log")
}

fn load_config(path: &Path) -> Result<Config> {
    let config = Config::load(path)?;
    tracing::info!(version = env!("CARGO_PKG_VERSION"), cluster = %config.cluster, "the daemon begins");
    Ok(config)
}

fn begin(role: &str, daemon: &Daemon) -> Result<(Config, Admin)> {
    start_log(role, &daemon.id, daemon.log.as_deref(), daemon.log_format)?;
    let config = load_config(&daemon.config)?;
    telemetry::crash::watch(&crash_folder(daemon), &format!("{role}.{}", daemon.id));
    let admin = Admin::begin(&config, &format!("{role}.{}", daemon.id));
    Ok((config, admin))
}

fn crash_folder(daemon: &Daemon) -> PathBuf {
    daemon.data.join("crash")
}

/// An OSD's number, as `--id` gives it.
pub fn osd_id(daemon: &Daemon) -> Result<OsdId> {
    let number = daemon.id.parse().map_err(|_| anyhow!("--id is `{}`; an OSD's is a number", daemon.id))?;
    Ok(OsdId(number))
}

/// The name of this host.
pub fn this_host() -> Result<String> {
    let name = std::fs::read_to_string("/proc/sys/kernel/hostname").context("ask for the host's name")?;
    Ok(name.trim().to_owned())
}

/// Whoever started this daemon waits for this line; nobody may be listening any more.
fn say_serving(line: &str) {
    tracing::info!("{line}");
    let mut out = std::io::stdout().lock();
    if let Err(error) = writeln!(out, "{line}").and_then(|()| out.flush()) {
        tracing::debug!(%error, "nobody listens on standard output");
    }
}

/// A runtime on this thread.
pub fn current_thread() -> Result<tokio::runtime::Runtime> {
    tokio::runtime::Builder::new_current_thread().enable_all().build().context("start the runtime")
}
