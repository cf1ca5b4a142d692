//! The roles that the monitors allow a host to run (decision 0730). The monitors write and enforce the record.

use std::collections::BTreeSet;

use anyhow::{Result, bail};
use client::{Cluster, Error};
use serde::{Deserialize, Serialize};
use types::Release;

use crate::{
    directory::mode::HostRole,
    system::monitor_commands::{command, query},
};

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct AllowedRoles {
    pub roles: BTreeSet<HostRole>,
    /// The monitors that the host had when it lost the role `mon`.
    pub monitors: BTreeSet<String>,
    /// How often the monitors have revoked keys of the host.
    pub revocations: u64,
}

impl AllowedRoles {
    /// What holds for a host without a record, such as every host before `require_osd_release` 7.
    pub fn unlimited(has_cluster_key: bool) -> BTreeSet<HostRole> {
        HostRole::ALL.into_iter().filter(|role| has_cluster_key || *role != HostRole::Mon).collect()
    }

    /// Whether the host is believed when it reports this monitor as its own. The planner may remove such a monitor.
    pub fn may_have_monitor(&self, name: &str) -> bool {
        self.roles.contains(&HostRole::Mon) || self.monitors.contains(name)
    }
}

/// Fails unless the token of this connection allows all roles.
pub(crate) async fn check_token(token: &Cluster, roles: &BTreeSet<HostRole>) -> Result<()> {
    if !token.map().daemons_support(Release::SEVENTH) {
        return Ok(());
    }
    let own: BTreeSet<HostRole> = query(token, "auth own-roles", &[]).await?;
    let Some(role) = roles.difference(&own).next() else { return Ok(()) };
    let option =
        if *role == HostRole::Mon { "--monitor".to_owned() } else { format!("--role {}", HostRole::list(roles)) };
    bail!(Error::denied(format!("--role {role} needs a token from `ika auth join-token {option}`")))
}

/// A token adds the roles to those of the host, and the host's own key reduces them to these. `None` stands for the
/// automatic roles, as far as the sender has them.
pub(crate) async fn send_roles(sender: &Cluster, host: &str, roles: Option<&BTreeSet<HostRole>>) -> Result<()> {
    let list = roles.map_or_else(|| "auto".to_owned(), HostRole::list);
    command(sender, "auth set-host-roles", &[("host", host), ("roles", &list)]).await.map(drop)
}

#[cfg(test)]
#[test]
fn the_record_of_release_7_is_read() {
    let read: AllowedRoles = serde_json::from_str(r#"{"roles":["s3"],"monitors":["b"],"revocations":1}"#).unwrap();
    assert!(read.may_have_monitor("b") && !read.may_have_monitor("a"));
    assert_eq!((read.roles, read.revocations), ([HostRole::S3].into(), 1));
}
