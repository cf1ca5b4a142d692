//! Monitors: their nodes, their membership and their restarts.
//!
//! A monitor listens on the address that the map records. It therefore runs on its node's network and never moves. A
//! monitor whose node is gone is replaced by a monitor with a new name.
//!
//! A monitor listens on port 3300, and keeps its store below `dataDirHostPath`.
//!
//! Monitors are placed in different zones where possible. A monitor is also replaced when its node gets another
//! address, and after ten minutes of an unready node if another node is free.

use std::net::{IpAddr, SocketAddr};

use lifecycle::stop::has_spare_monitor;
use serde_json::{Value, json};

use crate::{
    Action, Kind, Object, Observed, Plan, Storage,
    context::Context,
    pods::{self, DATA_PATH, PodState, ZONE_KEY},
    record::{Monitor, Record},
    spec::ClusterSpec,
};

fn addresses(node: &Object) -> impl Iterator<Item = IpAddr> {
    let internal = node.list("/status/addresses").iter().filter(|address| address["type"] == "InternalIP");
    internal.filter_map(|address| address["address"].as_str()?.parse().ok())
}

fn tolerates(toleration: &Value, taint: &Value) -> bool {
    let text = |value: &Value, field: &str| value[field].as_str().unwrap_or_default().to_owned();
    let matches = |field| text(toleration, field).is_empty() || toleration[field] == taint[field];
    let has_value = toleration["operator"] == "Exists" || text(toleration, "value") == text(taint, "value");
    matches("key") && matches("effect") && has_value
}

fn is_eligible(spec: &ClusterSpec, node: &Object) -> bool {
    let is_tolerated = |taint: &Value| {
        taint["effect"] == "PreferNoSchedule" || spec.tolerations.iter().any(|toleration| tolerates(toleration, taint))
    };
    node.is_ready()
        && node.0["spec"]["unschedulable"] != true
        && node.list("/spec/taints").iter().all(is_tolerated)
        && spec.monitors.daemon.node_selector.iter().all(|(key, value)| node.0["metadata"]["labels"][key] == *value)
}

/// Adds a monitor to the record, on a free node of the zone with the fewest monitors.
pub(crate) fn add(observed: &Observed, spec: &ClusterSpec, record: &mut Record) -> Result<(), String> {
    let is_used = |node: &Object| record.monitors.iter().any(|monitor| monitor.node == node.name());
    let used: Vec<&Object> = observed.all(Kind::Node).filter(|node| is_used(node)).collect();
    let free = observed.all(Kind::Node).filter(|node| is_eligible(spec, node) && !is_used(node));
    let chosen = free
        .filter_map(|node| Some((node, addresses(node).next()?)))
        .min_by_key(|(node, _)| used.iter().filter(|other| other.label(ZONE_KEY) == node.label(ZONE_KEY)).count());
    let Some((node, address)) = chosen else {
        let (wanted, found) = (spec.monitors.daemon.count, record.monitors.len());
        return Err(format!(
            "{wanted} monitors need {wanted} ready nodes that match and are schedulable; found {found}"
        ));
    };
    record.add_monitor(node.name(), SocketAddr::new(address, spec.monitors.port));
    Ok(())
}

/// The monitor to remove next, with the cause.
fn leaving<'a>(context: &'a Context<'_>, storage: &Storage) -> Option<(&'a Monitor, &'static str)> {
    let monitors = &context.record.monitors;
    let is_lost = |monitor: &&Monitor| {
        let node = context.observed.get(Kind::Node, &monitor.node);
        let has_address = node.is_some_and(|node| addresses(node).any(|address| address == monitor.address.ip()));
        !has_address && !storage.is_in_quorum(&monitor.name)
    };
    let is_dead = |monitor: &&Monitor| {
        let ready = context.observed.get(Kind::Node, &monitor.node).and_then(|node| node.condition("Ready"));
        let since =
            ready.filter(|ready| ready["status"] != "True").and_then(|ready| ready["lastTransitionTime"].as_str());
        since.is_some_and(|since| since <= context.observed.lost_before.as_str())
            && !storage.is_in_quorum(&monitor.name)
            && add(context.observed, &context.spec, &mut context.record.clone()).is_ok()
    };
    let retired = monitors.iter().find(|monitor| context.is_retired(&format!("mon.{}", monitor.name)));
    let surplus = monitors.split_last().filter(|(_, others)| {
        others.len() >= context.spec.monitors.daemon.count
            && others.iter().all(|other| storage.is_in_quorum(&other.name))
    });
    let lost = monitors.iter().find(is_lost).map(|monitor| (monitor, "its node is gone or has another address"));
    lost.or(retired.map(|monitor| (monitor, "it is retired")))
        .or(monitors.iter().find(is_dead).map(|monitor| (monitor, "its node has been unready for ten minutes")))
        .or(surplus.map(|(monitor, _)| (monitor, "the count was lowered")))
}

