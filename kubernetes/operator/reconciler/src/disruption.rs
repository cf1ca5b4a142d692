//! Voluntary disruptions of OSDs: restarts by the operator, and evictions, which disruption budgets limit.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use crate::{
    Action, Kind, Object, Plan, Step, Storage,
    context::{Context, Stage},
    monitors::REDUNDANT_COUNT,
    observed::Osd,
    pods::{self, ID_LABEL, PodState},
};

fn names(osds: impl IntoIterator<Item = u32>) -> String {
    osds.into_iter().map(|id| format!("osd.{id}")).collect::<Vec<_>>().join(", ")
}

/// Plans the OSDs' budget, and restarts outdated OSDs one failure domain at a time. Returns whether all OSDs are up to
/// date and up.
pub(crate) fn plan(
    context: &Context<'_>,
    storage: &Storage,
    plan: &mut Plan,
    daemons: &[(&Osd, PodState<'_>)],
    stage: Stage,
) -> bool {
    let (mut outdated, mut unsettled): (Vec<(&Osd, &Object)>, Vec<u32>) = (Vec::new(), Vec::new());
    for (osd, state) in daemons {
        match state {
            PodState::Outdated(pod) => outdated.push((osd, pod)),
            PodState::Settled if osd.is_up() => {}
            // This includes OSDs that are out: an image that makes OSDs fail must not reach a second failure domain.
            PodState::Settled | PodState::Changing => unsettled.push(osd.id),
        }
    }
    let is_changing = daemons.iter().any(|(osd, state)| osd.is_up() && matches!(state, PodState::Changing));
    plan_osd_budget(context, plan, is_changing || (stage == Stage::Open && !outdated.is_empty()));
    if !outdated.is_empty() {
        plan.wait("Updating", format!("OSDs that are not updated yet: {}", outdated.len()));
    }
    if !unsettled.is_empty() {
        plan.wait("WaitingForOsds", format!("waiting for {}", names(unsettled)));
        return false;
    }
    let Some((first, _)) = outdated.first().filter(|_| stage == Stage::Open) else { return outdated.is_empty() };
    let mut actions = Vec::new();
    if outdated.iter().any(|(osd, _)| !osd.is_up()) {
        // Restarting an OSD that is down costs nothing, and lets a corrected spec repair a failed update.
        outdated.retain(|(osd, _)| !osd.is_up());
    } else if budget(context, plan, "osd", json!({}), 0).is_some() {
        // The budget closes first, so that no eviction coincides with the restart.
        return false;
    } else if storage.is_clean() {
        let domain_of = |id| storage.failure_domain(id, &context.spec.failure_domain);
        let domain = domain_of(first.id);
        outdated.retain(|(osd, _)| domain_of(osd.id) == domain);
        let ids = outdated.iter().map(|(osd, _)| osd.id);
        actions.extend((!context.spec.allow_downtime).then(|| Action::require("osd ok-to-stop", ids)));
    } else {
        plan.wait("Updating", "the next OSDs restart when all PGs are active+clean");
        return false;
    }
    actions.extend(outdated.iter().map(|(_, pod)| Action::delete(Kind::Pod, pod)));
    let message = format!("restarted {} to update them", names(outdated.iter().map(|(osd, _)| osd.id)));
    plan.announce("Restarted", message, actions);
    false
}

fn budget(context: &Context<'_>, plan: &Plan, role: &str, mut selector: Value, unavailable: u8) -> Option<Action> {
    selector["matchLabels"] = pods::role_labels(context, role);
    let spec =
        json!({ "selector": selector, "maxUnavailable": unavailable, "unhealthyPodEvictionPolicy": "AlwaysAllow" });
    context.ensure(plan, Kind::PodDisruptionBudget, &format!("{}-{role}", context.name()), json!({ "spec": spec }))
}

/// Allows the eviction of one monitor while the quorum is complete and no monitor is being updated.
pub(crate) fn plan_monitor_budget(context: &Context<'_>, plan: &mut Plan, is_settled: bool) {
    let is_allowed = is_settled || context.record.monitors.len() < REDUNDANT_COUNT;
    plan.add(budget(context, plan, "mon", json!({}), is_allowed.into()));
}

/// Allows the eviction of one OSD of a clean cluster. Once an OSD is down, the rest of its failure domain may follow,
/// so that a node with several OSDs can be drained, and all other OSDs must stay.
pub(crate) fn plan_osd_budget(context: &Context<'_>, plan: &mut Plan, is_restarting: bool) {
    let closed = budget(context, plan, "osd", json!({}), 0);
    let Ok(storage) = &context.observed.storage else { return plan.add(closed) };
    let except = |ids: &[u32]| {
        let values: Vec<String> = ids.iter().map(u32::to_string).collect();
        let expression = json!({ "key": ID_LABEL, "operator": "NotIn", "values": values });
        if ids.is_empty() { json!({}) } else { json!({ "matchExpressions": [expression] }) }
    };
    let ids = |is_wanted: &dyn Fn(&Osd) -> bool| -> Vec<u32> {
        storage.map.osds.iter().filter(|osd| is_wanted(osd)).map(|osd| osd.id).collect()
    };
    let domain_of = |id| storage.failure_domain(id, &context.spec.failure_domain);
    let disrupted: BTreeSet<String> = ids(&|osd| osd.is_in() && !osd.is_up()).into_iter().map(domain_of).collect();
    match disrupted.len() {
        // The pods of OSDs that are out would use up the budget, although they hold no data.
        0 if storage.is_clean() && !is_restarting => {
            plan.add(budget(context, plan, "osd", except(&ids(&|osd| !osd.is_in() && !osd.is_up())), 1));
        }
        1 => {
            let members = ids(&|osd| disrupted.contains(&domain_of(osd.id)));
            let open = budget(context, plan, "osd", except(&members), 0);
            let actions = [Action::require("osd ok-to-stop", members)].into_iter().chain(open).collect();
            plan.steps.push(Step { actions, otherwise: closed.into_iter().collect(), event: None });
        }
        _ => plan.add(closed),
    }
}
