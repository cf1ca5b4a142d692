//! Delays an orderly stop until the commit floors cover the writes from before it (decision 0621).
//!
//! A floor follows a write with the next renewal of the leases. If all OSDs of a PG stopped earlier, a disk that then
//! returns from an older copy would look like one that has missed an unacknowledged write, and peering would undo it.

use std::{collections::BTreeMap, time::Duration};

use osd_pg::Pg;
use osd_state::Osd;
use telemetry::clock::boot_clock_now;
use types::{LogVersion, Release, ShardedPgId};

use crate::admin::Window;

/// A lease renewal, and time for its messages. A primary that has failed sends none.
const WAIT_MAX: Duration = Duration::from_millis(1500);
const POLL_INTERVAL: Duration = Duration::from_millis(25);

/// The floor and the log's head of each serving PG whose floor is behind.
fn uncovered(osd: &Osd) -> BTreeMap<ShardedPgId, (LogVersion, LogVersion)> {
    let has_floors = osd.map().is_some_and(|map| map.daemons_support(Release::SIXTH));
    let is_serving = |pg: &&Pg| ["Replica", "Active", "Clean"].contains(&pg.state_name()) && pg.acting().count() > 1;
    let pgs = osd.pgs().filter(|_| has_floors).filter(is_serving);
    let versions = pgs.map(|pg| (pg.sharded_id(), (pg.info().commit_floor.unwrap_or_default(), pg.info().last_update)));
    versions.filter(|(_, (floor, head))| floor < head).collect()
}

/// The OSD keeps serving meanwhile.
pub(crate) async fn wait_for_floors(window: &Window) {
    let deadline = boot_clock_now() + WAIT_MAX;
    let wait = async {
        let mut awaited = window.inspect(uncovered).await.unwrap_or_default();
        while !awaited.is_empty() {
            let current = window.inspect(uncovered).await.unwrap_or_default();
            awaited.retain(|pg, (_, head)| current.get(pg).is_some_and(|(floor, _)| floor < head));
            // After the last round, a primary's floor must still reach its peers.
            platform::pause(POLL_INTERVAL).await;
        }
    };
    if tokio::time::timeout_at(telemetry::clock::instant_of(deadline).into(), wait).await.is_err() {
        tracing::info!("stopping before the commit floors cover the last writes");
    }
}
