//! What a command looks at, and how its reply becomes JSON.

use std::time::Duration;

use bytes::Bytes;
use map::PublishedMap;
use serde_json::{Map, Value, json};
use types::{EntityName, Error, PoolId, Result, Time};
use wire::{ClusterDigest, CommandAnswer, PgStateFlags};

use crate::{memory::Memory, settings::Settings, state::State};

/// After a change of the map every OSD has reported on it and the manager has passed that on: several report intervals.
const SETTLED_AFTER: Duration = Duration::from_secs(10);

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
pub(crate) fn pool_by_name<'m>(map: &'m map::ClusterMap, name: &str) -> Result<&'m std::sync::Arc<map::Pool>> {
    map.pools.values().find(|pool| pool.name == name).ok_or_else(|| {
        let names = map.pools.values().map(|pool| pool.name.as_str());
        match super::suggest::nearest(name, names) {
            Some(other) => Error::not_found(format!("pool `{name}` does not exist; did you mean `{other}`?")),
            None => Error::not_found(format!("pool `{name}` does not exist; `osd pool ls` lists the pools")),
        }
    })
}

/// The name of a pool, or its number when it is gone.
pub(crate) fn pool_name(map: &map::ClusterMap, id: PoolId) -> String {
    map.pools.get(&id).map_or_else(|| id.to_string(), |pool| pool.name.clone())
}

/// A reply of JSON alone, with the keys of every object in alphabetical order.
pub(crate) fn answer_json(value: &impl serde::Serialize) -> CommandAnswer {
    CommandAnswer { status: String::new(), output: Bytes::from(json!(value).to_string()) }
}

/// A reply of JSON alone, with the keys in the order of the fields.
pub(crate) fn answer_value(value: &impl serde::Serialize) -> Result<CommandAnswer> {
    let output =
        serde_json::to_vec(value).map_err(|error| Error::internal(format!("cannot serialize the reply: {error}")))?;
    Ok(CommandAnswer { status: String::new(), output: output.into() })
}

/// A typed reply: `value` is the JSON output, and `status` is the message that plain output shows instead.
///
/// New commands declare a struct for their reply, in the crate `replies` if another program reads it.
pub(crate) fn reply(status: impl Into<String>, value: &impl serde::Serialize) -> Result<CommandAnswer> {
    Ok(CommandAnswer { status: status.into(), ..answer_value(value)? })
}

/// An answer of a sentence alone.
pub(crate) fn answer_status(status: impl Into<String>) -> CommandAnswer {
    CommandAnswer { status: status.into(), output: Bytes::new() }
}

/// A JSON object from these fields, in order of names.
pub(crate) fn object(fields: impl IntoIterator<Item = (String, Value)>) -> Value {
    Value::Object(fields.into_iter().collect::<Map<_, _>>())
}

/// Adds the keys of the object `more` to the object `reply`. This extends a reply whose type is released.
pub(super) fn add_keys(reply: &mut Value, more: Value) {
    if let (Value::Object(reply), Value::Object(more)) = (reply, more) {
        reply.extend(more);
    }
}

/// The items of a list in a reply.
pub(super) fn items(list: &mut Value) -> impl Iterator<Item = &mut Value> {
    list.as_array_mut().into_iter().flatten()
}

/// `a, b, and 3 more`; `None` for no names.
pub(super) fn short_list(names: &[String], named_max: usize) -> Option<String> {
    let (named, others) = names.split_at(names.len().min(named_max));
    let more = if others.is_empty() { String::new() } else { format!(", and {} more", others.len()) };
    (!named.is_empty()).then(|| named.join(", ") + &more)
}
