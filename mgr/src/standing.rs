//! What the monitors say of the cluster, as far as it is shown: health with its checks, and who agrees.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use client::{CommandReply, Error, Result};
use protection::Summary;
use replies::{fs::FsStatus, health::Check, status::Status};
use serde::{Deserialize, Serialize};
use types::Time;

/// Lines of detail that are kept of one check.
const DETAIL_MAX: usize = 20;

/// The age at which a status no longer counts: several times the duration of an election.
const AGE_MAX: Duration = Duration::from_secs(15);

/// Something that is wrong.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) struct HealthCheck {
    /// Ceph's word for it, as in `OSD_DOWN`.
    pub code: String,
    /// `HEALTH_WARN` or `HEALTH_ERR`.
    pub severity: String,
    /// A sentence.
    pub message: String,
    /// How many are concerned.
    pub count: u64,
    /// Who, up to a bound.
    pub detail: Vec<String>,
    /// Whether an operator silenced it.
    pub muted: bool,
}

/// The answer to `status`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Standing {
    /// When it was given.
    pub at: Time,
    /// `HEALTH_OK`, `HEALTH_WARN` or `HEALTH_ERR`.
    pub status: String,
    /// What is wrong, by code.
    pub checks: Vec<HealthCheck>,
    /// The last severity of each check that has cleared since this manager started, by code.
    pub cleared: BTreeMap<String, String>,
    /// Names of the monitors that agree.
    pub quorum: Vec<String>,
    /// The one that orders.
    pub leader: Option<String>,
    /// The reply to `fs status`; `None` if the cluster has no file system or the query has failed.
    pub file_systems: Option<FsStatus>,
    /// What the cluster survives; `None` without a quorum, and with monitors before release 5.
    pub protection: Option<Summary>,
}

/// The reply to `status`, with the key that Ceph's lacks.
#[derive(Deserialize)]
struct Reply {
    #[serde(flatten)]
    status: Status,
    protection: Option<Summary>,
}

impl Standing {
    pub(crate) fn is_recent(&self, now: Time) -> bool {
        now.since(self.at) < AGE_MAX
    }

    /// Notes the checks that have cleared since `previous`, or before it.
    pub(crate) fn follow(&mut self, previous: &Self) {
        self.cleared = previous.cleared.clone();
        self.cleared.extend(previous.checks.iter().map(|check| (check.code.clone(), check.severity.clone())));
        self.cleared.retain(|code, _| self.checks.iter().all(|check| check.code != *code));
    }

    /// The status to show at `now`. Monitors without a quorum cannot report that, so their silence is an error.
    pub(crate) fn shown_at(self: &Arc<Self>, now: Time) -> Arc<Self> {
        if self.is_recent(now) {
            return Arc::clone(self);
        }
        let status = "HEALTH_ERR".to_owned();
        let check = HealthCheck {
            code: "MON_NO_QUORUM".to_owned(),
            severity: status.clone(),
            message: "the monitors have no quorum, or this manager cannot reach it".to_owned(),
            count: 1,
            detail: vec![format!("all other information is at least {} s old", now.since(self.at).as_secs())],
            muted: false,
        };
        let checks = [check].into_iter().chain(self.checks.iter().cloned()).collect();
        Arc::new(Self {
            at: self.at,
            status,
            checks,
            cleared: self.cleared.clone(),
            quorum: Vec::new(),
            leader: None,
            file_systems: None,
            protection: None,
        })
    }

    /// Understands the answer to `status`.
    pub(crate) fn of(at: Time, answer: &CommandReply) -> Result<Self> {
        let Reply { status: answer, protection } = serde_json::from_slice(&answer.output)
            .map_err(|error| Error::internal(format!("invalid status reply from the monitors: {error}")))?;
        let check = |(code, check): (String, Check)| HealthCheck {
            code,
            severity: check.severity,
            message: check.summary.message,
            count: check.summary.count,
            detail: check.detail.into_iter().take(DETAIL_MAX).map(|detail| detail.message).collect(),
            muted: check.muted,
        };
        Ok(Self {
            at,
            status: answer.health.status,
            checks: answer.health.checks.into_iter().map(check).collect(),
            cleared: BTreeMap::new(),
            quorum: answer.quorum_names,
            leader: answer.quorum_leader_name,
            file_systems: None,
            protection,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn checks_are_understood_and_nonsense_is_refused() {
        let output = br#"{"health":{"status":"HEALTH_WARN","mutes":[],"checks":{"OSD_DOWN":{"severity":"HEALTH_WARN",
            "summary":{"message":"1 osds down","count":1},"detail":[{"message":"osd.1 (host=h) is down"}],
            "muted":false}}},"quorum_names":["a","b"],"quorum_leader_name":"a","fsid":"x",
            "monmap":{"num_mons":0,"mons":[]},"mgrmap":{},
            "osdmap":{"num_osds":2,"num_up_osds":1,"num_in_osds":2,"num_remapped_pgs":0},
            "pgmap":{"pgs_by_state":[],"num_pgs":0,"num_pools":0,"num_objects":0,"data_bytes":0,"bytes_used":0,
            "bytes_avail":0,"bytes_total":0}}"#;
        let answer = CommandReply { status: String::new(), output: output.to_vec().into() };
        let standing = Standing::of(Time::ZERO, &answer).unwrap();
        assert_eq!((standing.status.as_str(), standing.quorum.len()), ("HEALTH_WARN", 2));
        assert_eq!(standing.checks[0].detail, ["osd.1 (host=h) is down"]);
        let (mut healthy, mut relapsed) = (Standing { checks: Vec::new(), ..standing.clone() }, standing.clone());
        healthy.follow(&standing);
        healthy.follow(&healthy.clone());
        relapsed.follow(&healthy);
        assert_eq!((healthy.cleared["OSD_DOWN"].as_str(), relapsed.cleared.len()), ("HEALTH_WARN", 0));
        let nonsense = CommandReply { status: String::new(), output: b"[]".to_vec().into() };
        assert!(Standing::of(Time::ZERO, &nonsense).unwrap_err().message.contains("invalid status reply"));
    }
}
