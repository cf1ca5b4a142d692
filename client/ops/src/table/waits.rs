//! Explains what the oldest operation waits for.

use std::time::Duration;

use types::Time;

use super::Table;

impl Table {
    /// How long the oldest operation has waited, and for what, as the object of "waiting for …".
    pub fn longest_wait(&self, now: Time) -> Option<(Duration, String)> {
        let open = self.operations.iter().filter(|(_, operation)| !operation.is_abandoned());
        let (_, oldest) = open.min_by_key(|(sequence, _)| *sequence)?;
        let pool = self.placements.map()?.pools.get(&oldest.submission.pool)?;
        let target = oldest.interval.as_ref().and_then(|interval| Some((interval.pg, interval.primary?.0)));
        let subject = match target {
            _ if self.placements.paused() => "the end of `ika osd pause`".to_owned(),
            Some((pg, osd)) => format!("PG {pg} of pool {} on osd.{osd}", pool.name),
            None => format!("an OSD that serves pool {}", pool.name),
        };
        Some((now.since(oldest.submitted), subject))
    }
}
