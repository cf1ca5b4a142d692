//! Exceptions to placement: temporary sets and upmaps, as an operator or the balancer sets them.

use std::{collections::BTreeSet, sync::Arc};

use map::{Change, ClusterMap, Pool, UPMAP_ITEMS_PER_PG_MAX};
use types::{EntityKind, Error, OsdId, PgId, Result};

use super::{Arguments, CommandAnswer, Draft, View, answer_status};
use crate::model::{location, spread::Spread};

fn pool_of(map: &ClusterMap, pg: PgId) -> Result<&Arc<Pool>> {
    let pool = map.pools.get(&pg.pool).ok_or_else(|| Error::not_found(format!("pool {} does not exist", pg.pool)))?;
    if pg.seed >= pool.pg_num {
        return Err(Error::not_found(format!(
            "pg {pg} does not exist; pool `{}` has {} PGs, from {}.0 to {}.{:x}",
            pool.name,
            pool.pg_num,
            pg.pool,
            pg.pool,
            pool.pg_num - 1
        )));
    }
    Ok(pool)
}

fn check_osds(map: &ClusterMap, osds: &[OsdId]) -> Result<()> {
    match osds.iter().find(|osd| !map.osds.contains_key(osd)) {
        Some(osd) => Err(Error::not_found(format!("osd.{osd} does not exist"))),
        None => Ok(()),
    }
}

fn check_distinct(osds: &[OsdId]) -> Result<()> {
    let distinct: BTreeSet<&OsdId> = osds.iter().collect();
    if distinct.len() == osds.len() { Ok(()) } else { Err(Error::invalid("an OSD is listed more than once")) }
}

fn list(osds: &[OsdId]) -> String {
    let names: Vec<String> = osds.iter().map(OsdId::to_string).collect();
    format!("[{}]", names.join(","))
}

/// Warns if the PG's upmaps put more members in one failure domain than its rule allows. Ceph accepts such an upmap too.
fn warn_if_crowded(view: &View<'_>, map: &ClusterMap, pg: PgId) -> String {
    // The balancer checks its own upmaps, and sends many.
    let pool = view.map.pools.get(&pg.pool).filter(|_| view.asker.kind != EntityKind::Mgr);
    let crowded = pool.and_then(|pool| Spread::of(map, pool)?.crowded(&map.upmapped(pool, pg, view.map.place(pg).raw)));
    crowded.map_or_else(String::new, |(bucket, count)| {
        let domain = location::describe(&map.crush, bucket);
        let domain = domain.split('~').next().unwrap_or_default();
        format!("; warning: {count} OSDs of the PG are in {domain}, which its CRUSH rule does not allow")
    })
}

pub(super) fn pg_temp(_: &View<'_>, draft: &mut Draft, arguments: &Arguments) -> Result<CommandAnswer> {
    let (pg, osds) = (arguments.pg("pgid"), arguments.osds("id"));
    let pool = pool_of(draft.map(), pg)?;
    if osds.len() > usize::try_from(pool.size).unwrap_or(usize::MAX) {
        return Err(Error::invalid(format!("{} OSDs were given, but the pool size is {}", osds.len(), pool.size)));
    }
    if pool.erasure().is_some() && !osds.is_empty() && osds.len() != pool.size as usize {
        return Err(Error::invalid(format!(
            "{} OSDs were given: expected one for each of {} shards",
            osds.len(),
            pool.size
        )));
    }
    check_osds(draft.map(), osds)?;
    check_distinct(osds)?;
    draft.map().pg_temp_changes(pg, osds).into_iter().try_for_each(|change| draft.change(change))?;
    Ok(answer_status(format!("set {pg} pg_temp mapping to {}", list(osds))))
}

pub(super) fn primary_temp(view: &View<'_>, draft: &mut Draft, arguments: &Arguments) -> Result<CommandAnswer> {
    let (pg, osd) = (arguments.pg("pgid"), arguments.osd("id"));
    let pool = pool_of(draft.map(), pg)?;
    check_osds(draft.map(), &[osd])?;
    let position = || view.map.place(pg).acting.iter().position(|member| *member == Some(osd));
    if let Some(layout) = pool.erasure().filter(|_| !position().is_some_and(|position| pool.holds_omap(position))) {
        return Err(Error::invalid(format!(
            "osd.{osd} cannot be the primary of {pg}: only the OSDs of shards 0 to {} store the omap",
            layout.parity_shards
        )));
    }
    draft.change(Change::PrimaryTemp(pg, Some(osd)))?;
    Ok(answer_status(format!("set {pg} primary_temp mapping to {osd}")))
}

pub(super) fn rm_primary_temp(_: &View<'_>, draft: &mut Draft, arguments: &Arguments) -> Result<CommandAnswer> {
    let pg = arguments.pg("pgid");
    pool_of(draft.map(), pg)?;
    draft.change(Change::PrimaryTemp(pg, None))?;
    Ok(answer_status(format!("clear {pg} primary_temp mapping")))
}

