//! Which clients may remove a self-managed snapshot (decision 0750).
//!
//! A snapshot ID belongs to the whole pool, but a key may be limited to some namespaces. The monitors record the
//! namespaces that the creator could write. Where that record does not decide a removal, they only note the request.
//! A manager carries it out once no image has the snapshot.
//!
//! One key holds the [`Owners`] of [`IDS_PER_KEY`] consecutive IDs as JSON. Earlier releases ignore these keys.

use std::collections::{BTreeMap, BTreeSet};

use auth::{CommandAccess, CommandCapabilities, OsdCapabilities, Service};
use bytes::Bytes;
use map::Pool;
use serde::{Deserialize, Serialize};
use types::{EntityKind, Error, PoolId, Result, SnapshotId};

use crate::{
    commands::{Arguments, CommandAnswer, Draft, View, answer_value, table::write},
    model::entry::encode_json,
    planning::snapshot_records::{pool_prefix, stored_in},
};

/// Keeps a value below 64 KiB, and a million IDs within 250 keys.
const IDS_PER_KEY: u64 = 4096;
/// Bytes of the records of one pool: about 200,000 snapshots. They are part of each snapshot of the monitors' state.
const POOL_BYTES_MAX: usize = 2 << 20;
/// The pattern for all namespaces.
const ALL: &str = "*";

/// Names of namespaces. One that ends with `*` stands for all that begin like it.
type Namespaces = BTreeSet<String>;

#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Owners {
    /// The namespaces that a creator could write, and its snapshots.
    created: Vec<(Namespaces, BTreeSet<u64>)>,
    /// The snapshots whose removal waits for a manager.
    pending: BTreeSet<u64>,
}

/// What the monitors do about a permitted request to remove a snapshot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Removal {
    Now,
    Pending,
}

pub(crate) fn key(pool: PoolId, id: SnapshotId) -> String {
    format!("{}{}", pool_prefix(pool), id.0 / IDS_PER_KEY)
}

impl Owners {
    fn decode(stored: Option<&Bytes>) -> Result<Self> {
        let damaged = |error| Error::damaged(format!("cannot read the owners of snapshots: {error}"));
        stored.map_or(Ok(Self::default()), |stored| serde_json::from_slice(stored).map_err(damaged))
    }

    fn change(view: &View<'_>, draft: &mut Draft, key: String, change: impl FnOnce(&mut Self)) -> Result<()> {
        let before = draft.key(view.state, &key).cloned();
        let mut owners = Self::decode(before.as_ref())?;
        change(&mut owners);
        owners.created.retain(|(_, ids)| !ids.is_empty());
        let after = (owners != Self::default()).then(|| encode_json(&owners));
        if after != before {
            draft.set_key(key, after);
        }
        Ok(())
    }
}

fn includes(pattern: &str, other: &str) -> bool {
    match pattern.strip_suffix('*') {
        Some(head) => other.strip_suffix('*').unwrap_or(other).starts_with(head),
        None => pattern == other,
    }
}

/// The namespaces that the sender may write, or `None` if it may remove every snapshot of the pool.
fn limits_of_sender(view: &View<'_>, pool: &Pool, prefix: &str, arguments: &Arguments) -> Result<Option<Namespaces>> {
    if view.asker.kind != EntityKind::Client {
        return Ok(None);
    }
    let (permission, argument) = (write("osd"), |name: &str| arguments.given(name).map(str::to_owned));
    let (family, needs) = (permission.service, permission.needs);
    let on_monitors: CommandCapabilities = view.state.capabilities(view.asker, Service::Mon)?.parse()?;
    if on_monitors.may(&CommandAccess { service: Service::Mon, family, prefix, argument: &argument, needs }).is_ok() {
        return Ok(None);
    }
    let on_osds: OsdCapabilities = view.state.capabilities(view.asker, Service::Osd)?.parse()?;
    let namespaces = on_osds.in_pool(&pool.name, &pool.applications).writable_namespaces();
    // The snapshots of volumes belong to the MDS, which checks a capability of its own.
    Ok((!namespaces.contains(ALL) || has_volumes(pool)).then_some(namespaces))
}

fn has_volumes(pool: &Pool) -> bool {
    pool.applications.contains_key("cephfs")
}

fn check_room(view: &View<'_>, pool: &Pool) -> Result<()> {
    let bytes: usize = stored_in(view.state, pool.id).map(|(key, value)| key.len() + value.len()).sum();
    if bytes >= POOL_BYTES_MAX {
        return Err(Error::full(format!(
            "the records of the snapshots of pool '{}' have reached their limit of {POOL_BYTES_MAX} bytes; remove \
             some snapshots first",
            pool.name
        )));
    }
    Ok(())
}

