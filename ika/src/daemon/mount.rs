//! `ika mount`: serves a FUSE mount, by default from a process in the background, with a standby process.

use std::{
    env,
    io::{self, BufRead, BufReader},
    os::unix::process::CommandExt,
    path::absolute,
    pin::pin,
    process::{self, Command, Stdio},
    time::Duration,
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
    local_cluster::{own_program, say},
};

/// Mounts a file system. Without `--foreground`, returns as soon as the mount serves.
pub fn execute(mut arguments: Mount) -> Result<()> {
    if arguments.options.iter().any(|option| option == "remount") {
        return remount(arguments);
    }
    let options = arguments.apply_options()?;
    let standby = arguments.standby_of.map(|_| fuse::Standby::inherit()).transpose().context("inherit the mount")?;
    if standby.is_none() {
        let directory = &arguments.directory;
        let metadata = directory.metadata().with_context(|| format!("cannot mount on {}", directory.display()))?;
        ensure!(metadata.is_dir(), "cannot mount on {}: it is not a directory", directory.display());
        arguments.directory = directory.canonicalize()?;
    }
    let connection = &mut arguments.connection;
    connection.config = Some(absolute(cli::find_config(connection.config.as_deref())?)?);
    for path in [&mut connection.entity_keyring, &mut arguments.log].into_iter().flatten() {
        *path = absolute(&*path)?;
    }
    let config = connection.load_config()?;
    if !arguments.foreground && !arguments.detached {
        // `mount -a` does not recognize such a mount, because its source is a loop device.
        let may_defer = arguments.defers_metadata || options.may_inherit_deferral();
        let is_repeated = may_defer && fuse::Mount::is_deferring_on(&arguments.source, &arguments.directory);
        return if is_repeated { Ok(()) } else { detach() };
    }
    if arguments.detached {
        nix::unistd::setsid().context("leave the terminal's session")?;
        env::set_current_dir("/").context("leave the working directory")?;
        let logs = config.folder.join("log");
        let is_writable = nix::unistd::access(&logs, nix::unistd::AccessFlags::W_OK).is_ok();
        arguments.log = arguments.log.or(is_writable.then(|| logs.join("mount.log")));
    }
    start_log("mount", &process::id().to_string(), arguments.log.as_deref(), LogFormat::Text)?;
    if let Some((standby, parent)) = standby.zip(arguments.standby_of) {
        return stand_by(&standby, parent, &config, &arguments, &options);
    }
    let report = |error: &anyhow::Error| {
        if arguments.detached {
            announce_ready(&format!("{FAILED}{error:#}"));
        }
    };
    multi_thread()?.block_on(async {
        let (mut shutdown, directory) = (pin!(shutdown_signal()?), &arguments.directory);
        let (fs, session) = tokio::select! {
            fs = connect(&config, &arguments, options.is_read_only()) => fs.inspect_err(report)?,
            () = &mut shutdown => return Ok(()),
        };
        let mounted = fuse::Mount::new(&fs, &arguments.source, directory, &options);
        let mounted = mounted.with_context(|| format!("mount on {}", directory.display())).inspect_err(report);
        serve(&fs, mounted, &arguments, standby_command(&arguments, &options, &session), shutdown).await
    })
}

/// Changes the kernel's flags of an existing mount. mount(8) adds the options from the mount table or from fstab.
fn remount(mut arguments: Mount) -> Result<()> {
    let is_from_kernel = |name: &str| matches!(name, "remount" | "user_id" | "group_id" | "blksize");
    arguments.options.retain(|option| !is_from_kernel(option.split('=').next().unwrap_or_default()));
    let is_fixed =
        |option: &&String| option.contains('=') && !option.starts_with("x-") || fuse::Options::is_fixed(option);
    let fixed: Vec<String> = arguments.options.iter().filter(is_fixed).cloned().collect();
    let (options, directory) = (arguments.apply_options()?, &arguments.directory);
    (directory.canonicalize())
        .and_then(|directory| fuse::remount(&directory, &options))
        .with_context(|| format!("cannot remount {}", directory.display()))?;
    if !fixed.is_empty() {
        eprintln!("note: these options keep the values that they had at the mount: {}", fixed.join(", "));
    }
    Ok(())
}

/// Waits for the death of the parent, and then serves its mount.
fn stand_by(
    standby: &fuse::Standby,
    parent: u32,
    config: &Config,
    arguments: &Mount,
    options: &fuse::Options,
) -> Result<()> {
    multi_thread()?.block_on(async {
        let take_over = async {
            standby.await_death(parent).await;
            loop {
                match connect(config, arguments, options.is_read_only()).await {
                    Ok((fs, session)) => break (standby.take_over(&fs, &arguments.directory).await, fs, session),
                    Err(error) => tracing::warn!("cannot take over the mount yet: {error:#}"),
                }
                platform::pause(RETRY_PAUSE).await;
            }
        };
        let (mounted, fs, session) = tokio::select! {
            taken = take_over => taken,
            () = standby.unmounted() => return Ok(()),
        };
        let next = standby_command(arguments, options, &session);
        serve(&fs, mounted.context("take over the mount"), arguments, next, shutdown_signal()?).await
    })
}

