//! Reports the writes that a rolled-back disk may have cost (decision 0621).
//!
//! Primaries send two findings about an OSD: that its disk was rolled back, and that a PG has followed its log
//! and discarded newer writes. Each alone is harmless, and stays in the leader's memory. Together they are stored, and
//! raise `OSD_ROLLED_BACK` until the operator accepts the loss.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use map::ClusterMap;
use serde::{Deserialize, Serialize};
use types::{EntityName, Epoch, Error, OsdId, PgId, Release, Result};

use crate::model::{
    draft::Draft,
    entry::encode_json,
    state::{State, reserved::ROLLBACK_PREFIX},
};

/// The command with which an OSD sends its findings, as lines of `OSD WRITE_EPOCH BOOT_EPOCH PG FINDING`.
pub(crate) const REPORT: &str = "osd report-rollbacks";
/// The most PGs that are named for one OSD. A record then fits into one value of the key-value store.
pub(crate) const PGS_MAX: usize = 1000;

/// The newest findings about each OSD.
#[derive(Debug, Clone, Default)]
pub(crate) struct Rollbacks(Arc<BTreeMap<OsdId, Findings>>);

/// The epochs between a write and a boot of the OSD that lacks it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Window {
    boot: Epoch,
    write: Epoch,
}

#[derive(Debug, Clone, Default)]
struct Findings {
    rolled_back: Option<Window>,
    discarded: BTreeMap<PgId, Window>,
}

impl Findings {
    /// Beyond [`PGS_MAX`], the oldest finding is dropped, so that harmless ones cannot hide a later rollback.
    fn note_discarded(&mut self, pg: PgId, window: Window) {
        self.discarded.entry(pg).and_modify(|known| *known = window.max(*known)).or_insert(window);
        if self.discarded.len() > PGS_MAX
            && let Some((_, oldest)) = self.discarded.iter().map(|(pg, window)| (*window, *pg)).min()
        {
            self.discarded.remove(&oldest);
        }
    }
}

/// The stored record of one OSD.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Record {
    boot: u32,
    /// The PGs that were reported for that boot. Primaries repeat their reports after an acceptance.
    pub reported: BTreeSet<PgId>,
    pub unaccepted: BTreeSet<PgId>,
}

pub(crate) fn decode(key: &str, stored: &[u8]) -> Result<Record> {
    serde_json::from_slice(stored).map_err(|error| Error::damaged(format!("cannot read stored key {key}: {error}")))
}

pub(crate) fn load(state: &State, draft: &Draft, osd: OsdId) -> Result<(String, Record)> {
    let key = format!("{ROLLBACK_PREFIX}{}", osd.0);
    let record = draft.key(state, &key).map(|stored| decode(&key, stored)).transpose()?;
    Ok((key, record.unwrap_or_default()))
}

/// Returns the OSD, the window, the PG, and whether the line proves a rollback.
fn parse(line: &str) -> Option<(OsdId, Window, PgId, bool)> {
    let words: Vec<&str> = line.split(' ').collect();
    let [osd, write, boot, pg, finding @ ("rolled-back" | "discarded")] = words[..] else { return None };
    let window = Window { boot: Epoch(boot.parse().ok()?), write: Epoch(write.parse().ok()?) };
    Some((OsdId(osd.parse().ok()?), window, pg.parse().ok()?, finding == "rolled-back"))
}

impl Rollbacks {
    /// Records a report. Only an OSD of the map can send one.
    pub fn note(&mut self, map: &ClusterMap, sender: &EntityName, input: &[u8]) -> Result<()> {
        if sender.osd_id().is_none_or(|osd| !map.osds.contains_key(&osd)) {
            return Err(Error::denied(format!("{sender} is not an OSD of the cluster")));
        }
        for line in String::from_utf8_lossy(input).lines() {
            let (osd, window, pg, is_proof) = parse(line).ok_or_else(|| {
                Error::invalid(format!("invalid finding `{line}`: expected OSD EPOCH EPOCH PGID rolled-back|discarded"))
            })?;
            // The OSD may have been removed since.
            if map.osds.get(&osd).is_none_or(|state| state.up_from < window.boot) {
                continue;
            }
            let findings = Arc::make_mut(&mut self.0).entry(osd).or_default();
            if is_proof {
                findings.rolled_back = findings.rolled_back.max(Some(window));
            } else {
                findings.note_discarded(pg, window);
            }
        }
        Ok(())
    }

    /// Stores the PGs that have followed a rolled-back disk.
    pub fn plan(&self, state: &State, draft: &mut Draft) -> Result<()> {
        if !draft.map().daemons_support(Release::SIXTH) {
            return Ok(());
        }
        for (osd, findings) in self.0.iter() {
            let Some(rollback) = findings.rolled_back else { continue };
            let (key, stored) = load(state, draft, *osd)?;
            let mut record = stored.clone();
            let overlaps = |window: &Window| window.write < rollback.boot && rollback.write < window.boot;
            for (pg, _) in findings.discarded.iter().filter(|(_, window)| overlaps(window)) {
                if record.boot < rollback.boot.0 {
                    record.boot = rollback.boot.0;
                    record.reported.clear();
                }
                if record.reported.len() < PGS_MAX && record.reported.insert(*pg) && record.unaccepted.len() < PGS_MAX {
                    record.unaccepted.insert(*pg);
                }
            }
            if record != stored {
                draft.set_key(key, Some(encode_json(&record)));
            }
        }
        Ok(())
    }
}
