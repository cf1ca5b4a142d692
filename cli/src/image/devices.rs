//! Commands that map images to block devices of this host.

use std::{
    env,
    fs::File,
    io,
    path::Path,
    process::{Command, ExitCode, Stdio},
    time::Duration,
};

use block::ImageSpec;
use clap::{Args, Subcommand};
use client::{Error, Result};
use nbd::kernel::{DeviceServer, Mapping, RUN_DIRECTORY};
use serde_json::json;

use super::{arguments::Scope, session::Session};
use crate::{
    Declare,
    Effect::Reads,
    console::Console,
    figures::{Side, listing},
};

/// Set for the process that `map` starts in order to serve the device in the background.
const BACKGROUND_VARIABLE: &str = "IKA_MAP_BACKGROUND";

#[derive(Debug, Subcommand)]
pub(super) enum DeviceCommand {
    /// Map an image or a snapshot to a block device, or resume serving its device; needs root
    Map(MapOptions),
    /// Remove the block device of an image
    Unmap {
        /// The device, such as /dev/nbd0, or its image
        device: String,
        /// Remove the device even if it is in use; its unwritten data is lost
        #[arg(long)]
        force: bool,
    },
    /// List the images that are mapped on this host
    #[command(effect = Reads)]
    Showmapped,
}

#[derive(Debug, Args)]
pub(super) struct MapOptions {
    /// The image or the snapshot
    image: String,
    /// Refuse writes
    #[arg(long)]
    read_only: bool,
    /// Keep the image's lock, so that other clients cannot write
    #[arg(long, conflicts_with = "read_only")]
    exclusive: bool,
    /// Serve the device in this process until SIGTERM, for a service manager
    #[arg(long)]
    foreground: bool,
    /// Hold the device's requests this long while no process serves it, from 1 s to 7 d
    #[arg(long, value_name = "DURATION", default_value = "1d", value_parser = parse_reattach_timeout)]
    reattach_timeout: Duration,
    /// Accepted for Ceph's scripts
    #[arg(long, short = 't', value_name = "TYPE", value_parser = ["nbd"])]
    device_type: Option<String>,
}

fn parse_reattach_timeout(text: &str) -> Result<Duration> {
    let timeout = Some(types::parse_duration(text)?).filter(|timeout| (1..=7 * 86400).contains(&timeout.as_secs()));
    timeout.ok_or_else(|| Error::invalid(format!("invalid timeout `{text}`: expected 1 s to 7 d")))
}

impl DeviceCommand {
    /// Runs the command, unless it needs a connection to the cluster.
    pub fn run_locally(&self, scope: &Scope, console: Console) -> Option<Result<ExitCode>> {
        let outcome = match self {
            Self::Map(options) if options.foreground || env::var_os(BACKGROUND_VARIABLE).is_some() => return None,
            Self::Map(_) => return Some(map_in_background(console)),
            Self::Unmap { device, force } => find(scope, device).and_then(|mapping| mapping.unmap(*force)),
            Self::Showmapped => show(scope.console(console)),
        };
        Some(outcome.map(|()| ExitCode::SUCCESS))
    }
}

/// Runs the same command line in a new process, which closes its output when the device is ready.
fn map_in_background(console: Console) -> Result<ExitCode> {
    let failed = |error| Error::internal(format!("cannot start the process that serves the device: {error}"));
    let mut command = Command::new(env::current_exe().map_err(failed)?);
    command.args(env::args_os().skip(1)).env(BACKGROUND_VARIABLE, "1").stdin(Stdio::null()).stdout(Stdio::piped());
    let mut server = command.spawn().map_err(failed)?;
    let output = io::read_to_string(server.stdout.take().expect("the output is a pipe")).map_err(failed)?;
    if !output.is_empty() {
        return console.raw(output.as_bytes()).map(|()| ExitCode::SUCCESS);
    }
    // The process has printed the cause of its failure.
    let code = server.wait().map_err(failed)?.code().and_then(|code| u8::try_from(code).ok());
    Ok(code.filter(|code| *code != 0).map_or(ExitCode::FAILURE, ExitCode::from))
}

/// Serves the device until it is unmapped or `stop` completes.
pub(super) async fn map(session: &Session, options: MapOptions, stop: impl Future<Output = ()>) -> Result<()> {
    let mut stop = std::pin::pin!(stop);
    let attach = async {
        let spec = session.spec(&options.image)?;
        let image = if options.read_only { session.open_read_only(&spec).await? } else { session.open(&spec).await? };
        if options.exclusive {
            image.lock_acquire().await?;
        }
        DeviceServer::attach(image, options.reattach_timeout).await
    };
    let attached = tokio::select! {
        attached = attach => attached,
        () = &mut stop => Err(Error::closed("interrupted; the image is not mapped")),
    };
    let server = match attached {
        Ok(server) => server,
        Err(error) => return session.clean_up().await.and(Err(error)),
    };
    let device = server.mapping().device();
    session.console.show(|| device.clone(), || json!({ "device": device }))?;
    if !options.foreground {
        let log = Path::new(RUN_DIRECTORY).join(format!("nbd{}.log", server.mapping().index()));
        detach(&log).map_err(|error| Error::internal(format!("cannot continue in the background: {error}")))?;
    }
    server.run(stop).await
}

/// Leaves the terminal and the working directory, and sends errors to `log`.
fn detach(log: &Path) -> io::Result<()> {
    nix::unistd::setsid()?;
    env::set_current_dir("/")?;
    nix::unistd::dup2_stderr(platform::private_file::open_log(log)?)?;
    Ok(nix::unistd::dup2_stdout(File::create("/dev/null")?)?)
}

fn find(scope: &Scope, name: &str) -> Result<Mapping> {
    let spec = if name.starts_with('/') { None } else { Some(scope.spec(name)?) };
    let mut found = Mapping::list()?;
    found.retain(|mapping| mapping.device() == name || Some(mapping.spec()) == spec);
    match found.len() {
        0 => Err(Error::not_found(format!("`{name}` is not mapped on this host"))),
        1 => Ok(found.remove(0)),
        _ => Err(Error::invalid(format!("several devices were mapped as `{name}`; name the device"))),
    }
}

fn show(console: Console) -> Result<()> {
    const KEYS: [&str; 7] = ["id", "pool", "namespace", "name", "snap", "device", "pid"];
    let mut rows = Vec::new();
    for mapping in Mapping::list()? {
        let ImageSpec { pool, namespace, image, snapshot } = mapping.spec();
        let [snapshot, server] = [snapshot, mapping.server()?.map(|id| id.to_string())];
        let [snapshot, server] = [snapshot, server].map(|value| value.unwrap_or_else(|| "-".to_owned()));
        rows.push(vec![mapping.index().to_string(), pool, namespace, image, snapshot, mapping.device(), server]);
    }
    let titles = ["ID", "POOL", "NAMESPACE", "IMAGE", "SNAP", "DEVICE", "PID"].map(|title| (title, Side::Left));
    let object = |row: &Vec<String>| KEYS.into_iter().zip(row.clone()).collect::<serde_json::Value>();
    console.show(|| listing(&titles, rows.iter().cloned()), || rows.iter().map(object).collect())
}
