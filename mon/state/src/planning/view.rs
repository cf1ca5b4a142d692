//! What the services, the health checks and the commands read.

use std::time::Duration;

use bytes::Bytes;
use map::{ClusterFlags, ClusterMap, PublishedMap};
use types::{EntityName, Error, MonId, OsdId, PgId, PoolId, Result, Time};
use wire::{ClusterDigest, PgStateFlags};

use super::memory::Memory;
use crate::model::{
    draft::Draft,
    settings::Settings,
    state::{KEYS_MAX, KEYS_SUM_BYTES_MAX, State},
};

/// After a change of the map every OSD has reported on it and the manager has passed that on: several report intervals.
const SETTLED_AFTER: Duration = Duration::from_secs(10);

/// What each OSD adds to the limits of the key-value store: its key, its enrollment, the key of its disk, and its part of
/// its host's records.
const KEYS_PER_OSD: usize = 4;
const KEY_BYTES_PER_OSD: usize = 1024;
/// Further OSDs add nothing, because a backup of the monitors must fit into one message.
const COUNTED_OSDS_MAX: usize = 25_000;

/// The replicated state and the leader's memory at one moment.
pub(crate) struct View<'a> {
    pub now: Time,
    /// Who gives the command.
    pub asker: &'a EntityName,
    pub state: &'a State,
    pub map: &'a PublishedMap,
    pub memory: &'a Memory,
    pub settings: &'a Settings,
}

impl View<'_> {
    /// The newest digest, if there is one that is not stale.
    pub fn fresh_digest(&self) -> Option<&ClusterDigest> {
        fresh_digest(self.now, self.memory, self.settings)
    }

    /// Whether the pools' sizes are known. A PG that has not reported to the manager counts as empty in them.
    pub fn knows_pool_sizes(&self) -> bool {
        let is_missing = |(state, count): &(PgStateFlags, u32)| is_unreported(*state) && *count > 0;
        self.fresh_digest().is_some_and(|digest| !digest.pg_states.iter().any(is_missing))
    }

    /// The newest digest, however old.
    pub fn digest(&self) -> Option<&ClusterDigest> {
        self.memory.digest.as_ref().map(|(_, digest)| digest.as_ref())
    }

    /// The newest digest, if all of it describes the present placement. One that came soon after a change may still
    /// call a placement group clean that has just lost a copy.
    pub fn settled_digest(&self) -> Option<&ClusterDigest> {
        // Epochs that move nothing, such as those of snapshots, may follow each other without a pause.
        let since = self.memory.assessor.placed_since(self.map).or(self.memory.epoch_since.map(|(_, since)| since))?;
        self.digest_settled_since(since)
    }

    /// The newest digest, if it describes the present placement of all PGs but the [outdated](Self::is_outdated) ones.
    pub fn current_digest(&self) -> Option<&ClusterDigest> {
        self.memory.assessor.current_digest(self)
    }

    /// Whether the digest's row of a PG is from an earlier interval.
    pub fn is_outdated(&self, pg: PgId) -> bool {
        self.memory.digest_scope.as_ref().is_some_and(|scope| scope.outdated_pgs.binary_search(&pg).is_ok())
    }

    /// The newest digest, if all of it describes a placement that has held since this time.
    pub fn digest_settled_since(&self, since: Time) -> Option<&ClusterDigest> {
        let (at, _) = self.memory.digest.as_ref()?;
        self.fresh_digest().filter(|_| *at >= since + SETTLED_AFTER)
    }

    /// How old the newest digest is, in milliseconds.
    pub fn digest_age_ms(&self) -> Option<u64> {
        let (at, _) = self.memory.digest.as_ref()?;
        Some(u64::try_from(self.now.since(*at).as_millis()).unwrap_or(u64::MAX))
    }

    /// Placement groups of all pools.
    pub fn pg_count(&self) -> u64 {
        self.map.map().pools.values().map(|pool| u64::from(pool.pg_num)).sum()
    }
}

