//! Health checks of monitors and managers, and of the daemons' releases and crashes.

use std::collections::BTreeSet;

use types::{MonId, Release};

use super::{Problem, plural};
use crate::{
    model::{crashes, roster::Roster},
    planning::view::{self, View},
};

pub(super) fn mon_down(view: &View<'_>) -> Option<Problem> {
    let monitors = &view.map.map().monitors;
    let quorum = &view.memory.quorum.members;
    if quorum.is_empty() || monitors.iter().all(|(id, _)| quorum.contains(id)) {
        return None;
    }
    let roster = Roster::of(view.state);
    let is_new = |id: MonId| roster.as_ref().is_ok_and(|roster| roster.folder(id).is_none());
    let detail: Vec<String> = monitors
        .iter()
        .filter(|(id, _)| !quorum.contains(id))
        .map(|(id, monitor)| {
            let cause = if is_new(*id) { ": it is new and has not joined yet" } else { "" };
            format!("mon.{} (rank {id}) addr {} is down (out of quorum){cause}", monitor.name, monitor.address)
        })
        .collect();
    let are_new = monitors.keys().all(|id| quorum.contains(id) || is_new(*id));
    let state = if are_new { "are new and have yet to join" } else { "down" };
    let summary =
        format!("{}/{} mons {state}, quorum {}", detail.len(), monitors.len(), view::quorum_names(view).join(","));
    Some(Problem::new(summary, detail))
}

/// One monitor is a choice for a single host. Two lose their quorum twice as often.
pub(super) fn mon_too_few(view: &View<'_>) -> Option<Problem> {
    (view.map.monitors.len() == 2).then(|| {
        let summary = "the cluster has 2 monitors and loses its quorum if either one stops".to_owned();
        let detail =
            "add a third monitor; a managed host needs a token from `ika auth join-token --monitor` to run one";
        Problem::new(summary, vec![detail.to_owned()])
    })
}

pub(super) fn mgr_down(view: &View<'_>) -> Option<Problem> {
    let managers = &view.map.map().managers;
    // A cluster without any OSD has nothing to collect and is not blamed for having no manager.
    if managers.active.is_some() || view.map.map().osds.is_empty() {
        return None;
    }
    Some(Problem::new("no active mgr".to_owned(), vec!["no manager is sending beacons".to_owned()]))
}

pub(super) fn recent_crash(view: &View<'_>) -> Option<Problem> {
    let crashes: Vec<_> = crashes::recent(view.state, view.memory.clock.at(view.now).earliest_ms()).collect();
    let daemons: BTreeSet<&str> = crashes.iter().map(|crash| crash.entity_name.as_str()).collect();
    let line = |crash: &crashes::Crash| {
        let (entity, host, time) = (&crash.entity_name, &crash.utsname_hostname, &crash.timestamp);
        format!("{entity} crashed on host {host} at {time}; `ika crash info {}`", crash.crash_id)
    };
    let summary = format!("{} recently crashed", plural(daemons.len(), "daemon has", "daemons have"));
    let detail = crashes.iter().map(line).collect();
    Problem::of(summary, detail)
}

fn conflicts(view: &View<'_>) -> Vec<String> {
    view.memory.lineage.conflicts(view.now).map(|(_, conflict)| conflict.to_owned()).collect()
}

pub(super) fn behind(view: &View<'_>) -> Option<Problem> {
    Problem::of(view.memory.lineage.check_monitors(view.now, view.map).err()?.message, conflicts(view))
}

pub(super) fn other_history(view: &View<'_>) -> Option<Problem> {
    view.memory.lineage.check_monitors(view.now, view.map).ok()?;
    let what = "OSD(s) have another history than the monitors, and stay down; replace them, or keep their data with \
                `ika mon rebuild --from-osds`";
    Problem::counted(what, conflicts(view))
}

/// All daemons are upgraded, but the gate is still low.
pub(super) fn upgrade_finished(view: &View<'_>) -> Option<Problem> {
    let current = Release::CURRENT;
    if view.map.daemons_support(current) {
        return None;
    }
    let daemons = view.memory.releases.running(view.map);
    daemons.iter().all(|daemon| daemon.release >= Some(current)).then(|| {
        let summary =
            format!("all daemons run release {current}, but require_osd_release is {}", view.map.require_osd_release);
        let detail =
            format!("run `ika osd require-osd-release {current}` to complete the upgrade; this cannot be undone");
        Problem::new(summary, vec![detail])
    })
}

/// Daemons that try to join with a release below the gate. Programs of the first release do not log the refusal.
pub(super) fn old_daemons(view: &View<'_>) -> Option<Problem> {
    let required = view.map.require_osd_release;
    let line = |(name, release)| format!("{name} runs release {release}; upgrade it to release {required} or later");
    let detail: Vec<String> = view.memory.releases.refused(view.now).map(line).collect();
    Problem::counted("daemon(s) are refused because they are older than require_osd_release", detail)
}
