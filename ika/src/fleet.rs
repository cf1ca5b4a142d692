//! `ika host`, `ika device` and `ika upgrade`: connects, runs the operations of `local::hosts`, and prints the results.

use std::{
    collections::BTreeSet,
    path::{Path, absolute},
    process::ExitCode,
};

use anyhow::{Result, bail};
use cli::{Connection, Console};
use cli_text::figures::{self, Side};
use client::{Cluster, CommandArguments, Config};
use local::{
    Progress,
    hosts::{self, Host, HostRole},
};
use replies::mon::QuorumStatus;
use serde_json::json;
use types::{Error, ErrorKind};

use crate::{
    arguments::{
        daemon::LogFormat,
        fleet::{self, Device, DeviceVerb, HostVerb, Maintenance, Named, Upgrade, UpgradeVerb},
    },
    daemon::{self, announce_ready, current_thread, shutdown_signal},
    discovery::cluster_directory,
    end, floating_address, host_network, host_options,
    local_cluster::{own_program, say, start_log},
    with_kind,
};

/// An agent reports at least once a minute.
const SILENT_AFTER_SECONDS: u64 = 150;

/// Runs `ika host`.
pub fn host(arguments: &fleet::Host) -> ExitCode {
    let system = Some(Path::new(hosts::SYSTEM_DIRECTORY));
    let directory = |data: Option<&Path>| cluster_directory(data, system, &arguments.connection);
    match &arguments.verb {
        HostVerb::Run { data } => return end(run_agent(data)),
        HostVerb::Exec { daemon } => return end(own_program().and_then(|program| hosts::exec_daemon(&program, daemon))),
        HostVerb::SetAddress(change) => {
            return reported(&arguments.connection, async |console, progress| {
                host_network::set_address(change, &directory(change.data.as_deref())?, console, progress).await
            });
        }
        HostVerb::Options(options) => {
            return reported(&arguments.connection, async |console, progress| {
                host_options::run(&options.verb, &directory(options.data.as_deref())?, console, progress).await
            });
        }
        HostVerb::Maintenance(Maintenance::Exit(Named { host })) => {
            // The quorum may depend on this host's monitor. `connected` reports a missing configuration.
            if let Ok(config) =
                Config::find(arguments.connection.config.as_deref()).and_then(|path| Config::load(&path))
                && let Err(error) = hosts::leave_maintenance_locally(&config, host)
            {
                say(&format!("the daemons start only when the monitors reply: {error:#}"));
            }
        }
        _ => {}
    }
    connected(&arguments.connection, async |cluster, console, progress| {
        let subject = |name: &str| {
            let mut subject = hosts::describe_domain(cluster, name);
            subject[..1].make_ascii_uppercase();
            subject
        };
        let (host, state, text) = match &arguments.verb {
            HostVerb::Drain(Named { host }) => {
                hosts::drain_host(cluster, host, progress).await?;
                (
                    host,
                    "draining",
                    match subject(host) {
                        subject if subject.starts_with("Host ") => {
                            format!("{subject} is drained; `ika host rm {host}` removes it.")
                        }
                        subject => format!("{subject} is drained; `ika host rm` removes each of its hosts."),
                    },
                )
            }
            HostVerb::Undrain(Named { host }) => {
                hosts::undrain_host(cluster, host).await?;
                (host, "active", format!("{} is active again.", subject(host)))
            }
            HostVerb::Rm { named: Named { host }, drain } => {
                let had_cluster_key = match drain {
                    true => Box::pin(hosts::drain_and_remove_host(cluster, host, progress)).await?,
                    false => hosts::remove_host(cluster, host, progress).await?,
                };
                if had_cluster_key {
                    progress(&format!(
                        "host {host} had the cluster key; erase its disks, or rotate the cluster key and the key of client.admin"
                    ));
                }
                (host, "removed", format!("Removed host {host} and revoked its keys."))
            }
            HostVerb::Maintenance(Maintenance::Enter(Named { host })) => {
                hosts::enter_maintenance(cluster, host, progress).await?;
                (host, "maintenance", format!("{} is in maintenance, and its daemons have stopped.", subject(host)))
            }
            HostVerb::Maintenance(Maintenance::Exit(Named { host })) => {
                hosts::exit_maintenance(cluster, host, progress).await?;
                (host, "active", format!("{} is active, and its daemons are running.", subject(host)))
            }
            HostVerb::FloatingAddress { verb } => {
                return floating_address::run(verb.as_ref(), cluster, console, progress).await;
            }
            HostVerb::Ls => {
                let hosts = hosts::list_hosts(cluster).await?;
                if console.format.is_json() {
                    return Ok(console.json(&json!(hosts))?);
                }
                let header = ["HOST", "ADDRESS", "STATE", "VERSION", "MEMORY", "ALLOWED", "DAEMONS"];
                let down = down_daemons(cluster).await?;
                return Ok(console.data(&table(header, hosts.iter().map(|host| host_row(host, &down))))?);
            }
            HostVerb::Run { .. } | HostVerb::Exec { .. } | HostVerb::SetAddress(_) | HostVerb::Options(_) => {
                unreachable!("these commands need no connection")
            }
        };
        Ok(console.show(|| text, || json!({ "host": host, "state": state }))?)
    })
}

