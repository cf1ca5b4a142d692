//! Who is down: by reports of others, by proof from its own host, by its own farewell or its witness, by silence.
//!
//! Owns: the rules for how many reporters from where suffice. Ceph: an OSD is marked down when
//! `mon_osd_min_down_reporters` OSDs from different subtrees report it. One suffices if the OSD says that its device
//! hangs.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use map::{Change, ClusterFlags, ClusterMap, Death, OsdState};
use replies::Decimal;
use types::{
    BootNonce, Epoch, OsdId, Result, Time,
    simulation::{Bug, planted},
};
use wire::{FailureEvidence, OsdFailure};

use super::{
    cluster_network,
    memory::{Heard, Memory, Report},
    separation,
    view::has_flag,
};
use crate::model::{draft::Draft, entry::LogLevel, settings::Settings};

/// How often an OSD that came back by itself makes others wait longer: 1/8 of the grace, then 1/4, then 1/2.
const PATIENCE_FIRST: u32 = 8;
/// See [`PATIENCE_FIRST`]. Half of the grace more is what clients may have to wait for an OSD that really died.
const PATIENCE_LAST: u32 = 2;
/// An OSD that did not come back by itself for so long is like any other.
const PATIENCE_ENDS_AFTER: Duration = Duration::from_secs(600);
/// OSDs send a beacon every second, at least while they miss a peer.
const ALIVE_WITHIN: Duration = Duration::from_millis(2500);
/// The time between the first and the last report of a partition: a ping interval on each side.
const BOTH_SIDES_REPORT_WITHIN: Duration = Duration::from_secs(2);
/// For this long an OSD that was down loses against OSDs that stayed up, because those have the newer data.
const REJOINED_FOR: Duration = Duration::from_secs(30);
/// Each epoch costs every OSD a message and a report. For each OSD, a large cluster waits this long for further reports.
const WAVE_MAX_PER_OSD: Duration = Duration::from_micros(300);

/// An OSD was marked down and came back as the same process: it had not died but was slow.
///
/// Ceph: `mon_osd_adjust_heartbeat_grace` — the grace grows with the history of an OSD that is often laggy.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Patience {
    /// The part of the grace that is added: one of so many.
    part: u32,
    since: Time,
}

fn current_patience(now: Time, memory: &Memory, osd: OsdId) -> Option<&Patience> {
    memory.patience.get(&osd).filter(|patience| now.since(patience.since) < PATIENCE_ENDS_AFTER)
}

/// Notes that an OSD came back by itself.
pub(crate) fn note_return(now: Time, memory: &mut Memory, osd: OsdId) {
    let before = current_patience(now, memory, osd);
    let part = before.map_or(PATIENCE_FIRST, |patience| (patience.part / 2).max(PATIENCE_LAST));
    memory.patience.insert(osd, Patience { part, since: now });
}

/// The share of the longest extra grace that an OSD has, from 0 to 1. Ceph's `laggy_probability` has this role.
pub(crate) fn lagginess(now: Time, memory: &Memory, osd: OsdId) -> Decimal {
    let patience = current_patience(now, memory, osd);
    patience.map(|patience| Decimal::ratio(PATIENCE_LAST.into(), patience.part.into())).unwrap_or_default()
}

/// How long an OSD must have been silent for a report to count.
fn silence_min(now: Time, settings: &Settings, memory: &Memory, osd: OsdId) -> Duration {
    let patience = current_patience(now, memory, osd);
    let grace = settings.osd_heartbeat_grace();
    patience.map_or(Duration::ZERO, |patience| grace + grace / patience.part)
}

/// Notes a report, when it is about the target's present life and from an OSD that is up.
pub(crate) fn note_report(now: Time, memory: &mut Memory, map: &ClusterMap, failure: &OsdFailure) {
    let target_lives = match failure.evidence {
        FailureEvidence::Refused => is_unproven(map, failure.target, failure.nonce),
        _ => map.osds.get(&failure.target).is_some_and(|osd| osd.nonce == failure.nonce && osd.up),
    };
    let reporter_lives = map.osds.get(&failure.reporter).is_some_and(|osd| osd.up);
    if !target_lives || !reporter_lives || failure.reporter == failure.target {
        return;
    }
    if !memory.symptoms.is_hung(now, failure.target) && cluster_network::absorb_report(now, memory, map, failure) {
        return;
    }
    let reports = memory.failures.entry(failure.target).or_default();
    match failure.evidence {
        FailureEvidence::Recovered => {
            reports.remove(&failure.reporter);
        }
        evidence @ (FailureEvidence::Silent(_) | FailureEvidence::Refused | FailureEvidence::Closed) => {
            if !reports.contains_key(&failure.reporter) {
                memory.failure_wave = Some((memory.failure_wave.map_or(now, |(first, _)| first), now));
            }
            let since = reports.get(&failure.reporter).map_or(now, |report| report.since);
            reports.insert(failure.reporter, Report { at: now, since, evidence });
        }
    }
}

