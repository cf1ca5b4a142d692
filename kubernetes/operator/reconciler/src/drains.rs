//! Node drains: the disruption budgets of monitors and OSDs, and `noout` for the OSDs of a drained node.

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

fn budget(context: &Context<'_>, plan: &Plan, role: &str, exempt: &[u32], unavailable: u8) -> Option<Action> {
    let mut selector = json!({ "matchLabels": pods::role_labels(context, role) });
    if !exempt.is_empty() {
        let values: Vec<String> = exempt.iter().map(u32::to_string).collect();
        selector["matchExpressions"] = json!([{ "key": ID_LABEL, "operator": "NotIn", "values": values }]);
    }
    context.ensure(
        plan,
        Kind::PodDisruptionBudget,
        &format!("{}-{role}", context.name()),
        pods::budget(&selector, unavailable),
    )
}

/// Allows the eviction of one monitor while the quorum is complete and no monitor is being updated.
pub(crate) fn plan_monitor_budget(context: &Context<'_>, plan: &mut Plan, is_settled: bool) {
    let is_allowed = is_settled || !has_spare_monitor(context.record.monitors.len());
    plan.add(budget(context, plan, "mon", &[], is_allowed.into()));
}

/// `None` if the budget is closed already.
pub(crate) fn close_osd_budget(context: &Context<'_>, plan: &Plan) -> Option<Action> {
    budget(context, plan, "osd", &[], 0)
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
        // The pods of unused OSDs would use up the budget, although they hold no data.
        None if !cordoned.is_empty() && storage.is_clean() && !is_restarting => {
            Some((&cordoned, ids(&Osd::is_unused), 1))
        }
        Some(domain) if disrupted.len() == 1 => Some((&disrupted, members(domain), 0)),
        _ => None,
    };
    let closed = close_osd_budget(context, plan);
    match opening {
        Some((stopping, exempt, unavailable)) => {
            let checks = stopping.iter().flat_map(|domain| checks(context, &members(domain)));
            let actions = checks.chain(budget(context, plan, "osd", &exempt, unavailable)).collect();
            plan.steps.push(Step { actions, otherwise: closed.into_iter().collect(), event: None });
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
