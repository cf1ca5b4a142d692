//! Stores the operator's goal, together with the rules, sizes and pools that it needs and the hardware allows now.
//!
//! The automatic goal `disk` needs two disks with OSDs, and two with the monitors' keys. From `host` up, a goal is met
//! only if the monitors keep their quorum too. An automatic goal is judged on the managed pools, and a goal of the
//! operator on all pools.

use protection::Goal;
use types::Result;

use super::{
    domains, erasure,
    layout::{self, Layout},
    two_hosts,
};
use crate::{
    model::draft::Draft,
    planning::{choose_tries, pins, protection::Record, shared_devices, topology::hardware, view::View},
};

/// Without `stated`, the goal follows the hardware. Returns the lines that describe the changes.
pub(super) fn set_goal(
    view: &View<'_>,
    draft: &mut Draft,
    stated: Option<Goal>,
    is_erasure: bool,
) -> Result<Vec<String>> {
    let hardware = hardware(view)?;
    let before = Record::of(view.state)?;
    let mut record = Record { goal: stated.unwrap_or(hardware.allowed), stated: stated.is_some(), ..Record::default() };
    // With the failure domain `osd`, CRUSH could choose several OSDs of one disk.
    let needs_hosts =
        (record.goal == Goal::Disk && hardware.has_shared_disk) || !shared_devices::groups(view)?.is_empty();
    let may_share_hosts = record.declines_hosts() && !needs_hosts;

    let (checkpoint, former_map) = (draft.checkpoint(), draft.map().clone());
    let mut lines =
        vec![format!("protection goal: {}{}", record.goal, if record.stated { "" } else { " (automatic)" })];
    let mut target = None;
    if is_erasure {
        let (pool, cost) = erasure::provide_pool(view, draft, &hardware, stated.unwrap_or(Goal::None))?;
        target = Some(pool);
        lines.push(cost);
    }
    erasure::release_others(draft, target, may_share_hosts)?;
    lines.extend(place_replicas(view, draft, &mut record, may_share_hosts)?);
    choose_tries::plan(draft)?;
    // The review and the reply describe the draft, so the pins that a new rule forbids must already be gone.
    pins::plan_broken_upmaps(draft, &former_map)?;
    lines.extend(erasure::review_move(view, draft.map(), target)?);
    let is_unchanged = draft.changes_since(&checkpoint).is_empty();
    record.reached = before.reached && is_unchanged && (before.goal, before.stated) == (record.goal, record.stated);
    record.store(draft);
    Ok(lines)
}

/// Gives the managed replicated pools the rules and sizes for a goal. Returns one line for each kind of change.
fn place_replicas(
    view: &View<'_>,
    draft: &mut Draft,
    record: &mut Record,
    may_share_hosts: bool,
) -> Result<Vec<String>> {
    let mut lines = Vec::new();
    let mut note = |pools: Vec<String>, domain: &str, effect: &str| {
        lines
            .extend((!pools.is_empty()).then(|| format!("failure domain {domain} for {}; {effect}", pools.join(", "))));
    };
    let same_size = "the replica count and the space in use stay";
    let layout = if let Goal::Above(level) = record.goal { Some((level, Layout::choose(view, level))) } else { None };
    match &layout {
        Some((level, Ok(layout))) => {
            note(layout.apply(view, draft)?, level.name(), &format!("each object has {} replicas", layout.size()))
        }
        Some((_, Err(_))) => {}
        None => note(layout::leave(view, draft)?, "host", "each object has 3 replicas"),
    }
    if may_share_hosts {
        note(domains::narrow_managed(view, draft)?, "osd", same_size);
    } else if record.goal >= Goal::Host {
        note(two_hosts::apply(view, draft, record)?, "host", "each object has 2 replicas, one on each storage host");
        note(domains::widen_now(view, draft)?, "host", same_size);
    }
    if let Some((level, Err(cause))) = layout {
        record.awaits_move = true;
        lines.push(format!("the pools cannot move to separate {level}s yet: {cause}"));
        lines.push(Layout::describe_awaited_move(view.map.map(), level));
    }
    if record.declines_hosts() && !may_share_hosts {
        lines.push("the pools keep their failure domains, because some OSDs share a disk".to_owned());
    }
    Ok(lines)
}
