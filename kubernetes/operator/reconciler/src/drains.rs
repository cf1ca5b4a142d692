//! Node drains: the disruption budgets of monitors and OSDs, and `noout` for the OSDs of a drained node.
//!
//! Managers, metadata servers and gateways may be evicted one at a time. So may monitors, while the quorum is complete
//! and no monitor is being updated. With fewer than three monitors, the budget always allows one eviction.
//!
//! The first OSD may be evicted once its node is cordoned, the cluster is clean, and `ika osd ok-to-stop` agrees for
//! that node's failure domain or `allowDowntime` is set. Further OSDs must be in the same failure domain. Budgets lag
//! by up to 5 seconds.

use std::collections::BTreeSet;

use lifecycle::stop::has_spare_monitor;
use serde_json::json;

use crate::{
    Action, Kind, Object, Plan, Step, Storage,
    context::Context,
    observed::Osd,
    pods::{self, ID_LABEL},
};

/// The taints with which autoscalers announce a drain instead of cordoning the node.
const DRAIN_TAINTS: [&str; 2] = ["ToBeDeletedByClusterAutoscaler", "karpenter.sh/disrupted"];
/// Names the budget that protects the OSDs of uncordoned nodes while the OSDs' budget is open.
const HELD: &str = "osd-held";

/// The budget `CLUSTER-name` for a role's pods, or for those whose IDs are `In` or `NotIn` a list that is not empty.
fn budget(
    context: &Context<'_>,
    plan: &Plan,
    (name, role): (&str, &str),
    (operator, ids): (&str, &[u32]),
    unavailable: u8,
) -> Option<Action> {
    let mut selector = json!({ "matchLabels": pods::role_labels(context, role) });
    if !ids.is_empty() {
        let values: Vec<String> = ids.iter().map(u32::to_string).collect();
        selector["matchExpressions"] = json!([{ "key": ID_LABEL, "operator": operator, "values": values }]);
    }
    let name = format!("{}-{name}", context.name());
    context.ensure(plan, Kind::PodDisruptionBudget, &name, pods::budget(&selector, unavailable))
}

fn held_budget<'a>(context: &Context<'a>) -> Option<&'a Object> {
    context.observed.get(Kind::PodDisruptionBudget, &format!("{}-{HELD}", context.name()))
}

/// Lets only the `exempt` OSDs be evicted.
fn exempt_osds(context: &Context<'_>, plan: &Plan, exempt: &[u32]) -> Vec<Action> {
    let release = held_budget(context).map(|held| Action::delete(Kind::PodDisruptionBudget, held));
    budget(context, plan, ("osd", "osd"), ("NotIn", exempt), 0).into_iter().chain(release).collect()
}

/// Lets one OSD be evicted that is not `held`, and any `unused` one, whose pod would otherwise use up the budget.
///
/// Kubernetes evicts a pod without a budget, and no pod with two. In this order, a held OSD always has at least one.
fn open_osd_budget(context: &Context<'_>, plan: &Plan, held: &[u32], unused: &[u32]) -> Vec<Action> {
    let hold = budget(context, plan, (HELD, "osd"), ("In", held), 0).filter(|_| !held.is_empty());
    if held_budget(context).is_some() && (hold.is_some() || held.is_empty()) {
        // Other nodes are cordoned now. The next pass opens the budget for them.
        return close_osd_budget(context, plan);
    }
    hold.into_iter().chain(budget(context, plan, ("osd", "osd"), ("NotIn", &[held, unused].concat()), 1)).collect()
}

/// Allows the eviction of one monitor while the quorum is complete and no monitor is being updated.
pub(crate) fn plan_monitor_budget(context: &Context<'_>, plan: &mut Plan, is_settled: bool) {
    let is_allowed = is_settled || !has_spare_monitor(context.record.monitors.len());
    plan.add(budget(context, plan, ("mon", "mon"), ("NotIn", &[]), is_allowed.into()));
}

/// Empty if the budget is closed already.
pub(crate) fn close_osd_budget(context: &Context<'_>, plan: &Plan) -> Vec<Action> {
    exempt_osds(context, plan, &[])
}

pub(crate) fn checks(context: &Context<'_>, osds: &[u32]) -> Vec<Action> {
    if context.spec.allow_downtime { Vec::new() } else { Action::may_stop(None, osds) }
}

