//! The start of `ika server` as a plan (decision 0832). The caller takes the first step, and observes again.
//!
//! Owns: the order of the steps, and every decision to refuse a start or to give something up. Does not know: files,
//! processes, ports or memory.
//!
//! Invariants
//! 1. No step gives up a directory, an OSD or a monitor without `--accept-loss`.
//! 2. A start that was interrupted after any step is completed by the next one.
//! 3. No OSD boots before each has opened its store or has failed. After a failure, none boots without `--degraded`.

pub mod boot_order;
pub mod directories;
mod monitors;
mod refusal;
#[cfg(test)]
mod tests;

use std::mem::discriminant;

use boot_order::{Order, Replica};
use directories::{Directory, Losses, MainState, Record};
pub use monitors::{Generation, Monitors};
pub use refusal::{Refusal, WITHOUT_DIRECTORY};

/// The options that decide about the plan.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Flags {
    pub degraded: bool,
    pub accept_loss: bool,
    pub no_create: bool,
}

/// What a start knows. A field keeps its default until the step that its comment names is done.
#[derive(Debug, Clone, Default)]
pub struct Observed {
    pub done: Done,
    /// Why a directory does not respond; after [`Step::Probe`].
    pub hung: Option<String>,
    /// In the order of the command line; after [`Step::RestoreSmallFiles`].
    pub directories: Vec<Directory>,
    /// The device of `/`.
    pub root_device: Option<u64>,
    /// `ika.toml` after [`Step::Open`], or its newest copy while the cluster directory is lost.
    pub record: Record,
    /// After [`Step::PrepareMonitors`].
    pub is_in_maintenance: bool,
    /// Whether the host has all monitors of its cluster; after [`Step::PrepareMonitors`].
    pub is_alone: bool,
    /// After [`Step::PrepareMonitors`].
    pub monitors: Monitors,
    /// After [`Step::LocateOsds`].
    pub osd_count: usize,
    /// The daemons that have failed in this start, except the OSDs whose disks are full.
    pub failure: Option<String>,
    /// After [`Step::OpenOsds`].
    pub replicas: Vec<Replica>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// Flushes each directory, to find one that hangs.
    Probe,
    RestoreSmallFiles,
    /// Checks the owner, the mode and the DB directories; for a new server also the memory, the ports and the space.
    CheckHost,
    Lock,
    /// Makes a directory the cluster directory, with the newest copy of `ika.toml`.
    RestoreClusterFile,
    /// Reads `ika.toml`, or writes that of a new server.
    Open {
        creates: bool,
    },
    /// Turns the OSD of a further directory that has become the cluster directory into one of the cluster directory.
    AbsorbOwnOsd,
    /// Ends the use of the directories that were not given.
    DetachOthers,
    StopPreviousRun,
    /// Converts a cluster of `ika up`, and records this process as the agent.
    TakeOver,
    SetListeners,
    RecordLosses(Losses),
    /// Gives each empty directory an OSD, except the `omitted` ones, each of which has its index and the reason.
    RecordDirectories {
        omitted: Vec<(usize, String)>,
    },
    AttachDbDirectories,
    PrepareMonitors,
    AnnounceMaintenance,
    /// Removes the services of a server whose creation was interrupted.
    ResetServices,
    /// Replaces the first monitor with one that joins the two in further directories.
    RejoinMonitor {
        survivor: String,
    },
    SetMonitorAside,
    /// Drops the monitors in further directories from `ika.toml`.
    ForgetMonitors,
    RebuildMonitor,
    StartMonitors,
    SetDamagedMonitorAside,
    AssignDbDirectories,
    /// Turns the failures of a minority into warnings, and adds and removes the monitors in further directories.
    CompleteMonitors,
    RestoreKeys,
    LocateOsds,
    /// Starts the OSDs, and keeps them from booting.
    OpenOsds,
    /// Lets all but the late OSDs boot.
    BootFirst(Order),
    /// Lets the remaining OSDs boot, and creates the new ones.
    StartOsds,
    WarnOfFailures,
}

/// The steps that this start has taken. An interruption loses them, so each step can be repeated.
#[derive(Debug, Clone, Default)]
pub struct Done(Vec<Step>);

impl Done {
    /// The steps before [`Step::Open`], which a process takes only once.
    pub fn when_locked() -> Self {
        Self(vec![Step::Probe, Step::RestoreSmallFiles, Step::CheckHost, Step::Lock])
    }

    pub fn add(&mut self, step: Step) {
        if step == Step::SetDamagedMonitorAside {
            self.0.retain(|done| !matches!(done, Step::RebuildMonitor | Step::StartMonitors));
        }
        self.0.push(step);
    }

