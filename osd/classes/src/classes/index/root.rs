//! The root: the routing table, and the records of leaves that have no route.
//!
//! Invariant: the routes cover all keys without gaps. They are stored by upper bound, so one forward seek finds a key's.

use types::{Error, Result, limits};

use super::{
    FIRST_LEAF,
    extended::EXTRAS,
    format::{Header, LeafId, Root, Route, Spare, decode_stored, encode, load_header, prefixed},
    invariants::increment,
    messages::{Inventory, Reply, RootRead, RootWrite},
};
use crate::Call;

const ROUTE: u8 = b'r';
const SPARE: u8 = b's';
const GARBAGE: u8 = b'g';
/// Routes that one lookup returns, so that a scan rarely needs another.
const ROUTES_PER_LOOKUP: usize = 32;

pub(super) fn read(call: &Call<'_, '_>, request: RootRead) -> Result<Reply> {
    match request {
        RootRead::Stat => load(call, None).map(Reply::Root),
        RootRead::Lookup { instance, key } => {
            if load(call, Some(instance))?.closed {
                return Err(destroyed());
            }
            routes_from(call, &key, ROUTES_PER_LOOKUP).map(Reply::Routes)
        }
        RootRead::Inventory { instance, after } => {
            load(call, Some(instance))?;
            let page = call.omap_page(&after, &[], limits::PAGE_KEYS_MAX)?;
            let next = page.entries.last().filter(|_| page.more).map(|(record, _)| record.clone());
            let mut inventory = Inventory { next, ..Inventory::default() };
            for (record, value) in &page.entries {
                match record.first() {
                    Some(&ROUTE) => inventory.routed.push(decode_stored::<Route>(value)?.leaf),
                    Some(&SPARE) => inventory.spares.push(decode_stored(value)?),
                    Some(&GARBAGE) => inventory.garbage.push(decode_stored(value)?),
                    Some(&EXTRAS) => {}
                    _ => return Err(Error::damaged("the root of an index has a record of an unknown kind")),
                }
            }
            Ok(Reply::Inventory(inventory))
        }
    }
}

pub(super) fn write(call: &mut Call<'_, '_>, (instance, request): (u64, RootWrite)) -> Result<Reply> {
    if let RootWrite::Create(settings) = request
        && !call.exists()
    {
        settings.check()?;
        set_route(call, &Route { low: Vec::new(), high: None, leaf: FIRST_LEAF })?;
        save(call, Root { instance, settings, next_leaf: FIRST_LEAF + 1, closed: false })?;
        return Ok(Reply::Done);
    }
    let is_create = matches!(request, RootWrite::Create(_));
    let root = load(call, (!is_create).then_some(instance))?;
    match request {
        RootWrite::Create(_) if root.instance == instance => {}
        RootWrite::Create(_) => return Ok(Reply::Refused),
        RootWrite::Close => save(call, Root { closed: true, ..root })?,
        RootWrite::Remove if root.closed => call.remove()?,
        RootWrite::Remove => return Ok(Reply::Refused),
        _ if root.closed => return Err(destroyed()),
        RootWrite::Allocate { source, epoch } => {
            let leaf = root.next_leaf;
            call.omap_set_one(id_record(SPARE, leaf), encode(&Spare { leaf, source, epoch }))?;
            save(call, Root { next_leaf: increment(leaf)?, ..root })?;
            return Ok(Reply::Allocated(leaf));
        }
        RootWrite::Publish { right, at, high } => publish(call, right, at, high)?,
        RootWrite::Unlink { leaf, high } => drop(unlink(call, leaf, &high)?),
        RootWrite::ForgetSpare(leaf) => call.omap_remove(vec![id_record(SPARE, leaf)])?,
        RootWrite::ForgetGarbage(leaf) => call.omap_remove(vec![id_record(GARBAGE, leaf)])?,
    }
    Ok(Reply::Done)
}

fn publish(call: &mut Call<'_, '_>, right: LeafId, at: Vec<u8>, high: Option<Vec<u8>>) -> Result<()> {
    let Some(spare) = call.omap_value(&id_record(SPARE, right))? else { return Ok(()) };
    let source = decode_stored::<Spare>(&spare)?.source;
    let old = routes_from(call, &at, 1)?.remove(0);
    if old.leaf != source || old.high != high || old.low >= at {
        return Err(Error::damaged(format!("the split of index leaf {source} does not match the routing table")));
    }
    set_route(call, &Route { high: Some(at.clone()), ..old })?;
    set_route(call, &Route { low: at, high, leaf: right })?;
    call.omap_remove(vec![id_record(SPARE, right)])
}

/// Unlinks a leaf of an extended index. Returns whether the leaf still had its route.
pub(super) fn retire(call: &mut Call<'_, '_>, instance: u64, leaf: LeafId, high: &[u8]) -> Result<bool> {
    if load(call, Some(instance))?.closed {
        return Err(destroyed());
    }
    unlink(call, leaf, high)
}

fn unlink(call: &mut Call<'_, '_>, leaf: LeafId, high: &[u8]) -> Result<bool> {
    let record = route_record(Some(high));
    let route = call.omap_value(&record)?.map(|value| decode_stored::<Route>(&value)).transpose()?;
    let Some(route) = route.filter(|route| route.leaf == leaf) else { return Ok(false) };
    let right = routes_from(call, high, 1)?.remove(0);
    set_route(call, &Route { low: route.low, ..right })?;
    call.omap_remove(vec![record])?;
    call.omap_set_one(id_record(GARBAGE, leaf), encode(&leaf)).map(|()| true)
}

/// The route of `key` and the routes that follow it; never empty.
fn routes_from(call: &Call<'_, '_>, key: &[u8], limit: usize) -> Result<Vec<Route>> {
    let page = call.omap_page(&route_record(Some(key)), &[ROUTE], limit)?;
    let routes = page.entries.iter().map(|(_, value)| decode_stored(value)).collect::<Result<Vec<Route>>>()?;
    match routes.first() {
        Some(route) if route.low.as_slice() <= key => Ok(routes),
        _ => Err(Error::damaged("the routing table of an index has a gap")),
    }
}

fn set_route(call: &mut Call<'_, '_>, route: &Route) -> Result<()> {
    call.omap_set_one(route_record(route.high.as_deref()), encode(route))
}

fn route_record(high: Option<&[u8]>) -> Vec<u8> {
    high.map_or_else(|| vec![ROUTE, 1], |high| [&[ROUTE, 0], high].concat())
}

fn id_record(prefix: u8, leaf: LeafId) -> Vec<u8> {
    prefixed(prefix, &leaf.to_be_bytes())
}

fn load(call: &Call<'_, '_>, instance: Option<u64>) -> Result<Root> {
    match load_header(call)? {
        Header::Root(root) if instance.is_none_or(|instance| instance == root.instance) => Ok(root),
        Header::Root(_) => Err(destroyed()),
        Header::Leaf(_) => Err(Error::invalid("invalid object: expected the root of an index, found a leaf")),
    }
}

fn save(call: &mut Call<'_, '_>, root: Root) -> Result<()> {
    call.set_omap_header(encode(&Header::Root(root)))
}

fn destroyed() -> Error {
    Error::not_found("the index has been destroyed")
}
