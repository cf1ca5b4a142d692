//! When the named snapshots of a pool were created. The map's pool record has no room for that (decision 0052).
//!
//! From release 4 on, a pool's key holds a JSON object of snapshot ids and milliseconds since 1970.

use std::collections::BTreeMap;

use map::Pool;
use replies::pool::PoolSnapshot;
use types::{Error, Release, Result, SnapshotId};

use super::{Arguments, CommandAnswer, Draft, View, answer_value};
use crate::{
    model::entry::encode_json,
    planning::{snapshot_records::times_key, view::pool_by_name},
};

fn decode(stored: Option<&bytes::Bytes>) -> Result<BTreeMap<u64, u64>> {
    let times = stored.map(|stored| serde_json::from_slice(stored)).transpose();
    Ok(times
        .map_err(|error| Error::damaged(format!("cannot read the times of snapshots: {error}")))?
        .unwrap_or_default())
}

/// Records a new snapshot, and forgets the removed ones.
pub(super) fn record(view: &View<'_>, draft: &mut Draft, pool: &Pool, id: SnapshotId) -> Result<()> {
    if draft.map().daemons_support(Release::FOURTH) {
        let mut times = decode(draft.key(view.state, &times_key(pool.id)))?;
        times.retain(|id, _| pool.snapshots.contains_key(id));
        times.insert(id.0, draft.time.now_ms());
        draft.set_key(times_key(pool.id), Some(encode_json(&times)));
    }
    Ok(())
}

pub(super) fn list(view: &View<'_>, arguments: &Arguments) -> Result<CommandAnswer> {
    let pool = pool_by_name(view.map.map(), arguments.text("pool"))?;
    let times = decode(view.state.keys().get(&times_key(pool.id)))?;
    let listed = pool.snapshots.iter().map(|(id, name)| PoolSnapshot::new(*id, name.clone(), times.get(id).copied()));
    answer_value(&listed.collect::<Vec<_>>())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn golden_times_round_trip() {
        let golden = r#"{"2":1700000000000,"10":1700000000001}"#;
        assert_eq!(encode_json(&decode(Some(&golden.into())).unwrap()), golden);
    }
}
