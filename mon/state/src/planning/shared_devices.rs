//! OSDs that share a device, and the guard that keeps two copies of an object off one device (decision 0510).
//!
//! Each such device has a record in the key/value store. `osd new` writes it, before the OSD can hold data.
//!
//! A shared disk cannot move to another host.

use std::collections::{BTreeMap, BTreeSet};

use crush::{CrushMap, Step};
use map::{Change, ClusterMap, Pool};
use serde::{Deserialize, Serialize};
use types::{Error, OsdId, OsdUuid, PgId, Release, Result, Uuid};

use super::view::{self, View};
use crate::model::{
    draft::{Checkpoint, Draft},
    hierarchy::{self, device_of},
    state::State,
};

/// The device's UUID follows.
const KEY_PREFIX: &str = records::SHARED_DEVICE.prefix();

#[derive(Serialize, Deserialize)]
pub(crate) struct Record {
    /// Where the OSDs enter the CRUSH hierarchy when they first boot.
    host: String,
    osds: BTreeSet<Uuid>,
}

/// A device with the OSDs that it still has.
#[derive(Serialize)]
pub(crate) struct SharedDevice {
    pub host: String,
    pub osds: Vec<OsdId>,
}

impl SharedDevice {
    pub fn names(&self) -> String {
        self.osds.iter().map(|osd| format!("osd.{osd}")).collect::<Vec<_>>().join(", ")
    }

    /// A pool whose rule can choose two of the OSDs for one PG.
    pub fn pool_at_risk<'m>(&self, map: &'m ClusterMap, rules: &mut Rules<'m>) -> Result<Option<&'m Pool>> {
        let mut completed: Option<CrushMap> = None;
        for osd in self.osds.iter().filter(|osd| !hierarchy::contains_osd(&map.crush, **osd)) {
            completed = Some(hierarchy::with_osd(
                completed.as_ref().unwrap_or(&map.crush),
                *osd,
                1,
                &self.host,
                hierarchy::ROOT,
            )?);
        }
        let mut own = completed.as_ref().map(Rules::new);
        let mut pools = map.pools.values().map(AsRef::as_ref);
        Ok(pools.find(|pool| match &mut own {
            Some(own) => own.can_choose_two(pool, &self.osds),
            None => rules.can_choose_two(pool, &self.osds),
        }))
    }
}

/// The buckets and devices below the item that a rule takes.
struct Subtree {
    parents: BTreeMap<i32, i32>,
    /// False if an item is linked in two places.
    is_tree: bool,
}

impl Subtree {
    fn new(crush: &CrushMap, root: i32) -> Self {
        let (mut subtree, mut pending) = (Self { parents: BTreeMap::new(), is_tree: true }, vec![root]);
        while let Some(parent) = pending.pop() {
            for child in crush.bucket(parent).into_iter().flat_map(|bucket| bucket.items()) {
                match subtree.parents.insert(*child, parent) {
                    None => pending.push(*child),
                    Some(_) => subtree.is_tree = false,
                }
            }
        }
        subtree
    }

    /// The highest bucket of a type above an item. A choice of that type stops there.
    fn ancestor(&self, crush: &CrushMap, item: i32, type_id: i32) -> Option<i32> {
        let ancestors = std::iter::successors(self.parents.get(&item), |bucket| self.parents.get(bucket));
        ancestors.copied().filter(|bucket| crush.item_type(*bucket) == Some(type_id)).last()
    }
}

/// Analyzes the rules of a CRUSH map, whatever the weights are. In doubt, it says that two OSDs can be chosen.
pub(crate) struct Rules<'c> {
    crush: &'c CrushMap,
    subtrees: BTreeMap<i32, Subtree>,
}

impl<'c> Rules<'c> {
    pub fn new(crush: &'c CrushMap) -> Self {
        Self { crush, subtrees: BTreeMap::new() }
    }

