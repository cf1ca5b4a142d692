//! Evidence that a rolled-back disk has cost writes that no commit floor protected (decision 0621).
//!
//! Within one PG, such a disk looks like one that crashed before those writes. Another PG can prove the rollback, so
//! primaries only collect the evidence, and the monitors combine it.

use std::{cmp::Ordering, collections::BTreeMap, fmt, time::Duration};

use types::{Epoch, LogVersion, OsdId, PgId, Time};
use wire::{PgInfo, PgLogSlice};

use super::{
    PeeringHandler,
    rollback::{is_given_up, protected_floor},
};
use crate::{PeerId, stored::Resumption};

/// For how long a primary repeats a finding. A new leader of the monitors does not know the earlier reports.
const REPORTED_FOR: Duration = Duration::from_secs(3600);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Finding {
    /// The OSD lacks a write that it had committed.
    RolledBack,
    /// The history continues from the OSD's log, and discards a peer's writes from before the OSD's boot.
    Discarded,
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::RolledBack => "rolled-back",
            Self::Discarded => "discarded",
        })
    }
}

/// The findings of one PG, which outlast intervals. Each has the epochs of the lacking write and of the OSD's boot, and
/// the end of its reports.
#[derive(Debug, Default)]
pub(crate) struct RollbackEvidence(BTreeMap<(OsdId, Finding), (Epoch, Epoch, Time)>);

impl RollbackEvidence {
    /// One line for each current finding: `OSD WRITE_EPOCH BOOT_EPOCH PG FINDING`.
    pub fn lines(&self, pg: PgId, now: Time) -> impl Iterator<Item = String> {
        let current = self.0.iter().filter(move |(_, (_, _, end))| now < *end);
        current
            .map(move |((osd, finding), (write, boot, _))| format!("{} {} {} {pg} {finding}\n", osd.0, write.0, boot.0))
    }
}

impl PeeringHandler<'_> {
    /// Compares the PG infos with the authoritative log, which is `fetched` or else the local one. Must run before the
    /// local log is merged.
    pub(super) fn collect_rollback_evidence(&mut self, fetched: Option<&PgLogSlice>) {
        let view = self.view;
        let head =
            fetched.map_or(self.meta.log().head(), |log| log.entries.last().map_or(log.tail, |last| last.version));
        let is_lacking = |version: LogVersion| match fetched {
            None => self.meta.has_skipped(version),
            Some(log) => {
                version > log.tail && log.entries.binary_search_by_key(&version, |entry| entry.version).is_err()
                    || log.requests.iter().filter_map(Resumption::of_outcome).any(|resumed| resumed.excludes(version))
            }
        };
        let infos = self.peers.iter().map(|(peer, known)| (*peer, &known.info)).chain([(view.me, self.meta.info())]);
        let infos: Vec<_> =
            infos.filter(|(_, info)| info.is_whole() && info.last_epoch_started > Epoch::ZERO).collect();
        let mut findings = Vec::new();
        for &(holder, newer) in infos.iter().filter(|(peer, info)| !is_given_up(view, peer.osd, info)) {
            let floor = protected_floor(view, holder.osd, newer).unwrap_or_default();
            let (is_floor_lacking, is_head_lacking) = (is_lacking(floor), is_lacking(newer.last_update));
            for &(peer, info) in &infos {
                // A peer that was absent at a write has only copied the log of the rolled-back disk.
                let is_followed = |write| info.last_update == head && self.has_acted_at(peer, write) != Some(false);
                let is_behind = info.last_update < floor && self.has_committed((peer, info), floor, newer);
                if is_behind || is_floor_lacking && is_followed(floor) {
                    findings.push((peer.osd, Finding::RolledBack, floor));
                } else if !is_floor_lacking && is_head_lacking && is_followed(newer.last_update) {
                    findings.push((peer.osd, Finding::Discarded, newer.last_update));
                }
            }
        }
        for (osd, finding, write) in findings {
            // A disk can return from a copy only while its OSD is stopped.
            if let Some(state) = view.map.osds.get(&osd).filter(|state| state.up_from > write.epoch) {
                self.evidence.0.insert((osd, finding), (write.epoch, state.up_from, self.out.now + REPORTED_FOR));
            }
        }
    }

    /// Whether a peer must have had `floor`, the commit floor of `holder`.
    fn has_committed(&self, (peer, info): (PeerId, &PgInfo), floor: LogVersion, holder: &PgInfo) -> bool {
        match info.last_epoch_started.cmp(&holder.last_epoch_started) {
            Ordering::Equal => true,
            Ordering::Greater => self.has_acted_at(peer, floor) != Some(false),
            // A later interval can raise the floor to a write that was in flight when the peer left.
            Ordering::Less => {
                floor.epoch >= holder.last_interval_started && self.has_acted_at(peer, floor) == Some(true)
            }
        }
    }

    /// Whether a peer was in the acting set of a write; `None` if that interval is forgotten.
    fn has_acted_at(&self, peer: PeerId, write: LogVersion) -> Option<bool> {
        let past = self.meta.past().list().iter().find(|past| (past.first..=past.last).contains(&write.epoch))?;
        Some(self.view.interval.acting_in(past).any(|acting| acting == peer))
    }
}
