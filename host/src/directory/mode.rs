//! What kind of host a cluster directory belongs to, and the state that only one kind has.
//!
//! `ika.toml` names no kind. The kind follows from the keys `joined_as` and `managed` of the table `[local]`.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    path::PathBuf,
};

use anyhow::{Result, bail};
pub use client::records::hosts::{HostRole, HostState};
use serde::{Deserialize, Serialize};
use types::{OsdId, Uuid};

/// The kind of a host.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "StoredMode", into = "StoredMode")]
pub(crate) enum Mode {
    /// `ika up`: a whole cluster, with simulated hosts. The operator chooses the daemons, and the agent restarts none.
    Simulated(Simulated),
    /// The OSDs of a host that has joined a cluster of `ika up`. The agent restarts none.
    Joined { host: String, keys: Keys },
    /// `ika server`, `ika init` and their `ika join`. The planner assigns the daemons, and the agent restarts them. They
    /// always have their own keys.
    Managed { host: String, settings: Managed, further: FurtherDirectories },
}

impl Mode {
    /// A managed host without further directories.
    pub fn new_managed(host: &str, settings: Managed) -> Self {
        Self::Managed { host: host.to_owned(), settings, further: FurtherDirectories::default() }
    }

    pub(super) fn simulated(&self) -> Option<&Simulated> {
        if let Self::Simulated(simulated) = self { Some(simulated) } else { None }
    }

    pub(super) fn simulated_mut(&mut self) -> Result<&mut Simulated> {
        let Self::Simulated(simulated) = self else { bail!("the directory does not hold a cluster of `ika up`") };
        Ok(simulated)
    }

    pub(super) fn settings_mut(&mut self) -> Result<&mut Managed> {
        let Self::Managed { settings, .. } = self else { bail!("the host is not a managed host") };
        Ok(settings)
    }

    pub(super) fn further(&self) -> &FurtherDirectories {
        if let Self::Managed { further, .. } = self { further } else { &NO_DIRECTORIES }
    }

    pub(super) fn further_mut(&mut self) -> Result<&mut FurtherDirectories> {
        let Self::Managed { further, .. } = self else { bail!("only a server has further directories") };
        Ok(further)
    }
}

/// How the daemons of a host authenticate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Keys {
    /// Each daemon has its own configuration and key below `etc`. Only a monitor's configuration has the cluster key.
    PerDaemon,
    /// All daemons read `ika.toml`, as releases 1 to 4 set them up. `ika auth migrate` puts keyrings beside that file.
    Shared,
}

/// The state of a cluster of `ika up`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Simulated {
    pub keys: Keys,
    /// The number of metadata servers, if it was ever chosen.
    pub mds: Option<u8>,
    /// The value to which ika lowered `osd_pool_default_size`, until the cluster has three OSDs.
    pub reduced_pool_size: Option<u32>,
}

/// The directories of a server besides its cluster directory.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct FurtherDirectories {
    /// The OSDs that have a directory of their own, with the path at which it was last seen.
    pub paths: BTreeMap<Uuid, PathBuf>,
    /// Which of `paths` may be used. Older programs do not record it; then all may be used.
    pub attached: Option<Attached>,
    /// The OSDs whose loss the operator has accepted, until they are purged.
    pub lost: BTreeSet<OsdId>,
    /// Counts the changes of a file that has copies in `paths`, so that the newest copy can be found.
    pub revision: Option<u64>,
}

/// Those of a host that is not managed.
static NO_DIRECTORIES: FurtherDirectories =
    FurtherDirectories { paths: BTreeMap::new(), attached: None, lost: BTreeSet::new(), revision: None };

/// The directories that the last `ika server` was given. A copy of the cluster directory has another path, so it does not
/// inherit them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Attached {
    pub to: PathBuf,
    pub osds: BTreeSet<Uuid>,
}

/// The keys of the table `[local]` that make up a [`Mode`].
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct StoredMode {
    #[serde(skip_serializing_if = "Option::is_none")]
    joined_as: Option<String>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    daemon_keys: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    reduced_pool_size: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    mds: Option<u8>,
    #[serde(skip_serializing_if = "Option::is_none")]
    managed: Option<Managed>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    directories: BTreeMap<Uuid, PathBuf>,
    #[serde(skip_serializing_if = "Option::is_none")]
    attached: Option<Attached>,
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    lost: BTreeSet<OsdId>,
    #[serde(skip_serializing_if = "Option::is_none")]
    revision: Option<u64>,
}

impl From<Mode> for StoredMode {
    fn from(mode: Mode) -> Self {
        match mode {
            Mode::Simulated(Simulated { keys, mds, reduced_pool_size }) => {
                Self { daemon_keys: keys == Keys::PerDaemon, mds, reduced_pool_size, ..Self::default() }
            }
            Mode::Joined { host, keys } => {
                Self { joined_as: Some(host), daemon_keys: keys == Keys::PerDaemon, ..Self::default() }
            }
            Mode::Managed { host, settings, further } => Self {
                joined_as: Some(host),
                managed: Some(settings),
                directories: further.paths,
                attached: further.attached,
                lost: further.lost,
                revision: further.revision,
                ..Self::default()
            },
        }
    }
}

