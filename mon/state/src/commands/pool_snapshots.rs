//! Snapshots of pools: made and removed, with names by operators or with numbers by clients.
//!
//! Owns: which number a snapshot gets, that none is given twice, and that the two modes never mix in one pool. Does not
//! know: what preserves a snapshot or trims it; placement groups learn both from the map (docs/internals/snapshots.md).

pub(super) mod owners;

use std::sync::Arc;

use map::{Change, Pool, PoolFlags};
use replies::pool::SnapshotChange;
use types::{Epoch, Error, Release, Result, SnapshotId, limits};

use self::owners::Removal;
use super::{Arguments, CommandAnswer, Draft, View, answer_json};
use crate::planning::view::pool_by_name;

/// Bytes of the names of all snapshots of one pool. With [`REMOVED_RANGES_MAX`] a pool's record stays within the map's
/// bound of 1 MiB.
const NAMES_BYTES_MAX: usize = 256 << 10;
/// Ranges of removed snapshots in one pool's record, at most 24 bytes each. Reached only if they cannot be archived.
const REMOVED_RANGES_MAX: usize = 20_000;
/// Above this number the ranges are pruned from the pool's record and moved into the map's archive.
const REMOVED_RANGES_ARCHIVED_ABOVE: usize = 1024;

pub(super) fn make_named(view: &View<'_>, draft: &mut Draft, arguments: &Arguments) -> Result<CommandAnswer> {
    let (mut pool, name) = (pool_of(draft, arguments)?, arguments.text("snap"));
    check_name(name)?;
    // Ceph: a pool that clients make snapshots in never takes named ones, even when all of theirs were removed: their
    // contexts would be passed over from one write to the next.
    if pool.flags.contains(PoolFlags::SELF_MANAGED_SNAPSHOTS) {
        return Err(Error::invalid(format!(
            "pool '{}' uses self-managed snapshots, so it cannot have named pool snapshots",
            pool.name
        )));
    }
    super::pool_users::check_unused(view, draft.map(), &pool, arguments, "snapshot")?;
    // Unlike Ceph, whose answer is success: whoever asks for a snapshot of now would take an old one for it.
    if pool.snapshots.values().any(|present| present == name) {
        return Err(Error::exists(format!("pool '{}' already has a snapshot '{name}'", pool.name)));
    }
    let names_bytes: usize = pool.snapshots.values().map(String::len).sum();
    if pool.snapshots.len() >= limits::SNAPSHOTS_IN_CONTEXT_MAX || names_bytes + name.len() > NAMES_BYTES_MAX {
        return Err(Error::invalid(format!(
            "pool '{}' has {} snapshots with names of {names_bytes} bytes; the limits are {} snapshots and \
             {NAMES_BYTES_MAX} bytes, so remove some snapshots first",
            pool.name,
            pool.snapshots.len(),
            limits::SNAPSHOTS_IN_CONTEXT_MAX
        )));
    }
    pool.flags = pool.flags.with(PoolFlags::POOL_SNAPSHOTS);
    let id = next_number(&mut pool)?;
    pool.snapshots.insert(id.0, name.to_owned());
    super::snapshot_times::record(view, draft, &pool, id)?;
    let sentence = format!("created snapshot '{name}' of pool '{}'", pool.name);
    publish(draft, pool, id, sentence)
}

pub(super) fn remove_named(_: &View<'_>, draft: &mut Draft, arguments: &Arguments) -> Result<CommandAnswer> {
    let (mut pool, name) = (pool_of(draft, arguments)?, arguments.text("snap"));
    let found = pool.snapshots.iter().find(|(_, present)| *present == name).map(|(id, _)| SnapshotId(*id));
    let Some(id) = found else {
        let names = pool.snapshots.values().map(String::as_str);
        let hint = crate::model::suggest::nearest(name, names).map(|other| format!("; did you mean '{other}'?"));
        return Err(Error::not_found(format!(
            "pool '{}' has no snapshot '{name}'{}",
            pool.name,
            hint.unwrap_or_default()
        )));
    };
    pool.snapshots.remove(&id.0);
    let sentence = format!("removed snapshot '{name}' of pool '{}'", pool.name);
    publish_removal(draft, pool, id, sentence)
}

pub(super) fn make_numbered(view: &View<'_>, draft: &mut Draft, arguments: &Arguments) -> Result<CommandAnswer> {
    let mut pool = pool_of(draft, arguments)?;
    if pool.flags.contains(PoolFlags::POOL_SNAPSHOTS) {
        return Err(Error::invalid(format!(
            "pool '{}' has named pool snapshots, so it cannot have self-managed snapshots",
            pool.name
        )));
    }
    pool.flags = pool.flags.with(PoolFlags::SELF_MANAGED_SNAPSHOTS);
    let id = next_number(&mut pool)?;
    owners::record(view, draft, arguments, &pool, id)?;
    let sentence = format!("created snapshot {id} in pool '{}'", pool.name);
    publish(draft, pool, id, sentence)
}

