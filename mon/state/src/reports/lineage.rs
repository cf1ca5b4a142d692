//! Whether the OSDs have the monitors' history of maps (decision 0520).
//!
//! Owns: what each OSD has recently presented, and the verdict that follows. Does not know: what an OSD does with a map.
//!
//! Invariants
//! 1. An OSD that has presented another history does not boot.
//! 2. While such an OSD reports and no majority of the OSDs confirms the monitors, the leader only reserves client ids.

use std::{collections::BTreeMap, time::Duration};

use map::ClusterMap;
use types::{Epoch, Error, OsdId, Result, Time, limits};

/// OSDs repeat their beacons, boot requests and reports every second.
const LIFETIME: Duration = Duration::from_secs(10);

#[derive(Debug, Clone)]
struct Claim {
    pub at: Time,
    /// How the OSD's history differs from the monitors', if it does.
    conflict: Option<String>,
}

/// The latest claim of each OSD.
#[derive(Debug, Clone, Default)]
pub(crate) struct Lineage {
    claims: BTreeMap<OsdId, Claim>,
    /// How much longer an agreement counts, because an idle OSD of a large cluster sends fewer beacons.
    beacon_interval: Duration,
}

impl Lineage {
    /// Notes that an OSD has another history.
    pub fn note_conflict(&mut self, now: Time, osd: OsdId, conflict: String) {
        if osd.0 >= limits::OSD_COUNT_MAX {
            return;
        }
        if self.conflict_of(now, osd).is_none() {
            tracing::warn!("{conflict}");
        }
        self.claims.insert(osd, Claim { at: now, conflict: Some(conflict) });
    }

    /// Notes that an OSD's newest map is one of the monitors' own.
    pub fn note_agreement(&mut self, now: Time, osd: OsdId) {
        if osd.0 < limits::OSD_COUNT_MAX {
            self.claims.insert(osd, Claim { at: now, conflict: None });
        }
    }

    /// Notes an epoch that came without a checksum, which can prove a conflict but cannot end one. `newest` is the
    /// highest epoch that the monitors may have published.
    pub fn note_epoch(&mut self, now: Time, osd: OsdId, epoch: Epoch, newest: Epoch) {
        if epoch > newest {
            self.note_conflict(now, osd, format!("osd.{osd} has epoch {epoch}, which is newer than the monitors' map"));
        } else if epoch > Epoch::ZERO && self.conflict_of(now, osd).is_none() {
            self.note_agreement(now, osd);
        }
    }

    /// Forgets the claims that were not repeated.
    pub fn expire(&mut self, now: Time, beacon_interval: Duration) {
        self.beacon_interval = beacon_interval;
        self.claims.retain(|_, claim| now.since(claim.at) < LIFETIME + beacon_interval);
    }

    fn agrees(&self, now: Time, claim: &Claim) -> bool {
        claim.conflict.is_none() && now.since(claim.at) < LIFETIME + self.beacon_interval
    }

    fn conflict_of(&self, now: Time, osd: OsdId) -> Option<&str> {
        self.claims.get(&osd).filter(|claim| now.since(claim.at) < LIFETIME)?.conflict.as_deref()
    }

    /// The OSDs that have another history, each with the evidence.
    pub fn conflicts(&self, now: Time) -> impl Iterator<Item = (OsdId, &str)> {
        let recent = self.claims.iter().filter(move |(_, claim)| now.since(claim.at) < LIFETIME);
        recent.filter_map(|(osd, claim)| Some((*osd, claim.conflict.as_deref()?)))
    }

    /// Whether an OSD has recently presented the monitors' own history.
    pub fn is_confirmed(&self, now: Time) -> bool {
        self.claims.values().any(|claim| self.agrees(now, claim))
    }

    /// Refuses an OSD that has another history.
    pub fn check_osd(&self, now: Time, osd: OsdId) -> Result<()> {
        let Some(conflict) = self.conflict_of(now, osd) else { return Ok(()) };
        Err(Error::internal(format!("{conflict}; it stays down and keeps its data, see `ika health detail`")))
    }

    /// Fails with `Retry` while the monitors must be assumed to have lost history.
    pub fn check_monitors(&self, now: Time, map: &ClusterMap) -> Result<()> {
        let Some((_, conflict)) = self.conflicts(now).next() else { return Ok(()) };
        let unknown = self.conflicts(now).filter(|(osd, _)| !map.osds.contains_key(osd)).count();
        let agrees = |claim: &Claim| self.agrees(now, claim);
        let confirming = map.osds.keys().filter(|osd| self.claims.get(osd).is_some_and(agrees)).count();
        if 2 * confirming > map.osds.len() + unknown {
            return Ok(());
        }
        Err(Error::retry(format!(
            "the monitors are behind the OSDs, as after a restore from an older copy, and accept no changes: \
             {conflict}. Stop the monitors and the OSDs, and run `ika mon rebuild` with --from-monitor and --from-osds"
        )))
    }
}