/// Plans one change of the membership. Returns the monitor that is being removed.
fn plan_members<'a>(context: &'a Context<'_>, storage: &Storage, plan: &mut Plan) -> Option<&'a Monitor> {
    let (observed, mut record) = (context.observed, context.record.clone());
    if let Some((monitor, cause)) = leaving(context, storage) {
        record.monitors.retain(|other| other != monitor);
        // The monitors refuse a removal that would leave no quorum.
        let mut actions = vec![Action::run(&["mon", "rm", &monitor.name])];
        let set = observed.get(Kind::StatefulSet, &pods::set_name(context, "mon", &monitor.name));
        actions.extend(set.map(|set| Action::delete(Kind::StatefulSet, set)));
        actions.push(record.save(observed));
        plan.announce("MonitorRemoved", format!("removed mon.{}: {cause}", monitor.name), actions);
        plan.wait("ChangingMonitors", format!("removing mon.{}: {cause}", monitor.name));
        return Some(monitor);
    }
    let is_in_map = |monitor: &&Monitor| storage.status.monmap.mons.iter().any(|known| known.name == monitor.name);
    for monitor in record.monitors.iter().filter(|monitor| !is_in_map(monitor)) {
        let add = Action::run(&["mon", "add", &monitor.name, &monitor.address.to_string()]);
        plan.announce("MonitorAdded", format!("added mon.{} on node {}", monitor.name, monitor.node), vec![add]);
    }
    let is_complete = record.monitors.iter().all(|monitor| storage.is_in_quorum(&monitor.name));
    if is_complete && record.monitors.len() < context.spec.monitors.daemon.count {
        match add(observed, &context.spec, &mut record) {
            Ok(()) => {
                plan.add([record.save(observed)]);
                plan.wait("ChangingMonitors", "adding a monitor");
            }
            Err(message) => plan.wait("TooFewNodes", message),
        }
    }
    None
}

pub(crate) fn directory(context: &Context<'_>, Monitor { name, rebuilds, .. }: &Monitor) -> Value {
    let suffix = if *rebuilds == 0 { String::new() } else { format!(".{rebuilds}") };
    pods::host_directory(context, &format!("mon.{name}{suffix}"))
}

pub(crate) fn pod(context: &Context<'_>, monitor: &Monitor) -> Value {
    let arguments = ["--id", &monitor.name, "--data", DATA_PATH];
    let mut pod = pods::pod(context, "mon", context.image(), &arguments, &context.spec.monitors.daemon.resources);
    pods::make_stateful(&mut pod, directory(context, monitor));
    let prepare = ["prepare-mon", "--address", &monitor.address.to_string()];
    pods::run_first(&mut pod, &["ika-operator"], &[&prepare[..], &arguments].concat());
    pod["hostNetwork"] = true.into();
    let (container, port) = (&mut pod["containers"][0], monitor.address.port());
    container["ports"] = json!([{ "name": "mon", "containerPort": port }]);
    container["readinessProbe"] = json!({ "tcpSocket": { "host": monitor.address.ip(), "port": port } });
    pod
}

/// Plans the monitors. Returns whether all are up to date and in the quorum.
pub(crate) fn plan(context: &Context<'_>, plan: &mut Plan) -> bool {
    let storage = context.observed.storage.as_ref().ok();
    let removed = storage.and_then(|storage| plan_members(context, storage, plan));
    let (mut running, mut stopped, mut unsettled) = (Vec::new(), Vec::new(), Vec::new());
    for monitor in context.record.monitors.iter().filter(|monitor| Some(*monitor) != removed) {
        let name = monitor.name.as_str();
        let is_member = storage.map(|storage| storage.is_in_quorum(name));
        match pods::plan_stateful(context, plan, ("mon", name), pod(context, monitor), &pods::on_node(&monitor.node)) {
            PodState::Outdated(pod) if is_member.unwrap_or(pod.is_ready()) => running.push((name, pod)),
            PodState::Outdated(pod) => stopped.push((name, pod)),
            PodState::Settled if is_member == Some(true) => {}
            PodState::Settled | PodState::Changing => unsettled.push(format!("mon.{name}")),
        }
    }
    let may_stop_one = removed.is_none() && unsettled.is_empty() && stopped.is_empty() && storage.is_some();
    let next = running.first().filter(|_| may_stop_one);
    // Restarting a monitor that does not serve costs nothing, and lets a corrected spec repair a failed update.
    for (name, pod) in stopped.iter().chain(next) {
        let is_checked = may_stop_one && has_spare_monitor(context.record.monitors.len());
        let check = Action::may_stop(is_checked.then_some(*name), &[]);
        let actions = check.into_iter().chain([Action::delete(Kind::Pod, pod)]).collect();
        plan.announce("Restarted", format!("restarted mon.{name} to update it"), actions);
    }
    let outdated = running.len() + stopped.len();
    if outdated > 0 {
        plan.wait("Updating", format!("monitors that are not updated yet: {outdated}"));
    }
    if !unsettled.is_empty() {
        plan.wait("WaitingForMonitors", format!("waiting for {}", unsettled.join(", ")));
    }
    removed.is_none() && outdated == 0 && unsettled.is_empty()
}
