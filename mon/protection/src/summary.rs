//! The protection goal, and the short form of an assessment that `status` and the metrics show.

use std::{collections::BTreeSet, fmt};

use serde::{Deserialize, Serialize};

use crate::{Finding, Level, Survival, Topology, Verdict};

/// The largest failure domain whose loss must lose nothing.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Goal {
    /// No failure.
    #[default]
    None,
    /// Any one disk.
    Disk,
    /// Any one host.
    Host,
    /// Any one domain of a level above the host, such as a rack.
    #[serde(untagged)]
    Above(Level),
}

impl Goal {
    /// The level at which the goal is checked.
    pub fn level(self) -> Option<Level> {
        match self {
            Self::None => None,
            Self::Disk => Some(Level::Disk),
            Self::Host => Some(Level::Host),
            Self::Above(level) => Some(level),
        }
    }
}

impl From<Level> for Goal {
    fn from(level: Level) -> Self {
        match level {
            Level::Disk => Self::Disk,
            Level::Host => Self::Host,
            _ => Self::Above(level),
        }
    }
}

impl fmt::Display for Goal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.level() {
            Some(level) => level.fmt(f),
            None => f.write_str("none"),
        }
    }
}

/// The key `protection` of `status`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Summary {
    /// The findings as one line.
    pub survives: String,
    /// The findings.
    pub levels: Survival,
    /// The goal.
    pub goal: Goal,
    /// False while health has `PROTECTION_UNMET`.
    pub goal_met: bool,
}

/// A sentence about the cluster, such as "it survives any 1 disk", with the cause of each finding.
pub fn describe(survival: &Survival, topology: &Topology) -> String {
    match survival.first_key_value().filter(|_| !has_one_disk(topology)) {
        Some((level, finding @ Finding { verdict: Verdict::MayLoseData, cause, .. })) => {
            format!("it does not survive the loss of {} ({cause})", finding.describe_loss(*level))
        }
        Some((_, Finding { verdict: Verdict::Unknown, cause, .. })) => format!("its protection is unknown ({cause})"),
        _ => format!("it survives {}", list_findings(survival, topology, |cause| format!(" ({cause})"))),
    }
}

/// The text after the label "survives:". Only an unknown verdict has its cause.
pub fn describe_briefly(survival: &Survival, topology: &Topology) -> String {
    list_findings(survival, topology, |_| String::new())
}

fn has_one_disk(topology: &Topology) -> bool {
    topology.osds.values().map(|place| &place.disk).collect::<BTreeSet<_>>().len() == 1
}

fn list_findings(survival: &Survival, topology: &Topology, explain: fn(&str) -> String) -> String {
    if has_one_disk(topology) {
        return "nothing: all data is on one disk".to_owned();
    }
    let serving = survival.iter().take_while(|(_, finding)| finding.verdict == Verdict::KeepsServing);
    let serving: Vec<String> = serving.map(|(level, _)| level.to_string()).collect();
    let mut parts = Vec::new();
    if !serving.is_empty() {
        parts.push(format!("any 1 {}", serving.join(" or ")));
    }
    for (level, finding @ Finding { verdict, cause, .. }) in survival.iter().skip(serving.len()) {
        let lost = finding.describe_loss(*level);
        parts.push(match verdict {
            Verdict::MayLoseData => format!("not the loss of {lost}{}", explain(cause)),
            Verdict::Unknown => format!("unknown ({cause})"),
            Verdict::LosesNothing | Verdict::KeepsServing => {
                format!("any 1 {level} without data loss, but service stops without {lost}{}", explain(cause))
            }
        });
        if *verdict < Verdict::LosesNothing {
            break;
        }
    }
    let has_assurance = survival.values().any(|finding| finding.verdict >= Verdict::LosesNothing);
    if has_assurance && !topology.unknown_disks.is_empty() {
        parts.push("this assumes that no daemons share a disk".to_owned());
    }
    parts.join("; ")
}