impl TryFrom<StoredMode> for Mode {
    type Error = &'static str;

    fn try_from(stored: StoredMode) -> Result<Self, Self::Error> {
        let StoredMode { reduced_pool_size, mds, attached, lost, revision, .. } = stored;
        let keys = if stored.daemon_keys { Keys::PerDaemon } else { Keys::Shared };
        let further = FurtherDirectories { paths: stored.directories, attached, lost, revision };
        match (stored.joined_as, stored.managed) {
            (None, Some(_)) => Err("[local.managed] needs `joined_as`, the name of the host"),
            (Some(_), _) if mds.is_some() || reduced_pool_size.is_some() => {
                Err("`mds` and `reduced_pool_size` belong to a cluster of `ika up`, which has no `joined_as`")
            }
            (_, None) if further != NO_DIRECTORIES => Err("the further directories of a server need [local.managed]"),
            (None, None) => Ok(Self::Simulated(Simulated { keys, mds, reduced_pool_size })),
            (Some(host), None) => Ok(Self::Joined { host, keys }),
            (Some(host), Some(settings)) => Ok(Self::Managed { host, settings, further }),
        }
    }
}

/// The table `[local.managed]` of `ika.toml`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Managed {
    /// Whether the daemons are systemd units rather than children of the agent.
    pub systemd: bool,
    pub monitor_port: u16,
    /// The roles from `--role`; `None` leaves the choice to the planner.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub roles: Option<BTreeSet<HostRole>>,
    /// The assigned roles, other than the monitor's, whose daemons have their keys.
    #[serde(default)]
    pub services: BTreeSet<HostRole>,
    #[serde(default)]
    pub state: HostState,
    /// Whether the host runs a job worker, which then has its key.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub job_worker: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub floating_address: Option<FloatingAddress>,
}

impl Managed {
    /// An active host whose daemons have no keys yet.
    pub(crate) fn new(systemd: bool, monitor_port: u16, roles: Option<BTreeSet<HostRole>>) -> Self {
        let (services, state) = (BTreeSet::new(), HostState::Active);
        Self { systemd, monitor_port, roles, services, state, job_worker: false, floating_address: None }
    }
}

/// An IP address that moves between the hosts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct FloatingAddress {
    /// The address.
    pub address: IpAddr,
    /// The VRRP router id, from 1 to 255. No other VRRP group on the network may use it.
    pub router_id: u8,
}

#[cfg(test)]
mod tests {
    use super::*;

    /// As in `ika.toml`, the keys of the mode share their table with others.
    #[derive(Debug, Serialize, Deserialize)]
    struct Table {
        #[serde(flatten)]
        mode: Mode,
    }

    const MANAGED: &str = "[managed]\nsystemd = false\nmonitor_port = 3300\nservices = [\"mgr\"]\nstate = \"active\"\n";

    fn parse(text: &str) -> Mode {
        let table: Table = toml::from_str(text).unwrap();
        assert_eq!(toml::to_string(&table).unwrap(), text);
        table.mode
    }

    #[test]
    fn each_mode_keeps_its_text() {
        let released = Simulated { keys: Keys::Shared, mds: Some(1), reduced_pool_size: Some(2) };
        assert_eq!(parse("reduced_pool_size = 2\nmds = 1\n"), Mode::Simulated(released));
        let new = Simulated { keys: Keys::PerDaemon, mds: None, reduced_pool_size: None };
        assert_eq!(parse("daemon_keys = true\n"), Mode::Simulated(new));
        let joined = |keys| Mode::Joined { host: "b".to_owned(), keys };
        assert_eq!(parse("joined_as = \"b\"\n"), joined(Keys::Shared));
        assert_eq!(parse("joined_as = \"b\"\ndaemon_keys = true\n"), joined(Keys::PerDaemon));

        let osd = "8f14e45f-ceea-467f-a0e6-d3b0b1a2c3d4";
        let server = format!(
            "joined_as = \"b\"\nlost = [2]\nrevision = 7\n\n{MANAGED}\n[directories]\n{osd} = \"/two\"\n\n\
             [attached]\nto = \"/one\"\nosds = [\"{osd}\"]\n"
        );
        let Mode::Managed { host, settings, further } = parse(&server) else { panic!("not a managed host") };
        assert_eq!((host.as_str(), settings.monitor_port), ("b", 3300));
        assert_eq!((further.paths.len(), further.lost, further.revision), (1, [OsdId(2)].into(), Some(7)));
    }

    #[test]
    fn the_keys_of_another_mode_are_refused() {
        for (text, cause) in [
            (MANAGED, "needs `joined_as`"),
            ("joined_as = \"b\"\nmds = 1\n", "belong to a cluster of `ika up`"),
            ("lost = [1]\n", "need [local.managed]"),
        ] {
            let error = toml::from_str::<Table>(text).unwrap_err();
            assert!(error.message().contains(cause), "{error}");
        }
    }
}
