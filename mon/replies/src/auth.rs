//! Entities and their keys. The types that hold a secret do not implement `Debug`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// `auth ls`
#[derive(Serialize, Deserialize)]
pub struct Entities {
    pub auth_dump: Vec<Entity>,
}

/// A row of `auth get`, `auth export` and the commands that create a key.
#[derive(Serialize, Deserialize)]
pub struct Entity {
    pub entity: String,
    pub key: String,
    /// By service.
    pub caps: BTreeMap<String, String>,
}

/// `auth get-key` and the other commands that return only a key.
#[derive(Serialize, Deserialize)]
pub struct Key {
    pub key: String,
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
