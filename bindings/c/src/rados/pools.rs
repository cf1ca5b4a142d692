//! Creating, finding and deleting pools.

use std::ffi::c_int;

use client::PublishedMap;
use types::PoolId;

use super::cluster::Rados;
use crate::{
    connection::Connection,
    errno::{Errno, Result, fit},
    pointers::{Buffer, Out, Text, string_list},
};

/// The `auid` that means "no owner". Pool owners are not supported.
const NO_OWNER: u64 = u64::MAX;

fn id_of(map: &PublishedMap, name: &str) -> Option<PoolId> {
    map.map().pools.values().find(|pool| pool.name == name).map(|pool| pool.id)
}

pub(super) fn name_of(connection: &Connection, id: i64) -> Result<String> {
    let id = PoolId(id.try_into().map_err(|_| Errno::NOT_FOUND)?);
    connection.find(|map| Some(map.map().pools.get(&id)?.name.clone()))
}

fn create(cluster: Rados, name: Text, owner: u64, rule: Option<u8>) -> Result<c_int> {
    let (connection, name) = (cluster.connection()?, name.text()?);
    if owner != NO_OWNER {
        return Err(Errno::UNSUPPORTED);
    }
    // The monitors' command succeeds if the pool exists.
    let map = connection.latest_map()?;
    if id_of(&map, name).is_some() {
        return Err(Errno::EXISTS);
    }
    let mut arguments = vec![("pool", name)];
    if let Some(rule) = rule {
        arguments.push(("rule", map.map().crush.rule_name(rule.into()).ok_or(Errno::NOT_FOUND)?));
    }
    connection.change("osd pool create", &arguments)
}

/// Copies as many whole names as fit, each with a NUL byte, and zeroes the rest of the buffer. Returns the size that
/// all the names and one more NUL byte need.
fn fill_names(buffer: Buffer, length: usize, names: &[String]) -> Result<c_int> {
    let all = string_list(names);
    let mut part = all[..all.len().min(length)].to_vec();
    part.truncate(part.iter().rposition(|byte| *byte == 0).map_or(0, |last| last + 1));
    part.resize(length, 0);
    buffer.fill(length, &part)?;
    fit(all.len() + 1)
}

export!(
    /// Lists the pools as NUL-terminated names followed by an empty name. Copies the names that fit, and returns the
    /// size of the whole list.
    fn rados_pool_list(cluster: Rados, buffer: Buffer, length: usize) -> c_int {
        let map = cluster.connection()?.latest_map()?;
        fill_names(buffer, length, &map.map().pools.values().map(|pool| pool.name.clone()).collect::<Vec<_>>())
    }

    /// Lists the IDs of a pool's inconsistent PGs, in the format of `rados_pool_list`.
    fn rados_inconsistent_pg_list(cluster: Rados, pool: i64, buffer: Buffer, length: usize) -> c_int {
        let connection = cluster.connection()?;
        let pgs: Vec<String> = connection.query("pg list-inconsistent", &[("pool", &name_of(&connection, pool)?)])?;
        fill_names(buffer, length, &pgs)
    }

    /// Returns the ID of a pool.
    fn rados_pool_lookup(cluster: Rados, name: Text) -> i64 {
        let name = name.text()?;
        fit(cluster.connection()?.find(|map| id_of(map, name))?.0)
    }

    /// Copies the name of a pool, and returns its length.
    fn rados_pool_reverse_lookup(cluster: Rados, id: i64, buffer: Buffer, length: usize) -> c_int {
        fit(buffer.fill_text(length, name_of(&*cluster.connection()?, id)?)?)
    }

    /// Creates a replicated pool with the cluster's defaults. Returns -EEXIST if the name is in use.
    fn rados_pool_create(cluster: Rados, name: Text) -> c_int {
        create(cluster, name, NO_OWNER, None)
    }

    /// Creates a pool that uses the CRUSH rule with this ID.
    fn rados_pool_create_with_crush_rule(cluster: Rados, name: Text, rule: u8) -> c_int {
        create(cluster, name, NO_OWNER, Some(rule))
    }

    /// Creates a pool. Returns -EOPNOTSUPP unless `auid` is `(uint64_t)-1`.
    fn rados_pool_create_with_auid(cluster: Rados, name: Text, auid: u64) -> c_int {
        create(cluster, name, auid, None)
    }

    /// Creates a pool with a CRUSH rule. Returns -EOPNOTSUPP unless `auid` is `(uint64_t)-1`.
    fn rados_pool_create_with_all(cluster: Rados, name: Text, auid: u64, rule: u8) -> c_int {
        create(cluster, name, auid, Some(rule))
    }

    /// Returns the ID of the pool itself, because there are no cache tiers.
    fn rados_pool_get_base_tier(cluster: Rados, pool: i64, base_tier: Out<i64>) -> c_int {
        name_of(&*cluster.connection()?, pool)?;
        base_tier.required()?.set(pool);
        Ok(0)
    }

    /// Deletes a pool and all its objects.
    fn rados_pool_delete(cluster: Rados, name: Text) -> c_int {
        let (connection, name) = (cluster.connection()?, name.text()?);
        id_of(&*connection.latest_map()?, name).ok_or(Errno::NOT_FOUND)?;
        connection.change("osd pool rm", &[("pool", name), ("pool2", name), ("yes_i_really_really_mean_it", "true")])
    }
);
