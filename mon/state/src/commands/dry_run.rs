//! `--dry-run`: what a change of placement would move, without changing anything.
//!
//! Owns: the comparison of the map as it is with the map as it would be, and the bound on how much of that a monitor
//! computes. Does not know: the changes.

use map::{ClusterMap, Movement, Volume};
use serde_json::{Value, json};
use types::{Error, Result, format_size};

use super::{CommandAnswer, Draft, View, answer_json};
use crate::{
    model::availability::{self, Outage},
    planning::movement::{GROUPS_MAX, compare},
};

fn volume_json(volume: Volume) -> Value {
    json!({ "copies": volume.copies, "bytes": volume.bytes })
}

/// The answer of a command that was only tried. It ends with the lines of `explanation`.
pub(crate) fn answer(
    view: &View<'_>,
    before: &ClusterMap,
    draft: &Draft,
    outages: &[Outage],
    explanation: Option<&str>,
) -> Result<CommandAnswer> {
    if view.pg_count() > GROUPS_MAX {
        return Err(Error::invalid(format!(
            "the cluster has {} PGs, and --dry-run supports at most {GROUPS_MAX}; \
             use `ika osd getmap` and `ika osdmaptool` instead",
            view.pg_count()
        )));
    }
    let (found, homeless) = compare(view, before, draft.map())?;
    let mut report = movement_json(view, &found, homeless);
    report["num_pgs_unavailable"] = json!(outages.iter().map(|outage| outage.pgs).sum::<usize>());
    if let Some(explanation) = explanation {
        report["explanation"] = explanation.lines().collect();
    }
    let mut answer = answer_json(&report);
    // An explanation may announce data that moves between pools, which the comparison of placements does not count.
    let is_explained_alone = explanation.is_some() && found.pgs_moved == 0 && homeless == 0;
    answer.status =
        if is_explained_alone { "dry run, nothing was changed".to_owned() } else { sentence(&found, homeless) };
    if !outages.is_empty() {
        answer.status += &format!("; client I/O would block: {}", availability::describe(outages));
    }
    answer.status.extend(explanation.map(|explanation| format!("\n{explanation}")));
    Ok(answer)
}

fn movement_json(view: &View<'_>, found: &Movement, homeless: u64) -> Value {
    let osds = found.osds.iter().map(|(osd, moved)| {
        json!({ "osd": osd, "arriving": volume_json(moved.arriving), "leaving": volume_json(moved.leaving) })
    });
    json!({
        "dry_run": true,
        "num_pgs": found.pgs,
        "num_pgs_moved": found.pgs_moved,
        "num_copies_without_place": homeless,
        "moved": volume_json(found.moved),
        "lower_bound": volume_json(found.lower_bound),
        "total": volume_json(found.total),
        "statistics_age_ms": view.digest_age_ms(),
        "osds": osds.collect::<Vec<_>>(),
    })
}

fn sentence(found: &Movement, homeless: u64) -> String {
    let Movement { moved, pgs_moved, lower_bound, .. } = found;
    let mut text = format!(
        "dry run, nothing was changed: {} replicas of {pgs_moved} PGs ({}) would move",
        moved.copies,
        format_size(moved.bytes)
    );
    if lower_bound.copies > 0 {
        let (copies, size) = (lower_bound.copies, format_size(lower_bound.bytes));
        text += &format!("; an even distribution requires moving at least {copies} replicas ({size})");
    }
    if homeless > 0 {
        text += &format!("; {homeless} replicas would have no OSD");
    }
    text
}
