//! `ika server`: signals, the order of the start, and output.

mod bucket_directories;
mod early_port;
mod https;
mod init_process;
mod minio_variables;
mod peering;
mod provisioning;
mod restore;
mod root_user;
mod run_as;
mod settings;

use std::{collections::BTreeSet, ffi::OsString, net::SocketAddr, pin::pin, process::ExitCode, time::Duration};

use anyhow::{Context, Result};
use client::Cluster;
use local::hosts::{Server, ServerOptions, daemon_options, delete_server, install_server, uninstall_server};
use s3::Administration;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};

use crate::{
    arguments::{self, daemon::LogFormat},
    daemon::{current_thread, shutdown_signal, start_log},
    end,
    host_options::{has_option, scheme_of},
    local_cluster::{export_line, own_program, print, row, say},
};
use early_port::EarlyPort;
use https::Https;
use provisioning::Pending;
use restore::Restore;
use settings::Settings;

const PROBE_INTERVAL: Duration = Duration::from_millis(50);
const ADDRESS_INTERVAL: Duration = Duration::from_secs(1);
/// How long the gateway may take to reply before the operator gets a hint.
const PATIENCE: Duration = Duration::from_secs(60);
/// How long a manager that replies may take to become active before the server is announced without it.
const ACTIVATION_WAIT_MAX: Duration = Duration::from_secs(30);

/// Runs the server until SIGTERM or SIGINT.
pub fn run(arguments: &arguments::server::Server) -> ExitCode {
    if arguments.dry_run {
        return end(preview(arguments));
    }
    if arguments.install || arguments.uninstall {
        return end(change_unit(arguments));
    }
    if let Err(error) = run_as::switch_user(arguments) {
        return end(Err(error));
    }
    if std::process::id() == 1 {
        return init_process::run().unwrap_or_else(|error| end(Err(error)));
    }
    end(serve(arguments))
}

fn read_settings(arguments: &arguments::server::Server) -> Result<Settings> {
    let text = |text: OsString| text.to_string_lossy().into_owned();
    let variables = std::env::vars_os().map(|(name, value)| (text(name), text(value)));
    Settings::new(arguments, own_program()?, variables)
}

fn preview(arguments: &arguments::server::Server) -> Result<()> {
    let mut lines = Server::preview(&read_settings(arguments)?.options)?;
    if lines.is_empty() {
        lines.push("These directories add no disk to a server.".to_owned());
    }
    print(&format!("{}\nNothing was changed.\n", lines.join("\n")))
}

fn change_unit(arguments: &arguments::server::Server) -> Result<()> {
    let mut options = ServerOptions::new(arguments.directories.clone(), own_program()?);
    options.db_directories.clone_from(&arguments.db_dir);
    let lines = current_thread()?.block_on(async {
        match (arguments.install, arguments.delete_data) {
            (true, _) => install_server(&options).await,
            (false, true) => delete_server(&options).await,
            (false, false) => uninstall_server(&options).await,
        }
    })?;
    print(&(lines.join("\n") + "\n"))
}

fn serve(arguments: &arguments::server::Server) -> Result<()> {
    start_log("host", "agent", None, LogFormat::Text)?;
    let mut settings = read_settings(arguments)?;
    settings.warnings.iter().for_each(|warning| say(warning));
    current_thread()?.block_on(async {
        let mut shutdown = pin!(shutdown_signal()?);
        let restore = tokio::select! {
            () = &mut shutdown => return Ok(()),
            restore = Box::pin(Restore::prepare(arguments)) => restore?,
        };
        let server = bucket_directories::open_server(&mut settings).await?;
        settings::enable_aliases_if_new(server.directory())?;
        let _record = crate::discovery::Record::publish(server.directory());
        if restore.is_some() {
            Restore::check_unused(&server)?;
        } else {
            Restore::check_finished(server.directory())?;
        }
        let outcome = loop {
            tokio::select! {
                () = &mut shutdown => break Ok(()),
                outcome = Box::pin(start_and_supervise(&server, &settings, restore.as_ref())) => match outcome {
                    Ok(()) => say("this host's address has changed; restarting the daemons"),
                    Err(error) => break Err(error),
                },
            }
        };
        let stopped = server.stop().await;
        outcome.and(stopped).map(|()| say("stopped"))
    })
}

