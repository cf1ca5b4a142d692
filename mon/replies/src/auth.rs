//! Entities and their keys. `Debug` never shows a secret.

use std::{collections::BTreeMap, fmt};

use serde::{Deserialize, Serialize};

/// `auth ls`
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Entities {
    pub auth_dump: Vec<Entity>,
}

/// A row of `auth get`, `auth export` and the commands that create a key.
#[derive(Clone, Serialize, Deserialize)]
pub struct Entity {
    pub entity: String,
    pub key: String,
    /// By service.
    pub caps: BTreeMap<String, String>,
}

impl fmt::Debug for Entity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Entity({})", self.entity)
    }
}

/// `auth get-key` and the other commands that return only a key.
#[derive(Serialize, Deserialize)]
pub struct Key {
    pub key: String,
}

/// `auth own-pending-key`
#[derive(Serialize, Deserialize)]
#[non_exhaustive]
pub struct PendingKey {
    pub key: Option<String>,
    /// The seconds after which the daemon should ask again, if a large cluster wants that later than usual.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub poll_seconds: Option<u64>,
}

impl PendingKey {
    pub fn new(key: Option<String>) -> Self {
        Self { key, poll_seconds: None }
    }
}

/// `auth join-token`
#[derive(Serialize, Deserialize)]
pub struct JoinToken {
    pub token: String,
    pub entity: String,
    pub end_ms: u64,
}

/// `auth status`
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct KeyStatus {
    pub daemon_keys_required: bool,
    pub without_key: Vec<String>,
    pub pending: Vec<String>,
    pub cluster_key_staged: bool,
}
