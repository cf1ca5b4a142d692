//! Tells the agent's duties when there is something to do, so that an idle agent sends one request per second.

use std::{collections::BTreeMap, fs, path::Path, time::Duration};

use anyhow::{Context, Result};
use client::Cluster;
use serde::Deserialize;
use serde_json::Value;
use types::{Epoch, Time};

use super::{
    duties::{Findings, is_leaving_maintenance},
    inventory::Verdicts,
};
use crate::{
    cluster::records::FailoverStatus,
    daemons::stop::running_daemons,
    directory::folder::Folder,
    system::{monitor_commands::query, process::RunningProcess},
};

/// How often a duty runs although nothing that the agent watches has changed, for what it does not watch: disks,
/// certificates and silent hosts. It is the interval at which a serving host must report.
pub(super) const FALLBACK_INTERVAL: Duration = Duration::from_secs(10);

/// The part of `mon stat` that changes with every write to the monitors, and with their quorum.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
pub(super) struct MonitorState {
    /// Monitors before release 5 do not send it.
    sequence: Option<u64>,
    leader: Option<String>,
    quorum: Value,
}

impl MonitorState {
    pub async fn fetch(cluster: &Cluster) -> Result<Self> {
        query(cluster, "mon stat", &[]).await
    }

    /// Whether the monitors are known to be as they were `before`.
    pub fn is_unchanged(&self, before: &Self) -> bool {
        self.sequence.is_some() && self == before
    }
}

/// What a round of the agent depends on, apart from the monitors' state. It is cheap to read.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct HostInputs {
    file: Vec<u8>,
    /// Each running daemon, and whether its program has been replaced.
    processes: BTreeMap<String, (RunningProcess, bool)>,
    is_leaving_maintenance: bool,
    /// That of the agent's map, which may lag behind the monitors' reply.
    epoch: Option<Epoch>,
    failover: FailoverStatus,
    verdicts: Verdicts,
}

impl HostInputs {
    pub fn read(folder: &Folder, program: &Path, cluster: &Cluster, findings: &Findings) -> Result<Self> {
        let processes = running_daemons(folder.path()).into_iter();
        Ok(Self {
            file: fs::read(folder.config_path()).context("read ika.toml")?,
            processes: processes.map(|(name, process)| (name, (process, process.is_outdated(program)))).collect(),
            is_leaving_maintenance: is_leaving_maintenance(folder),
            epoch: Some(cluster.map().epoch()),
            failover: findings.failover.borrow().clone(),
            verdicts: findings.verdicts.borrow().clone(),
        })
    }
}

/// A round that succeeded, with the inputs that were read before it began.
#[derive(Debug)]
pub(super) struct Round {
    pub monitors: MonitorState,
    pub host: HostInputs,
    pub began: Time,
}

impl Round {
    /// Whether `next` would only repeat this round.
    pub fn covers(&self, next: &Self) -> bool {
        next.began.since(self.began) < FALLBACK_INTERVAL
            && next.monitors.is_unchanged(&self.monitors)
            && next.host == self.host
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn round(reply: &str, file: &str, second: u64) -> Round {
        let host = HostInputs { file: file.into(), ..HostInputs::default() };
        Round { monitors: serde_json::from_str(reply).unwrap(), host, began: Time::ZERO + Duration::from_secs(second) }
    }

    #[test]
    fn a_round_is_skipped_only_while_nothing_has_changed() {
        let reply = r#"{"epoch":4,"leader":"a","quorum":[{"name":"a","rank":0}],"sequence":7}"#;
        let last = round(reply, "", 0);
        assert!(last.covers(&round(reply, "", 9)));
        assert!(!last.covers(&round(reply, "", 10)));
        assert!(!last.covers(&round(reply, "edited", 1)));
        assert!(!last.covers(&round(&reply.replace(":7", ":8"), "", 1)));
        assert!(!last.covers(&round(&reply.replace("}]", r#"},{"name":"b","rank":1}]"#), "", 1)));
        let earlier_release = reply.replace(r#","sequence":7"#, "");
        assert!(!round(&earlier_release, "", 0).covers(&round(&earlier_release, "", 1)));
    }
}
