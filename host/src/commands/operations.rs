//! `ika host maintenance`, `drain`, `undrain` and `rm`. Each may be interrupted and repeated, and none has a force option.

use std::{path::Path, sync::Arc, time::Duration};

use anyhow::{Result, bail};
use client::{Cluster, Error, ErrorKind, records::SHRUNKEN_OSDS};
use protection::records::LoweredWeights;
use replies::osd::{DestroyReport, OsdDf};
use types::{OsdId, Release};

use crate::{
    agent::client_daemons::revoke_keys,
    cluster::{
        disruption::request_stop,
        drain::{Drain, check_capacity, check_placement_without},
        maintenance::{Obstacle, obstacle_to_stopping, set_noout, wait_until},
        quorum::quorum_is_in_map,
        records::{HOST_KINDS, Host, Request, describe_domain, load_host, load_hosts, send_request},
        shrinking,
    },
    daemons::{
        launch::{Launcher, Progress},
        volumes::remove_key,
    },
    directory::mode::{HostRole, HostState},
    system::monitor_commands::{command, query},
};

fn check_state(name: &str, Request { state, .. }: &Request, allowed: &[HostState]) -> client::Result<()> {
    if !allowed.contains(state) {
        return Err(Error::exists(format!("host {name} is in the state {state}: expected {}", allowed[0])));
    }
    Ok(())
}

/// Moves a host from the first state to the second. Another command may have changed the state since it was read.
async fn set_state(cluster: &Cluster, name: &str, states: [HostState; 2]) -> Result<u64> {
    let change = |request: &mut Request| {
        check_state(name, request, &states)?;
        (request.state, request.unset_noout) = (states[1], false);
        Ok(())
    };
    send_request(cluster, name, change).await
}

/// Waits until the agent has applied request `number`, and all its daemons run or all are stopped.
async fn wait_for_daemons(cluster: &Cluster, name: &str, number: u64, say: Progress<'_>) -> Result<()> {
    let obstacle = async || {
        let Host { status, request, .. } = load_host(cluster, name).await?;
        if status.request < number || status.state != request.state {
            return Ok(Some(format!("the agent of host {name} has not applied the request")));
        }
        let (runs, verb) = if request.state.runs_daemons() { (true, "started") } else { (false, "stopped") };
        let pending = status.daemons.iter().find(|(_, daemon)| daemon.pid.is_some() != runs);
        Ok(pending.map(|(daemon, _)| format!("{daemon} has not {verb}")))
    };
    wait_until(say, obstacle).await
}

/// Stops the daemons of a host, or of all hosts in a CRUSH bucket, unless that would make data or the quorum
/// unavailable. Their OSDs are not marked out.
pub async fn enter_maintenance(cluster: &Cluster, name: &str, say: Progress<'_>) -> Result<()> {
    const STATES: [HostState; 2] = [HostState::Active, HostState::Maintenance];
    let hosts = load_hosts(cluster, name).await?;
    hosts.iter().try_for_each(|host| check_state(&host.name, &host.request, &STATES))?;
    let obstacle = async || {
        if hosts.iter().all(|host| host.request.state == HostState::Maintenance) {
            return Ok(None);
        }
        let monitors: Vec<String> = hosts.iter().flat_map(|host| host.monitors(cluster)).collect();
        match obstacle_to_stopping(cluster, &monitors, &osds_of(cluster, &hosts)).await? {
            Some(Obstacle::Unsafe(cause)) => {
                bail!(Error::exists(format!("{} cannot stop: {cause}", describe_domain(cluster, name))))
            }
            Some(Obstacle::Unknown(cause)) => Ok(Some(cause)),
            None => Ok(None),
        }
    };
    let send = async || {
        let mut numbers = Vec::new();
        for host in &hosts {
            set_noout(cluster, host, "osd set-group").await?;
            numbers.push(set_state(cluster, &host.name, STATES).await?);
        }
        Ok(numbers)
    };
    let names: Vec<&str> = hosts.iter().map(|host| host.name.as_str()).collect();
    for (name, number) in names.iter().zip(request_stop(cluster, &names, obstacle, send, say).await?) {
        wait_for_daemons(cluster, name, number, say).await?;
    }
    Ok(())
}

fn osds_of(cluster: &Cluster, hosts: &[Host]) -> Vec<OsdId> {
    hosts.iter().flat_map(|host| host.osds(cluster)).collect()
}

/// Starts the daemons of a host, or of all hosts in a CRUSH bucket, again.
pub async fn exit_maintenance(cluster: &Cluster, name: &str, say: Progress<'_>) -> Result<()> {
    const STATES: [HostState; 2] = [HostState::Maintenance, HostState::Active];
    let (hosts, mut numbers) = (load_hosts(cluster, name).await?, Vec::new());
    hosts.iter().try_for_each(|host| check_state(&host.name, &host.request, &STATES))?;
    for host in &hosts {
        numbers.push(set_state(cluster, &host.name, STATES).await?);
        // First, so that an OSD whose disk did not return is marked out in the usual way.
        set_noout(cluster, host, "osd unset-group").await?;
    }
    for (host, number) in hosts.iter().zip(numbers) {
        wait_for_daemons(cluster, &host.name, number, say).await?;
    }
    Ok(())
}