/// The manager lists a PG that no OSD has reported to it with an empty state, zeros and the PG's current placement.
pub(crate) fn is_unreported(state: PgStateFlags) -> bool {
    state == PgStateFlags::default()
}

/// See [`View::fresh_digest`].
pub(crate) fn fresh_digest<'m>(now: Time, memory: &'m Memory, settings: &Settings) -> Option<&'m ClusterDigest> {
    let (at, digest) = memory.digest.as_ref()?;
    (now.since(*at) < settings.digest_stale_after()).then_some(digest.as_ref())
}

/// The pool of this name.
pub(crate) fn pool_by_name<'m>(map: &'m ClusterMap, name: &str) -> Result<&'m std::sync::Arc<map::Pool>> {
    map.pools.values().find(|pool| pool.name == name).ok_or_else(|| {
        let names = map.pools.values().map(|pool| pool.name.as_str());
        match crate::model::suggest::nearest(name, names) {
            Some(other) => Error::not_found(format!("pool `{name}` does not exist; did you mean `{other}`?")),
            None => Error::not_found(format!("pool `{name}` does not exist; `osd pool ls` lists the pools")),
        }
    })
}

/// Whether the flag is set for the cluster or for this OSD.
pub(super) fn has_flag(map: &ClusterMap, osd: OsdId, flag: ClusterFlags) -> bool {
    map.flags.contains(flag) || map.osds.get(&osd).is_some_and(|state| state.flags.contains(flag))
}

/// The name of a pool, or its number when it is gone.
pub(crate) fn pool_name(map: &ClusterMap, id: PoolId) -> String {
    map.pools.get(&id).map_or_else(|| id.to_string(), |pool| pool.name.clone())
}

/// The keys that begin with `prefix`, and their values.
pub(crate) fn below<'a>(view: &'a View<'_>, prefix: &'a str) -> impl Iterator<Item = (&'a String, &'a Bytes)> {
    view.state.keys().range(prefix.to_owned()..).take_while(move |(key, _)| key.starts_with(prefix))
}

/// The name of a monitor, or its number when the map does not have it.
pub(crate) fn monitor_name(view: &View<'_>, id: MonId) -> String {
    view.map.map().monitors.get(&id).map_or_else(|| id.to_string(), |monitor| monitor.name.clone())
}

/// The names of the monitors that agree at present.
pub(crate) fn quorum_names(view: &View<'_>) -> Vec<String> {
    view.memory.quorum.members.iter().map(|id| monitor_name(view, *id)).collect()
}

/// Refuses a value for which there is no room.
pub(crate) fn check_room(view: &View<'_>, draft: &Draft, key: &str, value_bytes: usize) -> Result<()> {
    let osds = view.map.osds.len().min(COUNTED_OSDS_MAX);
    let (keys_max, bytes_max) = (KEYS_MAX + osds * KEYS_PER_OSD, KEYS_SUM_BYTES_MAX + osds * KEY_BYTES_PER_OSD);
    let is_new = draft.key(view.state, key).is_none();
    let planned = draft.planned_keys();
    let new_planned =
        planned.iter().filter(|(key, value)| value.is_some() && !view.state.keys().contains_key(*key)).count();
    if is_new && view.state.keys().len() + new_planned >= keys_max {
        return Err(Error::full(format!("the limit of {keys_max} keys is reached; remove some keys first")));
    }
    let planned_bytes: usize =
        planned.iter().map(|(key, value)| key.len() + value.as_ref().map_or(0, Bytes::len)).sum();
    // What planned values replace is counted as if it stayed: the bound is kept, a little early at worst.
    let bytes = view.state.keys_bytes() + planned_bytes + key.len() + value_bytes;
    if bytes > bytes_max {
        return Err(Error::full(format!("the key-value store would hold {bytes} bytes; the limit is {bytes_max}")));
    }
    Ok(())
}
