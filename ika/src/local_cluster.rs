//! `ika up`, `ika join` and `ika down`: options, signals and output.
//!
//! In the foreground, SIGTERM or SIGINT stops all daemons of the cluster directory; during the start, it stops only
//! those that this command has started. SIGHUP is forwarded, so that the daemons reopen their logs and a closed
//! terminal stops nothing.

use std::{
    collections::BTreeMap,
    fmt::Write as _,
    io::{self, Write},
    path::{Path, PathBuf},
    pin::pin,
    time::Duration,
};

use anyhow::{Context, Result, bail};
use client::JoinToken;
use local::{JoinOptions, JoinPlan, Launched, PortChoice, RunningProcess, UpOptions, running_daemons};
use nix::sys::signal::Signal;

use crate::{
    arguments::host::{Down, Join, Up},
    daemon::{current_thread, hangup_signal, shutdown_signal},
    host_setup::{data_directory, join_options, resolve},
};

/// The pool that a new cluster comes with.
const DEMO_POOL: &str = "demo";
/// How often a foreground command checks whether any daemon still runs.
const WATCH_INTERVAL: Duration = Duration::from_secs(1);

/// Starts the cluster. In the foreground it runs until SIGINT or SIGTERM.
pub fn up(arguments: &Up) -> Result<()> {
    start_log("up")?;
    let options = UpOptions {
        data: arguments.data.clone(),
        program: own_program()?,
        mons: arguments.mons,
        osds: arguments.osds,
        hosts: arguments.hosts,
        osd_size_bytes: arguments.osd_size,
        listen: arguments.listen,
        pool: Some(DEMO_POOL.to_owned()),
        s3: Some(arguments.s3_port.map_or(PortChoice::Any, PortChoice::Exactly)),
        nbd: Some(arguments.nbd_port.map_or(PortChoice::Any, PortChoice::Exactly)),
        dashboard: Some(arguments.dashboard_port.map_or(PortChoice::Any, PortChoice::Exactly)),
    };
    let foreground = (!arguments.detach).then_some("Ctrl-C stops the cluster; its data is kept.");
    let starting = async {
        let mut more = local::MoreOptions::default();
        (more.erasure, more.mds, more.mds_default) = (arguments.erasure, arguments.mds, Some(1));
        let launched = local::launch_with(&options, &more, say).await;
        launched.inspect(|started| crate::compat::provide_ceph_conf(&started.folder.config()))
    };
    current_thread()?.block_on(supervise(&arguments.data, starting, cluster_summary, foreground))
}

/// Adds this host to a cluster. In the foreground its OSDs run until SIGINT or SIGTERM.
pub fn join(arguments: &Join) -> Result<()> {
    start_log("join")?;
    let data = data_directory(&arguments.data);
    let monitors = arguments.mon.iter().map(|monitor| resolve(monitor)).collect::<Result<Vec<_>>>()?.concat();
    let options =
        JoinOptions { monitors, token: read_token(arguments)?, ..join_options(&arguments.setup, data.clone())? };
    current_thread()?.block_on(async {
        if local::hosts::is_managed_join(&options).await? {
            return crate::host_setup::join(arguments, options).await;
        }
        if arguments.tie_breaker {
            bail!("--tie-breaker needs a cluster that `ika init` or `ika server` created");
        }
        if arguments.setup.needs_agent() {
            bail!("--location, --role, --supervisor and the port options need a cluster that `ika init` created");
        }
        if arguments.setup.storage.needs_partitions() || arguments.setup.osds_per_device.is_some() {
            bail!("--encrypt, --db-device, --db-size and --osds-per-device need a cluster that `ika init` created");
        }
        if arguments.setup.dry_run {
            let plan = JoinPlan::make(options).await?;
            print(&(plan.describe().join("\n") + "\n"))?;
            return plan.check();
        }
        let start = async { JoinPlan::make(options).await?.launch(say).await };
        let foreground = (!arguments.detach).then_some("Ctrl-C stops the OSDs of this host; their data is kept.");
        supervise(&data, start, host_summary, foreground).await
    })
}

