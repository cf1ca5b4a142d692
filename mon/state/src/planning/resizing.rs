//! Pools on their way to another number of placement groups, a step at a time (decision 0053).
//!
//! ```text
//! more groups     pg_num doubles at most with each step: groups split where they are, nothing moves
//! then            pgp_num follows, as far as the share of misplaced copies allows: data moves
//!
//! fewer groups    pgp_num goes first, so that the last group lives where the one is that it once split off from
//! then            one by one: both take no writes -> both say that they have come to rest -> there is one group less
//! ```
//! Owns: when the next step is taken and how large it is. Does not know: what a split is; that is in the placement groups.
//!
//! A new leader begins its pauses anew, and otherwise goes on where the map is.

use std::{sync::Arc, time::Duration};

use map::{Change, ClusterMap, Merge, Pool, Resizing};
use types::{
    Epoch, LogVersion, PgId, PoolId, Release, Result, Time,
    simulation::{Bug, planted},
};
use wire::{ClusterDigest, PgStateFlags};

use super::{memory::Memory, view};
use crate::model::{draft::Draft, entry::LogLevel, settings::Settings};

/// Until the next step that changes how many groups a pool has: so long peering takes when nothing is wrong.
const SPLIT_PAUSE: Duration = Duration::from_secs(2);
/// Until figures show what a step has misplaced: several report intervals.
const FIGURES_PAUSE: Duration = Duration::from_secs(10);

/// For how long two groups take no writes at most, if they cannot be merged. Usually it is done within a tenth of this.
const MERGE_PATIENCE: Duration = Duration::from_secs(3);
/// After a merge that came to nothing: something moves or fails, and clients shall not wait again and again.
const MERGE_RETRY: Duration = Duration::from_secs(30);

/// Notes what primaries say of groups that are about to be merged.
pub(crate) fn note_ready(memory: &mut Memory, map: &ClusterMap, groups: &[(PgId, Epoch, LogVersion)]) {
    for (pg, epoch, version) in groups {
        let pair = map.pools.get(&pg.pool).and_then(|pool| pool.merging_groups());
        if pair.is_some_and(|(source, target)| [source, target].contains(pg)) {
            memory.merge_ready.insert(*pg, (*epoch, *version));
        }
    }
}

/// Takes the steps that are due.
pub(crate) fn plan_resizing(now: Time, settings: &Settings, memory: &mut Memory, draft: &mut Draft) -> Result<()> {
    let pools = draft.map().pools.values().filter(|pool| pool.resizing.is_under_way());
    let pools: Vec<Arc<Pool>> = pools.cloned().collect();
    memory.resized.retain(|pool, _| pools.iter().any(|known| known.id == *pool));
    memory.merge_ready.retain(|pg, _| pools.iter().any(|pool| pool.id == pg.pool && pool.resizing.is_merging));
    for pool in pools {
        let mut next = Pool::clone(&pool);
        if pool.resizing.is_merging {
            end_merge(now, memory, draft.base().epoch(), &mut next);
        } else {
            take_step(now, settings, memory, draft, &mut next)?;
        }
        next.resizing = what_is_left(&next);
        if next == *pool {
            continue;
        }
        if (next.pg_num, next.pgp_num) != (pool.pg_num, pool.pgp_num) {
            memory.resized.insert(pool.id, now);
            let numbers = format!("pg_num {} and pgp_num {}", next.pg_num, next.pgp_num);
            draft.log(LogLevel::Info, format!("pool '{}' now has {numbers}", pool.name));
        }
        draft.change(Change::PoolSet(Arc::new(next)))?;
    }
    Ok(())
}

/// One step at most: groups split, or placement follows, or a merge begins.
fn take_step(now: Time, settings: &Settings, memory: &mut Memory, draft: &mut Draft, next: &mut Pool) -> Result<()> {
    let last_step = memory.resized.get(&next.id).copied();
    let digest = view::fresh_digest(now, memory, settings);
    if last_step.is_none_or(|at| now >= at + SPLIT_PAUSE) && may_split(draft.map(), next, digest) {
        next.pg_num = next_pg_num(next);
        return Ok(());
    }
    let Some(digest) = digest else { return Ok(()) };
    if last_step.is_none_or(|at| now >= at + FIGURES_PAUSE) {
        let pgp_num = next_pgp_num(next, digest, settings.misplaced_permille_max());
        if pgp_num != next.pgp_num {
            next.pgp_num = pgp_num;
            return Ok(());
        }
    }
    if wants_merge(next) && may_hide_rollback(draft.map()) {
        // A returning OSD needs time to announce its replicas.
        memory.resized.insert(next.id, now + SPLIT_PAUSE);
    } else if wants_merge(next) && may_merge(now, memory, draft, digest, next)? {
        next.resizing.is_merging = true;
        memory.resized.insert(next.id, now);
    }
    Ok(())
}

/// Whether an OSD that is down may have writes that another OSD has lost in a restart from an older copy. A merge would
/// erase the logs that show this (decision 0621).
fn may_hide_rollback(map: &ClusterMap) -> bool {
    let last_boot = map.osds.values().map(|osd| osd.up_from).max().unwrap_or(Epoch::ZERO);
    let mut awaited = map.osds.values().filter(|osd| !osd.up && osd.lost_at < osd.down_at);
    map.daemons_support(Release::SIXTH) && awaited.any(|osd| osd.up_from.max(osd.up_thru) < last_boot)
}

/// Targets that are reached are forgotten.
fn what_is_left(pool: &Pool) -> Resizing {
    Resizing {
        pg_num_target: pool.resizing.pg_num_target.filter(|target| *target != pool.pg_num),
        pgp_num_target: pool.resizing.pgp_num_target.filter(|target| *target != pool.pgp_num),
        ..pool.resizing
    }
}

