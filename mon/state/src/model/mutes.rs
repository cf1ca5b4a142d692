//! The stored mutes of health checks.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use types::{Error, Result};

use super::state::{State, reserved};

/// One mute.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Mute {
    /// Confirmed cluster time in milliseconds at which it ends.
    pub until_ms: Option<u64>,
    /// Whether it outlives the check.
    pub sticky: bool,
    /// How much was wrong when it was muted; more ends the mute.
    pub count: u64,
    /// What was wrong then, for whoever looks.
    pub summary: String,
}

/// All mutes by code, as they are stored.
pub(crate) fn mutes(state: &State) -> Result<BTreeMap<String, Mute>> {
    let stored = state.keys().range(reserved::MUTE_PREFIX.to_owned()..);
    stored
        .map_while(|(key, value)| Some((key.strip_prefix(reserved::MUTE_PREFIX)?, value)))
        .map(|(code, value)| {
            let mute = serde_json::from_slice(value)
                .map_err(|error| Error::damaged(format!("cannot read the mute of {code}: {error}")))?;
            Ok((code.to_owned(), mute))
        })
        .collect()
}

/// Where a mute stands among stored keys.
pub(crate) fn key(code: &str) -> String {
    format!("{}{code}", reserved::MUTE_PREFIX)
}
