//! The stored entries of the hosts that a cluster file lists (decision 0814).

use std::collections::BTreeSet;

use records::{HOST_ENTRY, cluster_file::HostEntry};
use types::{Error, Result};

use super::{draft::Draft, state::State};

pub(crate) fn decode(host: &str, stored: &[u8]) -> Result<HostEntry> {
    serde_json::from_slice(stored).map_err(|error| {
        let key = HOST_ENTRY.of(host);
        Error::damaged(format!("cannot read the entry of host {host}: {error}; remove the config-key {}", &*key))
    })
}

/// The entry of a host, with the draft's changes.
pub(crate) fn get(state: &State, draft: &Draft, host: &str) -> Result<Option<HostEntry>> {
    draft.key(state, &HOST_ENTRY.of(host)).map(|stored| decode(host, stored)).transpose()
}

/// The hosts that have an entry, with the draft's changes.
pub(crate) fn names(state: &State, draft: &Draft) -> BTreeSet<String> {
    let prefix = HOST_ENTRY.prefix();
    let stored = state.keys().range(prefix.to_owned()..).map(|(key, _)| key).take_while(|key| key.starts_with(prefix));
    let keys = stored.chain(draft.planned_keys().keys()).filter(|key| draft.key(state, key).is_some());
    keys.filter_map(|key| HOST_ENTRY.name_in(key)).map(str::to_owned).collect()
}
