//! The OSDs' latest reports about their devices and links (decision 0560).

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use map::ClusterMap;
use types::{EntityName, Error, OsdId, Result, Time};
use wire::{ClusterDigest, FaultReport};

/// An OSD repeats its report every 2 s.
pub(crate) const LIFETIME: Duration = Duration::from_secs(6);

/// A device without a stall for this long has recovered.
pub(crate) const RECOVERED_AFTER: Duration = Duration::from_secs(20);

/// What the leader knows of the OSDs' devices and links.
#[derive(Debug, Clone, Default)]
pub(crate) struct Symptoms {
    /// The latest report of each OSD, and its arrival.
    pub reports: BTreeMap<OsdId, (Time, Arc<FaultReport>)>,
    /// The OSDs whose latest report has slow links, and since when all their reports have had some.
    slow_links_since: BTreeMap<OsdId, Time>,
    /// The devices that have worked within [`RECOVERED_AFTER`]. An idle device never stalls, and proves nothing.
    pub worked_at: BTreeMap<OsdId, Time>,
    pub(crate) very_slow: super::very_slow::VerySlowDevices,
}

impl Symptoms {
    /// Records a report. Only an OSD of the map can send one.
    pub fn note(&mut self, now: Time, map: &ClusterMap, sender: &EntityName, input: &[u8]) -> Result<()> {
        let Some(osd) = sender.osd_id().filter(|osd| map.osds.contains_key(osd)) else {
            return Err(Error::denied(format!("{sender} is not an OSD of the cluster")));
        };
        let report = wire::decode_fault_report(input)?;
        let continues = self.reports.get(&osd).is_some_and(|(at, _)| now.since(*at) < LIFETIME);
        let since = self.slow_links_since.remove(&osd).filter(|_| continues).unwrap_or(now);
        self.slow_links_since.extend((!report.slow_links.is_empty()).then_some((osd, since)));
        self.reports.insert(osd, (now, Arc::new(report)));
        Ok(())
    }

    /// For how long the OSD has reported slow links without a pause.
    pub fn slow_links_age(&self, now: Time, osd: OsdId) -> Duration {
        self.slow_links_since.get(&osd).map_or(Duration::ZERO, |since| now.since(*since))
    }

    /// Whether the OSD says that its device hangs. The network is then not the reason why its peers report it.
    pub fn is_hung(&self, now: Time, osd: OsdId) -> bool {
        self.reports.get(&osd).is_some_and(|(at, report)| now.since(*at) < LIFETIME && !report.device_wait.is_zero())
    }

    /// Records which devices are at work, by the manager's statistics, and forgets old reports.
    pub fn note_work(&mut self, now: Time, digest: &ClusterDigest) {
        self.reports.retain(|_, (at, _)| now.since(*at) < LIFETIME);
        self.slow_links_since.retain(|osd, _| self.reports.contains_key(osd));
        self.worked_at.retain(|_, at| now.since(*at) < RECOVERED_AFTER);
        self.very_slow.note(now, digest);
        let working = digest.osds.iter().filter(|osd| osd.device_cost_microseconds > 0);
        self.worked_at.extend(working.map(|osd| (osd.osd, now)));
    }
}
