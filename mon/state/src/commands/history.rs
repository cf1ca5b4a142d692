//! The command with which an OSD presents its newest map.

use types::{EntityName, Epoch, Error, Result, Time};
use wire::CommandAnswer;

use super::{Arguments, output::answer_status};
use crate::{model::state::State, planning::view::View, reports::lineage::Lineage};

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

/// The reply to an OSD in whose history the leader has found no conflict.
pub(super) fn accepted(_: &View<'_>, _: &Arguments) -> Result<CommandAnswer> {
    Ok(answer_status("the histories agree"))
}