/// Runs a start and prints its summary. With a `foreground` prompt, it then waits for a signal and stops all daemons.
/// It fails if any part of the start failed.
async fn supervise(
    data: &Path,
    start: impl Future<Output = Result<Launched>>,
    summary: fn(&Launched) -> String,
    foreground: Option<&str>,
) -> Result<()> {
    let (mut shutdown, mut hangups) = (pin!(shutdown_signal()?), hangup_signal()?);
    let before = running_daemons(data);
    let own_daemons = || -> BTreeMap<String, RunningProcess> {
        running_daemons(data).into_iter().filter(|(name, process)| before.get(name) != Some(process)).collect()
    };
    let started = tokio::select! {
        started = start => Some(started?),
        () = &mut shutdown => None,
    };
    let own = own_daemons();
    let Some(started) = started else {
        if !own.is_empty() {
            say("interrupted; stopping the daemons that this command started");
            local::down_where(data, |name| own.contains_key(name)).await?;
        }
        bail!("interrupted; repeating the command completes the start");
    };
    let (text, outcome) = (summary(&started), started.report.check());
    // Releases the lock, so that `ika down` and `ika disk` work while this command is in the foreground.
    drop(started);
    print(&text)?;
    let Some(prompt) = foreground.filter(|_| !running_daemons(data).is_empty()) else { return outcome };
    if let Err(error) = &outcome {
        say(&format!("{error:#}"));
    }
    print(&format!("{prompt}\n"))?;
    let mut watch = tokio::time::interval(WATCH_INTERVAL);
    loop {
        tokio::select! {
            () = &mut shutdown => break,
            // Only to this command's daemons: one that was already running may be of a release that SIGHUP ends.
            _ = hangups.recv() => own.values().try_for_each(|process| process.signal(Signal::SIGHUP))?,
            _ = watch.tick() => if running_daemons(data).is_empty() {
                say("all daemons have stopped");
                return outcome;
            },
        }
    }
    say("stopping");
    local::down(data).await?;
    outcome
}

fn read_token(arguments: &Join) -> Result<Option<JoinToken>> {
    let (text, source) = match (&arguments.token, &arguments.token_file) {
        (Some(dash), _) if dash == "-" => (client::read_text_input(Path::new("-"))?, "standard input".to_owned()),
        (Some(text), _) => (types::decode_text(text.as_bytes())?, "--token".to_owned()),
        (None, Some(path)) => (client::read_text_input(path)?, path.display().to_string()),
        (None, None) => return Ok(None),
    };
    text.parse().map(Some).context(source)
}

/// Stops the daemons of a cluster directory.
pub async fn down(arguments: &Down, console: cli::Console) -> Result<()> {
    let (data, only) = (&arguments.directory.find()?, &arguments.only);
    // A daemon that has been dropped from the directory still has its log.
    let has_log = |name: &String| data.join("log").join(format!("{name}.log")).exists();
    let is_listed = |name: &String| local::daemon_names(data).is_ok_and(|names| names.contains(name));
    if let Some(unknown) = only.iter().find(|name| !has_log(name) && !is_listed(name)) {
        bail!("{} has no daemon `{unknown}`; expected a name such as osd.3", data.display());
    }
    let selected = |name: &str| only.is_empty() || only.iter().any(|other| other == name);
    let stopped = local::down_where(data, selected).await?;
    let text = match stopped {
        0 => format!("no daemon to stop in {}\n", data.display()),
        _ => format!("stopped {}; the data in {} is kept\n", counted(stopped, "daemon"), data.display()),
    };
    Ok(console.show(|| text, || serde_json::json!({ "directory": data, "stopped": stopped }))?)
}