pub(super) fn remove_numbered(view: &View<'_>, draft: &mut Draft, arguments: &Arguments) -> Result<CommandAnswer> {
    let (pool, id) = (pool_of(draft, arguments)?, SnapshotId(arguments.integer("snapid")));
    if !pool.flags.contains(PoolFlags::SELF_MANAGED_SNAPSHOTS) {
        return Err(Error::invalid(format!("pool '{}' does not use self-managed snapshots", pool.name)));
    }
    if id.0 > pool.snapshot_sequence {
        return Err(Error::not_found(format!("pool '{}' never had a snapshot {id}", pool.name)));
    }
    // Whoever died between the removal and its own note of it removes once more.
    if draft.map().is_snapshot_removed(&pool, id)? {
        let sentence = format!("snapshot {id} of pool '{}' was already removed", pool.name);
        return Ok(answer(pool.changed, &pool, id, sentence));
    }
    if owners::plan_removal(view, draft, arguments, &pool, id)? == Removal::Pending {
        let sentence = format!("a manager will remove snapshot {id} of pool '{}' once no image has it", pool.name);
        return Ok(answer(pool.changed, &pool, id, sentence));
    }
    let sentence = format!("removed snapshot {id} of pool '{}'", pool.name);
    publish_removal(draft, pool, id, sentence)
}

fn pool_of(draft: &Draft, arguments: &Arguments) -> Result<Pool> {
    pool_by_name(draft.map(), arguments.text("pool")).map(|pool| Pool::clone(pool))
}

fn check_name(name: &str) -> Result<()> {
    let is_plain = !name.chars().any(|letter| letter.is_control() || letter.is_whitespace());
    if name.is_empty() || !is_plain {
        return Err(Error::invalid(format!(
            "invalid snapshot name `{name}`: expected 1 to {} bytes without whitespace or control characters",
            limits::SNAPSHOT_NAME_BYTES_MAX
        )));
    }
    Ok(())
}

/// A number that was never given in this pool.
fn next_number(pool: &mut Pool) -> Result<SnapshotId> {
    let next = pool.snapshot_sequence.saturating_add(1);
    if next >= SnapshotId::HEAD.0 {
        return Err(Error::invalid(format!("pool '{}' has run out of snapshot IDs", pool.name)));
    }
    pool.snapshot_sequence = next;
    Ok(SnapshotId(next))
}

/// Records a removal, and prunes the pool's record when it has grown large and every daemon reads the archive.
fn publish_removal(draft: &mut Draft, mut pool: Pool, id: SnapshotId, status: String) -> Result<CommandAnswer> {
    pool.removed_snapshots.insert(id);
    let ranges = pool.removed_snapshots.len();
    let is_upgraded = draft.map().daemons_support(Release::SECOND);
    if is_upgraded
        && ranges > REMOVED_RANGES_ARCHIVED_ABOVE
        && let Some(changes) = draft.map().archive_removed_snapshots(&pool)?
    {
        changes.into_iter().try_for_each(|change| draft.change(change))?;
        return Ok(answer(draft.map().epoch, &pool, id, status));
    }
    if ranges > REMOVED_RANGES_MAX {
        let remedy = match is_upgraded {
            true => "the archive of removed snapshots is full, so first remove a snapshot next to a removed one",
            false => "run `ika osd require-osd-release 2` to lift this limit",
        };
        return Err(Error::invalid(format!(
            "the removed snapshots of pool '{}' would form more than {REMOVED_RANGES_MAX} ranges; {remedy}",
            pool.name
        )));
    }
    publish(draft, pool, id, status)
}

fn publish(draft: &mut Draft, pool: Pool, id: SnapshotId, sentence: String) -> Result<CommandAnswer> {
    let answer = answer(draft.map().epoch, &pool, id, sentence);
    draft.change(Change::PoolSet(Arc::new(pool)))?;
    Ok(answer)
}

/// The epoch is that of a map that shows it: a client that has it sends nothing to an OSD that has not. It must be one that
/// comes, or the client would wait for ever; so it is not the draft's when the draft changes nothing.
fn answer(epoch: Epoch, pool: &Pool, id: SnapshotId, status: String) -> CommandAnswer {
    CommandAnswer { status, ..answer_json(&SnapshotChange::new(pool.name.clone(), pool.id.0, id.0, epoch.0)) }
}
