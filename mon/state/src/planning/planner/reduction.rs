//! Lowers the replica count of managed pools when fewer OSDs than replicas remain, if the operator's goal allows it.

use std::{collections::BTreeSet, sync::Arc};

use map::{Change, ConfigTarget, Pool};
use protection::{Goal, REDUCED_SIZE_KEY, Reduction, SIZE_OPTION, configured_size, reduced_size};
use types::{Error, OsdId, Result};

use super::{Projection, replicas::check_room};
use crate::{
    model::{
        draft::Draft,
        hierarchy::{self, from_crush},
    },
    planning::{
        choose_tries, failure_domain, former_weights, pools,
        protection::Record,
        topology::hardware,
        view::{View, is_unreported},
    },
};

/// Why the pools may not get this few replicas.
fn obstacle(view: &View<'_>, size: u32) -> Result<Option<String>> {
    let record = Record::of(view.state)?;
    if !record.stated || !matches!((record.goal, size), (Goal::None, _) | (Goal::Disk, 2)) {
        return Ok(Some(format!("the protection goal does not allow {size} replica(s); lower it first")));
    }
    let cause = || format!("the operator has set {SIZE_OPTION}, so ika does not change the size of pools");
    Ok(has_operators_size(view).then(cause))
}

pub(super) fn has_operators_size(view: &View<'_>) -> bool {
    configured_size(view.map).is_some() && !is_default_size_reduced(view)
}

/// Lowers the default size, and records that ika has done so.
pub(super) fn store_size(view: &View<'_>, draft: &mut Draft, size: u32) -> Result<()> {
    let option = (SIZE_OPTION.to_owned(), ConfigTarget::GLOBAL, Some(size.to_string()));
    crate::planning::config::change(view, draft, None, vec![option])?;
    draft.set_key(REDUCED_SIZE_KEY.to_owned(), Some(size.to_string().into()));
    Ok(())
}

/// Whether ika has lowered the default size for managed hosts. The planner then raises it as disks are added.
pub(crate) fn is_default_size_reduced(view: &View<'_>) -> bool {
    let size = view.settings.pool_default_size();
    view.state.keys().get(REDUCED_SIZE_KEY).is_some_and(|stored| *stored == size.to_string())
}

/// Changes the pools, the default size and the record together, so that the planner can raise them again. `None` if the
/// default size is not larger.
pub(super) fn shrink(view: &View<'_>, draft: &mut Draft, size: u32) -> Result<Option<Reduction>> {
    if let Some(obstacle) = obstacle(view, size)? {
        return Err(Error::invalid(obstacle));
    }
    let former = view.settings.pool_default_size();
    if size >= former {
        return Ok(None);
    }
    let pools = draft.map().pools.values().filter(|pool| pool.size == former && failure_domain::is_managed(view, pool));
    let pools: Vec<Pool> = pools.map(|pool| Pool::clone(pool)).collect();
    let reduction = Reduction::new(former, size, pools.iter().map(|pool| pool.id).collect());
    pools.into_iter().try_for_each(|managed| pools::resize(view, draft, managed, size))?;
    store_size(view, draft, size)?;
    Ok(Some(reduction))
}

/// Whether the pools' sizes lack reports that can be expected. A dead host may have run the manager, and the PGs that
/// only it stored have no primary to report them.
fn awaits_pool_sizes(view: &View<'_>, drained: &[OsdId]) -> bool {
    let is_any_up = |osds: &[OsdId]| osds.iter().any(|osd| view.map.is_up(*osd));
    match view.fresh_digest() {
        Some(digest) => digest.pgs_not_clean.iter().any(|row| is_unreported(row.state) && is_any_up(&row.acting)),
        None => is_any_up(drained),
    }
}

/// Lowers the size and takes the weight off `drained` together, so that only their replicas are dropped. Changes nothing
/// if enough OSDs remain, or if the size may not be lowered.
pub(super) fn drain(view: &View<'_>, draft: &mut Draft, drained: &[OsdId]) -> Result<Option<Reduction>> {
    let (before, hardware) = (draft.map().clone(), hardware(view)?);
    if let Some(osd) = drained.iter().find(|osd| !before.osds.contains_key(osd)) {
        return Err(Error::not_found(format!("osd.{osd} does not exist")));
    }
    // An OSD that is only down counts, so that a short failure costs no replica.
    let remaining = || before.osds.iter().filter(|(osd, state)| state.is_in() && !drained.contains(osd));
    let disks: BTreeSet<_> = remaining().map(|(osd, _)| hardware.topology.disk_of(*osd)).collect();
    let Some((size, disks)) = reduced_size(remaining().count()).zip(reduced_size(disks.len())) else { return Ok(None) };
    if obstacle(view, disks)?.is_some() {
        return Ok(None);
    }
    let Some(reduction) = shrink(view, draft, size)? else { return Ok(None) };
    if awaits_pool_sizes(view, drained) {
        return Err(Error::retry("the sizes of the pools are not known until a manager reports all PGs"));
    }
    let mut crush = crush::CrushMap::clone(&before.crush);
    for &osd in drained {
        former_weights::mark_out(view, draft, osd)?;
        if crush.parent_of(hierarchy::device_of(osd)).is_some() {
            crush.reweight(hierarchy::device_of(osd), 0).map_err(from_crush)?;
        }
    }
    draft.change(Change::Crush(Arc::new(crush)))?;
    choose_tries::plan(draft)?;
    check_room(view, &Projection::of_draft(view, draft, &before)?.receivers(&Projection::of(view, &before)?), true)?;
    Ok(Some(reduction))
}
