//! The duties of the agent next to the leading monitor: roles, monitors, device classes and health.
//!
//! Every step is idempotent, so two planners may overlap during an election. The planner acts as its monitor.

use std::{collections::BTreeMap, time::Duration};

use anyhow::Result;
use client::{
    Cluster,
    records::{FLOATING_ADDRESS, HOST_ASSIGNMENT, PROTECTION_GOAL},
};
use protection::Level;
use replies::mon::QuorumStatus;
use telemetry::clock::boot_clock_now;
use types::{Release, Time};

use super::{
    changes::FALLBACK_INTERVAL,
    client_daemons::{is_key_published, publish_key},
    connection::check_own_address,
    duties::{Agent, SYNC_INTERVAL},
    roles::SERVING_REPORT_INTERVAL,
};
use crate::{
    cluster::{
        maintenance::finish_maintenance,
        placement::{Site, plan_roles},
        quorum::quorum_names,
        records::{Assignment, HOST_KINDS, Host, list_hosts},
        summary::publish_summary,
    },
    daemons::keys::monitor_config,
    directory::{folder::Folder, mode::HostRole, plan::service},
    system::{
        monitor_commands::{REPLY_TIMEOUT, command, connect, query},
        process::POLL_INTERVAL,
    },
};

/// How long an agent may be silent before its host's roles move. It reports every minute.
const LOST_AFTER: Duration = Duration::from_secs(600);
/// A longer pause between two rounds means that the quorum or the leadership was lost.
const ROUND_GAP_MAX: Duration = FALLBACK_INTERVAL.saturating_mul(2);

/// For how long each host has not reported, on this planner's own clock.
#[derive(Debug, Default)]
struct Silences(BTreeMap<String, Silence>);

#[derive(Debug, Clone, Copy)]
struct Silence {
    reported_ms: u64,
    since: Time,
    observed: Time,
}

impl Silence {
    fn is_current(&self, now: Time) -> bool {
        now.since(self.observed) <= ROUND_GAP_MAX
    }
}

impl Silences {
    /// Time in which no host could report does not count.
    fn observe(&mut self, host: &Host, now: Time) -> Duration {
        let silences = &mut self.0;
        let reported_ms = host.status.reported_ms;
        let known =
            silences.get(&host.name).filter(|silence| silence.is_current(now) && silence.reported_ms == reported_ms);
        let since = known.filter(|_| !host.status.reports_hourly).map_or(now, |silence| silence.since);
        silences.insert(host.name.clone(), Silence { reported_ms, since, observed: now });
        now.since(since)
    }
}

/// Assigns the roles after each change, while a monitor of this host leads. It never returns.
pub(super) async fn assign_roles_while_leading(agent: &Agent) {
    let mut duty = agent.duty("assign roles", SYNC_INTERVAL).only_after_changes();
    let (mut connection, mut silences, mut seen) = (None, Silences::default(), None);
    loop {
        tokio::select! {
            () = duty.tick() => {}
            () = wait_for_any_host(connection.as_ref().zip(seen.take())) => {
                duty.repeat_within(Duration::ZERO);
                duty.tick().await;
            }
        }
        let once = async {
            let (known, folder) = (connection.take(), Folder::snapshot(agent.directory())?);
            let Some((monitor, _)) = folder.monitors().next() else { return Ok(None) };
            let cluster = match known {
                Some(cluster) => cluster,
                None => {
                    check_own_address(&folder)?;
                    connect(&monitor_config(&folder, monitor), REPLY_TIMEOUT).await?
                }
            };
            let leader = query::<QuorumStatus>(&cluster, "quorum_status", &[]).await?.quorum_leader_name;
            let leads = folder.all_monitors().any(|(name, _)| leader.as_deref() == Some(name));
            seen = if leads { Some(watch_hosts(&cluster, 0).await?) } else { None };
            let patience = if leads { Some(assign_roles(&cluster, &mut silences).await?) } else { None };
            connection = Some(cluster);
            anyhow::Ok(patience)
        };
        let outcome = once.await;
        if let Some(patience) = duty.finish(outcome).flatten() {
            duty.repeat_within(patience);
        }
    }
}

async fn watch_hosts(cluster: &Cluster, seen: u64) -> client::Result<u64> {
    let kinds = HOST_KINDS.iter().chain(&[FLOATING_ADDRESS, PROTECTION_GOAL]);
    cluster.watch_records(&kinds.map(|kind| kind.pattern).collect::<Vec<_>>(), seen).await
}

/// Returns when the planner's inputs may differ from those of the digest. The agent itself watches only its own host.
async fn wait_for_any_host(leading: Option<(&Cluster, u64)>) {
    let Some((cluster, seen)) = leading else { return std::future::pending().await };
    while watch_hosts(cluster, seen).await.is_ok_and(|digest| digest == seen) {
        // A monitor without a leader replies at once.
        platform::pause(POLL_INTERVAL).await;
    }
}

