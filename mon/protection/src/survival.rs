//! The worst that the loss of any one disk, host, rack or room does to a pool, to a service and to the whole cluster.
//!
//! A PG that is recovering counts with its worst case. A change of placement makes the pools that it concerns unknown
//! for a few seconds, and during an upgrade from release 6 all pools for 10 s.

use std::{
    cell::LazyCell,
    collections::{BTreeMap, BTreeSet},
};

use map::Pool;
use serde::{Deserialize, Serialize};
use types::OsdId;

use crate::{Copies, Level, Place, Service, Topology, topology::NO_BUCKET};

/// The effect of a failure, from worst to best.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Verdict {
    /// Acknowledged data or keys may be gone for good.
    MayLoseData,
    /// There are no current reports.
    Unknown,
    /// All data remains, but clients may have to wait for a repair.
    LosesNothing,
    /// All data remains, and clients continue to read and write.
    KeepsServing,
}

/// The verdict on the worst failure of one kind.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Finding {
    /// The verdict.
    pub verdict: Verdict,
    /// A failure domain whose loss has this verdict, unless the verdict holds for all of them.
    pub domain: Option<String>,
    /// Why the verdict is not better; empty for the best.
    pub cause: String,
}

impl Finding {
    const SAFE: Self = Self { verdict: Verdict::KeepsServing, domain: None, cause: String::new() };

    fn unknown(cause: String) -> Self {
        Self { verdict: Verdict::Unknown, domain: None, cause }
    }

    /// The failure domain as a message names it, such as `rack r1`.
    pub fn describe_domain(&self, level: Level) -> Option<String> {
        self.domain.as_deref().map(|domain| match domain {
            NO_BUCKET => format!("the hosts that are in no {level}"),
            _ => format!("{level} {domain}"),
        })
    }

    /// What is lost in this finding: the failure domain, or `a rack` if the verdict holds for every rack.
    pub fn describe_loss(&self, level: Level) -> String {
        self.describe_domain(level).unwrap_or_else(|| format!("a {level}"))
    }
}

/// The findings for each level that the cluster has.
pub type Survival = BTreeMap<Level, Finding>;

/// What one pool survives.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PoolSurvival {
    /// The findings.
    pub levels: Survival,
    /// The PGs whose verdict will be better once their data has been copied, for each level.
    pub pgs_moving: BTreeMap<Level, u64>,
}

impl PoolSurvival {
    /// Adapts the findings to a pool whose clients write to another pool while it serves only reads.
    pub fn allow_blocked_writes(&mut self) {
        let blocked = self.levels.values_mut().filter(|finding| finding.verdict == Verdict::LosesNothing);
        blocked.for_each(|finding| *finding = Finding::SAFE);
    }
}

impl Service {
    /// What the loss of some places means for the service.
    pub fn finding(&self, is_lost: impl Fn(&Place) -> bool) -> Finding {
        let left = self.places.iter().filter(|place| !is_lost(place)).count();
        let cause = match left {
            _ if left >= self.needed => return Finding::SAFE,
            0 => format!("no {} would remain", self.name),
            _ => format!("{left} of {} required {} would remain", self.needed, self.name),
        };
        let verdict = if self.holds_data { Verdict::MayLoseData } else { Verdict::LosesNothing };
        Finding { verdict, domain: None, cause }
    }

    /// The worst that the loss of one failure domain means for the service.
    pub fn worst(&self, level: Level) -> Finding {
        let domains = self.places.iter().map(|place| place.domain(level));
        let domains: BTreeSet<&str> = domains.filter(|domain| !domain.is_empty()).collect();
        let without = |domain: &str| Finding {
            domain: Some(domain.to_owned()),
            ..self.finding(|place| place.domain(level) == domain)
        };
        worst([self.finding(|_| false)].into_iter().chain(domains.into_iter().map(without)))
    }
}

/// The first of the worst findings.
fn worst(findings: impl IntoIterator<Item = Finding>) -> Finding {
    findings.into_iter().fold(Finding::SAFE, |worst, next| if next.verdict < worst.verdict { next } else { worst })
}

/// The copies of a PG with their places. A tally asks for each place dozens of times, and a topology may be large.
struct Located<'t> {
    copies: &'t Copies,
    topology: &'t Topology,
    places: Vec<(OsdId, Option<&'t Place>)>,
    /// Whether each copy is known to have a disk of its own.
    has_own_disks: bool,
}

impl<'t> Located<'t> {
    fn new(copies: &'t Copies, topology: &'t Topology) -> Self {
        let places: Vec<_> = copies.osds().iter().map(|osd| (*osd, topology.osds.get(osd))).collect();
        let disks: BTreeSet<&String> = places.iter().filter_map(|(_, place)| Some(&(*place)?.disk)).collect();
        Self { copies, topology, has_own_disks: disks.len() == places.len(), places }
    }

    fn domain_of(&self, osd: OsdId, level: Level) -> Option<&'t str> {
        self.places.iter().find(|(own, _)| *own == osd)?.1.map(|place| place.domain(level))
    }

    /// The verdict on the loss of each failure domain that has a copy.
    fn verdicts(&self, level: Level) -> impl Iterator<Item = (Verdict, Option<&'t str>)> {
        let mut domains: BTreeSet<_> = self.places.iter().map(|(osd, _)| self.domain_of(*osd, level)).collect();
        if domains.is_empty() {
            domains.insert(None);
        }
        domains.into_iter().map(move |domain| {
            let is_lost = |osd| self.domain_of(osd, level) == domain;
            let verdict = if self.has_own_disks {
                self.copies.without(is_lost).verdict_by_count()
            } else {
                self.copies.verdict(self.topology, is_lost)
            };
            (verdict, domain)
        })
    }
}

