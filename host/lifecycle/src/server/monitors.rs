//! Brings the monitors of a server to a quorum, after the loss of any of them (decisions 0624 and 0651).
//!
//! Invariants
//! 1. While the two monitors in further directories survive, the first monitor joins them, also if it was rebuilt.
//! 2. A rebuilt monitor starts only after `ika.toml` has dropped the former ones, so two generations never run.

use super::{Flags, Observed, Plan, Refusal, Step};

/// A monitor's generation, compared with that in `ika.toml`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Generation {
    Recorded,
    /// The monitor was rebuilt.
    Other,
    /// The monitor is missing, unreadable or retired, or has not joined yet.
    #[default]
    None,
}

#[derive(Debug, Clone, Default)]
pub struct Monitors {
    /// Whether the cluster directory has a monitor.
    pub has_first: bool,
    pub first: Generation,
    /// The monitors in further directories, by name.
    pub further: Vec<(String, Generation)>,
    /// How many monitors this start has started.
    pub started: usize,
    /// The failure of a monitor without peers whose store is damaged.
    pub damage: Option<String>,
}

pub(super) fn plan_start(observed: &Observed, flags: Flags) -> Plan {
    let Observed { done, record, is_alone, monitors, .. } = observed;
    let before = if done.has(&Step::StartMonitors) {
        Vec::new()
    } else if !record.is_founded && !done.has(&Step::SetDamagedMonitorAside) {
        vec![Step::ResetServices]
    } else if *is_alone {
        plan_recovery(monitors, flags)?
    } else {
        Vec::new()
    };
    Ok([before, vec![Step::StartMonitors]].concat())
}

fn plan_recovery(monitors: &Monitors, flags: Flags) -> Plan {
    let Monitors { has_first, first, further, .. } = monitors;
    if further.is_empty() {
        return match has_first {
            true => Ok(Vec::new()),
            false if flags.accept_loss => Ok(vec![Step::RebuildMonitor]),
            false => Err(Refusal::MonitorMissing),
        };
    }
    let intact: Vec<_> = further.iter().filter(|(_, generation)| *generation == Generation::Recorded).collect();
    match (first, &intact[..]) {
        (Generation::Recorded, [_, ..]) => Ok(Vec::new()),
        // A single further monitor may not vote yet.
        (Generation::Recorded, []) if further.len() == 1 && !flags.accept_loss => Ok(Vec::new()),
        (_, [(survivor, _), _]) => Ok(vec![Step::RejoinMonitor { survivor: survivor.clone() }]),
        (Generation::Other, _) => Ok(vec![Step::ForgetMonitors]),
        _ if flags.accept_loss => Ok(vec![Step::SetMonitorAside, Step::ForgetMonitors, Step::RebuildMonitor]),
        _ => Err(Refusal::TooFewMonitors),
    }
}

pub(super) fn plan_damage(observed: &Observed, flags: Flags) -> Plan {
    match &observed.monitors.damage {
        Some(_) if observed.is_alone && flags.accept_loss => Ok(vec![Step::SetDamagedMonitorAside]),
        Some(failure) if observed.is_alone => Err(Refusal::MonitorDamaged(failure.clone())),
        _ => Ok(Vec::new()),
    }
}

pub(super) fn plan_quorum(observed: &Observed, _: Flags) -> Plan {
    let Observed { done, is_alone, monitors, failure, .. } = observed;
    if !is_alone || !done.has(&Step::AssignDbDirectories) {
        return Ok(vec![Step::AssignDbDirectories]);
    }
    let has_quorum = done.has(&Step::CompleteMonitors) || 2 * monitors.started > 1 + monitors.further.len();
    match failure.clone().filter(|_| !has_quorum) {
        Some(failure) if monitors.further.is_empty() => Err(Refusal::MonitorFailed(failure)),
        Some(failure) => Err(Refusal::NoQuorum(failure)),
        None => Ok(vec![Step::CompleteMonitors]),
    }
}
