//! `ika upgrade`: restarts the daemons that run an earlier program than the one installed on their host.
//!
//! The order is monitors, managers, OSDs, metadata servers and gateways, one host at a time. After the first host, the
//! OSDs of a whole rack or room restart together where the pools allow that. Progress is derived from the running
//! processes, so repeating the command continues, and installing the earlier program again goes back.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
    time::Duration,
};

use anyhow::{Context, Result, bail};
use client::{Cluster, Error, PublishedMap, records::UPGRADE_PAUSED};
use protection::Level;
use serde::Serialize;
use telemetry::clock::boot_clock_now;
use types::{Epoch, OsdId};

use crate::{
    cluster::{
        disruption::request_stop,
        maintenance::{Obstacle, obstacle_to_stopping, wait_until},
        quorum::quorum_names,
        records::{Host, Request, list_hosts, load_host, send_request},
    },
    daemons::{
        launch::{Launcher, Progress, READY_TIMEOUT},
        stop::{Marker, stop_selected},
    },
    directory::{
        folder::{Folder, when_unlocked},
        mode::HostState,
        plan::{Daemon, Role, daemons, host_of},
    },
    startup::sequence::start_agent,
    system::process::RunningProcess,
};

/// Daemons of one kind on one host, which restart together.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Step {
    host: String,
    /// Process ids by daemon name.
    daemons: BTreeMap<String, i32>,
}

impl Step {
    fn ids<'s>(&'s self, prefix: &'s str) -> impl Iterator<Item = &'s str> {
        self.daemons.keys().filter_map(move |name| name.strip_prefix(prefix))
    }

    fn osds(&self) -> Vec<OsdId> {
        self.ids("osd.").filter_map(|id| id.parse().ok()).map(OsdId).collect()
    }

    /// The daemons of several hosts, to check whether they can stop together.
    fn merged(steps: &[&Self]) -> Self {
        Self { host: String::new(), daemons: steps.iter().flat_map(|step| step.daemons.clone()).collect() }
    }

    fn describe(&self) -> String {
        format!("{} on host {}", self.daemons.keys().cloned().collect::<Vec<_>>().join(", "), self.host)
    }
}

/// Groups outdated daemons, given as host, name and process id, into steps.
fn plan_steps(outdated: impl IntoIterator<Item = (String, String, i32)>) -> Vec<Step> {
    let batches = lifecycle::upgrade::plan_batches(outdated);
    batches.into_iter().map(|batch| Step { host: batch.domain, daemons: batch.daemons }).collect()
}

fn steps_of(hosts: &[Host]) -> Vec<Step> {
    plan_steps(hosts.iter().filter(|host| host.request.state.runs_daemons()).flat_map(|host| {
        let outdated = host.status.daemons.iter().filter(|(_, daemon)| daemon.outdated);
        outdated.filter_map(|(name, daemon)| Some((host.name.clone(), name.clone(), daemon.pid?)))
    }))
}

/// What `ika upgrade` has left to do.
#[derive(Debug, Clone, Serialize)]
#[non_exhaustive]
pub struct UpgradeStatus {
    /// Whether upgrades are paused.
    pub paused: bool,
    /// The remaining restarts, in order.
    pub steps: Vec<String>,
}

/// The remaining steps on the managed hosts.
pub async fn upgrade_status(cluster: &Cluster) -> Result<UpgradeStatus> {
    let steps = steps_of(&list_hosts(cluster).await?).iter().map(Step::describe).collect();
    Ok(UpgradeStatus { paused: cluster.record(UPGRADE_PAUSED).exists().await?, steps })
}

/// Makes running and later upgrades wait before their next step, or lets them continue.
pub async fn set_upgrade_paused(cluster: &Cluster, paused: bool) -> Result<()> {
    Ok(cluster.record(UPGRADE_PAUSED).publish(paused.then(|| "true".to_owned())).await?)
}

async fn request_restart(cluster: &Cluster, host: &str, daemons: &BTreeMap<String, i32>) -> Result<u64> {
    let change = |request: &mut Request| {
        request.restart.clone_from(daemons);
        Ok(())
    };
    send_request(cluster, host, change).await
}

