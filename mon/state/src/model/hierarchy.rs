//! The placement tree as the monitors use it: OSDs by number, errors in the shared words.
//!
//! Owns: conventions on top of the crush crate: the root new OSDs come under, weights from sizes, names of places.
//! Does not know: who is up, pools.

use std::{collections::BTreeSet, sync::Arc};

use crush::{CrushMap, ErrorKind, Mode, MsrVersion, Rule, RuleType, Step};
use map::{Change, ClusterMap};
use types::{Error, OsdId, Release, Result};

use super::{draft::Draft, location};

/// The root under which hosts of new OSDs are put. Ceph's name.
pub(crate) const ROOT: &str = "default";
/// Least weight of a device, 0.0001 in 16.16: a device of a few megabytes still takes part.
const WEIGHT_MIN: u32 = 7;

/// The crush crate's error in the shared words.
pub(crate) fn from_crush(error: crush::Error) -> Error {
    match error.kind() {
        ErrorKind::NotFound => Error::not_found(error.message()),
        ErrorKind::Exists => Error::exists(error.message()),
        ErrorKind::Invalid
        | ErrorKind::InUse
        | ErrorKind::NotEmpty
        | ErrorKind::Cycle
        | ErrorKind::Range
        | ErrorKind::Damaged => Error::invalid(error.message()),
    }
}

/// The number of an OSD in the tree.
pub(crate) fn device_of(osd: OsdId) -> i32 {
    i32::try_from(osd.0).expect("OSD numbers are below OSD_COUNT_MAX, which fits")
}

/// The OSD of a device in the tree.
pub(crate) fn osd_of(item: i32) -> Option<OsdId> {
    u32::try_from(item).ok().map(OsdId)
}

pub(crate) fn check_bucket_name(name: &str) -> Result<()> {
    if crush::is_valid_name(name) && name.len() <= map::HOST_NAME_BYTES_MAX {
        return Ok(());
    }
    Err(Error::invalid(format!(
        "invalid CRUSH bucket name `{name}`: expected 1 to {} letters, digits, `-`, `_` or `.`",
        map::HOST_NAME_BYTES_MAX
    )))
}

pub(crate) fn contains_osd(crush: &CrushMap, osd: OsdId) -> bool {
    crush.parent_of(device_of(osd)).is_some()
}

/// 1.0 for each TiB.
pub(crate) fn weight_of_bytes(bytes: u64) -> u32 {
    u32::try_from(bytes >> 24).unwrap_or(u32::MAX >> 1).max(WEIGHT_MIN)
}

/// The tree with this OSD below its host. A host that is below no bucket yet goes below `root`.
pub(crate) fn with_osd(crush: &CrushMap, osd: OsdId, weight: u32, host: &str, root: &str) -> Result<CrushMap> {
    let mut changed = crush.clone();
    let is_located = location::host_bucket(crush, host)?.is_some_and(|bucket| crush.parent_of(bucket).is_some());
    let mut place = vec![("host", host)];
    place.extend((!is_located).then_some(("root", root)));
    changed.add_osd(device_of(osd), weight, &place).map_err(from_crush)?;
    Ok(changed)
}

/// The buckets above an OSD, the nearest first.
pub(crate) fn ancestors(crush: &CrushMap, osd: OsdId) -> Vec<i32> {
    let mut buckets = Vec::new();
    let mut at = device_of(osd);
    while let Some(parent) = crush.parent_of(at) {
        buckets.push(parent);
        at = parent;
        if buckets.len() > crush::DEPTH_MAX {
            break;
        }
    }
    buckets
}

/// The OSDs below a bucket at any depth.
pub(crate) fn osds_below(crush: &CrushMap, bucket: i32) -> BTreeSet<OsdId> {
    let mut osds = BTreeSet::new();
    let mut pending = vec![bucket];
    let mut seen = BTreeSet::new();
    while let Some(item) = pending.pop() {
        if let Some(osd) = osd_of(item) {
            osds.insert(osd);
        } else if seen.insert(item) {
            pending.extend(crush.bucket(item).map(|bucket| bucket.items().to_vec()).unwrap_or_default());
        }
    }
    osds
}

/// Adds a rule that takes `root`, or its devices of `class`, and applies `choices`.
pub(crate) fn add_rule(
    crush: &mut CrushMap,
    name: &str,
    (root, class): (&str, Option<&str>),
    rule_type: RuleType,
    choices: [Step; 2],
) -> Result<u32> {
    // A simple rule on a copy validates the names and resolves the class.
    let mut copy = crush.clone();
    let id = copy.create_simple_rule(name, root, "", Mode::Indep, class).map_err(from_crush)?;
    let simple = copy.rule(id).expect("the rule was just created");
    let take = simple.steps.iter().copied().filter(|step| matches!(step, Step::Take { .. }));
    let steps = take.chain(choices).chain([Step::Emit]).collect();
    crush.add_rule(name, Rule { steps, rule_type, min_size: 1, ..simple.clone() }, None).map_err(from_crush)
}

/// The version of new multi-step retry rules: Ceph's, once all daemons compute it.
pub(crate) fn new_msr_version(map: &ClusterMap) -> MsrVersion {
    if map.daemons_support(Release::SEVENTH) { MsrVersion::Ceph } else { MsrVersion::Legacy }
}

/// The number of a bucket type such as `host`.
pub(crate) fn type_by_name(crush: &CrushMap, name: &str) -> Result<i32> {
    crush.type_by_name(name).ok_or_else(|| Error::invalid(format!("unknown CRUSH type `{name}`")))
}

/// Changes a copy of the hierarchy and adds it to the draft.
pub(crate) fn edit(draft: &mut Draft, edit: impl FnOnce(&mut CrushMap) -> Result<()>) -> Result<()> {
    let mut crush = CrushMap::clone(&draft.map().crush);
    edit(&mut crush)?;
    if crush == *draft.map().crush { Ok(()) } else { draft.change(Change::Crush(Arc::new(crush))) }
}