/// Records a new snapshot, unless the sender may remove every snapshot of the pool.
pub(super) fn record(
    view: &View<'_>,
    draft: &mut Draft,
    arguments: &Arguments,
    pool: &Pool,
    id: SnapshotId,
) -> Result<()> {
    let Some(own) = limits_of_sender(view, pool, "osd pool self-managed-snap create", arguments)? else {
        return Ok(());
    };
    check_room(view, pool)?;
    Owners::change(view, draft, key(pool.id, id), |owners| {
        match owners.created.iter_mut().find(|(namespaces, _)| *namespaces == own) {
            Some((_, ids)) => ids.extend([id.0]),
            None => owners.created.push((own, [id.0].into())),
        }
    })
}

/// Decides on a request to remove an existing snapshot, and updates the records.
pub(super) fn plan_removal(
    view: &View<'_>,
    draft: &mut Draft,
    arguments: &Arguments,
    pool: &Pool,
    id: SnapshotId,
) -> Result<Removal> {
    let key = key(pool.id, id);
    let owners = Owners::decode(draft.key(view.state, &key))?;
    let creator = owners.created.iter().find(|(_, ids)| ids.contains(&id.0)).map(|(namespaces, _)| namespaces);
    let removal = match limits_of_sender(view, pool, "osd pool self-managed-snap rm", arguments)? {
        None => Some(Removal::Now),
        Some(own) => decide(&own, creator).filter(|removal| *removal == Removal::Now || !has_volumes(pool)),
    };
    let removal = removal.ok_or_else(|| {
        Error::denied(format!(
            "snapshot {id} of pool '{}' does not belong to a namespace of {}; its owner or an administrator can \
             remove it",
            pool.name, view.asker
        ))
    })?;
    // A recorded snapshot must stay removable, and its records have a bound already.
    if removal == Removal::Pending && creator.is_none() {
        check_room(view, pool)?;
    }
    Owners::change(view, draft, key, |owners| match removal {
        Removal::Pending => owners.pending.extend([id.0]),
        Removal::Now => {
            for ids in owners.created.iter_mut().map(|(_, ids)| ids).chain([&mut owners.pending]) {
                ids.remove(&id.0);
            }
        }
    })?;
    Ok(removal)
}

/// `None` if the snapshot cannot be in one of the sender's `own` namespaces.
fn decide(own: &Namespaces, creator: Option<&Namespaces>) -> Option<Removal> {
    let Some(creator) = creator else { return Some(Removal::Pending) };
    if creator.iter().all(|theirs| own.iter().any(|own| includes(own, theirs))) {
        return Some(Removal::Now);
    }
    let overlaps = |theirs: &String| own.iter().any(|own| includes(own, theirs) || includes(theirs, own));
    creator.iter().any(overlaps).then_some(Removal::Pending)
}

/// Replies with the IDs by the name of their pool.
pub(crate) fn list_pending(view: &View<'_>, _: &Arguments) -> Result<CommandAnswer> {
    let (map, mut pending) = (view.map.map(), BTreeMap::<&str, BTreeSet<u64>>::new());
    for pool in map.pools.values() {
        for (_, stored) in stored_in(view.state, pool.id) {
            for id in Owners::decode(Some(stored))?.pending {
                // A leader of an earlier release removes a snapshot without its record.
                if !map.is_snapshot_removed(pool, SnapshotId(id))? {
                    pending.entry(&pool.name).or_default().insert(id);
                }
            }
        }
    }
    answer_value(&pending)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn golden_owners_round_trip() {
        let golden = r#"{"created":[[["a","b*"],[1,4]]],"pending":[2]}"#;
        assert_eq!(encode_json(&Owners::decode(Some(&golden.into())).unwrap()), golden);
    }

    #[test]
    fn only_a_sender_with_all_namespaces_of_the_creator_removes_at_once() {
        let set = |names: &str| names.split(' ').map(str::to_owned).collect::<Namespaces>();
        for (own, creator, expected) in [
            ("a", "a", Some(Removal::Now)),
            ("a b", "b", Some(Removal::Now)),
            ("a*", "ab ac*", Some(Removal::Now)),
            ("a", "a b", Some(Removal::Pending)),
            ("ab", "a*", Some(Removal::Pending)),
            ("a**", "a*", Some(Removal::Pending)),
            ("a", "ab", None),
            ("a*", "b*", None),
        ] {
            assert_eq!(decide(&set(own), Some(&set(creator))), expected, "{own} removes for {creator}");
        }
    }
}