    fn can_choose_two(&mut self, pool: &Pool, osds: &[OsdId]) -> bool {
        let Some(rule) = self.crush.rule(pool.crush_rule).filter(|_| pool.size > 1) else { return false };
        let blocks = rule.steps.split(|step| matches!(step, Step::Emit));
        blocks.map(|block| self.choices_max(block, pool.size, osds)).sum::<usize>() > 1
    }

    /// How many of the OSDs the steps between two `emit` steps can choose.
    fn choices_max(&mut self, block: &[Step], size: u32, osds: &[OsdId]) -> usize {
        let (mut root, mut choices) = (None, Vec::new());
        for step in block {
            if let Step::Take { item } = *step {
                (root, choices) = (Some(item), Vec::new());
            } else if let Some((count, type_id)) = step.choice() {
                let count = if count > 0 { i64::from(count) } else { i64::from(size) + i64::from(count) };
                choices.push((count, type_id));
            }
        }
        let (Some(root), crush) = (root, self.crush) else { return 0 };
        let subtree = self.subtrees.entry(root).or_insert_with(|| Subtree::new(crush, root));
        let items = osds.iter().map(|osd| device_of(*osd));
        let reached: Vec<i32> = items.filter(|item| *item == root || subtree.parents.contains_key(item)).collect();
        // Below the last choice of several buckets, each of those yields one OSD.
        let is_one_domain = choices.iter().rfind(|(count, _)| *count > 1).is_none_or(|(_, type_id)| {
            let domains: BTreeSet<_> = reached.iter().map(|item| subtree.ancestor(crush, *item, *type_id)).collect();
            subtree.is_tree && domains.len() == 1 && !domains.contains(&None)
        });
        if is_one_domain { reached.len().min(1) } else { reached.len() }
    }
}

/// The stored records, changed by those of a draft.
pub(crate) fn records(state: &State, draft: Option<&Draft>) -> Result<BTreeMap<String, Record>> {
    let is_record = |key: &&String| key.starts_with(KEY_PREFIX);
    let stored = state.keys().range(KEY_PREFIX.to_owned()..).map(|(key, _)| key).take_while(is_record);
    let planned = draft.into_iter().flat_map(|draft| draft.planned_keys().keys()).filter(is_record);
    let mut records = BTreeMap::new();
    for key in stored.chain(planned) {
        let Some(value) = draft.map_or_else(|| state.keys().get(key), |draft| draft.key(state, key)) else { continue };
        let record = serde_json::from_slice(value)
            .map_err(|error| Error::invalid(format!("invalid config-key {key}: {error}; correct or remove it")))?;
        records.insert(key.clone(), record);
    }
    Ok(records)
}

pub(crate) fn devices(map: &ClusterMap, records: BTreeMap<String, Record>) -> Vec<SharedDevice> {
    let ids: BTreeMap<Uuid, OsdId> = map.osds.iter().map(|(osd, state)| (state.uuid.0, *osd)).collect();
    let resolve = |Record { host, osds }| {
        let mut osds: Vec<OsdId> = osds.iter().filter_map(|uuid| ids.get(uuid).copied()).collect();
        osds.sort();
        SharedDevice { host, osds }
    };
    records.into_values().map(resolve).filter(|device| device.osds.len() > 1).collect()
}

/// The host and the OSDs of each shared device.
pub(crate) fn groups(view: &View<'_>) -> Result<Vec<(String, Vec<OsdId>)>> {
    let records = records(view.state, None)?;
    let devices = if records.is_empty() { Vec::new() } else { devices(view.map.map(), records) };
    Ok(devices.into_iter().map(|device| (device.host, device.osds)).collect())
}

fn check_pools(map: &ClusterMap, devices: &[SharedDevice]) -> Result<()> {
    let mut rules = Rules::new(&map.crush);
    for device in devices {
        if let Some(pool) = device.pool_at_risk(map, &mut rules)? {
            return Err(Error::invalid(format!(
                "pool `{}` could put two copies of an object on one device, which {} share; its rule must choose at \
                 most one OSD of host {}",
                pool.name,
                device.names(),
                device.host
            )));
        }
    }
    Ok(())
}