/// Why the step must wait. With `accept_downtime`, a step that makes data or the quorum unavailable goes ahead.
async fn obstacle_to_step(cluster: &Cluster, step: &Step, accept_downtime: bool) -> Result<Option<String>> {
    if cluster.record(UPGRADE_PAUSED).exists().await? {
        return Ok(Some("the upgrade is paused; `ika upgrade resume` continues it".to_owned()));
    }
    if accept_downtime {
        return Ok(None);
    }
    let (monitor, monitors) = (step.ids("mon.").next(), cluster.map().monitors.len());
    if monitor.is_some() && !lifecycle::stop::has_spare_monitor(monitors) {
        bail!(Error::exists(format!(
            "restarting one of {monitors} monitors interrupts the quorum; add hosts, or pass --accept-downtime"
        )));
    }
    let obstacle = obstacle_to_stopping(cluster, monitor.map(str::to_owned).as_slice(), &step.osds()).await?;
    Ok(obstacle.map(|(Obstacle::Unknown(cause) | Obstacle::Unsafe(cause))| cause))
}

/// Why the restarted daemons of a step do not serve yet. `before` is an epoch from before the restart.
async fn obstacle_to_serving(cluster: &Cluster, step: &Step, before: Epoch) -> Result<Option<String>> {
    let (map, quorum) = (cluster.refresh_map().await?, quorum_names(cluster).await?);
    let is_back = |osd: &OsdId| map.osds.get(osd).is_some_and(|state| state.up && state.up_from > before);
    let monitor = step.ids("mon.").find(|id| !quorum.iter().any(|name| name == id));
    let osd = step.osds().into_iter().find(|osd| !is_back(osd));
    let manager = step.ids("mgr.").find(|_| map.managers.active.is_none());
    Ok(monitor
        .map(|id| format!("mon.{id} is not in the quorum"))
        .or_else(|| osd.map(|osd| format!("osd.{osd} is not up")))
        .or_else(|| manager.map(|_| "no manager is active".to_owned())))
}

/// Upgrades the managed hosts. Returns the number of daemons that were restarted.
pub async fn upgrade(cluster: &Cluster, accept_downtime: bool, say: Progress<'_>) -> Result<usize> {
    let hosts = list_hosts(cluster).await?;
    if hosts.is_empty() {
        bail!(Error::not_found("the cluster has no managed hosts; pass --data DIR on each host"));
    }
    let dead = await_reports(cluster, &hosts, say).await?;
    let (mut restarted, mut has_restarted_osds) = (0, false);
    loop {
        let mut steps = steps_of(&list_hosts(cluster).await?);
        steps.retain(|step| !dead.contains(&step.host));
        let Some(first) = steps.first() else { break };
        let mut group = vec![first];
        if has_restarted_osds && !accept_downtime && !first.osds().is_empty() {
            wait_until(say, async || obstacle_to_step(cluster, first, false).await).await?;
            for domain in domains_of(&cluster.map(), &steps) {
                if obstacle_to_step(cluster, &Step::merged(&domain), false).await.is_ok_and(|cause| cause.is_none()) {
                    group = domain;
                    break;
                }
            }
        }
        restart(cluster, &group, accept_downtime, say).await?;
        restarted += group.iter().map(|step| step.daemons.len()).sum::<usize>();
        has_restarted_osds |= !first.osds().is_empty();
    }
    for host in dead {
        say(&format!(
            "warning: host {host} was not upgraded; once `ika osd require-osd-release` has raised the gate, its daemons \
             start only with the new package"
        ));
    }
    Ok(restarted)
}

/// How long an agent may take to report before a host without a running OSD or monitor counts as dead.
const DEAD_AFTER: Duration = Duration::from_secs(20);

