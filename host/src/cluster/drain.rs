//! Moves the data off an OSD, and waits until the monitors report that the OSD is safe to destroy.

use std::{sync::Arc, time::Duration};

use anyhow::{Context, Result, bail};
use client::{Cluster, Error, PublishedMap};
use lifecycle::retirement;
use replies::{
    osd::{DestroyReport, OsdDf, OsdUsage},
    status::Status,
};
use telemetry::clock::boot_clock_now;
use types::{OsdId, OsdUuid};

use crate::{
    daemons::launch::Launcher,
    system::monitor_commands::{command, is_transient, query},
};

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The shortest time between two progress lines.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

/// The OSD that is being drained. The UUID distinguishes it from a later OSD with the same id.
pub(crate) struct Drain<'c> {
    pub cluster: &'c Cluster,
    pub osd: OsdId,
    pub uuid: OsdUuid,
}

impl Drain<'_> {
    /// Checks that the replacement can take the data, and gives it the old OSD's device class.
    pub async fn hand_over_to(&self, new: OsdId) -> Result<()> {
        let map = self.cluster.refresh_map().await.context("get the cluster map")?;
        if !map.osds.get(&new).is_some_and(|state| state.is_in()) {
            bail!(Error::exists(format!("osd.{new} is out; run `ika osd in {new}` and repeat the command")));
        }
        let class_of = |osd: OsdId| map.crush.class_of(osd.0.cast_signed());
        if let (Some(class), None) = (class_of(self.osd), class_of(new)) {
            command(self.cluster, "osd crush set-device-class", &[("class", class), ("ids", &new.to_string())]).await?;
        }
        if self.state(false).needs_room() {
            check_placement(&*self.cluster.refresh_map().await.context("get the cluster map")?, self.osd)?;
        }
        Ok(())
    }

    /// Starts the data movement. With a CRUSH weight of 0, the later purge moves no data a second time. Marking the OSD
    /// out also overrides upmap entries.
    pub async fn begin(&self, launcher: &mut Launcher<'_>) -> Result<()> {
        let osd = self.osd;
        let usage: OsdDf = query(self.cluster, "osd df", &[]).await?;
        let weight = usage.nodes.iter().find(|row| row.id == osd.0).map(|row| row.crush_weight.get());
        if let Some(weight) = weight.filter(|weight| *weight > 0.0) {
            command(self.cluster, "osd crush reweight", &[("name", &format!("osd.{osd}")), ("weight", "0")]).await?;
            launcher.say(&format!(
                "draining osd.{osd}; to cancel, interrupt this command and run `ika osd crush reweight osd.{osd} \
                 {weight:.5}` and `ika osd in {osd}`"
            ));
        }
        command(self.cluster, "osd out", &[("ids", &osd.to_string())]).await.map(drop)
    }

    pub fn state(&self, has_process: bool) -> retirement::Osd {
        let map = self.cluster.map();
        let is_in = map.osds.get(&self.osd).is_some_and(|state| state.is_in());
        retirement::Osd { is_in, is_up: map.is_up(self.osd), has_process }
    }

    fn exists(&self) -> bool {
        self.cluster.map().osds.get(&self.osd).is_some_and(|state| state.uuid == self.uuid)
    }

    pub async fn is_safe(&self) -> Result<bool> {
        let report: DestroyReport =
            query(self.cluster, "osd safe-to-destroy", &[("ids", &self.osd.to_string())]).await?;
        Ok(report.is_safe)
    }

    /// Waits without a time limit, also through a loss of quorum. Returns false if the OSD has left the cluster map.
    pub async fn wait_until_safe(&self, launcher: &mut Launcher<'_>) -> Result<bool> {
        let mut poll = tokio::time::interval(POLL_INTERVAL);
        poll.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let (mut shown, mut next_line_at) = (String::new(), boot_clock_now());
        loop {
            poll.tick().await;
            let status = self.status().await;
            if !self.exists() {
                return Ok(false);
            }
            let line = match status {
                Ok(None) => return Ok(true),
                Ok(Some(line)) => line,
                Err(error) if is_transient(&error) => format!("{error:#}; retrying"),
                Err(error) => return Err(error),
            };
            if line != shown && boot_clock_now() >= next_line_at {
                launcher.say(&line);
                (shown, next_line_at) = (line, boot_clock_now() + PROGRESS_INTERVAL);
            }
        }
    }

    /// A progress line, or `None` if the OSD is safe to destroy.
    async fn status(&self) -> Result<Option<String>> {
        let osd = self.osd;
        let is_safe = self.is_safe().await;
        let map = self.cluster.refresh_map().await?;
        if is_safe? {
            return Ok(None);
        }
        if map.osds.get(&osd).is_some_and(|state| state.is_in()) {
            bail!(Error::exists(format!("osd.{osd} has been marked in again, so it is not retired")));
        }
        let Status { pgmap, .. } = query(self.cluster, "status", &[]).await?;
        let states: Vec<String> =
            pgmap.pgs_by_state.iter().map(|state| format!("{} {}", state.count, state.state_name)).collect();
        Ok(Some(format!("waiting: osd.{osd} serves {} PGs; all PGs: {}", pgs_on(&map, osd), states.join(", "))))
    }
}

