//! `ika mount`: serves a FUSE mount, by default from a process in the background.

use std::{
    env,
    io::{self, BufRead, BufReader},
    os::unix::process::CommandExt,
    path::absolute,
    process::{Command, Stdio},
};

use anyhow::{Context, Result, anyhow, ensure};
use client::{Cluster, Config};
use filesystem::{FileSystem, MountOptions};

use super::{announce_ready, multi_thread, shutdown_signal, start_log};
use crate::{
    arguments::{
        daemon::LogFormat,
        mount::{DETACHED_VARIABLE, Mount},
    },
    local_cluster::own_program,
};

/// Mounts a file system. Without `--foreground`, returns as soon as the mount serves.
pub fn execute(mut arguments: Mount) -> Result<()> {
    let options = arguments.apply_options()?;
    let directory = &arguments.directory;
    let metadata = directory.metadata().with_context(|| format!("cannot mount on {}", directory.display()))?;
    ensure!(metadata.is_dir(), "cannot mount on {}: it is not a directory", directory.display());
    let mut config = Config::load(&absolute(Config::find(arguments.config.as_deref())?)?)?;
    config.name = arguments.name.clone().unwrap_or(config.name);
    config.keyring = arguments.keyring.as_ref().map(absolute).transpose()?.or(config.keyring);
    if !arguments.foreground && !arguments.detached {
        return detach();
    }
    let (directory, mut log) = (directory.canonicalize()?, arguments.log.as_ref().map(absolute).transpose()?);
    if arguments.detached {
        nix::unistd::setsid().context("leave the terminal's session")?;
        env::set_current_dir("/").context("leave the working directory")?;
        let logs = config.folder.join("log");
        let is_writable = nix::unistd::access(&logs, nix::unistd::AccessFlags::W_OK).is_ok();
        log = log.or(is_writable.then(|| logs.join("mount.log")));
    }
    start_log("mount", &std::process::id().to_string(), log.as_deref(), LogFormat::Text)?;
    let report = |error: &anyhow::Error| {
        if arguments.detached {
            announce_ready(&format!("{FAILED}{error:#}"));
        }
    };
    multi_thread()?.block_on(async {
        let mut shutdown = std::pin::pin!(shutdown_signal()?);
        let fs = tokio::select! {
            fs = connect(&config, &arguments, options.is_read_only()) => fs.inspect_err(report)?,
            () = &mut shutdown => return Ok(()),
        };
        let served = async {
            let mounted = fuse::Mount::new(&fs, &arguments.source, &directory, &options);
            let mounted = mounted.with_context(|| format!("mount on {}", directory.display())).inspect_err(report)?;
            announce_ready(&format!("{} is mounted on {}", arguments.source, directory.display()));
            mounted.serve(shutdown).await.context("serve the mount")
        };
        let outcome = served.await;
        fs.unmount().await.context("write the buffered data")?;
        outcome
    })
}

/// Begins the line by which the background process reports a failure. Its standard error may already be its log.
const FAILED: &str = "failed: ";

async fn connect(config: &Config, arguments: &Mount, is_read_only: bool) -> Result<FileSystem> {
    let (name, path) = arguments.source.split_once(':').unwrap_or((&arguments.source, "/"));
    let mut options = MountOptions::default();
    (options.path, options.read_only) = (path.to_owned(), is_read_only);
    let late = |what: &str| anyhow!("{what} after {:?}; see `ika fs status`", arguments.timeout);
    let deadline = tokio::time::Instant::now() + arguments.timeout;
    let cluster = tokio::time::timeout_at(deadline, Cluster::connect(config)).await;
    let cluster = cluster.map_err(|_| late("no monitor has replied"))??;
    let fs = tokio::time::timeout_at(deadline, FileSystem::mount(&cluster, name, options)).await;
    Ok(fs.map_err(|_| late("no metadata server has replied"))??)
}

/// Runs this command again in the background, and waits for its first line.
fn detach() -> Result<()> {
    let mut words = env::args_os();
    let mut command = Command::new(own_program()?);
    command.arg0(words.next().unwrap_or_default()).args(words).env(DETACHED_VARIABLE, "true");
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().context("start the background process")?;
    let mut line = String::new();
    BufReader::new(child.stdout.take().context("standard output is a pipe")?).read_line(&mut line)?;
    if !line.is_empty() && !line.starts_with(FAILED) {
        return Ok(());
    }
    let messages = io::read_to_string(child.stderr.take().context("standard error is a pipe")?)?;
    let status = child.wait()?;
    Err(match line.strip_prefix(FAILED) {
        Some(cause) => anyhow!("{}", cause.trim_end()),
        None => anyhow!("the mount failed ({status}): {}", messages.trim_end().trim_start_matches("ika: ")),
    })
}
