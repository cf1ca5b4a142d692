//! The replicas or shards of one placement group (PG), and what remains of them after a failure.

use std::collections::BTreeSet;

use map::{HOLE, Pool};
use types::OsdId;
use wire::{PgStateFlags, PgStatistics};

use crate::{Topology, Verdict};

/// The copies of a PG that exist.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Copies {
    /// One entry for each copy. While a PG is remapped, one OSD can hold several of its shards.
    osds: Vec<OsdId>,
    /// The most copies that may lack any one object. Reports do not say which copies these are.
    incomplete: usize,
    /// Whether a scrub has found a bad copy.
    is_damaged: bool,
    data_shards: usize,
    min_size: usize,
}

impl Copies {
    /// Complete copies on these OSDs.
    pub fn complete(pool: &Pool, osds: impl IntoIterator<Item = OsdId>) -> Self {
        Self {
            osds: osds.into_iter().filter(|osd| *osd != HOLE).collect(),
            incomplete: 0,
            is_damaged: false,
            data_shards: pool.data_shards() as usize,
            min_size: pool.write_min_size() as usize,
        }
    }

    #[cfg(test)]
    pub(crate) fn replicas(osds: &[OsdId], min_size: usize) -> Self {
        Self { osds: osds.to_vec(), incomplete: 0, is_damaged: false, data_shards: 1, min_size }
    }

    /// The copies that the primary has reported. The targets of a backfill are not among them.
    pub fn reported(pool: &Pool, report: &PgStatistics) -> Self {
        let copies = Self::complete(pool, report.acting.iter().copied());
        let absent = u64::from(pool.size).saturating_sub(copies.osds.len() as u64);
        let mut copies = copies.lacking(report.degraded_copies.saturating_sub(report.objects.saturating_mul(absent)));
        let is_stuck = [PgStateFlags::DOWN, PgStateFlags::INCOMPLETE].iter().any(|flag| report.state.contains(*flag));
        if is_stuck || report.unfound_objects > 0 {
            copies.incomplete = copies.osds.len();
        }
        copies.is_damaged = report.state.contains(PgStateFlags::INCONSISTENT);
        copies
    }

    /// Whether a report in this state is current, and comes from a primary that has compared all copies.
    pub fn is_conclusive(state: PgStateFlags) -> bool {
        (state.contains(PgStateFlags::ACTIVE) || state.contains(PgStateFlags::PEERED))
            && !state.contains(PgStateFlags::STALE)
    }

    /// The copies while recovery still has to write this many replicas or shards of objects.
    ///
    /// All of them may belong to one object, as long as that object can be read.
    #[must_use]
    pub fn lacking(self, missing: u64) -> Self {
        let redundant = self.osds.len().saturating_sub(self.data_shards);
        let incomplete = usize::try_from(missing).unwrap_or(usize::MAX).min(redundant);
        Self { incomplete: incomplete.max(self.incomplete), ..self }
    }

    /// The copies that are left without some OSDs.
    #[must_use]
    pub fn without(&self, is_lost: impl Fn(OsdId) -> bool) -> Self {
        Self { osds: self.osds.iter().copied().filter(|osd| !is_lost(*osd)).collect(), ..*self }
    }

    /// The copies as they will be after recovery and repair.
    #[must_use]
    pub fn repaired(&self) -> Self {
        Self { osds: self.osds.clone(), incomplete: 0, is_damaged: false, ..*self }
    }

    /// The OSD of each copy.
    pub fn osds(&self) -> &[OsdId] {
        &self.osds
    }

    /// How many of the copies lack no object.
    pub fn complete_count(&self) -> usize {
        self.osds.len().saturating_sub(self.incomplete)
    }

    /// How many copies must fail before data may be lost. Zero if that can be the case already.
    fn fatal_count(&self) -> usize {
        (self.osds.len() + 1).saturating_sub(self.data_shards + self.incomplete + usize::from(self.is_damaged))
    }

    pub(crate) fn is_below_min_size(&self) -> bool {
        self.osds.len() < self.min_size + self.incomplete
    }

    /// What the loss of some OSDs means for the PG.
    ///
    /// The PG keeps serving with `min_size` complete copies. They must be on `min_size` disks, unless they were on fewer
    /// before and the loss takes none of those away.
    pub fn verdict(&self, topology: &Topology, is_lost: impl Fn(OsdId) -> bool) -> Verdict {
        let left = self.without(is_lost);
        let disks = |copies: &Self| copies.osds.iter().map(|osd| topology.disk_of(*osd)).collect::<BTreeSet<_>>().len();
        match left.verdict_by_count() {
            Verdict::KeepsServing if disks(&left) < disks(self).min(self.min_size) => Verdict::LosesNothing,
            verdict => verdict,
        }
    }

    /// The verdict if only these copies are left, and no two of them share a disk.
    pub(crate) fn verdict_by_count(&self) -> Verdict {
        if self.fatal_count() == 0 {
            Verdict::MayLoseData
        } else if self.is_below_min_size() {
            Verdict::LosesNothing
        } else {
            Verdict::KeepsServing
        }
    }

    /// The fewest failure domains whose loss may lose data. Among domains with equally many copies, the first wins.
    pub fn fewest_fatal<T: PartialEq>(&self, domain_of: impl Fn(OsdId) -> T) -> Vec<T> {
        let mut domains: Vec<(T, usize)> = Vec::new();
        for domain in self.osds.iter().map(|osd| domain_of(*osd)) {
            match domains.iter_mut().find(|(known, _)| *known == domain) {
                Some((_, copies)) => *copies += 1,
                None => domains.push((domain, 1)),
            }
        }
        domains.sort_by_key(|(_, copies)| std::cmp::Reverse(*copies));
        let mut count = self.fatal_count();
        let needed = domains.into_iter().take_while(|(_, copies)| {
            let is_needed = count > 0;
            count = count.saturating_sub(*copies);
            is_needed
        });
        needed.map(|(domain, _)| domain).collect()
    }
}
