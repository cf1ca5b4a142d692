//! What a monitor is told before it starts.

use std::{collections::BTreeSet, net::SocketAddr, path::PathBuf};

use mon_state::MONITORS_MAX;
use net::ClusterKey;
use serde::{Deserialize, Serialize};
use telemetry::admin::AdminDesk;
use types::{ClusterId, Error, Result};

/// At a few KiB for each entry the log stays near 20 MB.
const ENTRIES_PER_SNAPSHOT: u64 = 5000;

/// A monitor that may join a cluster as soon as it is founded.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// Its name: the letter in `mon.a`.
    pub name: String,
    /// Its control plane.
    pub address: SocketAddr,
}

/// Monitors called `a`, `b`, `c` … in the order of their addresses, as a cluster's file lists them.
pub fn members_in_order(addresses: &[SocketAddr]) -> Vec<Member> {
    let letters = ('a'..='z').map(|letter| letter.to_string());
    letters.zip(addresses).map(|(name, address)| Member { name, address: *address }).collect()
}

/// How a new monitor's life begins.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Beginning {
    /// It founds the cluster, alone; these, itself among them, may join.
    Founds(Vec<Member>),
    /// It joins the monitors that there are.
    Joins,
}

/// What a monitor's folder is made from.
#[derive(Debug, Clone)]
pub struct CreateSettings {
    /// The cluster.
    pub cluster: ClusterId,
    /// The monitor's name.
    pub name: String,
    /// The folder; it must be new or empty.
    pub data: PathBuf,
    /// Where it will listen.
    pub address: SocketAddr,
    /// How it begins.
    pub beginning: Beginning,
}

impl CreateSettings {
    /// Refuses settings that make no sense, before anything is touched.
    ///
    /// # Errors
    /// `Invalid` with what is wrong.
    pub fn check(&self) -> Result<()> {
        let Beginning::Founds(members) = &self.beginning else { return Ok(()) };
        if members.len() > MONITORS_MAX {
            return Err(Error::invalid(format!(
                "invalid number of monitors {}: expected at most {MONITORS_MAX}, preferably an odd number",
                members.len()
            )));
        }
        let names: BTreeSet<&str> = members.iter().map(|member| member.name.as_str()).collect();
        let addresses: BTreeSet<SocketAddr> = members.iter().map(|member| member.address).collect();
        if names.len() != members.len() || addresses.len() != members.len() {
            return Err(Error::invalid("two monitors share a name or an address"));
        }
        if members.iter().any(|member| member.name == self.name && member.address == self.address) {
            return Ok(());
        }
        Err(Error::invalid(format!(
            "mon.{} at {} is not among the monitors of the new cluster",
            self.name, self.address
        )))
    }
}

/// How fast the monitors notice that one is gone.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Timing {
    /// Between signs of life of the leader, in milliseconds.
    pub heartbeat_ms: u64,
    /// Without a sign of life for at least this long, a monitor asks for votes.
    pub election_min_ms: u64,
    /// Each monitor draws its patience between the least and this.
    pub election_max_ms: u64,
}

impl Default for Timing {
    /// docs/internals/invariants.md#monitor-consistency: fit for a loaded machine of two cores.
    fn default() -> Self {
        Self { heartbeat_ms: 250, election_min_ms: 1000, election_max_ms: 2000 }
    }
}

/// A monitor's settings.
#[derive(Debug, Clone)]
pub struct MonSettings {
    /// The cluster.
    pub cluster: ClusterId,
    /// What proves membership.
    pub key: ClusterKey,
    /// Which monitor this is.
    pub name: String,
    /// Its folder, made by `create`.
    pub data: PathBuf,
    /// Where monitors were when the cluster's file was written; only a monitor that has no map yet goes by it.
    pub monitors: Vec<SocketAddr>,
    /// How fast a death is noticed.
    pub timing: Timing,
    /// Log entries behind the newest snapshot before the next one is made.
    pub entries_per_snapshot: u64,
    /// Where it declares what it answers its operator.
    pub admin: AdminDesk,
}

impl MonSettings {
    /// Settings with the usual timing.
    pub fn new(cluster: ClusterId, key: ClusterKey, name: String, data: PathBuf, monitors: Vec<SocketAddr>) -> Self {
        let (timing, entries_per_snapshot) = (Timing::default(), ENTRIES_PER_SNAPSHOT);
        Self { cluster, key, name, data, monitors, timing, entries_per_snapshot, admin: AdminDesk::default() }
    }

    /// Refuses settings that make no sense, before anything is touched.
    ///
    /// # Errors
    /// `Invalid` with what is wrong.
    pub fn check(&self) -> Result<()> {
        let Timing { heartbeat_ms, election_min_ms, election_max_ms } = self.timing;
        if !(10..=10_000).contains(&heartbeat_ms)
            || election_min_ms < 2 * heartbeat_ms
            || election_max_ms <= election_min_ms
        {
            return Err(Error::invalid(format!(
                "invalid timing (heartbeat {heartbeat_ms} ms, election timeout {election_min_ms} to {election_max_ms} ms): \
                 expected a heartbeat of 10 to 10000 ms, a minimum timeout of at least two heartbeats, and a larger maximum"
            )));
        }
        if !(1..=1_000_000).contains(&self.entries_per_snapshot) {
            return Err(Error::invalid(format!(
                "invalid entries_per_snapshot {}: expected 1 to 1000000",
                self.entries_per_snapshot
            )));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn addresses() -> Vec<SocketAddr> {
        (1..=3u16).map(|port| SocketAddr::from(([127, 0, 0, 1], 3300 + port))).collect()
    }

    #[test]
    fn names_follow_the_order_of_addresses_and_the_founder_is_among_them() {
        let members = members_in_order(&addresses());
        assert_eq!((members[1].name.as_str(), members[1].address.port()), ("b", 3302));
        let mut settings = CreateSettings {
            cluster: ClusterId(types::Uuid::from_random([1; 16])),
            name: "b".to_owned(),
            data: PathBuf::from("/nowhere"),
            address: members[1].address,
            beginning: Beginning::Founds(members),
        };
        settings.check().unwrap();
        settings.name = "d".to_owned();
        assert!(settings.check().unwrap_err().message.starts_with("mon.d at 127.0.0.1:3302 is not among"));
    }

    #[test]
    fn a_hasty_election_is_refused() {
        let cluster = ClusterId(types::Uuid::from_random([1; 16]));
        let mut hasty =
            MonSettings::new(cluster, ClusterKey::new([2; 32]), "a".to_owned(), PathBuf::from("/nowhere"), addresses());
        hasty.timing.election_min_ms = 2 * hasty.timing.heartbeat_ms;
        hasty.check().unwrap();
        hasty.timing.election_min_ms -= 1;
        assert!(hasty.check().is_err());
    }
}
