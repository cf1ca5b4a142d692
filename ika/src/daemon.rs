//! What every daemon process needs: a log, an admin socket, a runtime and signal handling. One module per daemon kind.
//!
//! With the cluster directory's `ika.toml`, an OSD, a manager or an MDS uses its key in `etc/NAME`. If it has none yet,
//! it first gets one as `client.admin`, which needs a quorum.

pub mod backup;
pub mod csi;
pub mod mds;
mod memory_limit;
pub mod mgr;
pub mod mon;
pub mod mount;
pub mod nbd;
pub mod nfs;
pub mod osd;
pub mod s3;

use std::{
    fs::{self, Permissions},
    io::Write,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
};

use anyhow::{Context, Result};
use client::Config;
use telemetry::{
    admin::{AdminDesk, AdminSocket},
    logging::{Destination, LineKind},
};
use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::arguments::daemon::{Daemon, LogFormat};

/// Completes on the first SIGTERM or SIGINT.
pub fn shutdown_signal() -> Result<impl Future<Output = ()>> {
    let mut terminate = signal(SignalKind::terminate()).context("install the SIGTERM handler")?;
    let mut interrupt = signal(SignalKind::interrupt()).context("install the SIGINT handler")?;
    Ok(async move {
        tokio::select! {
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
        }
    })
}

/// The daemon's admin socket. It opens first, so that it also replies while the daemon is still starting.
struct Admin {
    desk: AdminDesk,
    /// Dropping the socket removes its file.
    _socket: Option<AdminSocket>,
}

impl Admin {
    /// A daemon that cannot create its socket runs without one.
    fn begin(config: &Config, name: &str) -> Self {
        let desk = AdminDesk::default();
        let socket = AdminSocket::serve(&config.sockets_directory(), name, desk.clone());
        let socket =
            socket.inspect_err(|error| tracing::warn!(%error, "no admin socket; `ika daemon {name}` will fail"));
        Self { desk, _socket: socket.ok() }
    }
}

/// Starts the log of a daemon, which SIGHUP reopens. Call it before starting a runtime.
pub fn start_log(role: &str, id: &str, file: Option<&Path>, format: LogFormat) -> Result<()> {
    let destination = file.map_or(Destination::Stderr, |path| Destination::File(path.to_owned()));
    let kind = match format {
        LogFormat::Text => LineKind::Text,
        LogFormat::Json => LineKind::Json,
    };
    reopen_log_on_hangup()?;
    telemetry::logging::start(role, id, destination, kind).context("start the log")
}

/// Installs the SIGHUP handler. From then on the signal no longer ends the process, even if the stream is dropped.
pub fn hangup_signal() -> Result<Signal> {
    signal(SignalKind::hangup()).context("install the SIGHUP handler")
}

/// Handles SIGHUP on a thread of its own, so that it also works while the daemon opens its store or is stalled.
fn reopen_log_on_hangup() -> Result<()> {
    let runtime = current_thread()?;
    let mut hangups = runtime.block_on(async { hangup_signal() })?;
    let reopen_forever = async move {
        while hangups.recv().await.is_some() {
            match telemetry::logging::reopen() {
                Ok(()) => tracing::info!("received SIGHUP; reopened the log"),
                Err(error) => tracing::warn!(%error, "received SIGHUP, but cannot reopen the log file"),
            }
        }
    };
    let thread = std::thread::Builder::new().name("sighup".to_owned());
    thread.spawn(move || runtime.block_on(reopen_forever)).map(drop).context("start the SIGHUP thread")
}

fn load_config(path: &Path) -> Result<Config> {
    let (config, warnings) = Config::load_with_warnings(path)?;
    tracing::info!(version = env!("CARGO_PKG_VERSION"), cluster = %config.cluster, "daemon starting");
    for warning in warnings {
        tracing::warn!("{warning}");
    }
    Ok(config)
}