/// The number of PGs whose acting set contains the OSD.
pub(crate) fn pgs_on(map: &PublishedMap, osd: OsdId) -> usize {
    let mut placer = map.placer();
    map.pgs().filter(|pg| placer.place(*pg).acting_osds().any(|acting| acting == osd)).count()
}

/// Refuses if the other OSDs that are up cannot hold all replicas of every PG, because the drain would never finish.
pub(crate) fn check_placement(map: &PublishedMap, osd: OsdId) -> Result<()> {
    let advice = format!("add or start an OSD first, or use `ika disk replace {osd}`");
    check_placement_without(map, &[osd], &format!("osd.{osd}"), &advice)
}

/// [`check_placement`] for several OSDs, which the error calls `subject`.
pub(crate) fn check_placement_without(map: &PublishedMap, osds: &[OsdId], subject: &str, advice: &str) -> Result<()> {
    let mut without = map.map().clone();
    // No upmap holds a PG on a drained OSD, because that OSD is out.
    without.pg_upmap.clear();
    without.pg_upmap_items.clear();
    let crush = Arc::make_mut(&mut without.crush);
    for excluded in map.osds.keys().filter(|other| osds.contains(other) || !map.is_up(**other)) {
        let item = excluded.0.cast_signed();
        // An OSD that has never booted is not in the CRUSH hierarchy.
        if !crush.location_of(item).is_empty() {
            crush.reweight(item, 0).with_context(|| format!("compute the placement without osd.{excluded}"))?;
        }
    }
    let without = PublishedMap::new(without)?;
    let mut placer = without.placer();
    for pool in without.pools.values() {
        let placeable = pool.pgs().map(|pg| placer.place(pg).up_osds().filter(|up| !osds.contains(up)).count());
        retirement::check_placement(&pool.name, pool.size, pool.erasure().is_some(), placeable, subject)
            .map_err(|cause| Error::exists(format!("{cause}; {advice}")))?;
    }
    Ok(())
}

/// Refuses if the data would fill the other OSDs beyond the backfillfull ratio even when spread evenly.
/// `kept_permille` of the space in use is still needed afterwards.
pub(crate) async fn check_capacity(cluster: &Cluster, osds: &[OsdId], subject: &str, kept_permille: u64) -> Result<()> {
    let (rows, map) = (query::<OsdDf>(cluster, "osd df", &[]).await?.nodes, cluster.map());
    let remains = |row: &&OsdUsage| {
        let mut others = map.osds.iter().filter(|(other, state)| !osds.contains(other) && state.up && state.is_in());
        others.any(|(other, _)| row.id == other.0)
    };
    let used = rows.iter().map(|row| row.kb_used).sum::<u64>() * kept_permille / 1000;
    let capacity: u64 = rows.iter().filter(remains).map(|row| row.kb).sum();
    let permille = map.full_ratios.backfillfull_permille.into();
    Ok(retirement::check_capacity(used, capacity, permille, subject).map_err(Error::full)?)
}

#[cfg(test)]
mod tests {
    use map::Change;
    use tests_maps::{MapBuilder, replicated_pool};
    use types::PgId;

    use super::*;

    #[test]
    fn a_pg_that_is_pinned_to_an_osd_does_not_prevent_its_drain() {
        let mut builder = MapBuilder::new(&["a"]).unwrap();
        (0..4).for_each(|osd| builder.add_osd(osd, &format!("host{osd}"), 1).unwrap());
        let pool = replicated_pool(types::PoolId(1), "pool", 8);
        let pg = PgId { pool: pool.id, seed: 0 };
        builder.add_pool(pool);
        builder.add(Change::PgUpmap(pg, Some([0, 1, 3].map(OsdId).into())));
        let map = builder.build().unwrap();
        check_placement_without(&map, &[OsdId(3)], "osd.3", "add a host").unwrap();
        assert!(check_placement_without(&map, &[OsdId(2), OsdId(3)], "two OSDs", "add a host").is_err());
    }
}