/// Marks down whom the reports suffice for, and whom nobody heard for too long.
pub(crate) fn plan_failures(now: Time, settings: &Settings, memory: &mut Memory, draft: &mut Draft) -> Result<()> {
    forget_stale_reports(now, settings, memory, draft.map());
    if draft.map().flags.contains(ClusterFlags::NODOWN) {
        return Ok(());
    }
    if !awaits_more_reports(now, memory, draft.map()) {
        plan_reported(now, settings, memory, draft)?;
    }
    separation::plan_separated(now, memory, draft)?;
    plan_silent(now, settings, memory, draft)
}

/// Whether new reports still arrive, as after the loss of a rack. A pause of a quarter of the longest wait ends the wave.
fn awaits_more_reports(now: Time, memory: &mut Memory, map: &ClusterMap) -> bool {
    let wait_max = WAVE_MAX_PER_OSD * u32::try_from(map.osds.len()).unwrap_or(u32::MAX);
    let lasts = |(first, newest): &(Time, Time)| now.since(*first) < wait_max && now.since(*newest) < wait_max / 4;
    memory.failure_wave = memory.failure_wave.filter(|wave| map.paces_reports() && lasts(wave));
    memory.failure_wave.is_some()
}

/// Marks down the OSDs with enough reports. In a network partition these are the OSDs of both sides (decision 0066).
///
/// The weakest OSD goes first and its own reports go with it, so one side stays up.
fn plan_reported(now: Time, settings: &Settings, memory: &mut Memory, draft: &mut Draft) -> Result<()> {
    if memory.failures.is_empty() {
        return Ok(());
    }
    let beacon_interval = draft.map().idle_beacon_interval();
    let (mut live, others): (BTreeSet<OsdId>, BTreeSet<OsdId>) =
        memory.failures.keys().copied().partition(|osd| may_be_cut_off(now, memory, beacon_interval, *osd));
    for target in others {
        let Some((dead, why)) = judge(now, settings, memory, draft.map(), target) else { continue };
        plan_failed(now, memory, draft, target, dead, &why)?;
    }
    live.retain(|osd| judge(now, settings, memory, draft.map(), *osd).is_some());
    let up = draft.map().up_osds().count();
    let is_decided = |reports: &BTreeMap<OsdId, Report>| {
        let is_majority = reports.keys().filter(|reporter| !memory.rejoined.contains_key(reporter)).count() * 2 > up;
        is_majority || reports.values().any(|report| now.since(report.since) >= BOTH_SIDES_REPORT_WITHIN)
    };
    if !live.iter().filter_map(|osd| memory.failures.get(osd)).any(is_decided) {
        return Ok(());
    }
    let weakness = |memory: &Memory, osd: OsdId| {
        (memory.rejoined.contains_key(&osd), memory.failures.get(&osd).map(BTreeMap::len), osd)
    };
    while let Some(target) = live.iter().copied().max_by_key(|osd| weakness(memory, *osd)) {
        live.remove(&target);
        let Some((dead, why)) = judge(now, settings, memory, draft.map(), target) else { continue };
        let why = format!("{why}, although the monitors have heard from it recently");
        plan_failed(now, memory, draft, target, dead, &why)?;
    }
    Ok(())
}

/// Whether the OSD still sends beacons, and neither its death nor its device explains the reports. A closed port may be a
/// firewall.
///
/// An idle OSD pauses for `beacon_interval`, until it misses a peer. A closed port is reported before that.
fn may_be_cut_off(now: Time, memory: &Memory, beacon_interval: Duration, osd: OsdId) -> bool {
    let mut reports = memory.failures.get(&osd).into_iter().flat_map(BTreeMap::values);
    let is_sudden = reports.clone().any(|report| report.evidence == FailureEvidence::Closed);
    let alive_within = if is_sudden { ALIVE_WITHIN + beacon_interval } else { ALIVE_WITHIN };
    memory.osds.get(&osd).is_some_and(|heard| heard.said.is_some() && now.since(heard.at) < alive_within)
        && reports.all(|report| report.evidence != FailureEvidence::Refused)
        && !memory.symptoms.is_hung(now, osd)
}

