//! Fencing inside a placement group: what happens to work of a blocklisted client that the OSD has already admitted.
//!
//! The OSD refuses new requests on receipt. A write that was queued before the blocklist entry arrived is checked again
//! when it starts, and the client's watches are removed (docs/internals/fencing.md).

use map::ClusterMap;
use types::{ClientId, Error, ErrorCode, Result, simulation::SituationBug};
use wire::SubOpResult;

use crate::view::View;

/// Refuses a client that is on the map's blocklist.
#[inline]
pub fn check_blocklist(map: &ClusterMap, client: ClientId) -> Result<(), Error> {
    if is_blocklisted(map, client) {
        return Err(Error::coded(ErrorCode::Blocklisted, format!("client {client} is on the blocklist")));
    }
    Ok(())
}

#[inline]
pub(crate) fn is_blocklisted(map: &ClusterMap, client: ClientId) -> bool {
    map.is_blocklisted(client) && !SituationBug::BlocklistIgnored.is_planted()
}

impl View {
    /// Hides the watches of blocklisted clients, whose removal may not be committed yet.
    pub(crate) fn hide_fenced_watchers(&self, results: &mut [SubOpResult]) {
        for result in results {
            if let SubOpResult::Watchers(watchers) = result {
                watchers.retain(|watcher| !is_blocklisted(&self.map, watcher.client));
            }
        }
    }
}