/// Moves the data and roles of a host, or of all hosts in a CRUSH bucket, to other hosts. They may be down.
pub async fn drain_host(cluster: &Cluster, name: &str, say: Progress<'_>) -> Result<()> {
    let (hosts, map) = (load_hosts(cluster, name).await?, cluster.refresh_map().await?);
    hosts
        .iter()
        .try_for_each(|host| check_state(&host.name, &host.request, &[HostState::Active, HostState::Draining]))?;
    let (osds, subject) = (osds_of(cluster, &hosts), describe_domain(cluster, name));
    let mut shrink = None;
    if !osds.is_empty() {
        shrink = shrinking::preview(cluster, &osds).await?;
        let planned =
            shrink.as_ref().map_or_else(|| Ok(Arc::clone(&map)), |shrink| shrinking::reduced_map(&map, shrink))?;
        let advice = if map.daemons_support(Release::SIXTH) {
            "add a host first, or lower the goal with `ika protection set`"
        } else {
            "add a host first, or upgrade the monitors and lower the goal with `ika protection set`"
        };
        check_placement_without(&planned, &osds, &subject, advice)?;
        let kept_permille = shrink.as_ref().map_or(1000, |shrink| shrink.size * 1000 / shrink.former_size);
        check_capacity(cluster, &osds, &subject, kept_permille.into()).await?;
    }
    let usage: OsdDf = query(cluster, "osd df", &[]).await?;
    // An automatic out does not count: after the drain's `osd out`, only the undrain would mark that OSD in again.
    let is_marked_out =
        |osd: &OsdId| map.osds.get(osd).is_some_and(|state| !state.is_in() && state.weight_before_out.is_none());
    let lowered = weights_lowered_by_monitors(cluster).await?;
    // The monitors never raise a weight that `osd reweight` has set, so the undrain must not set theirs.
    let reweight = |osd: &OsdId| {
        let weight = map.osds.get(osd).map(|state| state.weight_before_out.unwrap_or(state.weight));
        weight.filter(|weight| lowered.get(osd) != Some(&weight.0)).map_or(1.0, |weight| weight.as_fraction())
    };
    for host in &hosts {
        send_request(cluster, &host.name, |request| {
            check_state(&host.name, request, &[HostState::Active, HostState::Draining])?;
            request.state = HostState::Draining;
            for osd in &host.osds(cluster) {
                let Some(row) = usage.nodes.iter().find(|row| row.id == osd.0) else { continue };
                request.record_before_drain(*osd, row.crush_weight.get(), reweight(osd), is_marked_out(osd));
            }
            Ok(())
        })
        .await?;
    }
    say(&format!("draining {subject}; `ika host undrain {name}` cancels"));
    if shrink.is_some() {
        let changed = || Error::retry("the goal or the OSDs have changed meanwhile; repeat the command");
        let size = shrinking::apply(cluster, &osds).await?.ok_or_else(changed)?.size;
        say(&format!("lowering the managed pools to {size} replica(s), as the protection goal allows"));
    }
    for osd in &osds {
        let drain = Drain {
            cluster,
            osd: *osd,
            uuid: map.osds.get(osd).map_or_else(|| cluster.map().osds[osd].uuid, |state| state.uuid),
        };
        drain.begin(&mut Launcher::new(Path::new(""), &mut |_| {})).await?;
    }
    for host in &hosts {
        wait_until(say, async || obstacle_to_removal(cluster, &host.name).await).await?;
    }
    Ok(())
}

async fn weights_lowered_by_monitors(cluster: &Cluster) -> Result<LoweredWeights> {
    match cluster.record(SHRUNKEN_OSDS).get().await {
        // A damaged record must not block a drain.
        Err(error) if error.kind == ErrorKind::Damaged => {
            tracing::warn!("an undrain restores the present weights: {error}")
        }
        lowered => return Ok(lowered?.unwrap_or_default()),
    }
    Ok(LoweredWeights::new())
}

/// [`drain_host`], and then [`remove_host`].
pub async fn drain_and_remove_host(cluster: &Cluster, name: &str, say: Progress<'_>) -> Result<bool> {
    if load_host(cluster, name).await?.request.state != HostState::Removed {
        drain_host(cluster, name, say).await?;
    }
    remove_host(cluster, name, say).await
}