/// Whether an OSD asks to be marked down because it has skipped maps while it was up (decision 0064).
pub(crate) fn is_about_skipped_maps(failure: &OsdFailure) -> bool {
    failure.reporter == failure.target && failure.evidence == FailureEvidence::Closed
}

/// The OSD's PGs cannot serve until their other members also begin a new interval, so `nodown` does not apply. The
/// process still runs, so its read leases must expire.
pub(crate) fn plan_skipped_maps(memory: &mut Memory, draft: &mut Draft, osd: OsdId, nonce: BootNonce) -> Result<()> {
    if !draft.map().osds.get(&osd).is_some_and(|state| state.up && state.nonce == nonce) {
        return Ok(());
    }
    plan_down(memory, draft, osd, Death::Possible, "it has skipped maps, and boots again so that its PGs peer")
}

/// An OSD stops on purpose.
pub(crate) fn plan_farewell(memory: &mut Memory, draft: &mut Draft, osd: OsdId, nonce: BootNonce) -> Result<()> {
    let leaves = is_unproven(draft.map(), osd, nonce);
    if leaves { plan_down(memory, draft, osd, Death::Proven, "it shut down cleanly") } else { Ok(()) }
}

/// The witness beside an OSD saw its process end.
pub(crate) fn plan_death(memory: &mut Memory, draft: &mut Draft, osd: OsdId, nonce: BootNonce) -> Result<()> {
    let map = draft.map();
    let counts = is_unproven(map, osd, nonce) && !has_flag(map, osd, ClusterFlags::NODOWN);
    if counts { plan_down(memory, draft, osd, Death::Proven, "its process died") } else { Ok(()) }
}

/// Whether a proof that this life of the OSD has ended tells anything new. It does so even after the OSD was marked down:
/// nobody then waits for its leases.
fn is_unproven(map: &ClusterMap, osd: OsdId, nonce: BootNonce) -> bool {
    map.osds.get(&osd).is_some_and(|state| state.nonce == nonce && (state.up || state.dead_epoch == Epoch::ZERO))
}

/// Marks down an OSD that stopped responding. If its process returns, the failure counts toward a hold-down.
fn plan_failed(now: Time, memory: &mut Memory, draft: &mut Draft, osd: OsdId, dead: Death, why: &str) -> Result<()> {
    if let Some(state) = draft.map().osds.get(&osd).filter(|_| dead == Death::Possible) {
        memory.flapping.note_failure(now, osd, state.nonce);
    }
    plan_down(memory, draft, osd, dead, why)
}

pub(crate) fn plan_down(memory: &mut Memory, draft: &mut Draft, osd: OsdId, dead: Death, why: &str) -> Result<()> {
    let dead = if planted(Bug::DeathAssumed) { Death::Proven } else { dead };
    draft.change(Change::OsdDown { osd, dead })?;
    draft.log(LogLevel::Warning, format!("osd.{osd} is down: {why}"));
    memory.failures.remove(&osd);
    for reports in memory.failures.values_mut() {
        reports.remove(&osd);
    }
    memory.osds.remove(&osd);
    Ok(())
}

fn forget_stale_reports(now: Time, settings: &Settings, memory: &mut Memory, map: &ClusterMap) {
    let up = |osd: &OsdId| map.osds.get(osd).is_some_and(|state| state.up);
    memory
        .patience
        .retain(|osd, patience| map.osds.contains_key(osd) && now.since(patience.since) < PATIENCE_ENDS_AFTER);
    memory.flapping.forget_old(now, map);
    memory.refused_boots.retain(|osd, _| map.osds.contains_key(osd));
    memory.rejoined.retain(|_, at| now.since(*at) < REJOINED_FOR);
    memory.failures.retain(|target, reports| {
        reports
            .retain(|reporter, report| up(reporter) && now.since(report.at) < settings.osd_failure_report_lifetime());
        let unproven = map.osds.get(target).is_some_and(|state| state.up || state.dead_epoch == Epoch::ZERO);
        unproven && !reports.is_empty()
    });
}