fn run_agent(data: &Path) -> Result<()> {
    daemon::start_log("host", "agent", None, LogFormat::Text)?;
    let agent = hosts::Agent::new(&absolute(data)?, &own_program()?);
    agent.set_certificate_loader(host_options::load_certificate);
    let has_lock = tokio::sync::Notify::new();
    let ready = || {
        announce_ready(&format!("the host agent manages {}", agent.directory().display()));
        has_lock.notify_one();
    };
    let disk_requests = async {
        has_lock.notified().await;
        mgr_services::serve_disk_requests_with(&agent).await
    };
    current_thread()?.block_on(async {
        tokio::select! {
            ended = agent.run(ready, shutdown_signal()?) => ended,
            never = disk_requests => match never {},
        }
    })
}

/// The names of the OSDs that the map has down, and of the monitors that are out of the quorum.
async fn down_daemons(cluster: &Cluster) -> Result<BTreeSet<String>> {
    let mut monitors = Vec::new();
    match cluster.command_as("quorum_status", CommandArguments::new()).await {
        Ok(QuorumStatus { monmap, quorum_names, .. }) => {
            monitors.extend(monmap.mons.into_iter().filter(|monitor| !quorum_names.contains(&monitor.name)));
        }
        // A key that may read only the hosts' records can still list the hosts.
        Err(error) if error.kind == ErrorKind::Denied => say(&format!("cannot check the monitors: {error}")),
        Err(error) => return Err(error.into()),
    }
    let map = cluster.map();
    let osds = map.osds.iter().filter(|(_, osd)| !osd.up).map(|(id, _)| format!("osd.{id}"));
    Ok(monitors.iter().map(|monitor| format!("mon.{}", monitor.name)).chain(osds).collect())
}

/// A dead host reports nothing, so its last report is corrected by the names of the daemons that are `down`.
fn host_row(host: &Host, down: &BTreeSet<String>) -> [String; 7] {
    let status = &host.status;
    let silence = telemetry::clock::wall_clock_milliseconds().saturating_sub(status.reported_ms) / 1000;
    let note = state_note(silence, status.reports_hourly, status.daemons.keys(), down);
    let daemons = status.daemons.iter().map(|(name, daemon)| match (daemon.pid, daemon.outdated) {
        (None, _) => format!("{name} (stopped)"),
        (Some(_), _) if down.contains(name) => format!("{name} (down)"),
        (Some(_), true) => format!("{name} (outdated)"),
        (Some(_), false) if name.starts_with("nfs.") && !status.failover.serves_nfs => format!("{name} (standby)"),
        (Some(_), false) => name.clone(),
    });
    let (address, state) = (status.address.ip().to_string(), format!("{}{note}", host.request.state));
    let memory = status.memory_bytes.map_or_else(|| "-".to_owned(), types::format_size);
    let roles = &host.allowed_roles;
    let allowed = if roles.contains(&HostRole::Mon) { "all".to_owned() } else { HostRole::list(roles) };
    [host.name.clone(), address, state, status.version.clone(), memory, allowed, daemons.collect::<Vec<_>>().join(", ")]
}

/// What follows the state of a host that seems to be dead. The map shows that earlier than the missing reports do.
fn state_note<'a>(
    silent_seconds: u64,
    reports_hourly: bool,
    daemons: impl Iterator<Item = &'a String>,
    down: &BTreeSet<String>,
) -> String {
    let mut osds = daemons.filter(|name| name.starts_with("osd.")).peekable();
    if silent_seconds > SILENT_AFTER_SECONDS + if reports_hourly { 3600 } else { 0 } {
        format!(" (no report for {} min)", silent_seconds / 60)
    } else if osds.peek().is_some() && osds.all(|name| down.contains(name)) {
        " (all OSDs down)".to_owned()
    } else {
        String::new()
    }
}

/// Runs `ika device`.
pub fn device(arguments: &Device) -> ExitCode {
    let DeviceVerb::Ls { host: only } = &arguments.verb;
    connected(&arguments.connection, async |cluster, console, _| {
        let mut hosts = hosts::list_hosts(cluster).await?;
        hosts.retain(|host| only.as_ref().is_none_or(|only| *only == host.name));
        if let Some(only) = only.as_ref().filter(|_| hosts.is_empty()) {
            bail!(Error::not_found(format!("host {only} does not exist; `ika host ls` lists the hosts")));
        }
        let devices =
            || hosts.iter().flat_map(|host| host.status.devices.iter().map(move |device| (&host.name, device)));
        let row = |(host, device): (&String, &hosts::Device)| {
            let text = |value: &Option<String>| value.clone().unwrap_or_else(|| "-".to_owned());
            [
                host.clone(),
                device.path.display().to_string(),
                text(&device.class),
                figures::bytes(device.size_bytes),
                text(&device.model),
                text(&device.in_use),
                text(&device.smart.as_ref().map(ToString::to_string)),
            ]
        };
        let value = |(host, device): (&String, &hosts::Device)| {
            let mut value = json!(device);
            value["host"] = json!(host);
            value
        };
        let header = ["HOST", "PATH", "CLASS", "SIZE", "MODEL", "USE", "SMART"];
        Ok(console.show(|| table(header, devices().map(row)), || devices().map(value).collect())?)
    })
}

