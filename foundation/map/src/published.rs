//! A map as everyone computes with it: immutable, checked, ready to place.
//!
//! Owns: one epoch's [`ClusterMap`], its checksum, and the forms of it that placement reads. Does not know: the epochs before,
//! who else has it. Shared by [`Arc`]; an increment makes a new one and shares the parts that did not change.
//!
//! Invariants
//! 1. The map passed [`check`](crate::check) and every rule of its pools can be run.
//! 2. `place` is a pure function of the map.
//! 3. Only a check of the whole map refuses an increment; the check of its footprint can only accept it (decision 0275).

use std::{
    ops::Deref,
    sync::{Arc, OnceLock},
};

use crush::{CompiledMap, CrushMap, ITEM_NONE, Workspace};
use types::{Epoch, Error, ObjectName, OsdId, PgId, PoolId, Result, limits::CONTROL_MESSAGE_BYTES_MAX};

use crate::{
    ClusterMap, Increment, OsdState, Placement, Pool,
    apply::compare_checksums,
    capacity::PlacedShares,
    check::{check, is_still_valid},
    conversion::from_crush,
    encoding::Checksums,
    footprint::Footprint,
    removed_snapshots::{Archives, RemovedSnapshots},
    rooms::Rooms,
};

/// Ceph's number of the set of choose arguments that holds for pools without one of their own.
const DEFAULT_CHOOSE_ARGS: i64 = -1;

/// A map whose epoch is a multiple of this number is encoded and checked in full, whatever its increment changed. This
/// finds entries that were corrupted in memory after their CRC was cached.
pub const FULL_CHECK_EVERY: u32 = 32;

/// A map that is published: an epoch that everybody may compute places from.
#[derive(Debug)]
pub struct PublishedMap {
    map: ClusterMap,
    checksums: Checksums,
    hierarchy: Arc<CompiledMap>,
    /// In/out weights by OSD number; those that do not exist are out.
    weights: Vec<u32>,
    archives: Arc<Archives>,
    /// Computed on first use, from the map alone.
    pub(crate) placed_shares: OnceLock<PlacedShares>,
    /// Computed on first use, and shared by the epochs that have the same CRUSH map.
    pub(crate) rooms: Arc<OnceLock<Rooms>>,
}

impl PublishedMap {
    /// Checks a map and makes it ready.
    ///
    /// # Errors
    /// What [`check`](crate::check) says of it, or that its placement hierarchy cannot be used.
    pub fn new(map: ClusterMap) -> Result<Arc<Self>> {
        let hierarchy = compile(&map.crush)?;
        let checksums = checksums_within_limit(&map)?;
        let archives = Arc::new(map.decode_archives()?);
        check(&map)?;
        let weights = updated_weights(Vec::new(), &map, map.osds.iter());
        let (placed_shares, rooms) = Default::default();
        Ok(Arc::new(Self { map, checksums, hierarchy, weights, archives, placed_shares, rooms }))
    }

    /// The map of the next epoch. This copies the map; a [`MapFollower`](crate::MapFollower) avoids the copy.
    ///
    /// # Errors
    /// What [`ClusterMap::apply`] and [`PublishedMap::new`] say.
    pub fn apply(&self, increment: &Increment) -> Result<Arc<Self>> {
        self.apply_to_copy(self.map.clone(), increment)
    }

    /// Makes the map of the next epoch from `copy`, which must equal this map.
    pub(crate) fn apply_to_copy(&self, copy: ClusterMap, increment: &Increment) -> Result<Arc<Self>> {
        let map = copy.into_changed(increment)?;
        let (checksums, weights) = if let Some((footprint, checksums)) = self.verify_footprint(&map, increment) {
            let osds = footprint.osds.iter().filter_map(|osd| map.osds.get_key_value(osd));
            (checksums, updated_weights(self.weights.clone(), &map, osds))
        } else {
            let checksums = checksums_within_limit(&map)?;
            compare_checksums(increment, checksums.of_map())?;
            check(&map)?;
            (checksums, updated_weights(Vec::new(), &map, map.osds.iter()))
        };
        let (hierarchy, rooms) = if Arc::ptr_eq(&map.crush, &self.map.crush) {
            (Arc::clone(&self.hierarchy), Arc::clone(&self.rooms))
        } else {
            (compile(&map.crush)?, Arc::default())
        };
        let is_archive_unchanged = map.extensions == self.map.extensions;
        let archives = if is_archive_unchanged { Arc::clone(&self.archives) } else { Arc::new(map.decode_archives()?) };
        Ok(Arc::new(Self { map, checksums, hierarchy, weights, archives, placed_shares: OnceLock::new(), rooms }))
    }

    /// Verifies the next map by the entries that the increment changed. `None`: the whole map must be verified.
    fn verify_footprint(&self, next: &ClusterMap, increment: &Increment) -> Option<(Footprint, Checksums)> {
        if next.epoch.0.is_multiple_of(FULL_CHECK_EVERY) {
            return None;
        }
        let footprint = Footprint::of(&self.map, &increment.changes)?;
        let checksums = self.checksums.updated(next, &footprint.chunks);
        let is_valid = checksums.of_map() == increment.result_checksum
            && checksums.map_bytes() <= CONTROL_MESSAGE_BYTES_MAX
            && is_still_valid(&self.map, next, &footprint);
        is_valid.then_some((footprint, checksums))
    }

    /// In/out weights by OSD number.
    pub(crate) fn weights(&self) -> &[u32] {
        &self.weights
    }

    pub(crate) fn into_map(self) -> ClusterMap {
        self.map
    }