/// Returns when the daemons must move to another address.
async fn start_and_supervise(server: &Server, settings: &Settings, restore: Option<&Restore>) -> Result<()> {
    // The start reports a port that is in use, or stops the gateway of the previous run that has it.
    let early_port = open_early_port(server, settings)
        .inspect_err(|error| tracing::debug!("the S3 port opens only with the gateway: {error:#}"))
        .unwrap_or_default();
    server.start_storage(&mut say).await?;
    if server.is_first_start()? {
        settings.daemon_options.store(server.directory())?;
    }
    settings.https.as_ref().map_or(Ok(()), |https| https.store(server.directory()))?;
    settings.daemon_options.warnings(&daemon_options(server.directory())?).iter().for_each(|warning| say(warning));
    let restore = match restore {
        Some(restore) => restore.begin(server).await?.then_some(restore),
        None => None,
    };
    let is_first_start = restore.is_none() && server.is_first_start()?;
    // The first key exists before the gateway accepts a connection.
    if is_first_start {
        let admin = server.connect().await?;
        let s3 = Administration::open(admin.clone()).await.context("open the S3 pools")?;
        tag_class_pools(&admin, &s3).await?;
        provisioning::set_up(&admin, &s3, server.directory(), settings).await?;
        server.enable_services(&admin).await?;
    }
    // A later start may have to wait for other hosts, so the agent runs meanwhile.
    let pending = if is_first_start || restore.is_some() { None } else { Pending::hold_services(server, settings)? };
    let finish = async {
        if let Some(restore) = restore {
            Box::pin(restore.finish(server, settings)).await?;
        }
        let provisioned = async {
            match pending {
                Some(pending) => pending.finish().await,
                None => Ok(()),
            }
        };
        let peered = async {
            peering::wait(server, settings.options.accept_loss).await;
            Ok(())
        };
        tokio::try_join!(provisioned, peered)?;
        if is_first_start || restore.is_some() {
            peering::wait_for_reports(server).await;
        }
        announce(server, early_port.as_ref(), settings.is_quiet).await?;
        // Only a server without a gateway still has the port.
        platform::pause(early_port::LINGER).await;
        early_port.iter().for_each(EarlyPort::close_if_kept);
        std::future::pending().await
    };
    server.agent().set_certificate_loader(crate::host_options::load_certificate);
    tokio::select! {
        () = server.supervise() => Ok(()),
        never = mgr_services::serve_disk_requests_with(server.agent()) => match never {},
        failed = finish => failed,
    }
}

fn open_early_port(server: &Server, settings: &Settings) -> Result<Option<EarlyPort>> {
    let Some(address) = server.gateway_address()? else { return Ok(None) };
    let certificate = match &settings.https {
        Some(https) => https.load()?,
        None => Https::stored(server)?.load()?,
    };
    EarlyPort::open(address, certificate).map(Some)
}

/// Lets the gateway's own key use the pools of storage classes. A converted cluster may have set them without the tag.
async fn tag_class_pools(admin: &Cluster, s3: &Administration) -> Result<()> {
    let mut untagged: BTreeSet<String> = admin.map().pools.values().map(|pool| pool.name.clone()).collect();
    untagged.retain(|name| !name.starts_with(".s3."));
    // STANDARD comes first, so a class that only follows it is not given a pool of its own.
    for (class, pool) in s3.storage_classes().await? {
        if untagged.remove(&pool) {
            s3.set_storage_class(&class, &pool).await.with_context(|| format!("open pool {pool} to the gateway"))?;
        }
    }
    Ok(())
}