/// Waits for a current report from each host, which shows what is installed there. Returns the hosts that are dead.
async fn await_reports(cluster: &Cluster, hosts: &[Host], say: Progress<'_>) -> Result<BTreeSet<String>> {
    let (mut requests, mut dead) = (Vec::new(), BTreeSet::new());
    for host in hosts.iter().filter(|host| host.request.state.runs_daemons()) {
        requests.push((&host.name, request_restart(cluster, &host.name, &BTreeMap::new()).await?));
    }
    let deadline = boot_clock_now() + DEAD_AFTER;
    for (name, number) in requests {
        let obstacle = async || {
            let host = load_host(cluster, name).await?;
            if host.status.request < number {
                let (map, quorum) = (cluster.refresh_map().await?, quorum_names(cluster).await?);
                let serves = host.osds(cluster).into_iter().any(|osd| map.is_up(osd))
                    || host.monitors(cluster).iter().any(|monitor| quorum.contains(monitor));
                if serves || boot_clock_now() < deadline {
                    return Ok(Some(format!("the agent of host {name} has not reported")));
                }
                dead.insert(name.clone());
                return Ok(None);
            }
            // An earlier attempt may have left a daemon that cannot start. `osd ok-to-stop` covers the OSDs.
            let mut daemons = host.status.daemons.into_iter().filter(|_| host.request.state == HostState::Active);
            let stopped = daemons.find(|(name, daemon)| daemon.pid.is_none() && !name.starts_with("osd."));
            Ok(stopped.map(|(name, _)| format!("{name} is not running")))
        };
        wait_until(say, obstacle).await?;
        if dead.contains(name) {
            say(&format!("skipping host {name}, which is down"));
        }
    }
    Ok(dead)
}

/// For each CRUSH bucket above the first step's host, from the largest down, the OSD steps of its hosts.
fn domains_of<'s>(map: &PublishedMap, steps: &'s [Step]) -> Vec<Vec<&'s Step>> {
    let location = |step: &Step| map.crush.item_by_name(&step.host).map(|host| map.crush.location_of(host));
    let located: Vec<_> =
        steps.iter().filter(|step| !step.osds().is_empty()).map(|step| (step, location(step))).collect();
    let buckets = steps.first().and_then(location).unwrap_or_default();
    let members = |bucket| {
        let inside = located.iter().filter(|(_, above)| above.as_ref().is_some_and(|above| above.contains(bucket)));
        inside.map(|(step, _)| *step).collect()
    };
    buckets.iter().rev().filter(|(kind, _)| Level::by_name(kind).is_some()).map(members).collect()
}

/// Restarts the daemons of some steps together, and waits until they serve.
async fn restart(cluster: &Cluster, group: &[&Step], accept_downtime: bool, say: Progress<'_>) -> Result<()> {
    let (all, hosts) = (Step::merged(group), group.iter().map(|step| step.host.as_str()).collect::<Vec<_>>());
    let obstacle = async || obstacle_to_step(cluster, &all, accept_downtime).await;
    let send = async || {
        let before = cluster.refresh_map().await?.epoch;
        for step in group {
            request_restart(cluster, &step.host, &step.daemons).await?;
        }
        Ok(before)
    };
    let before = request_stop(cluster, &hosts, obstacle, send, say).await?;
    group.iter().for_each(|step| say(&format!("restarting {}", step.describe())));
    for step in group {
        // A daemon that fails soon after its start must stop the upgrade, so the new process has to last.
        let (mut last, mut unchanged) = (BTreeMap::new(), 0);
        let obstacle = async || {
            let mut now = load_host(cluster, &step.host).await?.status.daemons;
            now.retain(|name, _| step.daemons.contains_key(name));
            unchanged = if now == last { unchanged + 1 } else { 0 };
            last = now;
            if unchanged < STABLE_POLLS || last.values().any(|daemon| daemon.pid.is_none() || daemon.outdated) {
                return Ok(Some(format!("the new processes of {} are starting", step.describe())));
            }
            obstacle_to_serving(cluster, step, before).await
        };
        wait_until(say, obstacle).await?;
    }
    Ok(())
}

/// Polls, half a second apart, for which a new process must last: longer than an agent takes to report its exit.
const STABLE_POLLS: u32 = 3;

/// Starts the daemons that an interrupted or failed [`upgrade_directory`] has left stopped. Call it before connecting
/// to the cluster, because the quorum may depend on such a daemon.
pub async fn resume_directory_upgrade(data: &Path, program: &Path, say: Progress<'_>) -> Result<()> {
    if !Marker::Restarting.directory(data).exists() || Folder::snapshot(data)?.managed().is_some() {
        return Ok(());
    }
    let folder = when_unlocked(data, || Folder::open(data)).await?;
    Box::pin(complete_restarts(&folder, program, say)).await
}

