//! The changes of pools that commands and services share.

use std::{collections::BTreeMap, sync::Arc};

use map::{Change, ClusterMap, Pool, PoolFlags, PoolKind, PoolOptions};
use types::{Error, Result};

use super::view::View;
use crate::model::{
    draft::Draft,
    hierarchy::{edit, from_crush},
    settings::Settings,
};

/// The names that a pool's own rule can have: the pool's name as in Ceph or, if that is taken or invalid, one made of
/// the pool's id.
pub(crate) fn own_rule_names(pool: &Pool) -> [String; 2] {
    [pool.name.clone(), format!("erasure_{}", pool.id)]
}

/// Removes the rule that was created for a pool, after the pool was removed, unless another pool uses it.
pub(super) fn remove_rule(draft: &mut Draft, pool: &Pool) -> Result<()> {
    let (map, rule) = (draft.map(), pool.crush_rule);
    let is_own = own_rule_names(pool).iter().any(|name| map.crush.rule_name(rule) == Some(name));
    if pool.erasure().is_none() || !is_own || map.pools.values().any(|other| other.crush_rule == rule) {
        return Ok(());
    }
    edit(draft, |crush| crush.remove_rule(rule).map_err(from_crush))
}

/// The placement rule of new pools, where there are hosts enough.
pub(crate) const DEFAULT_RULE: u32 = 0;

/// Ceph's number of the hash that places names: rjenkins.
const OBJECT_HASH_RJENKINS: u32 = 2;

/// Ceph: min_size is size - size / 2 unless it is set.
pub(crate) fn min_size_of(size: u32) -> u32 {
    size - size / 2
}

/// The next pool of a map, replicated and without options.
pub(crate) fn blank(map: &ClusterMap, name: &str, size: u32, pg_num: u32) -> Pool {
    Pool {
        id: map.pool_next,
        name: name.to_owned(),
        kind: PoolKind::Replicated,
        size,
        min_size: min_size_of(size),
        crush_rule: DEFAULT_RULE,
        object_hash: OBJECT_HASH_RJENKINS,
        pg_num,
        pgp_num: pg_num,
        resizing: map::Resizing::default(),
        flags: PoolFlags::HASHPSPOOL,
        quota_bytes: 0,
        quota_objects: 0,
        applications: BTreeMap::new(),
        snapshot_sequence: 0,
        snapshots: BTreeMap::new(),
        removed_snapshots: types::SnapshotRanges::default(),
        options: PoolOptions::new(),
        created: map.epoch,
        changed: map.epoch,
    }
}

/// Ceph: `mon_max_pg_per_osd`, over the OSDs that are in, but as if there were enough for one copy each.
pub(crate) fn check_pgs_per_osd(settings: &Settings, map: &ClusterMap, more: u64) -> Result<()> {
    let present: u64 = map.pools.values().map(|pool| u64::from(pool.pg_num_target()) * u64::from(pool.size)).sum();
    let osds_in = map.osds.values().filter(|osd| osd.is_in()).count();
    let osds = u64::try_from(osds_in).unwrap_or(u64::MAX).max(u64::from(settings.pool_default_size()));
    let most = osds.saturating_mul(u64::from(settings.pgs_per_osd_max()));
    if present + more > most {
        return Err(Error::invalid(format!(
            "{more} more PG replicas would make {} on {osds} OSDs, which exceeds the limit of {} per OSD \
             (mon_max_pg_per_osd); choose fewer PGs",
            present + more,
            settings.pgs_per_osd_max()
        )));
    }
    Ok(())
}

/// Removes a pool and all its data, without any check.
pub(crate) fn remove(view: &View<'_>, draft: &mut Draft, pool: &Pool) -> Result<()> {
    draft.map().drop_snapshot_archive(pool.id).into_iter().try_for_each(|change| draft.change(change))?;
    super::snapshot_records::forget_times(view, draft, pool.id);
    super::snapshot_records::forget_owners(view, draft, pool.id);
    draft.change(Change::PoolRemove(pool.id))?;
    remove_rule(draft, pool)
}

fn check_unset(pool: &Pool, flag: PoolFlags, name: &str) -> Result<()> {
    if pool.flags.contains(flag) {
        return Err(Error::denied(format!("pool '{}' has {name} set; unset it first", pool.name)));
    }
    Ok(())
}

pub(crate) fn check_pgs_may_change(pool: &Pool) -> Result<()> {
    check_unset(pool, PoolFlags::NO_PG_CHANGE, "nopgchange")
}

pub(crate) fn check_size_may_change(pool: &Pool) -> Result<()> {
    check_unset(pool, PoolFlags::NO_SIZE_CHANGE, "nosizechange")
}

/// Sets what the pool's numbers are to become, if its devices can bear it.
pub(crate) fn aim_at_pg_num(settings: &Settings, map: &ClusterMap, pool: &mut Pool, wanted: u32) -> Result<()> {
    check_pgs_may_change(pool)?;
    let more = u64::from(wanted.saturating_sub(pool.pg_num_target())) * u64::from(pool.size);
    if more > 0 {
        check_pgs_per_osd(settings, map, more)?;
    }
    // Ceph: pgp_num follows while it is the same, and is the operator's where it differs.
    if pool.pgp_num_target() == pool.pg_num_target() || pool.pgp_num_target() > wanted {
        pool.resizing.pgp_num_target = Some(wanted);
    }
    pool.resizing.pg_num_target = Some(wanted);
    Ok(())
}

/// Stores a replicated pool with another size, and the `min_size` that follows from it.
pub(crate) fn resize(view: &View<'_>, draft: &mut Draft, mut pool: Pool, size: u32) -> Result<()> {
    check_size_may_change(&pool)?;
    if size > pool.size {
        let more = u64::from(pool.pg_num) * u64::from(size - pool.size);
        check_pgs_per_osd(view.settings, draft.map(), more)?;
    }
    pool.size = size;
    pool.min_size = min_size_of(size);
    let id = pool.id;
    draft.change(Change::PoolSet(Arc::new(pool)))?;
    // Exceptions that name more OSDs than the pool has copies now would be wrong; placement makes new ones if needed.
    let most = usize::try_from(size).unwrap_or(usize::MAX);
    let of_pool = |table: &BTreeMap<types::PgId, Vec<types::OsdId>>| {
        let longer = table.iter().filter(|(pg, set)| pg.pool == id && set.len() > most);
        longer.map(|(pg, _)| *pg).collect::<Vec<_>>()
    };
    let (temporary, upmaps) = (of_pool(&draft.map().pg_temp), of_pool(&draft.map().pg_upmap));
    for pg in temporary {
        draft.change(Change::PgTemp(pg, None))?;
    }
    for pg in upmaps {
        draft.change(Change::PgUpmap(pg, None))?;
    }
    Ok(())
}