/// Runs `ika upgrade`.
pub fn upgrade(arguments: &Upgrade) -> ExitCode {
    let data = if let UpgradeVerb::Start { data, .. } = &arguments.verb { data.as_deref() } else { None };
    reported(&arguments.connection, async |console, progress| {
        if let Some(data) = data {
            hosts::resume_directory_upgrade(data, &own_program()?, progress).await?;
        }
        let mut connection = arguments.connection.clone();
        connection.config = connection.config.or_else(|| Some(data?.join("ika.toml")));
        let cluster = &connection.connect().await?;
        let (text, value) = match &arguments.verb {
            UpgradeVerb::Start { data, accept_downtime } => {
                let restarted = match data {
                    Some(data) => {
                        hosts::upgrade_directory(cluster, data, &own_program()?, *accept_downtime, progress).await?
                    }
                    None => hosts::upgrade(cluster, *accept_downtime, progress).await?,
                };
                let text =
                    format!("Daemons restarted: {restarted}. `ika versions` shows the releases that are running.");
                (text, json!({ "restarted": restarted }))
            }
            UpgradeVerb::Status => {
                let status = hosts::upgrade_status(cluster).await?;
                let mut lines: Vec<String> = status.steps.iter().map(|step| format!("restart {step}")).collect();
                if lines.is_empty() {
                    lines.push("No managed host has an outdated daemon.".to_owned());
                }
                lines.extend(status.paused.then(|| "The upgrade is paused.".to_owned()));
                (lines.join("\n"), json!(status))
            }
            UpgradeVerb::Pause | UpgradeVerb::Resume => {
                let paused = matches!(arguments.verb, UpgradeVerb::Pause);
                hosts::set_upgrade_paused(cluster, paused).await?;
                (
                    format!("The upgrade is {}.", if paused { "paused" } else { "no longer paused" }),
                    json!({ "paused": paused }),
                )
            }
        };
        Ok(console.show(|| text, || value)?)
    })
}

/// Runs `work` on a connection.
pub fn connected(
    options: &Connection,
    work: impl AsyncFnOnce(&Cluster, Console, Progress<'_>) -> Result<()>,
) -> ExitCode {
    reported(options, async |console, progress| work(&options.connect().await?, console, progress).await)
}

/// Runs `work` until the timeout or a signal. Errors and exit codes have the same form as those of cluster commands.
pub fn reported(options: &Connection, work: impl AsyncFnOnce(Console, Progress<'_>) -> Result<()>) -> ExitCode {
    let console = options.console();
    let mut progress = |line: &str| {
        if console.format.is_json() { console.remark(&json!({ "progress": line }).to_string()) } else { say(line) }
    };
    let command = work(console, &mut progress);
    let limited = async {
        let expired = async {
            match options.timeout {
                Some(timeout) => drop(tokio::time::timeout(timeout, std::future::pending::<()>()).await),
                None => std::future::pending().await,
            }
        };
        // A connection that times out at the same moment names its cause.
        tokio::select! {
            biased;
            outcome = command => outcome,
            () = expired => bail!(Error::retry("timed out; repeating the command continues")),
            () = shutdown_signal()? => bail!("interrupted; repeating the command continues"),
        }
    };
    match start_log("host").and_then(|()| current_thread()?.block_on(limited)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => console.fail(&with_kind(error)),
    }
}

fn table<const COLUMNS: usize>(header: [&str; COLUMNS], rows: impl Iterator<Item = [String; COLUMNS]>) -> String {
    figures::table(&header.map(|title| (title, Side::Left)), rows.map(Vec::from))
}

#[cfg(test)]
#[test]
fn a_host_has_a_note_if_it_is_silent_or_all_its_osds_are_down() {
    let names = |list: &str| list.split(' ').map(str::to_owned).collect::<BTreeSet<_>>();
    for (silent_seconds, reports_hourly, daemons, expected) in [
        (10, false, "mon.a osd.0 osd.1", " (all OSDs down)"),
        (10, false, "osd.1 osd.2", ""),
        (10, false, "mon.a", ""),
        (180, false, "osd.0", " (no report for 3 min)"),
        (180, true, "osd.2", ""),
        (3780, true, "osd.2", " (no report for 63 min)"),
    ] {
        let note = state_note(silent_seconds, reports_hourly, names(daemons).iter(), &names("osd.0 osd.1"));
        assert_eq!(note, expected, "{daemons} after {silent_seconds} s");
    }
}