/// Whether the reports on an OSD suffice, and with what certainty.
fn judge(now: Time, settings: &Settings, memory: &Memory, map: &ClusterMap, target: OsdId) -> Option<(Death, String)> {
    let state = map.osds.get(&target)?;
    if state.flags.contains(ClusterFlags::NODOWN) {
        return None;
    }
    let silence_min = silence_min(now, settings, memory, target);
    let suffices =
        |report: &Report| !matches!(report.evidence, FailureEvidence::Silent(silence) if silence < silence_min);
    let reports: BTreeMap<OsdId, Report> = memory
        .failures
        .get(&target)?
        .iter()
        .filter(|(_, report)| suffices(report))
        .map(|(id, report)| (*id, *report))
        .collect();
    let host_of = |osd: &OsdId| map.osds.get(osd).map(|state| state.host.as_str());
    // A refusal seen from the target's own network stack cannot be a broken network
    // (docs/internals/invariants.md#read-lease). The reporter knows that it lives there, from the target itself: hosts
    // of the map are names for failure domains, and several of them may be one machine.
    let witness = reports.iter().find(|(_, report)| report.evidence == FailureEvidence::Refused);
    if let Some((witness, _)) = witness {
        return Some((Death::Proven, format!("osd.{witness} on the same host reports that its port is closed")));
    }
    if !state.up || reports.is_empty() {
        return None;
    }
    let others = || map.osds.iter().filter(|(id, state)| **id != target && state.up);
    let hosts_reporting: BTreeSet<&str> = reports.keys().filter_map(host_of).collect();
    // An OSD with a hung device keeps sending beacons, and may have few watchers. Its own report confirms theirs.
    let is_confirmed = memory.symptoms.is_hung(now, target);
    let wanted = if is_confirmed { 1 } else { settings.osd_failure_reporters_min() };
    let wanted = usize::try_from(wanted).unwrap_or(usize::MAX);
    // Both counts stop at `wanted`, so that a failed rack does not cost a walk of the map for each of its OSDs.
    let mut seen = BTreeSet::new();
    let hosts_there = others().filter(|(_, state): &(_, &OsdState)| seen.insert(state.host.clone()));
    let reporters_enough = reports.len() >= others().take(wanted).count();
    let hosts_enough = hosts_reporting.len() >= hosts_there.take(wanted).count();
    (reporters_enough && hosts_enough).then(|| {
        let names: Vec<String> = reports.keys().map(|reporter| format!("osd.{reporter}")).collect();
        (Death::Possible, format!("reported by {}", names.join(", ")))
    })
}

/// Marks down OSDs whose beacons stopped.
fn plan_silent(now: Time, settings: &Settings, memory: &mut Memory, draft: &mut Draft) -> Result<()> {
    let (mut silent, grace) = (Vec::new(), settings.osd_beacon_grace());
    for (id, state) in draft.map().osds.iter().filter(|(_, state)| state.up) {
        // A leader that just began, or an OSD that another leader let in, has a full grace from now.
        let heard = memory.osds.entry(*id).or_insert(Heard { at: now, nonce: state.nonce, said: None });
        if heard.nonce != state.nonce {
            *heard = Heard { at: now, nonce: state.nonce, said: None };
        }
        let overdue = now.since(heard.at) >= grace;
        if overdue && !state.flags.contains(ClusterFlags::NODOWN) {
            silent.push(*id);
        }
    }
    let map = draft.map();
    memory.osds.retain(|id, _| map.osds.get(id).is_some_and(|state| state.up));
    for osd in silent {
        let seconds = grace.as_secs();
        plan_failed(now, memory, draft, osd, Death::Possible, &format!("no beacon for {seconds} s"))?;
    }
    Ok(())
}

/// Marks the OSDs down that have another history, since they cannot follow the map.
pub(crate) fn plan_conflicts(now: Time, memory: &mut Memory, draft: &mut Draft) -> Result<()> {
    memory.lineage.expire(now, draft.map().idle_beacon_interval());
    let conflicts = memory.lineage.conflicts(now).map(|(osd, _)| osd);
    let up: Vec<OsdId> = conflicts.filter(|osd| draft.map().is_up(*osd)).collect();
    up.into_iter().try_for_each(|osd| plan_down(memory, draft, osd, Death::Possible, "it has another history"))
}
