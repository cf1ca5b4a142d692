//! What a cluster file describes, as the input of `cluster apply`, the output of `cluster export` and the values of
//! their records (decision 0814).
//!
//! Readers refuse unknown fields, because an ignored one could be a request for encryption.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    path::PathBuf,
};

use serde::{Deserialize, Serialize};

use crate::hosts::HostRole;

/// A whole cluster. `cluster apply` leaves alone what a description omits.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct Description {
    /// The protection goal, as `protection set` takes it.
    pub goal: Option<String>,
    /// The CRUSH buckets above the hosts, each with its full path, such as `room=a,rack=r1`.
    pub locations: Vec<String>,
    /// The hosts by name.
    pub hosts: BTreeMap<String, Host>,
    /// The pools by name.
    pub pools: BTreeMap<String, Pool>,
}

/// One host of a [`Description`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct Host {
    /// The CRUSH bucket above the host, such as `rack=r1`.
    pub location: Option<String>,
    /// How the host is set up.
    pub entry: HostEntry,
}

/// What `ika join` finds under the name of its host.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct HostEntry {
    /// The roles besides OSDs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub roles: Option<Roles>,
    /// The disks of the OSDs.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub devices: Vec<PathBuf>,
    /// The disk for the metadata of new OSDs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub db_device: Option<PathBuf>,
    /// Whether new OSDs are encrypted.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub encrypt: bool,
    /// The CRUSH device class of all OSDs, instead of the detected one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub device_class: Option<String>,
}

/// The roles of a host, written as the words of `--role`. `None` stands for automatic placement.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "Vec<String>", into = "Vec<String>")]
pub struct Roles(pub Option<BTreeSet<HostRole>>);

impl TryFrom<Vec<String>> for Roles {
    type Error = String;

    fn try_from(words: Vec<String>) -> Result<Self, String> {
        const EXPECTED: &str = "expected `auto` alone, or some of osd, mon, mgr, s3, mds, nbd and nfs";
        match &words[..] {
            [] => Err(format!("the list of roles is empty: {EXPECTED}")),
            [only] if only == "auto" => Ok(Self(None)),
            _ => {
                let parse = |word: &String| word.parse().map_err(|_| format!("invalid role `{word}`: {EXPECTED}"));
                words.iter().filter(|word| *word != "osd").map(parse).collect::<Result<_, _>>().map(Some).map(Self)
            }
        }
    }
}

impl From<Roles> for Vec<String> {
    fn from(roles: Roles) -> Self {
        roles.to_string().split(',').map(str::to_owned).collect()
    }
}

impl fmt::Display for Roles {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.as_ref().map_or_else(|| "auto".to_owned(), HostRole::list))
    }
}

/// One pool of a [`Description`].
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct Pool {
    /// The application, such as `rbd`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub application: Option<String>,
    /// The number of replicas.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub size: Option<u32>,
    /// The erasure code, such as `4+2`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub erasure: Option<String>,
    /// The CRUSH type that keeps replicas or shards apart.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failure_domain: Option<String>,
    /// The only device class that gets data.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub device_class: Option<String>,
    /// An existing CRUSH rule, instead of the two fields above.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub crush_rule: Option<String>,
    /// A fixed number of PGs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pg_num: Option<u32>,
    /// The quota of bytes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_bytes: Option<Scalar>,
    /// The quota of objects.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_objects: Option<Scalar>,
    /// The other settings of `osd pool set`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub settings: BTreeMap<String, Scalar>,
}

/// A value that a command takes as text.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(untagged, expecting = "expected a string, a number, true or false")]
#[non_exhaustive]
pub enum Scalar {
    /// `true` or `false`.
    Switch(bool),
    /// A whole number.
    Integer(i64),
    /// A number with a fraction.
    Decimal(f64),
    /// A string.
    Text(String),
}

impl fmt::Display for Scalar {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Switch(value) => value.fmt(f),
            Self::Integer(value) => value.fmt(f),
            Self::Decimal(value) => value.fmt(f),
            Self::Text(value) => value.fmt(f),
        }
    }
}