    /// The map.
    pub fn map(&self) -> &ClusterMap {
        &self.map
    }

    /// Its number.
    pub fn epoch(&self) -> Epoch {
        self.map.epoch
    }

    /// The CRC-32 of its canonical bytes.
    pub fn checksum(&self) -> u32 {
        self.checksums.of_map()
    }

    /// All snapshots that were removed from a pool, the archived ones included.
    #[inline]
    pub fn removed_snapshots(&self, pool: PoolId) -> RemovedSnapshots<'_> {
        let recent = self.pools.get(&pool).map(|pool| &pool.removed_snapshots);
        RemovedSnapshots { recent, archived: self.archives.get(&pool) }
    }

    /// The placement group of an object, and the object's whole placement hash.
    ///
    /// # Errors
    /// `NotFound` when there is no such pool.
    pub fn object_pg(&self, pool: PoolId, name: &ObjectName) -> Result<(PgId, u32)> {
        let pool = self
            .pools
            .get(&pool)
            .ok_or_else(|| Error::coded(types::ErrorCode::NoPool, format!("pool {pool} does not exist")))?;
        let hash = pool.object_hash_of(name);
        Ok((pool.pg_of_hash(hash), hash))
    }

    /// Where a placement group lives. One that does not exist lives nowhere: all sets are empty.
    pub fn place(&self, pg: PgId) -> Placement {
        self.placer().place(pg)
    }

    /// Places many groups with one workspace.
    pub fn placer(&self) -> Placer<'_> {
        Placer { map: self, workspace: Workspace::new(), devices: Vec::new() }
    }

    /// The placement hierarchy in the form that places.
    pub fn hierarchy(&self) -> &CompiledMap {
        &self.hierarchy
    }

    /// The set of choose arguments that holds for a pool, as Ceph chooses it: the pool's own, or else the default one.
    fn choose_args(&self, pool: PoolId) -> Option<i64> {
        let own = i64::try_from(pool.0).ok().filter(|id| self.hierarchy.has_choose_args(*id));
        own.or_else(|| self.hierarchy.has_choose_args(DEFAULT_CHOOSE_ARGS).then_some(DEFAULT_CHOOSE_ARGS))
    }
}

/// Enters the weights of `osds` into the table of a map that passed its check.
fn updated_weights<'a>(
    mut weights: Vec<u32>,
    map: &ClusterMap,
    osds: impl Iterator<Item = (&'a OsdId, &'a OsdState)>,
) -> Vec<u32> {
    weights.resize(map.osds.last_key_value().map_or(0, |(last, _)| last.0 as usize + 1), 0);
    for (osd, state) in osds {
        weights[osd.0 as usize] = state.weight.0;
    }
    weights
}

/// The map's checksums, if its bytes are few enough for everybody to read them.
fn checksums_within_limit(map: &ClusterMap) -> Result<Checksums> {
    let checksums = Checksums::of(map);
    if checksums.map_bytes() > CONTROL_MESSAGE_BYTES_MAX {
        return Err(Error::invalid(format!(
            "the map of epoch {} has {} bytes; the limit is {CONTROL_MESSAGE_BYTES_MAX}",
            map.epoch,
            checksums.map_bytes()
        )));
    }
    Ok(checksums)
}

/// The form that places, of a hierarchy that others will decode to the same one: otherwise everybody would refuse the map.
fn compile(hierarchy: &CrushMap) -> Result<Arc<CompiledMap>> {
    let bytes = hierarchy.encode();
    let decoded = CrushMap::decode(&bytes).map_err(from_crush)?;
    if decoded.encode() != bytes {
        return Err(Error::invalid("the CRUSH map is not in canonical form"));
    }
    CompiledMap::new(hierarchy).map(Arc::new).map_err(from_crush)
}

impl Deref for PublishedMap {
    type Target = ClusterMap;

    fn deref(&self) -> &ClusterMap {
        &self.map
    }
}

/// Places groups of one map, one after the other, with memory that is used again.
#[derive(Debug)]
pub struct Placer<'a> {
    map: &'a PublishedMap,
    workspace: Workspace,
    devices: Vec<i32>,
}

impl Placer<'_> {
    /// Where a placement group lives. One that does not exist lives nowhere: all sets are empty.
    pub fn place(&mut self, pg: PgId) -> Placement {
        let map = self.map;
        let Some(pool) = map.pools.get(&pg.pool).filter(|pool| pg.seed < pool.pg_num) else {
            return Placement::default();
        };
        let raw = self.raw(pool, pg);
        map.finish_placement(pool, pg, raw)
    }

    /// What CRUSH says of a group of this pool, without OSDs that do not exist.
    pub(crate) fn raw(&mut self, pool: &Pool, pg: PgId) -> Vec<Option<OsdId>> {
        let map = self.map;
        map.hierarchy.map_rule(
            pool.crush_rule,
            pool.placement_seed(pg),
            pool.size as usize,
            &map.weights,
            map.choose_args(pool.id),
            &mut self.workspace,
            &mut self.devices,
        );
        // An OSD that does not exist has weight zero and is never chosen, so there is nothing more to sort out than holes.
        let place = |device: &i32| {
            let number = u32::try_from(*device).ok().filter(|_| *device != ITEM_NONE);
            number.map(OsdId).filter(|osd| map.osds.contains_key(osd))
        };
        let places = self.devices.iter().map(place);
        if pool.kind.shifts() { places.filter(Option::is_some).collect() } else { places.collect() }
    }
}

#[cfg(test)]
mod tests;