fn counted(count: usize, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

/// Appends an indented line with a name and its value.
pub fn row(text: &mut String, name: &str, value: impl std::fmt::Display) {
    writeln!(text, "  {name:<12} {value}").expect("writing to a string succeeds");
}

/// The rows that both summaries start with.
fn common_rows(text: &mut String, started: &Launched) {
    let report = &started.report;
    if !report.running.is_empty() {
        row(text, "already up", report.running.join(", "));
    }
    if !report.failed.is_empty() {
        row(text, "failed", report.failed.iter().map(|failure| &*failure.subject).collect::<Vec<_>>().join(", "));
    }
    row(text, "directory", started.folder.path().display());
    let config = started.folder.config_path();
    let content = if started.folder.config().key.is_some() { "cluster id and key" } else { "beside this host's key" };
    row(text, "credentials", format_args!("{} ({content}; keep it private)", config.display()));
}

fn host_summary(started: &Launched) -> String {
    let folder = &started.folder;
    let names: Vec<String> = folder.osds().iter().map(|osd| format!("osd.{osd}")).collect();
    let osds = if names.is_empty() { "no OSD".to_owned() } else { names.join(", ") };
    let mut text = format!("Host {} is part of the cluster with {osds}.\n", folder.joined_as().unwrap_or_default());
    common_rows(&mut text, started);
    text + "Data is rebalanced in the background; `ika progress` shows the progress.\n"
}

fn cluster_summary(started: &Launched) -> String {
    let (folder, is_complete) = (&started.folder, started.report.failed.is_empty());
    let topology = folder.topology();
    let mut text = format!(
        "A cluster of {}, {} and a manager {}.\n",
        counted(folder.monitors().count(), "monitor"),
        counted(folder.osds().len(), "OSD"),
        if is_complete { "is running" } else { "has started only in part" },
    );
    common_rows(&mut text, started);
    for (name, address) in folder.monitors() {
        row(&mut text, &format!("mon.{name}"), address);
    }
    if let Some(address) = topology.s3 {
        row(&mut text, "s3.a", format_args!("http://{address}"));
    }
    if let Some(address) = topology.nbd {
        row(&mut text, "nbd.a", format_args!("nbd://{address}"));
    }
    if let Some(address) = topology.dashboard {
        let password = folder.dashboard_password_path();
        row(&mut text, "dashboard", format_args!("http://{address}/ (the password is in {})", password.display()));
    }
    started.warnings.iter().for_each(|warning| row(&mut text, "warning", warning));
    if !is_complete {
        return text;
    }
    let program = own_program().unwrap_or_else(|_| "ika".into());
    let program = program.display();
    let mut examples = vec![
        export_line(&folder.config_path()),
        format!("{program} status"),
        format!("{program} object -p {DEMO_POOL} put greeting /etc/hostname"),
        format!("{program} object -p {DEMO_POOL} get greeting -"),
        format!("{program} object -p {DEMO_POOL} bench 5 write -b 4096 -t 16"),
    ];
    examples.extend(topology.s3.map(|_| format!("eval \"$({program} s3 env)\"; aws s3 mb s3://first")));
    examples.extend(topology.nbd.map(|address| {
        format!("{program} image create {DEMO_POOL}/disk --size 1G; qemu-img info nbd://{address}/{DEMO_POOL}/disk")
    }));
    if folder.mds_count().is_some_and(|count| count > 0) {
        examples.push(format!("{program} fs volume create home --uid $(id -u); mkdir mnt; {program} mount home mnt"));
    }
    format!("{text}\nTo try:\n  {}\n", examples.join("\n  "))
}

/// The shell command that selects a configuration file.
pub fn export_line(config: &Path) -> String {
    format!("export IKA_CONFIG={}", cli::shell_word(&config.to_string_lossy()))
}

/// Writes to standard output. A reader that has gone away is not an error.
pub fn print(text: &str) -> Result<()> {
    let mut out = io::stdout().lock();
    match out.write_all(text.as_bytes()).and_then(|()| out.flush()) {
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(()),
        written => written.context("write to standard output"),
    }
}

/// Writes a line to standard error. Unlike `eprintln!`, it does not panic after the terminal has closed.
pub fn say(line: &str) {
    drop(writeln!(io::stderr(), "ika: {line}"));
}

/// The path of this executable.
pub fn own_program() -> Result<PathBuf> {
    std::env::current_exe().context("locate the ika executable")
}

/// A file that belongs to this program: in `../lib/ika` where a package installed it, and otherwise next to the program.
pub fn installed_file(name: &str) -> Result<PathBuf> {
    let program = own_program()?;
    let packaged = program.ancestors().nth(2).map(|prefix| prefix.join("lib/ika").join(name));
    Ok(packaged.filter(|path| path.exists()).unwrap_or_else(|| program.with_file_name(name)))
}

/// Logs warnings to standard error, or what `IKA_LOG` selects.
pub fn start_log(name: &str) -> Result<()> {
    cli::start_log(name).context("start the log")
}

#[cfg(test)]
mod tests {
    use telemetry::logging;

    #[test]
    fn a_host_command_logs_warnings_by_default() {
        super::start_log("up").unwrap();
        let expected = std::env::var(logging::FILTER_VARIABLE).unwrap_or_else(|_| "warn,".to_owned());
        assert!(logging::filter().starts_with(&expected));
    }
}
