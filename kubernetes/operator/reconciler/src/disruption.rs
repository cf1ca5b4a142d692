//! Restarts outdated OSDs, one failure domain at a time.
//!
//! The update does not wait for an OSD that was down and out before, or has never run.

use lifecycle::upgrade::plan_batches;

use crate::{
    Action, Kind, Object, Plan, Storage,
    context::{Context, Stage},
    drains,
    observed::Osd,
    pods::PodState,
};

fn names<'a>(osds: impl IntoIterator<Item = &'a Osd>) -> String {
    osds.into_iter().map(|osd| format!("osd.{}", osd.id)).collect::<Vec<_>>().join(", ")
}

fn restart(plan: &mut Plan, mut actions: Vec<Action>, osds: &[(&Osd, &Object)]) {
    actions.extend(osds.iter().map(|(_, pod)| Action::delete(Kind::Pod, pod)));
    plan.announce(
        "Restarted",
        format!("restarted {} to update them", names(osds.iter().map(|(osd, _)| *osd))),
        actions,
    );
}

/// Plans the restarts and the OSDs' budget. Returns whether all OSDs that hold data are up to date and up.
pub(crate) fn plan(
    context: &Context<'_>,
    storage: &Storage,
    plan: &mut Plan,
    daemons: &[(&Osd, PodState<'_>)],
    stage: Stage,
) -> bool {
    let (mut running, mut stopped, mut settled, mut unsettled) = (Vec::new(), Vec::new(), Vec::new(), Vec::new());
    for &(osd, state) in daemons {
        match state {
            PodState::Outdated(pod) if osd.is_up() => running.push((osd, pod)),
            PodState::Outdated(pod) => stopped.push((osd, pod)),
            PodState::Settled if osd.is_up() => settled.push(osd.id),
            PodState::Settled | PodState::Changing => unsettled.push(osd),
        }
    }
    plan.add(context.save_osds(&settled, |entry| entry.is_updating = false));
    let is_changing = unsettled.iter().any(|osd| osd.is_up());
    drains::plan(context, storage, plan, is_changing || (stage == Stage::Open && !running.is_empty()));
    if let outdated @ 1.. = running.len() + stopped.len() {
        plan.wait("Updating", format!("OSDs that are not updated yet: {outdated}"));
    }
    if !unsettled.is_empty() {
        plan.wait("WaitingForOsds", format!("waiting for {}", names(unsettled.iter().copied())));
    }
    if stage == Stage::Open && !stopped.is_empty() {
        // Restarting an OSD that is down costs nothing, and lets a corrected spec repair a failed update.
        restart(plan, Vec::new(), &stopped);
    }
    // An image that makes OSDs fail must not reach a second failure domain, even after those OSDs are out.
    let blocks = |osd: &&Osd| {
        !osd.is_unused() || context.record.osds.iter().any(|entry| entry.uuid == osd.uuid && entry.is_updating)
    };
    if unsettled.iter().any(blocks) || !stopped.is_empty() {
        return false;
    }
    let domain = |osd: &Osd| storage.failure_domain(osd.id, &context.spec.failure_domain);
    let batches = plan_batches(running.into_iter().map(|(osd, pod)| (domain(osd), names([osd]), (osd, pod))));
    let Some(batch) = batches.into_iter().next() else { return true };
    // The budget closes first, so that no eviction coincides with the restart.
    if stage == Stage::Held || !drains::close_osd_budget(context, plan).is_empty() {
        return false;
    }
    if !storage.is_clean() {
        plan.wait("Updating", "the next OSDs restart when all PGs are active+clean");
        return false;
    }
    let osds: Vec<_> = batch.daemons.into_values().collect();
    let ids: Vec<u32> = osds.iter().map(|(osd, _)| osd.id).collect();
    let mark = context.save_osds(&ids, |entry| entry.is_updating = true);
    restart(plan, drains::checks(context, &ids).into_iter().chain(mark).collect(), &osds);
    false
}
