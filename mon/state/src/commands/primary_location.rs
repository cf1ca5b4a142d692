//! The commands about the preferred location of the primaries.

use map::Weight;
use serde_json::json;
use types::{Error, OsdId, Result};

use super::{Arguments, CommandAnswer, Draft, View, answer_status, reply};
use crate::{model::hierarchy, planning::primary_location};

pub(super) fn get(view: &View<'_>, _: &Arguments) -> Result<CommandAnswer> {
    let name = primary_location::preferred(view.state)?.and_then(|bucket| view.map.crush.name(bucket));
    reply(name.unwrap_or("none"), &json!({ "primary_location": name }))
}

pub(super) fn set(_: &View<'_>, draft: &mut Draft, arguments: &Arguments) -> Result<CommandAnswer> {
    let (name, crush) = (arguments.text("name"), &draft.map().crush);
    let bucket = crush.item_by_name(name).filter(|item| crush.bucket(*item).is_some() && !crush.is_shadow(*item));
    let bucket = bucket
        .ok_or_else(|| Error::not_found(format!("there is no CRUSH bucket `{name}`; `ika osd tree` lists them")))?;
    if hierarchy::osds_below(crush, bucket).is_empty() {
        return Err(Error::invalid(format!("{name} has no OSD that could be a primary")));
    }
    primary_location::prefer(draft, Some(bucket))?;
    Ok(answer_status(format!("each PG with an OSD in {name} has its primary there")))
}

pub(super) fn remove(view: &View<'_>, draft: &mut Draft, _: &Arguments) -> Result<CommandAnswer> {
    if primary_location::preferred(view.state)?.is_some() {
        primary_location::prefer(draft, None)?;
    }
    Ok(answer_status("the primaries have no preferred location"))
}

/// Refuses an affinity that the next round would take back.
pub(super) fn check_affinity(view: &View<'_>, osd: OsdId, affinity: Weight) -> Result<()> {
    let crush = &view.map.crush;
    match primary_location::preferred(view.state)? {
        Some(bucket) if affinity == Weight::ONE && !crush.subtree_contains(bucket, hierarchy::device_of(osd)) => {
            Err(Error::invalid(format!(
                "osd.{osd} is outside {}, where the primaries are preferred; see `ika osd rm-primary-location`",
                crush.name(bucket).unwrap_or_default()
            )))
        }
        _ => Ok(()),
    }
}
