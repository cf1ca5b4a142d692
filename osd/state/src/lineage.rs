//! Whether the monitors' maps continue this OSD's own (decision 0520).
//!
//! Owns: what the OSD has learned about the monitors' history since it took its newest map. Does not know: how maps are
//! stored or applied.
//!
//! An increment proves its descent by its checksum. A full map proves nothing, and PGs delete whatever it lacks, so the
//! OSD jumps to one only if it agrees with the newest map here.

use map::PublishedMap;
use types::{Epoch, Error};
use wire::{CommandId, ControlRequest};

/// The OSD's doubts. They end with the next map that it takes.
#[derive(Debug, Default)]
pub(crate) struct Lineage {
    /// An increment from the monitors did not apply.
    is_broken: bool,
    /// Their full map was requested, and has not been judged yet.
    awaits_full_map: bool,
    /// The monitors have this OSD's map in their history, so a broken chain is a fault of the copy here.
    is_confirmed: bool,
    /// Why their full map was refused.
    refusal: Option<String>,
}

impl Lineage {
    /// Notes an increment from the monitors that did not apply, and returns the request for their full map.
    pub fn note_broken(&mut self, error: &Error) -> ControlRequest {
        if !self.is_broken {
            tracing::warn!(%error, "cannot apply a map; requesting a full map from the monitors");
        }
        (self.is_broken, self.awaits_full_map) = (true, true);
        ControlRequest::GetMaps { have: Epoch::ZERO }
    }

    /// Notes that the monitors have found this OSD's map in their history.
    pub fn note_confirmed(&mut self) {
        *self = Self { is_confirmed: true, ..Self::default() };
    }

    /// Decides whether the monitors' full map may replace the OSD's own.
    pub fn admits_jump(&mut self, own: &PublishedMap, offered: &PublishedMap) -> bool {
        self.awaits_full_map = false;
        // A rebuild may have missed the last epochs of this OSD, and the operator has chosen its history.
        let verdict = if offered.is_rebuilt_since(own) {
            offered.check_keeps_data_of(own)
        } else {
            offered.check_descends_from(own).and_then(|()| self.check_chain(own))
        };
        let Err(error) = verdict else { return true };
        if self.refusal.is_none() {
            tracing::error!(
                "refusing the monitors' map of epoch {}, because {error}. This OSD has another history, and keeps its \
                 data. If the monitors returned from an older copy, run `ika mon rebuild` with --from-osds",
                offered.epoch()
            );
        }
        self.refusal = Some(error.message);
        false
    }

    fn check_chain(&self, own: &PublishedMap) -> Result<(), Error> {
        if self.is_broken && !self.is_confirmed {
            return Err(Error::invalid(format!("it does not continue the OSD's map of epoch {}", own.epoch())));
        }
        Ok(())
    }

    /// Whether a broken chain of increments has made the OSD request the monitors' full map.
    pub fn awaits_full_map(&self) -> bool {
        self.awaits_full_map
    }

    /// Whether the monitors are known to have another history.
    pub fn has_refused(&self) -> bool {
        self.refusal.is_some()
    }

    /// Whether the OSD must neither boot nor ask the monitors for changes.
    pub fn is_in_doubt(&self) -> bool {
        self.awaits_full_map || self.has_refused()
    }

    /// What an OSD in doubt sends instead of its beacon.
    pub fn requests(&self, own: &PublishedMap) -> impl Iterator<Item = ControlRequest> + use<> {
        let full_map = self.awaits_full_map.then_some(ControlRequest::GetMaps { have: Epoch::ZERO });
        full_map.into_iter().chain(self.refusal.as_deref().map(|refusal| presentation(own, Some(refusal))))
    }
}

/// The command that presents an OSD's newest map to the monitors. The shell sends it before each boot request.
pub fn present_map(map: &PublishedMap) -> ControlRequest {
    presentation(map, None)
}

fn presentation(map: &PublishedMap, refusal: Option<&str>) -> ControlRequest {
    let (epoch, checksum) = (map.epoch().to_string(), map.checksum().to_string());
    let mut arguments = vec![("epoch", &*epoch), ("checksum", &checksum)];
    arguments.extend(refusal.map(|refusal| ("refusal", refusal)));
    CommandId::UNRECORDED.request("mon check-history", &arguments, "")
}

#[cfg(test)]
mod tests;