pub(super) fn pg_upmap(view: &View<'_>, draft: &mut Draft, arguments: &Arguments) -> Result<CommandAnswer> {
    let (pg, osds) = (arguments.pg("pgid"), arguments.osds("id"));
    let pool = pool_of(draft.map(), pg)?;
    if osds.len() != usize::try_from(pool.size).unwrap_or(usize::MAX) {
        return Err(Error::invalid(format!(
            "{} OSDs were given, but pool `{}` has size {}",
            osds.len(),
            pool.name,
            pool.size
        )));
    }
    check_osds(draft.map(), osds)?;
    check_distinct(osds)?;
    draft.change(Change::PgUpmap(pg, Some(osds.to_vec())))?;
    Ok(answer_status(format!("set {pg} pg_upmap mapping to {}{}", list(osds), warn_if_crowded(view, draft.map(), pg))))
}

pub(super) fn rm_pg_upmap(_: &View<'_>, draft: &mut Draft, arguments: &Arguments) -> Result<CommandAnswer> {
    let pg = arguments.pg("pgid");
    pool_of(draft.map(), pg)?;
    draft.change(Change::PgUpmap(pg, None))?;
    Ok(answer_status(format!("clear {pg} pg_upmap mapping")))
}

pub(super) fn pg_upmap_items(view: &View<'_>, draft: &mut Draft, arguments: &Arguments) -> Result<CommandAnswer> {
    let (pg, osds) = (arguments.pg("pgid"), arguments.osds("id"));
    pool_of(draft.map(), pg)?;
    if !osds.len().is_multiple_of(2) {
        return Err(Error::invalid(format!("{} OSDs were given: expected FROM TO pairs", osds.len())));
    }
    if osds.len() / 2 > UPMAP_ITEMS_PER_PG_MAX {
        return Err(Error::invalid(format!(
            "{} pairs were given; the limit is {UPMAP_ITEMS_PER_PG_MAX}",
            osds.len() / 2
        )));
    }
    check_osds(draft.map(), osds)?;
    let pairs: Vec<(OsdId, OsdId)> = osds.chunks_exact(2).map(|pair| (pair[0], pair[1])).collect();
    let froms: Vec<OsdId> = pairs.iter().map(|(from, _)| *from).collect();
    let tos: Vec<OsdId> = pairs.iter().map(|(_, to)| *to).collect();
    check_distinct(&froms)?;
    check_distinct(&tos)?;
    if let Some((same, _)) = pairs.iter().find(|(from, to)| from == to) {
        return Err(Error::invalid(format!("cannot remap osd.{same} to itself")));
    }
    let text: Vec<String> = pairs.iter().map(|(from, to)| format!("{from}->{to}")).collect();
    draft.change(Change::PgUpmapItems(pg, Some(pairs)))?;
    Ok(answer_status(format!(
        "set {pg} pg_upmap_items mapping to [{}]{}",
        text.join(","),
        warn_if_crowded(view, draft.map(), pg)
    )))
}

pub(super) fn rm_pg_upmap_items(_: &View<'_>, draft: &mut Draft, arguments: &Arguments) -> Result<CommandAnswer> {
    let pg = arguments.pg("pgid");
    pool_of(draft.map(), pg)?;
    draft.change(Change::PgUpmapItems(pg, None))?;
    Ok(answer_status(format!("clear {pg} pg_upmap_items mapping")))
}

pub(super) fn pg_upmap_primary(view: &View<'_>, draft: &mut Draft, arguments: &Arguments) -> Result<CommandAnswer> {
    let (pg, osd) = (arguments.pg("pgid"), arguments.osd("id"));
    if pool_of(draft.map(), pg)?.erasure().is_some() {
        return Err(Error::invalid(format!(
            "pg {pg} is erasure-coded; pg-upmap-primary supports only replicated pools"
        )));
    }
    check_osds(draft.map(), &[osd])?;
    if !view.map.place(pg).up.contains(&Some(osd)) {
        return Err(Error::invalid(format!("osd.{osd} is not in the up set of {pg}")));
    }
    draft.change(Change::PgUpmapPrimary(pg, Some(osd)))?;
    Ok(answer_status(format!("change primary for pg {pg} to osd.{osd}")))
}

pub(super) fn rm_pg_upmap_primary(_: &View<'_>, draft: &mut Draft, arguments: &Arguments) -> Result<CommandAnswer> {
    let pg = arguments.pg("pgid");
    pool_of(draft.map(), pg)?;
    draft.change(Change::PgUpmapPrimary(pg, None))?;
    Ok(answer_status(format!("clear {pg} pg_upmap_primary mapping")))
}
