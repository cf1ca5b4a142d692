//! The command with which an OSD presents its newest map, and the health checks for histories that differ.

use types::{EntityName, Epoch, Error, Result, Time};
use wire::CommandAnswer;

use super::{
    Arguments,
    health::{Check, Severity},
    view::{View, answer_status},
};
use crate::{lineage::Lineage, state::State};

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

pub(super) fn check(view: &View<'_>) -> Option<Check> {
    let lineage = &view.memory.lineage;
    let detail: Vec<String> = lineage.conflicts(view.now).map(|(_, conflict)| conflict.to_owned()).collect();
    if let Err(behind) = lineage.check_monitors(view.now, view.map) {
        return Some(Check::new("MON_BEHIND", Severity::Error, behind.message, detail));
    }
    let summary = format!(
        "{} OSD(s) have another history than the monitors, and stay down; replace them, or keep their data with \
         `ika mon rebuild --from-osds`",
        detail.len()
    );
    (!detail.is_empty()).then(|| Check::new("OSD_OTHER_HISTORY", Severity::Error, summary, detail))
}