/// Returns how soon the silence of a host must be noticed, which is sooner if it serves clients.
async fn assign_roles(cluster: &Cluster, silences: &mut Silences) -> Result<Duration> {
    let mut hosts = list_hosts(cluster).await?;
    cluster.refresh_map().await?;
    let stored: Vec<Assignment> = hosts.iter().map(|host| host.assignment.clone()).collect();
    for host in &mut hosts {
        if host.monitor(cluster).is_some() {
            host.assignment.roles.insert(HostRole::Mon);
        }
    }
    silences.0.retain(|_, silence| silence.is_current(boot_clock_now()));
    let silences: Vec<Duration> = hosts.iter().map(|host| silences.observe(host, boot_clock_now())).collect();
    let kind = spread_over(cluster, &hosts).await?;
    let sites: Vec<Site> =
        hosts.iter().zip(&silences).map(|(host, silence)| site_of(cluster, host, kind, *silence)).collect();
    let planned = plan_roles(&hosts, &sites);
    for ((host, roles), stored) in hosts.iter_mut().zip(planned).zip(stored) {
        // A host may have lost a role and its key, and regained the role, between two rounds.
        let has_lost_keys = host.limits.as_ref().is_some_and(|limits| limits.revocations > 0);
        for role in roles.iter().filter(|role| role.is_explicit()) {
            if let Some(server) = service(*role, &host.name)
                && (!stored.roles.contains(role) || (has_lost_keys && !is_key_published(cluster, &server).await?))
            {
                publish_key(cluster, &server).await?;
            }
        }
        host.assignment = Assignment { roles };
        let record = cluster.record(HOST_ASSIGNMENT.of(&host.name));
        // `ika join` waits for the record, also on a host that gets no role.
        if host.assignment != stored || (stored.roles.is_empty() && !record.exists().await?) {
            tracing::info!(roles = ?host.assignment.roles, "assigning roles to host {}", host.name);
            record.set(&host.assignment).await?;
        }
    }
    finish_maintenance(cluster, &hosts).await?;
    set_device_classes(cluster, &hosts).await?;
    // Neither failure may hold up the other step.
    change_monitors(cluster, &hosts).await.and(publish_summary(cluster, &hosts, &silences).await)?;
    let has_serving = hosts.iter().any(|host| host.status.failover.is_serving());
    Ok(if has_serving { SERVING_REPORT_INTERVAL } else { FALLBACK_INTERVAL })
}

/// The type of the CRUSH buckets among which the roles are spread. A goal above the host needs a quorum
/// without any one domain of its level.
async fn spread_over(cluster: &Cluster, hosts: &[Host]) -> Result<&'static str> {
    let has_goals = cluster.map().daemons_support(Release::FIFTH);
    let is_located = |host| Level::ABOVE_HOST.iter().any(|level| bucket_above(cluster, host, level.name()).is_some());
    if !has_goals || !hosts.iter().any(is_located) {
        return Ok(Level::Rack.name());
    }
    let summary: protection::Summary = query(cluster, "protection", &[]).await?;
    Ok(summary.goal.level().filter(|level| *level > Level::Host).unwrap_or(Level::Rack).name())
}

fn bucket_above(cluster: &Cluster, host: &Host, kind: &str) -> Option<String> {
    let map = cluster.map();
    let location = map.crush.location_of(map.crush.item_by_name(&host.name)?);
    location.into_iter().find(|(other, _)| other == kind).map(|(_, name)| name)
}

fn site_of(cluster: &Cluster, host: &Host, kind: &str, silence: Duration) -> Site {
    let map = cluster.map();
    let is_up = host.osds(cluster).into_iter().any(|osd| map.is_up(osd));
    Site { domain: bucket_above(cluster, host, kind), is_up, is_lost: silence >= LOST_AFTER && !is_up }
}

/// Adds the assigned monitors. A monitor is removed only when all assigned monitors are in the quorum.
async fn change_monitors(cluster: &Cluster, hosts: &[Host]) -> Result<()> {
    let (assigned, others): (Vec<&Host>, Vec<&Host>) =
        hosts.iter().partition(|host| host.assignment.roles.contains(&HostRole::Mon));
    for host in assigned.iter().filter(|host| host.monitor(cluster).is_none()) {
        let (map, mut name) = (cluster.refresh_map().await?, host.name.replace('.', "-"));
        while map.monitors.values().any(|monitor| monitor.name == name) {
            name.push('_');
        }
        command(cluster, "mon add", &[("name", &name), ("addr", &host.status.address.to_string())]).await?;
    }
    let Some(surplus) = others.iter().find_map(|host| host.monitor(cluster)) else { return Ok(()) };
    let quorum = quorum_names(cluster).await?;
    if assigned.iter().all(|host| host.monitor(cluster).is_some_and(|name| quorum.contains(&name))) {
        tracing::info!("removing mon.{surplus}");
        command(cluster, "mon rm", &[("name", &surplus)]).await?;
    }
    Ok(())
}

/// Gives each OSD without a class the class of its device.
async fn set_device_classes(cluster: &Cluster, hosts: &[Host]) -> Result<()> {
    // The monitors may refuse one OSD for good, if it shares its device.
    let mut outcome = Ok(());
    for host in hosts {
        let (map, own) = (cluster.map(), host.osds(cluster));
        for device in &host.status.devices {
            if let Some(osd) = device.osd.filter(|osd| own.contains(osd) && map.is_up(*osd))
                && let Some(class) = device.class.as_deref().filter(|class| ["hdd", "ssd", "nvme"].contains(class))
                && map.crush.class_of(osd.0.cast_signed()).is_none()
            {
                let arguments = [("class", class), ("ids", &osd.to_string())];
                outcome = outcome.and(command(cluster, "osd crush set-device-class", &arguments).await.map(drop));
            }
        }
    }
    outcome
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::records::tests::host;

    #[test]
    fn a_host_is_lost_after_ten_observed_minutes_without_a_report() {
        let (mut silences, mut host) = (Silences::default(), host("a"));
        let mut first_lost = |host: &Host, seconds: std::ops::Range<u64>| {
            seconds
                .step_by(10)
                .find(|second| silences.observe(host, Time::ZERO + Duration::from_secs(*second)) >= LOST_AFTER)
        };
        assert_eq!(first_lost(&host, 0..500), None);
        assert_eq!(first_lost(&host, 1000..2000), Some(1600), "the gap restarts the count");
        host.status.reported_ms += 1;
        assert_eq!(first_lost(&host, 1610..3000), Some(2210));
    }
}