async fn obstacle_to_removal(cluster: &Cluster, name: &str) -> Result<Option<String>> {
    let host = load_host(cluster, name).await?;
    check_state(name, &host.request, &[HostState::Draining, HostState::Removed])?;
    cluster.refresh_map().await?;
    if !host.monitors(cluster).is_empty() || host.assignment.roles.contains(&HostRole::Mgr) {
        return Ok(Some(format!("no other host has replaced the monitor or the manager of host {name}")));
    }
    if !quorum_is_in_map(cluster).await? {
        return Ok(Some("a removed monitor is still in the quorum".to_owned()));
    }
    let osds = host.osds(cluster);
    if osds.is_empty() {
        return Ok(None);
    }
    let words = ["osd", "safe-to-destroy"].map(str::to_owned).into_iter().chain(osds.iter().map(OsdId::to_string));
    let reply = cluster.command_line(&words.collect::<Vec<_>>(), Vec::new()).await?;
    let report: DestroyReport = serde_json::from_slice(&reply.output)?;
    Ok((!report.is_safe).then_some(reply.status))
}

/// Cancels a drain: the OSDs get their weights back, and the host may receive roles again. An OSD that the operator had
/// marked out before the drain stays out.
pub async fn undrain_host(cluster: &Cluster, name: &str) -> Result<()> {
    let hosts = load_hosts(cluster, name).await?;
    // An interrupted command has left some hosts of a bucket active.
    let draining: Vec<&Host> = hosts.iter().filter(|host| host.request.state == HostState::Draining).collect();
    if draining.is_empty() {
        hosts.iter().try_for_each(|host| check_state(&host.name, &host.request, &[HostState::Draining]))?;
    }
    for host in draining {
        undrain(cluster, host).await?;
    }
    Ok(())
}

async fn undrain(cluster: &Cluster, host: &Host) -> Result<()> {
    let name = &host.name;
    for osd in host.osds(cluster) {
        let item = format!("osd.{osd}");
        let Some(weight) = host.request.weights.get(&item) else { continue };
        if let Some(reweight) = host.request.reweights.get(&item) {
            command(cluster, "osd reweight", &[("id", &osd.to_string()), ("weight", reweight)]).await?;
        } else if !host.request.marked_out.contains(&item) {
            command(cluster, "osd in", &[("ids", &osd.to_string())]).await?;
        }
        command(cluster, "osd crush reweight", &[("name", &item), ("weight", weight)]).await?;
    }
    let reset = |request: &mut Request| check_state(name, &std::mem::take(request), &[HostState::Draining]);
    send_request(cluster, name, reset).await.map(drop)
}

/// Removes a drained host: purges its OSDs and revokes its keys. Its disks are left as they are.
/// Returns whether the host had the cluster key.
pub async fn remove_host(cluster: &Cluster, name: &str, say: Progress<'_>) -> Result<bool> {
    let host = load_host(cluster, name).await?;
    if !matches!(host.request.state, HostState::Draining | HostState::Removed) {
        bail!(Error::exists(format!("host {name} is not drained; run `ika host drain {name}` first, or add --drain")));
    }
    wait_until(say, async || obstacle_to_removal(cluster, name).await).await?;
    let number = set_state(cluster, name, [HostState::Draining, HostState::Removed]).await?;
    let is_stopped = async || {
        let map = cluster.refresh_map().await?;
        Ok(host.osds(cluster).into_iter().find(|osd| map.is_up(*osd)).map(|osd| format!("osd.{osd} is still up")))
    };
    wait_until(say, is_stopped).await?;
    // A host that is down never confirms.
    let confirmation = async || {
        Ok((load_host(cluster, name).await?.status.request < number)
            .then(|| format!("the agent of host {name} has not confirmed")))
    };
    match tokio::time::timeout(Duration::from_secs(5), wait_until(&mut |_| {}, confirmation)).await {
        Ok(confirmed) => confirmed?,
        Err(_) => say(&format!("the agent of host {name} does not reply; removing the host without it")),
    }
    for osd in host.osds(cluster) {
        wait_until(say, async || obstacle_to_removal(cluster, name).await).await?;
        let uuid = cluster.map().osds.get(&osd).map(|state| state.uuid.0);
        command(cluster, "osd purge", &[("id", &osd.to_string()), ("yes_i_really_mean_it", "true")]).await?;
        if let Some(uuid) = uuid {
            remove_key(cluster, name, uuid).await?;
        }
        say(&format!("purged osd.{osd}"));
    }
    revoke_keys(cluster, name).await?;
    cluster.command_line(&["auth", "rm-host", name], Vec::new()).await?;
    match cluster.command_line(&["osd", "crush", "rm", name], Vec::new()).await {
        Err(error) if error.kind == ErrorKind::NotFound => {}
        reply => drop(reply?),
    }
    // Only a cluster with a cluster file has entries, and only an administrator may remove one.
    let entry = cluster.record(client::records::HOST_ENTRY.of(name));
    if entry.exists().await? {
        entry.remove().await?;
    }
    for key in HOST_KINDS.map(|kind| kind.of(name)) {
        cluster.record(key).remove().await?;
    }
    Ok(host.status.has_cluster_key)
}