/// Starts the daemons that are marked as restarting, and clears the marks of those that run `program`.
async fn complete_restarts(folder: &Folder, program: &Path, say: Progress<'_>) -> Result<()> {
    let mut launcher = Launcher::new(program, say);
    launcher.start(folder, READY_TIMEOUT, |daemon| Marker::Restarting.is_set(folder.path(), &daemon.name)).await;
    for name in &launcher.report.started {
        Marker::Restarting.clear(folder.path(), name)?;
    }
    for name in &launcher.report.running {
        // An outdated process may still be shutting down.
        if RunningProcess::find(&folder.run_path(name))?.is_some_and(|process| !process.is_outdated(program)) {
            Marker::Restarting.clear(folder.path(), name)?;
        }
    }
    launcher.report.check().context("the upgrade has stopped")
}

/// Upgrades the daemons of a directory of `ika up` or `ika join` to `program`. Returns how many were restarted.
pub async fn upgrade_directory(
    cluster: &Cluster,
    data: &Path,
    program: &Path,
    accept_downtime: bool,
    say: Progress<'_>,
) -> Result<usize> {
    let seen = Folder::snapshot(data)?;
    if seen.managed().is_some() || seen.config().cluster != cluster.map().cluster {
        bail!(Error::invalid(format!(
            "invalid --data {}: expected a directory of this cluster that is not a managed host",
            data.display()
        )));
    }
    let mut outdated = Vec::new();
    for daemon in daemons(&seen) {
        let Some(process) = RunningProcess::find(&seen.run_path(&daemon.name))? else { continue };
        let osd = daemon.id.parse().ok().filter(|_| daemon.role == Role::Osd).map(OsdId);
        let host = osd.map_or_else(|| seen.host_name().to_owned(), |osd| host_of(&seen, osd));
        outdated.extend(process.is_outdated(program).then_some((host, daemon.name, process.pid)));
    }
    let restarted = outdated.len();
    // After the search, so that a daemon that is still shutting down is either outdated or started here.
    resume_directory_upgrade(data, program, say).await?;
    // One OSD at a time, because the pools of such a cluster may have all their replicas on this host.
    let single = |step: Step| {
        step.daemons.into_iter().map(move |daemon| Step { host: step.host.clone(), daemons: [daemon].into() })
    };
    for step in plan_steps(outdated).into_iter().flat_map(single) {
        // The wait for the lock precedes the check, because the lock's holder may be stopping another daemon.
        let obstacle = async || {
            when_unlocked(data, || Ok(())).await?;
            obstacle_to_step(cluster, &step, accept_downtime).await
        };
        wait_until(say, obstacle).await?;
        let before = cluster.refresh_map().await?.epoch;
        let folder = Folder::open(data)?;
        step.daemons.keys().try_for_each(|name| Marker::Restarting.set(folder.path(), name))?;
        stop_selected(&folder, |name| step.daemons.contains_key(name)).await?;
        Box::pin(complete_restarts(&folder, program, say)).await?;
        drop(folder);
        wait_until(say, async || obstacle_to_serving(cluster, &step, before).await).await?;
    }
    // An earlier release has started no agent, and an agent follows only a program that is installed at its own path.
    let folder = when_unlocked(data, || Folder::open(data)).await?;
    let agent = Daemon::agent().name;
    if RunningProcess::find(&folder.run_path(&agent))?.is_some_and(|process| process.is_outdated(program)) {
        stop_selected(&folder, |name| name == agent).await?;
    }
    start_agent(&folder, &mut Launcher::new(program, say)).await?;
    Ok(restarted)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn monitors_restart_first_and_osds_by_host() {
        let daemons = [
            ("b", "s3.b"),
            ("b", "osd.1"),
            ("a", "osd.0"),
            ("a", "osd.2"),
            ("b", "mgr.b"),
            ("b", "mon.b"),
            ("b", "mon.c"),
        ];
        let steps = plan_steps(daemons.map(|(host, name)| (host.to_owned(), name.to_owned(), 1)));
        let expected = [
            "mon.b on host b",
            "mon.c on host b",
            "mgr.b on host b",
            "osd.0, osd.2 on host a",
            "osd.1 on host b",
            "s3.b on host b",
        ];
        assert_eq!(steps.iter().map(Step::describe).collect::<Vec<_>>(), expected);
    }
}