/// The standby runs this very executable, even after an upgrade has replaced the file.
fn standby_command(arguments: &Mount, options: &fuse::Options, session: &str) -> Command {
    let mut command = Command::new("/proc/self/exe");
    command.arg0("ika").args(["mount", "--foreground", "--options", if options.is_read_only() { "ro" } else { "rw" }]);
    command.args(["--standby-of", &process::id().to_string(), "--session", session]);
    command.args(arguments.cache_bytes.map(|bytes| format!("--options=cache_size={bytes}")));
    let connection = &arguments.connection;
    command.args(connection.name().map(|name| format!("--name={name}")));
    for (flag, path) in
        [("--config", &connection.config), ("--keyring", &connection.entity_keyring), ("--log", &arguments.log)]
    {
        if let Some(path) = path {
            command.arg(flag).arg(path);
        }
    }
    command.args(["--", &arguments.source]).arg(&arguments.directory).env_remove(DETACHED_VARIABLE).current_dir("/");
    command
}

async fn serve(
    fs: &FileSystem,
    mounted: Result<fuse::Mount>,
    arguments: &Mount,
    standby: Command,
    shutdown: impl Future<Output = ()>,
) -> Result<()> {
    let served = async {
        let mounted = mounted?;
        // A successor would let `fsync` succeed for changes that died with this process. On a loop device, a
        // successor that is killed could wait for its own reply to DESTROY.
        let has_standby = !fs.defers_metadata() && !mounted.is_on_loop_device();
        let standby = has_standby.then(|| mounted.start_standby(standby.into()));
        let standby = standby.transpose().context("start the standby process")?;
        announce_ready(&match mounted.warning().filter(|_| arguments.detached) {
            Some(warning) => format!("{WARNING}{warning}"),
            None => format!("{} is mounted on {}", arguments.source, arguments.directory.display()),
        });
        tokio::select! {
            served = mounted.serve(shutdown) => served.context("serve the mount"),
            Some(()) = async { standby?.await; Some(()) } => Ok(()),
        }
    };
    let outcome = served.await;
    fs.unmount().await.context("write the buffered data")?;
    outcome
}

/// The pause between a standby's attempts to reach the file system.
const RETRY_PAUSE: Duration = Duration::from_secs(5);
/// Begins the line by which the background process reports a failure. Its standard error may already be its log.
const FAILED: &str = "failed: ";
/// Begins the line by which the background process reports a mount that serves, with a warning.
const WARNING: &str = "warning: ";

/// Begins a line by which the background process says what it waits for. Another line follows.
const WAITING: &str = "waiting for ";
/// How long the command waits before it says for what.
const SILENT_MAX: Duration = Duration::from_secs(5);

/// Says what `work` waits for if it takes long.
async fn explaining<T>(arguments: &Mount, what: &str, work: impl Future<Output = T>) -> T {
    let mut work = Box::pin(work);
    if let Ok(value) = tokio::time::timeout(SILENT_MAX, &mut work).await {
        return value;
    }
    let line = format!("{WAITING}{what}");
    if arguments.detached {
        announce_ready(&line)
    } else {
        say(&line)
    }
    work.await
}

/// Also returns the name of the sessions, by which a standby ends them.
async fn connect(config: &Config, arguments: &Mount, is_read_only: bool) -> Result<(FileSystem, String)> {
    let (name, path) = arguments.source.split_once(':').unwrap_or((&arguments.source, "/"));
    let mut options = MountOptions::default();
    (options.path, options.read_only) = (path.to_owned(), is_read_only);
    (options.defers_metadata, options.cache_bytes) = (arguments.defers_metadata, arguments.cache_bytes);
    let timeout = arguments.connection.timeout.expect("the option has a default");
    let late = |what: &str| anyhow!("{what} after {timeout:?}; see `ika fs status`");
    let deadline = tokio::time::Instant::now() + timeout;
    let connecting = explaining(arguments, "a monitor; check that the cluster runs", Cluster::connect(config));
    let cluster = tokio::time::timeout_at(deadline, connecting).await;
    let cluster = cluster.map_err(|_| late("no monitor has replied"))??;
    let session = arguments.session.clone().unwrap_or_else(|| format!("mount-{}", cluster.client_id().0));
    (options.session_name, options.predecessor) = (session.clone(), session.clone());
    let what = format!("a metadata server of `{name}`; see `ika fs status`");
    let mounting = explaining(arguments, &what, FileSystem::mount(&cluster, name, options));
    let fs = tokio::time::timeout_at(deadline, mounting).await;
    Ok((fs.map_err(|_| late("no metadata server has replied"))??, session))
}

/// Runs this command again in the background, and waits for the line with its result.
fn detach() -> Result<()> {
    let mut words = env::args_os();
    let mut command = Command::new(own_program()?);
    command.arg0(words.next().unwrap_or_default()).args(words).env(DETACHED_VARIABLE, "true");
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().context("start the background process")?;
    let mut line = String::new();
    let mut output = BufReader::new(child.stdout.take().context("standard output is a pipe")?);
    while output.read_line(&mut line)? > 0 && line.starts_with(WAITING) {
        say(std::mem::take(&mut line).trim_end());
    }
    if line.starts_with(WARNING) {
        eprint!("ika: {line}");
    }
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
