//! Changes of the configuration database, and their history.

use map::{Change, ConfigTarget};
use serde::{Deserialize, Serialize};
use types::Result;

use super::view::View;
use crate::model::{draft::Draft, entry::encode_json, state::reserved::HISTORY_PREFIX};

/// Changes remembered. At some changes a day this is years; the bound keeps the store small.
const HISTORY_MAX: usize = 1000;

/// One change of settings, as it is remembered.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Remembered {
    pub version: u64,
    pub time_ms: u64,
    pub by: String,
    /// What was given back, when this was `config reset`.
    pub reset_to: Option<u64>,
    pub changes: Vec<RememberedChange>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RememberedChange {
    pub option: String,
    pub target: ConfigTarget,
    pub previous: Option<String>,
    pub new: Option<String>,
}

/// Makes the changes and remembers them.
pub(crate) fn change(
    view: &View<'_>,
    draft: &mut Draft,
    reset_to: Option<u64>,
    changes: Vec<(String, ConfigTarget, Option<String>)>,
) -> Result<()> {
    let mut remembered = Vec::new();
    for (option, target, value) in changes {
        let previous = draft.map().configuration.get(&option, &target).map(str::to_owned);
        if previous == value {
            continue;
        }
        draft.change(Change::Configuration { option: option.clone(), target: target.clone(), value: value.clone() })?;
        remembered.push(RememberedChange { option, target, previous, new: value });
    }
    if remembered.is_empty() {
        return Ok(());
    }
    let version = newest_version(view, draft) + 1;
    let entry =
        Remembered { version, time_ms: draft.time.now_ms(), by: view.asker.to_string(), reset_to, changes: remembered };
    draft.set_key(history_key(version), Some(encode_json(&entry)));
    // Several commands may share this entry; each forgets one, so the bound holds.
    if let Some(oldest) = version.checked_sub(HISTORY_MAX as u64).filter(|oldest| *oldest > 0) {
        draft.set_key(history_key(oldest), None);
    }
    Ok(())
}

fn history_key(version: u64) -> String {
    format!("{HISTORY_PREFIX}{version:010}")
}

/// The version of the newest change, planned ones included; zero before the first.
pub(crate) fn newest_version(view: &View<'_>, draft: &Draft) -> u64 {
    let stored = view.state.keys().range(HISTORY_PREFIX.to_owned()..).map(|(key, _)| key);
    let planned = draft.planned_keys().range(HISTORY_PREFIX.to_owned()..).map(|(key, _)| key);
    let versions = stored.chain(planned).filter_map(|key| key.strip_prefix(HISTORY_PREFIX)?.parse().ok());
    versions.max().unwrap_or(0)
}