/// Applies `--keyring`, which must hold the daemon's key. Without it, a cluster directory may provide the key.
pub async fn with_keyring(config: Config, role: &str, id: &str, keyring: Option<&Path>) -> Result<Config> {
    let Some(path) = keyring else {
        // The daemon itself reports an invalid name.
        let Ok(name) = format!("{role}.{id}").parse() else { return Ok(config) };
        return local::with_daemon_key(config, &name).await;
    };
    anyhow::ensure!(role != "mon", "invalid --keyring: a monitor keeps its keyring in its data directory");
    let file = net::KeyFile::open(path, format!("{role}.{id}").parse()?, None)?;
    anyhow::ensure!(file.key().is_some(), "invalid --keyring {}: expected a key for {role}.{id}", path.display());
    Ok(Config { keyring: Some(file.path().to_owned()), ..config })
}

fn begin(role: &str, daemon: &Daemon) -> Result<(Config, Admin)> {
    start_log(role, &daemon.id, daemon.logging.log.as_deref(), daemon.logging.log_format)?;
    let config = with_keyring(load_config(&daemon.config)?, role, &daemon.id, daemon.keyring.as_deref());
    let config = current_thread()?.block_on(config)?;
    let config = match role {
        "mon" => Config { keyring: Some(std::path::absolute(daemon.data.join(::mon::KEYRING_FILE))?), ..config },
        _ => config,
    };
    telemetry::crash::watch(&crash_directory(daemon), &format!("{role}.{}", daemon.id));
    let admin = Admin::begin(&config, &format!("{role}.{}", daemon.id));
    serve_tells(&config, &format!("{role}.{}", daemon.id), admin.desk.clone())?;
    Ok((config, admin))
}

/// Serves `ika tell` and stores pending keys on a thread of its own, so that it also works while the daemon is starting or stalled.
fn serve_tells(config: &Config, name: &str, desk: AdminDesk) -> Result<()> {
    // The daemon itself reports an invalid name.
    let Ok(entity) = name.parse::<types::EntityName>() else { return Ok(()) };
    let (config, runtime) = (Config { name: entity.clone(), ..config.clone() }, current_thread()?);
    let serve = move || {
        if entity.kind != types::EntityKind::Mon {
            runtime.spawn(follow_pending_keys(config.clone()));
        }
        let Err(error) = runtime.block_on(::mgr::serve_tells(&config, entity, desk));
        tracing::warn!(%error, "`ika tell` cannot reach this daemon");
    };
    std::thread::Builder::new()
        .name("tell".to_owned())
        .spawn(serve)
        .map(drop)
        .context("start the thread for `ika tell`")
}

async fn follow_pending_keys(config: Config) {
    let Err(error) = config.follow_pending_keys().await;
    tracing::warn!(%error, "this daemon cannot rotate its key");
}

/// Closes a data directory to other users: a monitor's store has every key, and an OSD's has objects.
fn make_private(data: &Path) {
    if let Err(error) = fs::set_permissions(data, Permissions::from_mode(0o700)) {
        tracing::warn!(%error, "cannot close {} to other users", data.display());
    }
}

fn crash_directory(daemon: &Daemon) -> PathBuf {
    daemon.data.join("crash")
}

/// The kernel's hostname.
pub fn this_host() -> Result<String> {
    let name = nix::unistd::gethostname().context("get the hostname")?;
    Ok(name.to_string_lossy().into_owned())
}

/// Prints the readiness line, for which the process that started this daemon waits. That process may have exited.
pub fn announce_ready(line: &str) {
    tracing::info!("{line}");
    let mut out = std::io::stdout().lock();
    if let Err(error) = writeln!(out, "{line}").and_then(|()| out.flush()) {
        tracing::debug!(%error, "standard output is closed");
    }
}

/// A runtime with one thread per CPU.
fn multi_thread() -> Result<tokio::runtime::Runtime> {
    tokio::runtime::Builder::new_multi_thread().enable_all().build().context("start the runtime")
}

/// A single-threaded runtime.
pub fn current_thread() -> Result<tokio::runtime::Runtime> {
    tokio::runtime::Builder::new_current_thread().enable_all().build().context("start the runtime")
}
