//! The stored crash reports of daemons.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use types::{Error, Result};

use super::state::{State, reserved::CRASH_PREFIX};

/// Ceph's `mon_crash_warn_recent_interval`.
const RECENT: Duration = Duration::from_secs(14 * 86_400);

/// A report. Fields that nobody here looks at are kept as they came.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Crash {
    #[serde(default)]
    pub crash_id: String,
    pub entity_name: String,
    pub timestamp_ms: u64,
    #[serde(default)]
    pub timestamp: String,
    #[serde(default)]
    pub utsname_hostname: String,
    /// When somebody said that it is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub archived: Option<String>,
    #[serde(flatten)]
    more: Map<String, Value>,
}

pub(crate) fn decode(key: &str, stored: &[u8]) -> Result<Crash> {
    serde_json::from_slice(stored).map_err(|error| Error::damaged(format!("cannot read stored key {key}: {error}")))
}

/// All that are kept, the oldest first.
pub(crate) fn crashes(state: &State) -> impl Iterator<Item = Result<Crash>> {
    let kept = state.keys().range(CRASH_PREFIX.to_owned()..).take_while(|(key, _)| key.starts_with(CRASH_PREFIX));
    kept.map(|(key, stored)| decode(key, stored))
}

/// Those that nobody has archived and that are not long past.
pub(crate) fn recent(state: &State, now_ms: u64) -> impl Iterator<Item = Crash> {
    let since_ms = now_ms.saturating_sub(u64::try_from(RECENT.as_millis()).unwrap_or(u64::MAX));
    let is_recent = move |crash: &Crash| crash.archived.is_none() && crash.timestamp_ms >= since_ms;
    // One that cannot be read is found by whoever lists them.
    crashes(state).filter_map(Result::ok).filter(is_recent)
}
