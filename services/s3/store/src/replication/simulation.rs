//! Sites that all replicate one key to each other. Their clocks differ and rarely advance, so writes often share a
//! millisecond. Requests are lost, repeated and reordered, and replies are lost.

use std::collections::{BTreeMap, BTreeSet};

use tests_kit::{count, for_each_seed};
use types::{Seed, SeededRandom};

use super::{
    Configuration, Destination, Rule,
    replica::{Decision, Found, Replica, Tombstone, WINDOW, merged_retention},
    state::{Outcome, Phase, next_position},
};
use crate::{
    lock::{Mode, Retention},
    objects::{Version, VersionId},
};

const KEY: &str = "k";

struct Site {
    rules: Configuration,
    now_ms: u64,
    /// By position.
    versions: BTreeMap<u64, Version>,
    tombstones: BTreeMap<String, Tombstone>,
    /// The ETags, which are unique, of the versions that clients have deleted here.
    deleted: BTreeSet<String>,
}

#[derive(Clone)]
struct Attempt {
    from: usize,
    to: usize,
    sent: Version,
}

struct World {
    random: SeededRandom,
    sites: Vec<Site>,
    in_flight: Vec<Attempt>,
    /// Every write with an id of its own, by ETag.
    written: BTreeSet<String>,
    /// Replicas that did not get the position that they have at their origin.
    displaced: u64,
}

fn destination(site: usize) -> Destination {
    Destination { remote: format!("site-{site}"), bucket: "b".into() }
}

impl Site {
    fn remove(&mut self, position: u64) -> Version {
        let old = self.versions.remove(&position).unwrap();
        if old.replication.is_shared() {
            self.tombstones.insert(old.shown_id(), Tombstone { modified_ms: old.modified_ms, etag: old.etag.clone() });
        }
        old
    }

    /// Returns whether the replica was displaced.
    fn receive(&mut self, replica: &Replica, has_content: bool) -> bool {
        let window = replica.position.saturating_sub(WINDOW)..=replica.position + WINDOW;
        let found = Found {
            same: self.versions.values().find(|version| version.shown_id() == replica.id).cloned(),
            tombstone: self.tombstones.get(&replica.id).cloned(),
            neighbours: self.versions.range(window).map(|(_, version)| version.clone()).collect(),
        };
        match replica.decide(&found, self.now_ms) {
            Decision::Merge(new) => {
                let old = self.versions.insert(new.position, new.clone()).unwrap();
                let until = |version: &Version| version.lock.retention.map(|kept| kept.until_ms);
                assert!(until(&new) >= until(&old), "a retention became shorter");
                assert_eq!(new.replication.progress, old.replication.progress, "a merge would be sent back");
            }
            Decision::Insert(new) if has_content => {
                assert!(!self.deleted.contains(&new.etag), "the deleted version {} came back", new.etag);
                found.same.iter().for_each(|old| drop(self.remove(old.position)));
                let is_displaced = new.position != replica.position;
                assert_eq!(self.versions.insert(new.position, new), None);
                return is_displaced;
            }
            _ => {}
        }
        false
    }

    fn scan(&mut self) {
        for version in self.versions.values_mut() {
            for to in self.rules.destinations() {
                if version.is_due_in_scan(KEY, &self.rules, to, self.rules.resync_ms) {
                    version.replication.queue(to, Phase::Data, self.now_ms);
                }
            }
        }
    }
}

impl World {
    fn new(seed: Seed, sites: usize) -> Self {
        let mut random = SeededRandom::new(seed);
        let site = |own: usize| {
            let rule = |other| Rule {
                destination: destination(other),
                sends_markers: true,
                sends_existing: true,
                sends_replica_changes: true,
                ..Rule::default()
            };
            let rules = (0..sites).filter(|other| *other != own).map(rule).collect();
            let null = Version { etag: format!("null-{own}"), modified_ms: random.below(2), ..Version::default() };
            Site {
                rules: Configuration { rules, ..Configuration::default() },
                now_ms: 100 + random.below(3),
                versions: random.chance(2, 3).then_some((0, null)).into_iter().collect(),
                tombstones: BTreeMap::new(),
                deleted: BTreeSet::new(),
            }
        };
        let sites = (0..sites).map(site).collect();
        Self { random, sites, in_flight: Vec::new(), written: BTreeSet::new(), displaced: 0 }
    }

    fn pick(&mut self, count: usize) -> usize {
        usize::try_from(self.random.below(count.max(1) as u64)).unwrap()
    }

    fn write(&mut self, at: usize) {
        let site = &mut self.sites[at];
        let position = next_position(site.versions.keys().next_back().copied(), site.now_ms);
        let (id, etag) = (VersionId::Unique { position, nonce: self.random.draw() }, self.written.len().to_string());
        let (is_marker, modified_ms) = (self.random.chance(1, 4), site.now_ms);
        let mut version = Version { id, position, etag: etag.clone(), is_marker, modified_ms, ..Version::default() };
        version.track_creation(KEY, &site.rules, site.now_ms);
        site.versions.insert(position, version);
        self.written.insert(etag);
    }

    /// A client deletes a version, or changes its tags or lock.
    fn change(&mut self, at: usize) {
        let (nth, value) = (self.pick(self.sites[at].versions.len()), self.random.below(1000));
        let site = &mut self.sites[at];
        let Some(old) = site.versions.values().nth(nth).cloned() else { return };
        let mut new = old.clone();
        match self.random.below(6) {
            0 => return drop((site.remove(old.position), site.deleted.insert(old.etag))),
            _ if old.is_marker => return,
            1 => new.lock.legal_hold = Some(value % 2 == 0),
            2 => {
                let until_ms = old.lock.retention.map_or(10_000, |kept| kept.until_ms) + value;
                new.lock.retention = Some(Retention { mode: Mode::Compliance, until_ms });
            }
            3 => new.attributes.extension.tags.clear(),
            _ => new.attributes.extension.tags = [("t".into(), value.to_string())].into(),
        }
        new.track_change(&old, KEY, Some(&site.rules), site.now_ms);
        site.versions.insert(old.position, new);
    }

