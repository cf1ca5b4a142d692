//! What operators chose for this OSD, followed from map to map.
//!
//! Owns: which settings are in force. Does not know: what options there are for others, or who chose them.

use map::{Configuration, EffectiveSettings, PublishedMap};
use types::OsdId;

/// The settings in force, and what they were computed from.
#[derive(Debug, Default)]
pub(crate) struct SettingsFollowed {
    chosen: Configuration,
    effective: EffectiveSettings,
}

impl SettingsFollowed {
    pub fn effective(&self) -> &EffectiveSettings {
        &self.effective
    }

    /// Returns the settings under this map, if they have changed. Masks name CRUSH locations, so a new hierarchy can
    /// change them too. While no option is set, a map costs one comparison.
    pub fn follow(&mut self, map: &PublishedMap, whoami: OsdId) -> Option<EffectiveSettings> {
        let configuration = &map.map().configuration;
        if configuration.is_empty() && self.chosen.is_empty() {
            return None;
        }
        let effective = configuration.effective(&map.map().config_subject(whoami));
        self.chosen.clone_from(configuration);
        if effective == self.effective {
            return None;
        }
        self.effective.clone_from(&effective);
        Some(effective)
    }
}
