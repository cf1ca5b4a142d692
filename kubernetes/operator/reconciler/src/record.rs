//! The operator's durable state for one cluster, kept in a Secret together with the monitors' configuration file.
//!
//! The Secret has no owner, so it outlives the `IkaCluster`. A new resource of the same name adopts the cluster.

use std::{collections::BTreeMap, net::SocketAddr};

use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::{Action, CLUSTER_LABEL, Kind, Object, Observed, object::secret_data};

/// The Secret's entry with the configuration file.
pub const CONFIG_FILE: &str = "ika.toml";
/// The Secret's entry that allows `mon.a` to bootstrap the cluster. It is removed when the first quorum has formed.
pub const BOOTSTRAP_FILE: &str = "bootstrap";
const RECORD_FILE: &str = "record.json";
const VERSION: u32 = 1;
/// Marks a cluster whose daemons an earlier operator would start wrongly.
const VERSION_EXTENDED: u32 = 2;

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// The name of the Secret that holds a cluster's record.
pub fn secret_name(cluster: &str) -> String {
    format!("{cluster}-cluster")
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Record {
    version: u32,
    pub fsid: String,
    key: String,
    pub is_bootstrapped: bool,
    pub monitors: Vec<Monitor>,
    /// The number of monitors that were ever added. Names are not reused, so neither are data directories.
    monitors_added: usize,
    pub osds: Vec<OsdRecord>,
    /// The options that the operator has set, by section and name.
    pub config: BTreeMap<String, BTreeMap<String, String>>,
    /// Whether the cluster was created with required daemon keys and encrypted traffic.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_hardened: bool,
    /// Pools without the application `rbd` that may hold volumes from when `client.csi` reached every pool.
    #[serde(default, skip_serializing_if = "is_default")]
    pub csi_pools: Vec<String>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub recovery: Option<Recovery>,
}

/// A rebuild of the monitors that has begun.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Recovery {
    pub survivor: String,
    /// The UUID of the OSD whose map is compared with the survivor's.
    pub osd: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Monitor {
    pub name: String,
    pub node: String,
    pub address: SocketAddr,
    /// Each rebuild gives the monitor a new data directory.
    #[serde(default, skip_serializing_if = "is_default")]
    pub rebuilds: u32,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct OsdRecord {
    pub uuid: String,
    pub source: Source,
    /// Set once the OSD has been seen in the cluster map.
    pub id: Option<u32>,
    /// The node on which the OSD last booted.
    pub node: Option<String>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_encrypted: bool,
    /// The UUID of the device's former OSD, once that was safe to destroy.
    #[serde(default, skip_serializing_if = "is_default")]
    pub replaces: Option<String>,
    /// Set from a restart by the operator until the OSD is up again.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_updating: bool,
    /// Whether the operator has set `noout` for a drain.
    #[serde(default, skip_serializing_if = "is_default")]
    pub has_noout: bool,
    /// Whether the operator has marked the OSD out to retire it.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_draining: bool,
}

impl OsdRecord {
    pub fn new(uuid: String, source: Source, is_encrypted: bool) -> Self {
        Self {
            uuid,
            source,
            id: None,
            node: None,
            is_encrypted,
            replaces: None,
            is_updating: false,
            has_noout: false,
            is_draining: false,
        }
    }
}

/// The entry of the spec that an OSD was created for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Source {
    Device { node: String, path: String },
    VolumeSet { name: String, index: usize },
}

impl Record {
    pub fn new([fsid, first, second]: &[[u8; 16]; 3]) -> Self {
        Self {
            version: VERSION,
            fsid: uuid(fsid),
            key: hex(first) + &hex(second),
            is_bootstrapped: false,
            monitors: Vec::new(),
            monitors_added: 0,
            osds: Vec::new(),
            config: BTreeMap::new(),
            is_hardened: true,
            csi_pools: Vec::new(),
            recovery: None,
        }
    }

    pub fn decode(secret: &Object) -> Result<Self, String> {
        let invalid = |cause: String| format!("invalid {RECORD_FILE} in Secret {}: {cause}", secret.name());
        let text = secret.secret_text(RECORD_FILE).ok_or_else(|| invalid("the entry is missing".to_owned()))?;
        // The parser's message may quote the cluster key.
        let record: Self = serde_json::from_str(&text)
            .map_err(|error| invalid(format!("unexpected content at column {}", error.column())))?;
        if ![VERSION, VERSION_EXTENDED].contains(&record.version) {
            return Err(invalid(format!("version {}: expected {VERSION} or {VERSION_EXTENDED}", record.version)));
        }
        Ok(record)
    }

    /// Adds a monitor. The first ones are `a`, `b` and so on, as `ika mon create` names those of a new cluster.
    pub fn add_monitor(&mut self, node: &str, address: SocketAddr) {
        let letter = ('a'..='z').nth(self.monitors_added);
        let name = letter.map_or_else(|| format!("m{}", self.monitors_added), String::from);
        self.monitors_added += 1;
        self.monitors.push(Monitor { name, node: node.to_owned(), address, rebuilds: 0 });
    }

    /// The lines of a configuration file that hold no secret.
    pub fn client_config(&self) -> String {
        let addresses: Vec<SocketAddr> = self.monitors.iter().map(|monitor| monitor.address).collect();
        format!("cluster = {}\nmonitors = {}\n", json!(self.fsid), json!(addresses))
    }

    /// Writes the record, unless the Secret has changed since it was observed.
    pub fn save(&self, observed: &Observed) -> Action {
        let config = format!("{}key = {}\nsockets = \"/run/ika\"\n", self.client_config(), json!(self.key));
        let bootstrap = (!self.is_bootstrapped).then(|| (BOOTSTRAP_FILE, String::new()));
        let is_extended = self.is_hardened
            || self.recovery.is_some()
            || self.monitors.iter().any(|monitor| monitor.rebuilds > 0)
            || self.osds.iter().any(|osd| osd.is_encrypted);
        let record = Self { version: if is_extended { VERSION_EXTENDED } else { VERSION }, ..self.clone() };
        let entries = [(CONFIG_FILE, config), (RECORD_FILE, json!(record).to_string())];
        let data = secret_data(entries.into_iter().chain(bootstrap));
        let name = secret_name(&observed.cluster);
        match observed.get(Kind::Secret, &name) {
            Some(old) => {
                let secret = json!({ "metadata": old.0["metadata"], "data": data });
                Action::Replace(Kind::Secret, Kind::Secret.typed(secret))
            }
            None => {
                let metadata = json!({ "name": name, "labels": { CLUSTER_LABEL: observed.cluster } });
                Action::Create(Kind::Secret, Kind::Secret.typed(json!({ "metadata": metadata, "data": data })))
            }
        }
    }
}

pub(crate) fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// A version 4 UUID.
pub(crate) fn uuid(random: &[u8; 16]) -> String {
    let mut bytes = *random;
    bytes[6] = bytes[6] & 0x0f | 0x40;
    bytes[8] = bytes[8] & 0x3f | 0x80;
    [0..4, 4..6, 6..8, 8..10, 10..16].map(|part| hex(&bytes[part])).join("-")
}