/// Counts the PGs of one pool that the loss of each failure domain would harm.
#[derive(Debug, Clone, Default)]
pub struct Tally {
    harmed: BTreeMap<(Level, Verdict, Option<String>), i64>,
    moving: BTreeMap<Level, i64>,
    unknown: u32,
}

impl Tally {
    /// Adds a PG with its present copies, and with those that the map plans.
    pub fn add(&mut self, present: &Copies, planned: &Copies, topology: &Topology, levels: &[Level]) {
        self.count(1, present, planned, topology, levels);
    }

    /// Undoes [`Self::add`].
    pub fn remove(&mut self, present: &Copies, planned: &Copies, topology: &Topology, levels: &[Level]) {
        self.count(-1, present, planned, topology, levels);
    }

    /// Notes that this many PGs may have fewer copies than were added.
    pub fn doubt(&mut self, pgs: u32) {
        self.unknown += pgs;
    }

    fn count(&mut self, change: i64, present: &Copies, planned: &Copies, topology: &Topology, levels: &[Level]) {
        let (located, planned) = (Located::new(present, topology), LazyCell::new(|| Located::new(planned, topology)));
        for level in levels.iter().copied() {
            let mut least = Verdict::KeepsServing;
            let domain_of = |osd| located.domain_of(osd, level);
            let is_too_few = |domain| present.without(|osd| domain_of(osd) == domain).is_below_min_size();
            for (verdict, domain) in located.verdicts(level) {
                least = least.min(verdict);
                // Copies that only share a disk still serve, so a domain whose loss stops the PG is named instead.
                let is_lesser = verdict == Verdict::LosesNothing
                    && !is_too_few(domain)
                    && present.osds().iter().any(|osd| is_too_few(domain_of(*osd)));
                if verdict < Verdict::KeepsServing && !is_lesser {
                    *self.harmed.entry((level, verdict, domain.map(str::to_owned))).or_default() += change;
                }
            }
            if least < Verdict::KeepsServing && planned.verdicts(level).all(|(verdict, _)| verdict > least) {
                *self.moving.entry(level).or_default() += change;
            }
        }
    }

    /// What the pool survives.
    pub fn finish(&self, pool: &Pool, levels: &[Level]) -> PoolSurvival {
        let of_pool = format!("of {} PGs of pool '{}'", pool.pg_num, pool.name);
        let mut survival = PoolSurvival { levels: Survival::new(), pgs_moving: BTreeMap::new() };
        for level in levels.iter().copied() {
            let moving = self.moving.get(&level).map_or(0, |pgs| pgs.unsigned_abs());
            let harmed = self.harmed.iter().find(|((own, ..), count)| *own == level && **count > 0);
            let known = harmed.map(|((_, verdict, domain), count)| {
                let effect = if *verdict == Verdict::MayLoseData { "may lose data" } else { "would block writes" };
                let remark = if moving > 0 { ", until their data has been copied" } else { "" };
                Finding {
                    verdict: *verdict,
                    domain: domain.clone(),
                    cause: format!("{count} {of_pool} {effect}{remark}"),
                }
            });
            let unknown = || Finding::unknown(format!("{} {of_pool} have no current report", self.unknown));
            survival.levels.insert(level, worst(known.into_iter().chain((self.unknown > 0).then(unknown))));
            survival.pgs_moving.insert(level, moving);
        }
        survival
    }
}

/// Assesses the cluster. `pools` is `None` while the PGs have not reported on their present placement.
pub fn assess(pools: Option<Vec<&PoolSurvival>>, topology: &Topology) -> Survival {
    let of_level = |level: Level| {
        let data = match &pools {
            Some(pools) => worst(pools.iter().filter_map(|pool| pool.levels.get(&level).cloned())),
            None => Finding::unknown("waiting for current PG statistics".to_owned()),
        };
        (level, worst([data].into_iter().chain(topology.services.iter().map(|service| service.worst(level)))))
    };
    topology.levels().into_iter().map(of_level).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_disk_that_two_replicas_share_is_named_as_the_one_that_stops_writes() {
        let osds = [0, 1, 2].map(OsdId);
        let places =
            ["hdd", "ssd", "ssd"].map(|disk| Place { disk: disk.into(), host: "a".into(), buckets: [].into() });
        let topology = Topology { osds: osds.into_iter().zip(places).collect(), ..Topology::default() };
        let (mut tally, copies) = (Tally::default(), Copies::replicas(&osds, 2));
        tally.add(&copies, &copies, &topology, &[Level::Disk]);
        assert_eq!(tally.harmed, [((Level::Disk, Verdict::LosesNothing, Some("ssd".to_owned())), 1)].into());
    }

    #[test]
    fn a_loss_is_that_of_a_named_domain_of_the_hosts_outside_all_domains_or_of_any_domain() {
        let describe = |domain: Option<&str>| {
            Finding { domain: domain.map(str::to_owned), ..Finding::SAFE }.describe_loss(Level::Room)
        };
        assert_eq!(describe(Some("east")), "room east");
        assert_eq!(describe(Some(NO_BUCKET)), "the hosts that are in no room");
        assert_eq!(describe(None), "a room");
    }
}