/// Prints the addresses once the gateway and the dashboard reply.
async fn announce(server: &Server, early_port: Option<&EarlyPort>, is_quiet: bool) -> Result<()> {
    let (addresses, directory) = (server.addresses()?, server.directory());
    let heading = format!("The server {} is ready.\n", addresses.host);
    let mut text = heading.clone();
    for (name, role, address) in [("s3", "s3", addresses.s3), ("dashboard", "mgr", addresses.dashboard)] {
        let Some(port) = address.map(|address| address.port()) else { continue };
        let reachable = SocketAddr::new(addresses.listen, port);
        let replied = async || {
            if let Some(port) = early_port.filter(|_| role == "s3") {
                tokio::select! {
                    () = port.passed_on() => {}
                    () = wait_for_other_gateway_address(server, port.address) => port.close_if_kept(),
                }
            }
            wait_for_reply(reachable).await;
        };
        if tokio::time::timeout(PATIENCE, replied()).await.is_err() {
            say(&format!("{role} does not reply yet; see `ika status` and {}", directory.join("log").display()));
            replied().await;
        }
        if role == "mgr" && tokio::time::timeout(ACTIVATION_WAIT_MAX, wait_for_active_manager(reachable)).await.is_err()
        {
            say("no manager is active yet; see `ika status`");
        }
        let note = match address {
            Some(SocketAddr::V4(address)) if address.ip().is_unspecified() => {
                " (and all other IPv4 addresses of this host)"
            }
            Some(SocketAddr::V6(address)) if address.ip().is_unspecified() => " (and all other addresses of this host)",
            _ => "",
        };
        let is_off = has_option(directory, &addresses.host, role, "--metrics-only")?;
        let (name, path) = if is_off { ("metrics", "/metrics") } else { (name, "") };
        let scheme = scheme_of(directory, &addresses.host, role)?;
        if role == "s3" && scheme == "https" && !has_option(directory, &addresses.host, role, "--endpoint")? {
            say(&format!(
                "clients must use a name that the certificate has; to make `ika s3 env` print that name, run \
                 `ika config set s3 s3_endpoint https://NAME:{port}` and start the server again"
            ));
        }
        row(&mut text, name, format_args!("{scheme}://{reachable}{path}{note}"));
    }
    row(&mut text, "monitors", addresses.monitors.iter().map(ToString::to_string).collect::<Vec<_>>().join(","));
    row(&mut text, "commands", export_line(&directory.join("ika.toml")));
    print(if is_quiet { &heading } else { &text })
}

/// The agent may find that a floating address was set or removed while the server was stopped.
async fn wait_for_other_gateway_address(server: &Server, former: SocketAddr) {
    while !matches!(server.gateway_address(), Ok(Some(address)) if address != former) {
        platform::pause(ADDRESS_INTERVAL).await;
    }
}

/// The dashboard replies with 503 until a manager is active. With TLS, the reply is an alert, and this returns at once.
async fn wait_for_active_manager(address: SocketAddr) {
    let is_active = async || {
        let mut stream = TcpStream::connect(address).await?;
        stream.write_all(b"GET / HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n").await?;
        let mut reply = [0; 4096];
        stream.read(&mut reply).await.map(|length| !reply[..length].starts_with(b"HTTP/1.1 503"))
    };
    let mut interval = tokio::time::interval(PROBE_INTERVAL);
    interval.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    while !is_active().await.unwrap_or(false) {
        interval.tick().await;
    }
}

/// A daemon binds its port before it serves, so a connection alone proves nothing. A TLS server replies with an alert.
async fn wait_for_reply(address: SocketAddr) {
    let probe = async || {
        let mut stream = TcpStream::connect(address).await?;
        stream.write_all(b"GET /-/health HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n").await?;
        stream.read(&mut [0; 4096]).await
    };
    let mut interval = tokio::time::interval(PROBE_INTERVAL);
    interval.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    while probe().await.is_err() {
        interval.tick().await;
    }
}
