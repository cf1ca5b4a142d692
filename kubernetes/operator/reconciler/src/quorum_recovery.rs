//! Rebuilds a lost quorum from one surviving monitor, as `spec.recovery` requests.
//!
//! The request names all other monitors. Names are never reused, so a request that stays in the spec cannot apply again.

use serde_json::Value;

use crate::{
    Action, Kind, Object, Plan,
    context::Context,
    monitors,
    pods::{self, DATA_PATH, PodState},
    record::{Monitor, OsdRecord, Recovery},
    stores,
};

const SURVIVOR_PATH: &str = "/mnt/survivor";
const OSD_PATH: &str = "/mnt/osd";

fn is_ready(context: &Context<'_>, role: &str, id: &str) -> bool {
    context.observed.get(Kind::Pod, &format!("{}-0", pods::set_name(context, role, id))).is_some_and(Object::is_ready)
}

/// Returns whether a recovery is in progress. Nothing else is planned for the cluster meanwhile.
pub(crate) fn plan(context: &Context<'_>, plan: &mut Plan) -> bool {
    let (record, request) = (&context.record, context.spec.recovery.as_ref());
    let quorum = context.observed.storage.as_ref().ok().map(|storage| &storage.status.quorum_names);
    let Some(recovery) = &record.recovery else { return begin(context, plan) };
    let Some(survivor) = record.monitors.iter().find(|monitor| monitor.name == recovery.survivor) else { return false };
    let is_rebuilt = quorum.is_some_and(|names| *names == [survivor.name.as_str()]);
    plan.wait(
        "Recovering",
        format!("rebuilding the quorum from mon.{}; see the log of its container `prepare`", survivor.name),
    );
    if !is_rebuilt && request.is_none_or(|request| request.survivor != format!("mon.{}", survivor.name)) {
        plan.add(context.save(|record| record.recovery = None));
        return true;
    }
    let osd = record.osds.iter().find(|entry| recovery.osd.as_ref() == Some(&entry.uuid));
    let lost = || record.monitors.iter().filter(|monitor| *monitor != survivor);
    let sets = lost().map(|monitor| pods::set_name(context, "mon", &monitor.name));
    for name in sets.chain(osd.and_then(|entry| Some(pods::set_name(context, "osd", &entry.id?.to_string())))) {
        plan.add(context.observed.get(Kind::StatefulSet, &name).map(|set| Action::delete(Kind::StatefulSet, set)));
    }
    let rebuilt = Monitor { rebuilds: survivor.rebuilds + 1, ..survivor.clone() };
    let pod = pod(context, survivor, &rebuilt, osd);
    match pods::plan_stateful(context, plan, ("mon", &survivor.name), pod, &pods::on_node(&survivor.node)) {
        PodState::Outdated(pod) => plan.add([Action::delete(Kind::Pod, pod)]),
        PodState::Settled if is_rebuilt => {
            let save = context.save(|record| (record.monitors, record.recovery) = (vec![rebuilt], None));
            let actions = lost().map(|monitor| Action::run(&["mon", "rm", &monitor.name])).chain(save).collect();
            plan.announce("Recovered", format!("rebuilt the quorum from mon.{}", survivor.name), actions);
        }
        PodState::Settled | PodState::Changing => {}
    }
    true
}

fn begin(context: &Context<'_>, plan: &mut Plan) -> bool {
    let Some(request) = &context.spec.recovery else { return false };
    let (monitors, name) = (&context.record.monitors, |monitor: &Monitor| format!("mon.{}", monitor.name));
    let is_known = |lost: &String| monitors.iter().any(|monitor| name(monitor) == *lost);
    let left: Vec<&Monitor> = monitors.iter().filter(|monitor| !request.lost.contains(&name(monitor))).collect();
    let running = monitors.iter().filter(|monitor| is_ready(context, "mon", &monitor.name)).count();
    let has_quorum = context.observed.storage.is_ok();
    let refusal = match left[..] {
        _ if has_quorum && !request.lost.iter().any(is_known) => return false,
        // Perhaps only the operator is cut off.
        _ if has_quorum || running > monitors.len() / 2 => "most monitors are running; remove spec.recovery".to_owned(),
        [survivor] if name(survivor) == request.survivor && request.lost.iter().all(is_known) => {
            // An OSD that is not running may have missed maps too.
            let is_current = |entry: &&OsdRecord| {
                entry.node.as_ref() == Some(&survivor.node)
                    && entry.id.is_some_and(|id| is_ready(context, "osd", &id.to_string()))
            };
            let osd = context.record.osds.iter().find(is_current).map(|entry| entry.uuid.clone());
            plan.add(context.save(|record| record.recovery = Some(Recovery { survivor: survivor.name.clone(), osd })));
            plan.wait("Recovering", "stopping the monitors");
            return true;
        }
        _ => {
            format!("spec.recovery must name each of {} once", monitors.iter().map(name).collect::<Vec<_>>().join(", "))
        }
    };
    plan.wait("InvalidRecovery", refusal);
    false
}

/// `ika mon rebuild` refuses while another monitor or the OSD runs, and can be repeated.
fn pod(context: &Context<'_>, survivor: &Monitor, rebuilt: &Monitor, osd: Option<&OsdRecord>) -> Value {
    let mut pod = monitors::pod(context, rebuilt);
    // Only the init container gets the further volumes.
    let daemon = pod["containers"].take();
    pod["containers"] = pod["initContainers"].take();
    pods::mount(&mut pod, "survivor", monitors::directory(context, survivor), SURVIVOR_PATH);
    let mut rebuild =
        format!("exec ika mon rebuild --id {} --data {DATA_PATH} --from-monitor {SURVIVOR_PATH}", survivor.name);
    if context.spec.recovery.as_ref().is_some_and(|request| request.accept_unconfirmed_map) {
        rebuild += " --yes-i-really-mean-it";
    }
    let mut script = vec![format!("test ! -e {DATA_PATH}/monitor.json || exit 0")];
    if let Some(entry) = osd {
        let directory = stores::attach(context, entry, &mut pod);
        pods::mount(&mut pod, "osd", directory, OSD_PATH);
        script.extend(stores::mount_command(entry, OSD_PATH));
        rebuild += &format!(" --from-osds {OSD_PATH}");
    }
    script.push(rebuild);
    pods::run_first(&mut pod, &["/bin/sh", "-ec"], &[&script.join("; ")]);
    pod["containers"] = daemon;
    pod
}