pub(crate) fn device_with_two<'d>(osds: &[OsdId], devices: &'d [SharedDevice]) -> Option<&'d SharedDevice> {
    devices.iter().find(|device| device.osds.iter().filter(|osd| osds.contains(osd)).count() > 1)
}

fn check_pg(pg: PgId, osds: &[OsdId], devices: &[SharedDevice]) -> Result<()> {
    match device_with_two(osds, devices) {
        Some(device) => {
            Err(Error::invalid(format!("pg {pg} would have two copies on one device, which {} share", device.names())))
        }
        None => Ok(()),
    }
}

/// Refuses the changes after the checkpoint if they let a PG have two copies on one device.
pub(crate) fn check_changes(view: &View<'_>, draft: &Draft, checkpoint: &Checkpoint) -> Result<()> {
    let changes = draft.changes_since(checkpoint);
    let changes_rules = changes.iter().any(|change| match change {
        Change::Crush(_) => true,
        Change::PoolSet(new) => {
            let old = view.map.pools.get(&new.id);
            old.is_none_or(|old| (old.size, old.crush_rule) != (new.size, new.crush_rule))
        }
        _ => false,
    });
    let remapped = |change: &Change| match change {
        Change::PgUpmap(pg, Some(osds)) | Change::PgTemp(pg, Some(osds)) => Some((*pg, osds.clone())),
        Change::PgUpmapItems(pg, Some(pairs)) => {
            let remap = |osd: OsdId| pairs.iter().fold(osd, |osd, (from, to)| if osd == *from { *to } else { osd });
            Some((*pg, view.map.place(*pg).raw.into_iter().flatten().map(remap).collect()))
        }
        _ => None,
    };
    let remapped: Vec<(PgId, Vec<OsdId>)> = changes.iter().filter_map(remapped).collect();
    if !changes_rules && remapped.is_empty() {
        return Ok(());
    }
    let devices = devices(draft.map(), records(view.state, Some(draft))?);
    remapped.iter().try_for_each(|(pg, osds)| check_pg(*pg, osds, &devices))?;
    if changes_rules { check_pools(draft.map(), &devices) } else { Ok(()) }
}

pub(crate) fn check_release(map: &ClusterMap) -> Result<()> {
    if map.daemons_support(Release::FOURTH) {
        return Ok(());
    }
    Err(Error::invalid(
        "several OSDs on one device need require_osd_release 4; upgrade all daemons and run `ika osd require-osd-release`",
    ))
}

/// Records that an OSD of the draft is on a device of a host. It also drops the records of devices without OSDs.
pub(crate) fn add(view: &View<'_>, draft: &mut Draft, osd: OsdUuid, device: Uuid, host: &str) -> Result<()> {
    check_release(draft.map())?;
    hierarchy::check_bucket_name(host)?;
    let (key, mut all) = (format!("{KEY_PREFIX}{device}"), records(view.state, Some(draft))?);
    let mut record = all.remove(&key).unwrap_or_else(|| Record { host: host.to_owned(), osds: BTreeSet::new() });
    if record.host != host {
        return Err(Error::invalid(format!("device {device} is on host {}", record.host)));
    }
    let existing: BTreeSet<Uuid> = draft.map().osds.values().map(|state| state.uuid.0).collect();
    record.osds.insert(osd.0);
    record.osds.retain(|uuid| existing.contains(uuid));
    for (unused, _) in all.into_iter().filter(|(_, other)| other.osds.is_disjoint(&existing)) {
        draft.set_key(unused, None);
    }
    let value = serde_json::to_vec(&record).map_err(|error| Error::internal(error.to_string()))?;
    view::check_room(view, draft, &key, value.len())?;
    draft.set_key(key.clone(), Some(value.into()));
    check_pools(draft.map(), &devices(draft.map(), [(key, record)].into()))
}
