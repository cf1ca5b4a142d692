//! The auditor: walks the stores after everything has settled, and believes no machine.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use map::{Pool, PublishedMap};
use osd_erasure::{Layout, Verdict};
use store::{MemoryStore, ObjectStore};
use types::{
    Cursor, Extent, GENERATION_NONE, ObjectId, OsdId, PgId, PgRange, ShardId, ShardedPgId, StoreRead, StoreReadResult,
    XattrMap,
};
use wire::decode_object_info;

use crate::osds::Osds;

/// How much the replicas of an object may differ in space. Recovery turns a block that clients zeroed into a hole.
const ALLOCATION_SLACK_BYTES: u64 = 4 * 4096;

#[derive(Debug, PartialEq, Eq)]
struct Copy {
    data: Bytes,
    xattrs: XattrMap,
    omap: Vec<(Vec<u8>, Bytes)>,
    omap_header: Bytes,
}

/// All members of every placement group hold the same objects with the same content, and nothing else.
pub(crate) fn compare_replicas(map: &PublishedMap, osds: &Osds) -> Result<(), String> {
    let contents: BTreeMap<OsdId, MemoryStore> = osds.ids().into_iter().map(|osd| (osd, osds.content(osd))).collect();
    for pg in map.pgs() {
        let pool = &map.pools[&pg.pool];
        let members: Vec<OsdId> = map.place(pg).acting_osds().collect();
        if pool.erasure().is_some() {
            let stores: Vec<&MemoryStore> = members.iter().map(|osd| &contents[osd]).collect();
            compare_shards(pool, pg, &stores).map_err(|difference| format!("{pg} on {members:?}: {difference}"))?;
            continue;
        }
        let range = PgRange::of(pg, pool.pg_num);
        let copies: Vec<_> = members.iter().map(|osd| objects_in(&contents[osd], range)).collect();
        for (osd, copy) in members.iter().zip(&copies).skip(1) {
            if copy != &copies[0] {
                return Err(format!(
                    "{pg} differs between osd.{} and osd.{osd}: {}",
                    members[0],
                    first_difference(&copies[0], copy)
                ));
            }
        }
        for object in copies.iter().take(1).flat_map(BTreeMap::keys) {
            let allocated: Vec<u64> = members.iter().map(|osd| allocated_bytes(&contents[osd], object)).collect();
            if allocated.iter().any(|bytes| bytes.abs_diff(allocated[0]) > ALLOCATION_SLACK_BYTES) {
                return Err(format!("the replicas of {object} on {members:?} take {allocated:?} bytes"));
            }
        }
    }
    Ok(())
}

/// All shards hold the same objects, sizes and xattrs, the omap is on its positions alone, parity matches data, and no
/// data is kept for a rollback.
fn compare_shards(pool: &Pool, pg: PgId, stores: &[&MemoryStore]) -> Result<(), String> {
    let code = pool.erasure().expect("the pool is erasure-coded");
    let layout = Layout::new(code.data_shards, code.parity_shards, code.stripe_unit).expect("the map was checked");
    if stores.len() != layout.shards() {
        return Err("a shard has no OSD".to_owned());
    }
    let mut shards = Vec::new();
    for (position, store) in stores.iter().enumerate() {
        let range = PgRange::of(ShardedPgId { pg, shard: ShardId::at(position) }.stored(), pool.pg_num);
        if let Some(kept) = list(store, range).iter().find(|object| object.generation != GENERATION_NONE) {
            return Err(format!("shard {position} still keeps {kept} for a rollback"));
        }
        let plain = |(object, copy)| (ObjectId { pool: pg.pool, ..object }, copy);
        shards.push(objects_in(store, range).into_iter().map(plain).collect::<BTreeMap<ObjectId, Copy>>());
    }
    for object in shards.iter().flat_map(BTreeMap::keys).collect::<BTreeSet<_>>() {
        let mut data = Vec::new();
        for (position, objects) in shards.iter().enumerate() {
            let differs = |what: &str| Err(format!("shard {position} of {object} {what}"));
            let (Some(first), Some(copy)) = (shards[0].get(object), objects.get(object)) else {
                return differs("is missing");
            };
            if (copy.data.len(), &copy.xattrs) != (first.data.len(), &first.xattrs) {
                return differs("has another size or other xattrs than shard 0");
            }
            let is_omap_right = match pool.holds_omap(position) {
                true => (&copy.omap, &copy.omap_header) == (&first.omap, &first.omap_header),
                false => copy.omap.is_empty() && copy.omap_header.is_empty(),
            };
            if !is_omap_right {
                return differs(&format!("has the omap {:?}; shard 0 has {:?}", copy.omap, first.omap));
            }
            let size = usize::try_from(layout.shard_size(copy.data.len() as u64, position)).expect("a small object");
            let (bytes, rest) = copy.data.split_at(size);
            if rest != vec![0; rest.len()] {
                return differs("has data past its end");
            }
            data.push(Some(bytes));
        }
        match layout.verify(&data) {
            Verdict::Consistent => {}
            verdict => return Err(format!("the parity of {object} does not match its data: {verdict:?}")),
        }
    }
    Ok(())
}

