//! Decides whether a volume without a journal or an index is new or damaged (decision 0630).

use types::{Error, Result};

use crate::{Config, PlantedBug};

/// What the shell finds before it changes anything.
#[derive(Debug, Clone, Copy)]
pub struct Found {
    /// The journal object exists. It is the last object that formatting creates.
    pub has_journal: bool,
    /// The root of the index exists.
    pub has_index: bool,
    /// The monitors or the remaining objects show that the volume has been served.
    pub was_formatted: bool,
}

impl Found {
    /// Succeeds if the shell may create the missing objects. Fails with `Damaged` if they are lost.
    pub fn check(self, config: &Config) -> Result<()> {
        let was_formatted = self.was_formatted && !config.is_planted(PlantedBug::LostVolumeFormatted);
        let lost = match (self.has_journal, self.has_index) {
            (true, false) => "the root of its index",
            (false, true) if was_formatted => "its journal",
            (false, false) if was_formatted => "its journal and the root of its index",
            _ => return Ok(()),
        };
        Err(Error::damaged(format!("the volume has lost {lost}; `ika fs check --repair` rebuilds it")))
    }
}
