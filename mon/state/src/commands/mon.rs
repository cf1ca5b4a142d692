//! Commands about monitors and managers.

use map::ManagerEntry;
use replies::mon::{Address, Addresses, Manager, MgrMap, MonMap, Monitor, QuorumStatus};
use serde_json::json;
use types::{Result, config_keys::DASHBOARD_URL};
use wire::CommandRequest;

use super::{Arguments, CommandAnswer, View, answer_json, answer_status};
use crate::planning::view::{monitor_name, quorum_names};

/// `mon stat` for daemons that the map does not list. The leader notes the sender's release for `versions`.
pub(crate) const WATCH: &str = "mon watch";

/// The sequence number of a `mon watch` whose reply may wait until the state is newer.
pub fn awaited_sequence(request: &CommandRequest) -> Option<u64> {
    let (_, arguments) = request.prefix.starts_with(WATCH).then(|| super::parse(request))?.ok()?;
    arguments.integer_if("after")
}

pub(super) fn quorum_ranks(view: &View<'_>) -> Vec<u64> {
    view.memory.quorum.members.iter().map(|id| id.0).collect()
}

pub(super) fn monmap(view: &View<'_>) -> MonMap {
    let map = view.map.map();
    let mons = map.monitors.iter().map(|(id, monitor)| {
        let addr = monitor.address.to_string();
        let addrvec = vec![Address { kind: "grpc".to_owned(), addr: addr.clone(), nonce: 0 }];
        let (name, public_addr) = (monitor.name.clone(), addr.clone());
        Monitor { rank: id.0, name, addr, public_addr, public_addrs: Addresses { addrvec } }
    });
    MonMap { epoch: map.epoch.0, fsid: map.cluster.to_string(), mons: mons.collect(), quorum: None }
}

pub(super) fn mon_dump(view: &View<'_>, _: &Arguments) -> Result<CommandAnswer> {
    Ok(answer_json(&MonMap { quorum: Some(quorum_ranks(view)), ..monmap(view) }))
}

/// The answer is the backup itself.
pub(super) fn backup(view: &View<'_>, _: &Arguments) -> Result<CommandAnswer> {
    // It would replace a backup that has the keys which these monitors lack.
    view.memory.lineage.check_monitors(view.now, view.map)?;
    let status = format!("backup of the monitors at epoch {}", view.map.epoch());
    Ok(CommandAnswer { status, output: view.state.backup() })
}

pub(super) fn mon_stat(view: &View<'_>, _: &Arguments) -> Result<CommandAnswer> {
    let map = view.map.map();
    let quorum = quorum_names(view);
    let leader = view.memory.quorum.leader.map(|id| monitor_name(view, id));
    let mut answer = answer_json(&json!({
        "epoch": map.epoch,
        "num_mons": map.monitors.len(),
        "leader": leader,
        // Host agents read their records again only when this has changed.
        "sequence": view.state.sequence(),
        "quorum": view.memory.quorum.members.iter().map(|id| json!({ "rank": id, "name": monitor_name(view, *id) })).collect::<Vec<_>>(),
    }));
    answer.status = format!(
        "{} mons, election epoch {}, leader {}, quorum {}",
        map.monitors.len(),
        view.memory.quorum.term,
        leader.as_deref().unwrap_or("none"),
        quorum.join(",")
    );
    Ok(answer)
}

pub(super) fn quorum_status(view: &View<'_>, _: &Arguments) -> Result<CommandAnswer> {
    Ok(answer_json(&QuorumStatus {
        election_epoch: view.memory.quorum.term,
        quorum: quorum_ranks(view),
        quorum_names: quorum_names(view),
        quorum_leader_name: view.memory.quorum.leader.map(|id| monitor_name(view, id)),
        monmap: monmap(view),
    }))
}

pub(super) fn mgr_dump(view: &View<'_>, _: &Arguments) -> Result<CommandAnswer> {
    let managers = &view.map.map().managers;
    let manager = |entry: &ManagerEntry| Manager::new(entry.name.clone(), entry.address, entry.nonce.0);
    let standbys = managers.standbys.values().map(manager).collect();
    Ok(answer_json(&MgrMap::new(view.map.epoch().0, managers.active.as_ref().map(manager), standbys)))
}

pub(super) fn mgr_stat(view: &View<'_>, _: &Arguments) -> Result<CommandAnswer> {
    let managers = &view.map.map().managers;
    let Some(active) = &managers.active else {
        return Ok(answer_status("no manager is active"));
    };
    Ok(answer_json(&json!({
        "epoch": view.map.epoch(),
        "available": true,
        "active_name": active.name,
        "num_standby": managers.standbys.len(),
    })))
}

/// The active manager serves the dashboard and the metrics on one port.
pub(super) fn service_urls(view: &View<'_>) -> serde_json::Value {
    let url = view.state.keys().get(DASHBOARD_URL).filter(|_| view.map.managers.active.is_some());
    url.map(|url| String::from_utf8_lossy(url)).map_or(json!({}), |url| json!({ "dashboard": url, "prometheus": url }))
}

pub(super) fn mgr_services(view: &View<'_>, _: &Arguments) -> Result<CommandAnswer> {
    Ok(answer_json(&service_urls(view)))
}

pub(super) fn minimal_conf(view: &View<'_>, _: &Arguments) -> Result<CommandAnswer> {
    let monitors: Vec<String> = view.map.monitors.values().map(|monitor| monitor.address.to_string()).collect();
    let text = format!("[global]\n\tfsid = {}\n\tmon_host = {}\n", view.map.cluster, monitors.join(", "));
    Ok(CommandAnswer { status: String::new(), output: text.into() })
}