fn cordoned_node<'a>(context: &Context<'a>, storage: &Storage, osd: &Osd) -> Option<&'a Object> {
    context.observed.get(Kind::Node, storage.host_of(osd.id)?).filter(|node| {
        node.0["spec"]["unschedulable"] == true
            || node.list("/spec/taints").iter().any(|taint| DRAIN_TAINTS.iter().any(|key| taint["key"] == *key))
    })
}

/// Allows the first eviction once a node is cordoned and its whole failure domain may stop. Once an OSD is down, the
/// rest of its failure domain may follow, and all other OSDs must stay.
pub(crate) fn plan(context: &Context<'_>, storage: &Storage, plan: &mut Plan, is_restarting: bool) {
    let ids = |is_wanted: &dyn Fn(&Osd) -> bool| -> Vec<u32> {
        storage.map.osds.iter().filter(|osd| is_wanted(osd)).map(|osd| osd.id).collect()
    };
    let domain_of = |id| storage.failure_domain(id, &context.spec.failure_domain);
    let domains = |ids: Vec<u32>| ids.into_iter().map(domain_of).collect::<BTreeSet<_>>();
    let members = |domain: &String| ids(&|osd| domain_of(osd.id) == *domain);
    let disrupted = domains(ids(&|osd| !osd.is_up() && !osd.is_unused()));
    let cordoned = domains(ids(&|osd| osd.is_up() && cordoned_node(context, storage, osd).is_some()));
    let opening = match disrupted.first() {
        None if !cordoned.is_empty() && storage.is_clean() && !is_restarting => {
            let held = ids(&|osd| !osd.is_unused() && cordoned_node(context, storage, osd).is_none());
            Some((&cordoned, open_osd_budget(context, plan, &held, &ids(&Osd::is_unused))))
        }
        Some(domain) if disrupted.len() == 1 => Some((&disrupted, exempt_osds(context, plan, &members(domain)))),
        _ => None,
    };
    let closed = close_osd_budget(context, plan);
    match opening {
        Some((stopping, open)) => {
            let checks = stopping.iter().flat_map(|domain| checks(context, &members(domain)));
            plan.steps.push(Step { actions: checks.chain(open).collect(), otherwise: closed, event: None });
        }
        None => plan.add(closed),
    }
    plan_noout(context, storage, plan);
}

/// Keeps evicted OSDs in until their node is uncordoned or deleted. A flag that an administrator has set stays.
fn plan_noout(context: &Context<'_>, storage: &Storage, plan: &mut Plan) {
    let (mut set, mut unset) = (Vec::new(), Vec::new());
    for entry in &context.record.osds {
        let Some(osd) = storage.osd(&entry.uuid) else { continue };
        // The OSDs of a node that has died, or whose disks have failed, are marked out as usual.
        let pod =
            context.observed.get(Kind::Pod, &format!("{}-0", pods::set_name(context, "osd", &osd.id.to_string())));
        let is_evicted = pod.is_none_or(|pod| pod.text("/spec/nodeName").is_empty());
        let needs_flag = osd.is_in() && !osd.state.iter().any(|flag| flag == "noout");
        match cordoned_node(context, storage, osd) {
            Some(_) if is_evicted && needs_flag => set.push(osd.id),
            // Without the flag, an OSD that has been down for long would be marked out while it starts.
            None if entry.has_noout && (osd.is_up() || !is_starting(context, storage, osd, pod)) => unset.push(osd.id),
            _ => {}
        }
    }
    let command = |verb: &str, ids: &[u32]| {
        let words = ["osd", verb, "noout"].map(str::to_owned).into_iter();
        (!ids.is_empty()).then(|| Action::Run(words.chain(ids.iter().map(|id| format!("osd.{id}"))).collect()))
    };
    plan.add(context.save_osds(&set, |entry| entry.has_noout = true).into_iter().chain(command("set-group", &set)));
    plan.add(
        command("unset-group", &unset).into_iter().chain(context.save_osds(&unset, |entry| entry.has_noout = false)),
    );
}

/// Whether the OSD's node is ready, and its pod has had less than ten minutes to start.
fn is_starting(context: &Context<'_>, storage: &Storage, osd: &Osd, pod: Option<&Object>) -> bool {
    let node = storage.host_of(osd.id).and_then(|host| context.observed.get(Kind::Node, host));
    let started = pod.map(|pod| pod.text("/status/startTime")).unwrap_or_default();
    node.is_some_and(Object::is_ready) && (started.is_empty() || started > context.observed.lost_before.as_str())
}
