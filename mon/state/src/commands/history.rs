//! The command with which an OSD or a client presents its newest map.

use map::ClusterMap;
use types::{EntityName, Epoch, Error, ErrorCode, Result, Time};

use super::{Arguments, CommandAnswer, View, answer_status};
use crate::{model::state::State, reports::lineage::Lineage};

pub(crate) const PRESENT: &str = "mon check-history";

/// Compares an OSD's map with the monitors' history. `newest` is the highest epoch that they may have published.
pub(crate) fn note(
    now: Time,
    lineage: &mut Lineage,
    (state, newest): (&State, Epoch),
    sender: &EntityName,
    arguments: &Arguments,
) -> Result<()> {
    let osd = sender.osd_id().ok_or_else(|| Error::denied(format!("{sender} is not an OSD")))?;
    let epoch = Epoch(arguments.small_integer_if("epoch").unwrap_or_default());
    let checksum = arguments.small_integer_if("checksum");
    match (state.checksum_at(epoch), arguments.text_if("refusal")) {
        (Some(own), _) if Some(own) == checksum => lineage.note_agreement(now, osd),
        (_, Some(refusal)) => {
            lineage.note_conflict(now, osd, format!("osd.{osd} refuses the monitors' map, because {refusal}"));
        }
        (Some(_), None) => {
            lineage.note_conflict(now, osd, format!("osd.{osd} has another map of epoch {epoch} than the monitors"));
        }
        (None, None) if epoch > state.epoch() => lineage.note_epoch(now, osd, epoch, newest),
        // The increment was trimmed, so the OSD compares the full maps.
        (None, None) => lineage.note_agreement(now, osd),
    }
    lineage.check_osd(now, osd)
}

/// Tells a client whether the cluster has returned to a state before the client's map.
pub(crate) fn judge_client(
    now: Time,
    lineage: &Lineage,
    (state, newest): (&State, Epoch),
    map: &ClusterMap,
    arguments: &Arguments,
) -> Result<CommandAnswer> {
    let epoch = Epoch(arguments.small_integer_if("epoch").unwrap_or_default());
    let differs = state.checksum_at(epoch).is_some_and(|own| Some(own) != arguments.small_integer_if("checksum"));
    if !differs && epoch <= state.epoch() {
        return Ok(answer_status("the histories agree"));
    }
    // If only the monitors have returned, their rebuild continues the client's history.
    lineage.check_monitors(now, map)?;
    if !lineage.is_confirmed(now) || (!differs && epoch <= newest) {
        return Err(Error::retry(format!("the monitors cannot tell yet whether epoch {epoch} is of their history")));
    }
    Err(Error::coded(ErrorCode::Blocklisted, format!("the cluster's history lacks this map of epoch {epoch}")))
}

/// The reply to an OSD in whose history the leader has found no conflict.
pub(super) fn accepted(_: &View<'_>, _: &Arguments) -> Result<CommandAnswer> {
    Ok(answer_status("the histories agree"))
}