/// Whether the last group is to go, and lives where the one is that takes it in.
fn wants_merge(pool: &Pool) -> bool {
    pool.pg_num_target() < pool.pg_num && pool.pgp_num < pool.pg_num
}

/// Whether the last group and the one that takes it in are well and in one place. Exceptions to placement of the one that stays
/// hold for both from now on.
fn may_merge(now: Time, memory: &Memory, draft: &mut Draft, digest: &ClusterDigest, pool: &Pool) -> Result<bool> {
    let source = PgId { pool: pool.id, seed: pool.pg_num - 1 };
    let target = source.merged_into(source.seed);
    let changes = aligning_changes(draft.map(), source, target);
    if !changes.is_empty() {
        changes.into_iter().try_for_each(|change| draft.change(change))?;
        return Ok(false);
    }
    if memory.resized.get(&pool.id).is_some_and(|at| now < *at) {
        return Ok(false);
    }
    let is_clean = |pg: PgId| !digest.pgs_not_clean.iter().any(|group| group.pg == pg);
    let (one, other) = (draft.base().place(source), draft.base().place(target));
    let is_whole = one.up_osds().count() == pool.size as usize && one.up == one.acting;
    Ok(is_whole && one.up == other.up && other.up == other.acting && is_clean(source) && is_clean(target))
}

/// What makes CRUSH's word count for the one as it does for the other.
fn aligning_changes(map: &ClusterMap, source: PgId, target: PgId) -> Vec<Change> {
    let mut changes = Vec::new();
    if map.pg_upmap.get(&source) != map.pg_upmap.get(&target) {
        changes.push(Change::PgUpmap(source, map.pg_upmap.get(&target).cloned()));
    }
    if map.pg_upmap_items.get(&source) != map.pg_upmap_items.get(&target) {
        changes.push(Change::PgUpmapItems(source, map.pg_upmap_items.get(&target).cloned()));
    }
    if map.pg_upmap_primary.get(&source) != map.pg_upmap_primary.get(&target) {
        changes.push(Change::PgUpmapPrimary(source, map.pg_upmap_primary.get(&target).copied()));
    }
    changes
}

/// Both have come to rest, or it takes too long, or nobody wants it any more.
///
/// Only what was said by the newest map counts: by it both are clean where they are. By an older one their objects may have moved
/// apart since, or have been written after an attempt that was given up.
fn end_merge(now: Time, memory: &mut Memory, newest: Epoch, next: &mut Pool) {
    let Some((source, target)) = next.merging_groups() else { return };
    let since = *memory.resized.entry(next.id).or_insert(now);
    let is_new = |epoch: Epoch| epoch == newest || planted(Bug::OldRestCounts);
    let ready = |pg: PgId| memory.merge_ready.get(&pg).filter(|(epoch, _)| is_new(*epoch)).map(|(_, at)| *at);
    if next.pg_num_target() >= next.pg_num {
        next.resizing.is_merging = false;
    } else if let (Some(source), Some(target)) = (ready(source), ready(target)) {
        next.pg_num -= 1;
        next.resizing.is_merging = false;
        next.resizing.last_merge = Some(Merge { source, target });
    } else if now >= since + MERGE_PATIENCE {
        next.resizing.is_merging = false;
        memory.resized.insert(next.id, now + MERGE_RETRY);
    }
}

/// Groups that have never served, or do not serve now, come to rest before they are divided. Where nobody tells how groups
/// are, the pause must do: a split is safe at any time.
fn may_split(map: &ClusterMap, pool: &Pool, digest: Option<&ClusterDigest>) -> bool {
    pool.pg_num_target() > pool.pg_num
        && !map.creating_pgs.iter().any(|pg| pg.pool == pool.id)
        && digest.is_none_or(|digest| is_active(pool.id, digest))
}

fn is_active(pool: PoolId, digest: &ClusterDigest) -> bool {
    let mut others = digest.pgs_not_clean.iter().filter(|group| group.pg.pool == pool);
    others.all(|group| group.state.contains(PgStateFlags::ACTIVE))
}

/// At most twice as many: each split copies what a group remembers of its requests, and all clients of the pool wait while
/// its groups agree anew.
fn next_pg_num(pool: &Pool) -> u32 {
    pool.pg_num_target().min(pool.pg_num.saturating_mul(2))
}

/// Ceph: `pgp_num` changes by the share of groups that may be misplaced and is not yet, by one at least. While more than
/// that is misplaced it stays. An empty pool has nothing to move.
fn next_pgp_num(pool: &Pool, digest: &ClusterDigest, misplaced_permille_max: u64) -> u32 {
    let target = pool.pgp_num_target().min(pool.pg_num);
    let objects = digest.pools.iter().find(|(id, ..)| *id == pool.id).map(|(_, objects, _)| *objects);
    if objects == Some(0) && is_active(pool.id, digest) {
        return target;
    }
    let misplaced_permille = digest.misplaced_copies.saturating_mul(1000).checked_div(digest.copies).unwrap_or(0);
    if misplaced_permille >= misplaced_permille_max || !is_active(pool.id, digest) {
        return pool.pgp_num;
    }
    let room = u64::from(pool.pg_num) * (misplaced_permille_max - misplaced_permille) / 1000;
    let step = u32::try_from(room.max(1)).unwrap_or(u32::MAX);
    target.clamp(pool.pgp_num.saturating_sub(step), pool.pgp_num.saturating_add(step))
}

#[cfg(test)]
mod tests;