/// A clone that preserves a snapshot that was removed, if there is one left.
pub(crate) fn untrimmed(map: &PublishedMap, osds: &Osds) -> Option<String> {
    osds.ids().into_iter().find_map(|osd| {
        let store = osds.content(osd);
        let everything = StoreRead::List { begin: Cursor::Start, end: Cursor::End, objects_max: usize::MAX };
        let Ok(StoreReadResult::List { objects, .. }) = store.read(&everything) else { panic!("a listing lists") };
        objects.into_iter().filter(ObjectId::is_clone).find_map(|clone| {
            let removed = &map.pools.get(&clone.pool.split_shard().0)?.removed_snapshots;
            let Ok(StoreReadResult::Meta(Some(meta))) = store.read(&StoreRead::Meta { object: clone.clone() }) else {
                panic!("a listed object exists")
            };
            let info =
                decode_object_info(&meta.xattrs[osd_pg::OBJECT_INFO_XATTR]).expect("what a group wrote can be read");
            let kept = info.snapshot_context.snapshots;
            kept.iter()
                .any(|snapshot| removed.contains(*snapshot))
                .then(|| format!("osd.{osd} keeps {clone} for {kept:?}"))
        })
    })
}

fn list(store: &MemoryStore, range: PgRange) -> Vec<ObjectId> {
    let read = StoreRead::List { begin: range.begin(), end: range.end(), objects_max: usize::MAX };
    let Ok(StoreReadResult::List { objects, next }) = store.read(&read) else { panic!("a listing lists") };
    assert!(next >= range.end() || next == Cursor::End, "the listing is whole");
    objects
}

fn objects_in(store: &MemoryStore, range: PgRange) -> BTreeMap<ObjectId, Copy> {
    let content =
        list(store, range).into_iter().filter(|object| !object.is_pg_meta() && object.generation == GENERATION_NONE);
    content.map(|object| (object.clone(), copy_of(store, &object))).collect()
}

fn copy_of(store: &MemoryStore, object: &ObjectId) -> Copy {
    let meta = StoreRead::Meta { object: object.clone() };
    let Ok(StoreReadResult::Meta(Some(meta))) = store.read(&meta) else { panic!("a listed object exists") };
    let omap = StoreRead::Omap { object: object.clone(), after: vec![], prefix: vec![], keys_max: usize::MAX };
    let Ok(StoreReadResult::Omap(omap)) = store.read(&omap) else { panic!("an omap is read as an omap") };
    Copy { data: read_data(store, object), xattrs: meta.xattrs, omap: omap.entries, omap_header: meta.omap_header }
}

fn allocated_bytes(store: &MemoryStore, object: &ObjectId) -> u64 {
    let read = StoreRead::Extents { object: object.clone(), extent: Extent { offset: 0, length: u64::MAX } };
    let Ok(StoreReadResult::Extents(extents)) = store.read(&read) else { panic!("extents are read as extents") };
    extents.iter().map(|extent| extent.length).sum()
}

fn read_data(store: &MemoryStore, object: &ObjectId) -> Bytes {
    let read = StoreRead::Data { object: object.clone(), extent: Extent { offset: 0, length: u64::MAX } };
    match store.read(&read) {
        Ok(StoreReadResult::Data(bytes)) => bytes,
        other => panic!("data is read as data, not as {other:?}"),
    }
}

fn first_difference(one: &BTreeMap<ObjectId, Copy>, other: &BTreeMap<ObjectId, Copy>) -> String {
    let objects = one.keys().chain(other.keys());
    let different = objects.filter(|object| one.get(object) != other.get(object)).min();
    different.map_or_else(String::new, |object| format!("{object}: {:?} and {:?}", one.get(object), other.get(object)))
}