    /// Ignores the step's fields.
    pub fn has(&self, step: &Step) -> bool {
        self.0.iter().any(|done| discriminant(done) == discriminant(step))
    }

    /// From then on, the directories are not observed again: a disk that fails later is a failure of its daemons.
    pub fn has_recorded_directories(&self) -> bool {
        self.0.iter().any(|done| matches!(done, Step::RecordDirectories { .. }))
    }
}

type Plan = Result<Vec<Step>, Refusal>;
type Stage = fn(&Observed, Flags) -> Plan;

/// The next steps, as far as they follow from what is observed. Empty once the storage runs.
pub fn plan(observed: &Observed, flags: Flags) -> Plan {
    let stages: &[Stage] = if !observed.done.has_recorded_directories() {
        &[|_, _| Ok(vec![Step::Probe]), plan_repair, plan_checks, plan_opening, plan_records]
    } else if !observed.done.has(&Step::PrepareMonitors) {
        &[|_, _| Ok(vec![Step::AttachDbDirectories, Step::PrepareMonitors])]
    } else if observed.is_in_maintenance {
        // The agent needs its key to learn that the maintenance has ended.
        &[|_, _| Ok(vec![Step::RestoreKeys, Step::AnnounceMaintenance])]
    } else {
        &[monitors::plan_start, monitors::plan_damage, monitors::plan_quorum, plan_stores, plan_boots, plan_end]
    };
    for stage in stages {
        let mut steps = stage(observed, flags)?;
        steps.retain(|step| !observed.done.has(step));
        if !steps.is_empty() {
            return Ok(steps);
        }
    }
    Ok(Vec::new())
}

fn plan_repair(observed: &Observed, _: Flags) -> Plan {
    observed.hung.clone().map_or(Ok(vec![Step::RestoreSmallFiles]), |cause| Err(Refusal::Hung(cause)))
}

fn plan_checks(observed: &Observed, flags: Flags) -> Plan {
    let main = directories::locate(&observed.directories, flags)?;
    if main.state == MainState::New {
        directories::check_new(&observed.directories, main, flags)?;
    }
    Ok(vec![Step::CheckHost])
}

fn plan_opening(observed: &Observed, flags: Flags) -> Plan {
    let Observed { directories, record, .. } = observed;
    let main = directories::locate(directories, flags)?;
    if main.state != MainState::Lost {
        return Ok(vec![Step::Lock, Step::Open { creates: main.state == MainState::New }]);
    }
    directories::check_replacement(directories, main, record, flags)?;
    directories::check_members(directories, main, record, flags)?;
    Ok(vec![Step::Lock, Step::RestoreClusterFile, Step::Open { creates: false }])
}

fn plan_records(observed: &Observed, flags: Flags) -> Plan {
    let Observed { directories, record, root_device, .. } = observed;
    let main = directories::locate(directories, flags)?;
    if directories[main.index].osd().is_some() {
        return Ok(vec![Step::AbsorbOwnOsd]);
    }
    directories::check_members(directories, main, record, flags)?;
    Ok(vec![
        // Before the next change of `ika.toml`, which is copied to each attached directory.
        Step::DetachOthers,
        Step::StopPreviousRun,
        Step::TakeOver,
        Step::SetListeners,
        Step::RecordLosses(Losses::plan(directories, record, flags)),
        Step::RecordDirectories {
            omitted: directories::plan_omissions(directories, main, record, *root_device, flags),
        },
    ])
}

/// A host of a larger cluster cannot compare its logs with those of the other hosts.
fn orders_boots(observed: &Observed) -> bool {
    observed.is_alone && observed.osd_count >= 2
}

fn plan_stores(observed: &Observed, _: Flags) -> Plan {
    let open = orders_boots(observed).then_some(Step::OpenOsds);
    Ok([Step::RestoreKeys, Step::LocateOsds].into_iter().chain(open).collect())
}

fn plan_boots(observed: &Observed, flags: Flags) -> Plan {
    if !orders_boots(observed) {
        return Ok(vec![Step::StartOsds]);
    }
    check_failures(observed, flags)?;
    Ok(Order::plan(&observed.replicas).map(Step::BootFirst).into_iter().chain([Step::StartOsds]).collect())
}

fn plan_end(observed: &Observed, flags: Flags) -> Plan {
    check_failures(observed, flags).map(|()| vec![Step::WarnOfFailures])
}

/// A host of a larger cluster keeps running, so that it can form a quorum with hosts that start later.
fn check_failures(observed: &Observed, flags: Flags) -> Result<(), Refusal> {
    match &observed.failure {
        Some(failure) if observed.is_alone && !flags.degraded => Err(Refusal::DaemonsFailed(failure.clone())),
        _ => Ok(()),
    }
}