    fn attempts(&self, from: usize) -> Vec<Attempt> {
        let pairs = self.sites[from].versions.values().flat_map(|sent| (0..self.sites.len()).map(move |to| (sent, to)));
        let pending =
            pairs.filter(|(sent, to)| sent.replication.to(destination(*to).id()).is_some_and(|it| it.is_pending()));
        pending.map(|(sent, to)| Attempt { from, to, sent: sent.clone() }).collect()
    }

    fn deliver(&mut self, Attempt { from, to, sent }: &Attempt, has_reply: bool) {
        let has_content = sent.replication.to(destination(*to).id()).unwrap().phase == Phase::Data;
        let is_resync = self.sites[*from].rules.resync_ms > 0;
        assert!(!has_content || is_resync || !sent.replication.is_replica(), "a replica is sent on");
        let replica = if has_content { Replica::of(sent) } else { Replica::of_change(sent) };
        self.displaced += u64::from(self.sites[*to].receive(&replica, has_content));
        if let Some(now) = self.sites[*from].versions.values_mut().find(|now| has_reply && now.id == sent.id) {
            now.track_outcome(sent, destination(*to).id(), &Outcome::Sent(None));
        }
    }

    fn step(&mut self) {
        let at = self.pick(self.sites.len());
        match self.random.below(100) {
            0..15 => self.write(at),
            15..35 => self.change(at),
            35..40 => self.sites[at].now_ms += self.random.below(3),
            40..43 => self.sites[at].scan(),
            43 if self.random.chance(1, 4) => self.sites[at].rules.resync_ms = self.sites[at].now_ms,
            44..70 => {
                let attempts = self.attempts(at);
                let nth = self.pick(attempts.len());
                self.in_flight.extend(attempts.into_iter().nth(nth));
            }
            _ if !self.in_flight.is_empty() => {
                let nth = self.pick(self.in_flight.len());
                let is_repeated = self.random.chance(1, 3);
                let attempt = if is_repeated { self.in_flight[nth].clone() } else { self.in_flight.swap_remove(nth) };
                if self.random.chance(4, 5) {
                    let has_reply = self.random.chance(2, 3);
                    self.deliver(&attempt, has_reply);
                }
            }
            _ => {}
        }
    }

    /// One round without faults must send everything. The requests that were delayed arrive afterwards.
    fn settle(&mut self) {
        self.sites.iter_mut().for_each(Site::scan);
        for from in 0..self.sites.len() {
            self.attempts(from).iter().for_each(|attempt| self.deliver(attempt, true));
        }
        std::mem::take(&mut self.in_flight).iter().for_each(|attempt| self.deliver(attempt, true));
        assert!((0..self.sites.len()).all(|from| self.attempts(from).is_empty()), "the sites keep sending");
    }

    /// What clients see at each site of the versions that no client has deleted, oldest first.
    fn views<T>(&self, show: impl Fn(&Version) -> T) -> Vec<Vec<T>> {
        let is_deleted = |etag: &String| self.sites.iter().any(|site| site.deleted.contains(etag));
        let is_null_deleted = (0..self.sites.len()).any(|site| is_deleted(&format!("null-{site}")));
        let stays =
            |version: &&Version| !(is_deleted(&version.etag) || version.id == VersionId::Null && is_null_deleted);
        for (site, etag) in self.sites.iter().flat_map(|site| self.written.iter().map(move |etag| (site, etag))) {
            assert!(is_deleted(etag) || site.versions.values().any(|it| it.etag == *etag), "the write {etag} is lost");
        }
        self.sites.iter().map(|site| site.versions.values().filter(stays).map(&show).collect()).collect()
    }
}

fn run(seed: Seed, sites: usize) -> World {
    let mut world = World::new(seed, sites);
    (0..20 + seed.0 % 400).for_each(|_| world.step());
    world.settle();
    world
}

fn identity(version: &Version) -> (String, String, u64, bool) {
    (version.shown_id(), version.etag.clone(), version.modified_ms, version.is_marker)
}

#[test]
fn two_sites_converge_on_versions_order_tags_and_locks() {
    for_each_seed(0..count(200, 20_000), |seed| {
        let views = run(seed, 2).views(|it| (identity(it), it.attributes.extension.tags.clone(), it.lock));
        assert_eq!(views[0], views[1]);
    });
}

#[test]
fn three_sites_converge_on_versions_and_order() {
    for_each_seed(0..count(50, 5000), |seed| {
        let views = run(seed, 3).views(identity);
        assert!(views.iter().all(|view| *view == views[0]), "{views:?}");
    });
}

#[test]
fn the_simulation_has_writes_in_the_same_millisecond() {
    assert!((100..110).map(|seed| run(Seed(seed), 2).displaced).sum::<u64>() >= 10);
}

#[test]
fn compliance_in_force_is_never_traded_for_longer_governance() {
    let [compliance, governance] =
        [(Mode::Compliance, 10), (Mode::Governance, 20)].map(|(mode, until_ms)| Some(Retention { mode, until_ms }));
    assert_eq!([9, 10].map(|now_ms| merged_retention(compliance, governance, now_ms)), [compliance, governance]);
    assert_eq!([compliance, None].map(|other| merged_retention(governance, other, 9)), [governance; 2]);
}
