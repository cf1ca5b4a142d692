//! Two sites with clients, an operator and a worker each. Every observation and every action is a separate step, after
//! which a process may crash, the link may fail, and a site may return to a snapshot of its machine.
//! The content of a replica is the set of the writes that it has.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use tests_kit::{count, for_each_seed_in_parallel};
use types::{Error, Result, Seed, SeededRandom};

use crate::{Action, Checkpoint, Machine, Operation, Replica, Role, Step, key};

type Writes = BTreeSet<u64>;

/// Stands for the content of an unfinished copy.
const TORN: u64 = 0;
const SYNC: Operation = Operation::Sync { resync: false };

/// Faults of a shell that the simulation must find.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Bug {
    NoHandOver,
    NoRollBack,
    NoInspection,
    AlwaysResync,
    /// Takes every snapshot of the source's generations for a part of its past.
    TrustsGeneration,
}

#[derive(Clone, Default)]
struct Site {
    replica: Replica,
    content: Writes,
    snapshots: BTreeMap<String, Writes>,
    /// The process that has the lock.
    lock: Option<usize>,
}

/// One operation in progress.
struct Process {
    site: usize,
    operation: Operation,
    machine: Machine,
    /// The keys are read first, and the rest in a later step.
    keys: Option<[BTreeMap<String, String>; 2]>,
    actions: VecDeque<Action>,
    is_half_done: bool,
}

struct World {
    random: SeededRandom,
    bug: Option<Bug>,
    sites: [Site; 2],
    /// The snapshots of the sites' machines. `None` if the sites never return to one.
    machines: Option<[Site; 2]>,
    /// The operators of both sites, and then their workers.
    processes: [Option<Process>; 4],
    /// Volumes do not refuse the writes of clients, and their snapshots can be removed.
    is_volume: bool,
    allows_force: bool,
    is_linked: bool,
    clock: u64,
    /// The acknowledged writes that no operator has given up.
    needed: Writes,
    /// Promotions that move the role to the other site.
    promotions: u64,
    violation: Option<&'static str>,
}

impl World {
    fn new(seed: Seed, bug: Option<Bug>) -> Self {
        let mut random = SeededRandom::new(seed);
        let mut sites = ["east", "west"].map(|name| {
            let keys = [(key::ID.to_owned(), "1".to_owned())].into();
            Site { replica: Replica::new(name.to_owned(), name.to_owned(), keys, name == "east"), ..Site::default() }
        });
        if random.below(4) == 0 {
            // A pair that release 3 has synced.
            for site in &mut sites {
                site.replica.snapshots.push(".mirror.3".to_owned());
                site.snapshots.insert(".mirror.3".to_owned(), Writes::new());
            }
        }
        let (is_volume, allows_force) = (random.below(2) == 0, random.below(2) == 0);
        // A site that has returned may be a second primary, or lack a hand-over, as after a forced promotion.
        let machines = (allows_force && random.below(2) == 0).then(|| sites.clone());
        let (processes, needed, violation) = Default::default();
        let (is_linked, clock, promotions) = (true, 1, 0);
        Self {
            random,
            bug,
            sites,
            machines,
            processes,
            is_volume,
            allows_force,
            is_linked,
            clock,
            needed,
            promotions,
            violation,
        }
    }

    fn replicas(&self) -> [&Replica; 2] {
        self.sites.each_ref().map(|site| &site.replica)
    }

    fn require(&mut self, condition: bool, violation: &'static str) {
        self.violation = self.violation.or((!condition).then_some(violation));
    }

    fn as_observed(&self, mut local: Replica, peer: &Replica) -> Replica {
        if let Some(newest) = peer.newest().filter(|_| self.bug == Some(Bug::TrustsGeneration)) {
            local.keys.insert(key::SENT.to_owned(), format!("{} {newest}", peer.id));
        }
        local
    }

    fn holds(&self, write: u64) -> bool {
        self.sites.iter().any(|site| {
            let newest = site.replica.newest().map(|newest| &site.snapshots[newest]);
            site.content.contains(&write) || newest.is_some_and(|writes| writes.contains(&write))
        })
    }

    /// The site's processes end, and so does the peer's sync. Writes that only this site had are lost.
    fn revert(&mut self, at: usize) {
        let Some(saved) = self.machines.as_ref().map(|machines| machines[at].clone()) else { return };
        [at, 2, 3].into_iter().for_each(|index| self.end(index));
        self.sites[at] = Site { lock: None, ..saved };
        // An unfinished copy does not count, because a promotion undoes it.
        for site in self.sites.iter_mut().filter(|site| site.replica.has(key::PROGRESS)) {
            site.content = [TORN].into();
        }
        self.needed = self.needed.iter().copied().filter(|write| self.holds(*write)).collect();
    }

    fn start(&mut self, index: usize, operation: Operation) -> Result<()> {
        let (site, is_sync) = (index % 2, index >= 2);
        let bug = self.bug.filter(|bug| is_sync && *bug == Bug::AlwaysResync);
        let operation = bug.map_or(operation, |_| Operation::Sync { resync: true });
        let peer = &self.sites[1 - site].replica;
        if !Machine::check(
            operation,
            &self.as_observed(self.sites[site].replica.clone(), peer),
            is_sync.then_some(peer),
        )? {
            return Ok(());
        }
        // A volume locks both replicas. The previous holder of a lock is fenced.
        let needs_local = self.is_volume || matches!(operation, Operation::Promote { .. });
        for locked in [needs_local.then_some(site), is_sync.then_some(1 - site)].into_iter().flatten() {
            if let Some(holder) = self.sites[locked].lock {
                // A holder that is only slow is seldom taken for dead.
                if self.random.below(20) > 0 {
                    self.end(index);
                    return Ok(());
                }
                self.end(holder);
            }
            self.sites[locked].lock = Some(index);
        }
        let (machine, actions) = (Machine::new(operation, self.random.draw()), VecDeque::new());
        self.processes[index] = Some(Process { site, operation, machine, keys: None, actions, is_half_done: false });
        Ok(())
    }

    fn end(&mut self, index: usize) {
        self.processes[index] = None;
        self.sites.iter_mut().for_each(|site| site.lock = site.lock.filter(|holder| *holder != index));
    }

    /// Returns the result of the process when it has ended.
    fn advance(&mut self, index: usize) -> Option<Result<()>> {
        let Some(mut process) = self.processes[index].take() else { return Some(Ok(())) };
        let outcome = self.advance_process(&mut process, index >= 2);
        self.processes[index] = Some(process);
        if outcome != Ok(false) {
            self.end(index);
        }
        outcome.map(|is_done| is_done.then_some(())).transpose()
    }

    fn advance_process(&mut self, process: &mut Process, is_sync: bool) -> Result<bool> {
        let (local, peer) = (process.site, 1 - process.site);
        if is_sync && !self.is_linked {
            return Err(Error::retry("no link"));
        }
        let Some(action) = process.actions.pop_front() else {
            let Some([local_keys, peer_keys]) = process.keys.take() else {
                process.keys = Some([local, peer].map(|site| self.sites[site].replica.keys.clone()));
                return Ok(false);
            };
            let observe = |site: usize, keys| Replica { keys, ..self.sites[site].replica.clone() };
            let (local, peer) = (observe(local, local_keys), observe(peer, peer_keys));
            let local = self.as_observed(local, &peer);
            process.actions = process.machine.handle(&local, is_sync.then_some(&peer), self.clock)?.into();
            return Ok(process.actions.is_empty());
        };
        let snapshot = match &action {
            Action::Local(step) => return self.perform(local, step, process.operation).map(|()| false),
            Action::Peer(step) => return self.perform(peer, step, process.operation).map(|()| false),
            Action::Resume { .. } => self.sites[peer].replica.checkpoint()?.unwrap_or_default().step,
            Action::Copy(snapshot) => snapshot.clone(),
        };
        let Some(content) = self.sites[local].snapshots.get(&snapshot).cloned() else {
            return if matches!(action, Action::Copy(_)) { Err(Error::not_found("no snapshot")) } else { Ok(false) };
        };
        let target = &mut self.sites[peer];
        if target.replica.holds(&snapshot) && !target.replica.has(key::PROGRESS) {
            return Ok(false);
        }
        process.is_half_done = !process.is_half_done;
        if process.is_half_done {
            target.replica.keys.insert(key::PROGRESS.to_owned(), Checkpoint::new(snapshot, 0).encode());
            target.content = [TORN].into();
            process.actions.push_front(action);
        } else {
            target.content = content;
            let take = (!target.replica.holds(&snapshot)).then_some(Step::TakeSnapshot(snapshot));
            for step in take.into_iter().chain([Step::Unset(key::PROGRESS.to_owned())]).rev() {
                process.actions.push_front(Action::Peer(step));
            }
        }
        let is_protected = !target.replica.is_writable;
        self.require(is_protected, "a sync has written to a primary");
        Ok(false)
    }

    fn perform(&mut self, at: usize, step: &Step, operation: Operation) -> Result<()> {
        let Site { replica, content, snapshots, lock } = &mut self.sites[at];
        let newest = replica.newest().map(|newest| snapshots[newest].clone()).unwrap_or_default();
        let overrides_protection = lock.is_some_and(|holder| holder >= 2 && holder % 2 != at) || operation != SYNC;
        match step {
            Step::Set(key::HANDOVER, _) if self.bug == Some(Bug::NoHandOver) => {}
            Step::Set(name, value) => {
                if *name == key::RESYNC {
                    self.needed.retain(|write| !content.contains(write) && !newest.contains(write));
                }
                replica.keys.insert((*name).to_owned(), value.clone());
            }
            Step::Unset(name) => drop(replica.keys.remove(name)),
            Step::SetWritable(is_writable) => {
                let is_peer = replica.own_generation() == Ok(None);
                replica.is_writable = *is_writable;
                if *is_writable {
                    let (is_whole, has_all) = (!content.contains(&TORN), self.needed.is_subset(content));
                    self.promotions += u64::from(is_peer);
                    self.require(is_whole, "a half-applied copy was promoted");
                    self.require(has_all || self.allows_force, "a planned failover has lost a write");
                }
            }
            Step::Inspect if *content == newest || self.bug == Some(Bug::NoInspection) => {}
            Step::Inspect => replica.keys.extend(self.is_volume.then(|| (key::CHANGED.to_owned(), String::new()))),
            Step::TakeSnapshot(_) | Step::RemoveSnapshot(_) if !replica.is_writable && !overrides_protection => {
                return Err(Error::denied("write-protected"));
            }
            Step::TakeSnapshot(name) => {
                replica.snapshots.push(name.clone());
                snapshots.insert(name.clone(), content.clone());
            }
            Step::RemoveSnapshot(name) => {
                replica.snapshots.retain(|own| own != name);
                snapshots.remove(name);
            }
            Step::RollBack => {
                if self.bug != Some(Bug::NoRollBack) {
                    *content = newest;
                }
                replica.keys.remove(key::PROGRESS);
            }
        }
        Ok(())
    }

    fn write(&mut self, at: usize) {
        let site = &mut self.sites[at];
        let is_idle = site.lock.is_none() && !site.replica.has(key::PROGRESS) && !site.replica.has(key::RESYNC);
        if site.replica.is_writable || (self.is_volume && self.allows_force && is_idle && self.random.below(30) == 0) {
            site.content.insert(self.clock);
            self.needed.insert(self.clock);
        }
    }

    fn step(&mut self) {
        self.clock += 1;
        let (site, index) = (usize::from(self.random.below(2) == 0), 2 * usize::from(self.random.below(3) > 0));
        let (index, replica) = (index + site, &self.sites[site].replica);
        match self.random.below(100) {
            99 if self.machines.is_some() => match (self.random.below(6), &mut self.machines) {
                (0, _) => self.revert(site),
                (1, Some(machines)) => machines[site] = self.sites[site].clone(),
                _ => {}
            },
            0..10 => self.write(site),
            10..12 => self.end(index),
            12 => self.is_linked = self.random.below(3) > 0,
            13 if self.is_volume
                && replica.is_writable
                && replica.own_generation() != Ok(None)
                && self.random.below(4) == 0 =>
            {
                if let Some(oldest) = replica.snapshots.first().cloned() {
                    self.perform(site, &Step::RemoveSnapshot(oldest), SYNC).unwrap();
                }
            }
            _ if self.processes[index].is_some() => drop(self.advance(index)),
            _ if index >= 2 && replica.role().unwrap() != Role::Secondary => drop(self.start(index, SYNC)),
            14..18 if index >= 2 => drop(self.start(index, SYNC)),
            _ if index >= 2 => {}
            18..24 => drop(self.start(index, Operation::Demote)),
            24..50 => drop(self.start(index, Operation::Promote { force: false })),
            50..52 if self.allows_force => drop(self.start(index, Operation::Promote { force: true })),
            52..55 if self.allows_force => drop(self.start(index, Operation::RequestResync)),
            _ => {}
        }
        let [east, west] = &self.sites;
        let has_all = self.needed.iter().all(|write| self.holds(*write));
        let agree = east.snapshots.iter().all(|(name, own)| west.snapshots.get(name).is_none_or(|other| other == own));
        let has_two_primaries = east.replica.is_writable && west.replica.is_writable;
        self.require(has_all, "a write was overwritten without a resync");
        self.require(agree, "snapshots with one name differ");
        self.require(!has_two_primaries || self.allows_force, "both sites are writable without force");
    }

    fn complete(&mut self, index: usize, operation: Operation) -> Result<()> {
        self.start(index, operation)?;
        loop {
            if let Some(result) = self.advance(index) {
                return result;
            }
        }
    }

    /// The documented recovery. Without earlier force, it needs neither force nor a resync.
    fn settle(&mut self) {
        (0..4).for_each(|index| self.end(index));
        self.is_linked = true;
        let promote = Operation::Promote { force: self.allows_force };
        let promote_any = |world: &mut Self| (0..2).find(|site| world.complete(*site, promote).is_ok());
        let primary = (0..2).find(|site| self.sites[*site].replica.is_writable).or_else(|| {
            (0..2).for_each(|site| self.complete(site, Operation::Demote).unwrap());
            promote_any(self).or_else(|| {
                let senders: Vec<_> =
                    (0..2).filter(|site| self.replicas()[*site].role() == Ok(Role::Demoted)).collect();
                // Of two demoted sites, the older one is told to mirror in the other direction.
                let outcomes: Vec<_> = senders.into_iter().map(|site| self.complete(2 + site, SYNC)).collect();
                assert!(outcomes.iter().any(Result::is_ok), "{outcomes:?}: {:#?}", self.replicas());
                promote_any(self)
            })
        });
        let primary = primary.unwrap_or_else(|| panic!("no site can be promoted: {:#?}", self.replicas()));
        if self.allows_force {
            self.complete(1 - primary, Operation::Demote).unwrap();
            self.complete(1 - primary, Operation::RequestResync).unwrap();
        }
        assert_eq!(self.complete(2 + primary, SYNC), Ok(()), "{:#?}", self.replicas());
        let [primary, secondary] = [primary, 1 - primary].map(|site| &self.sites[site]);
        assert_eq!((&primary.content, &primary.replica.snapshots), (&secondary.content, &secondary.replica.snapshots));
        assert_eq!(primary.replica.history(), secondary.replica.history());
        assert_eq!((secondary.replica.role(), primary.snapshots.len()), (Ok(Role::Secondary), 1));
    }
}

fn run(seed: Seed, bug: Option<Bug>) -> World {
    let mut world = World::new(seed, bug);
    while world.clock < 3000 && world.violation.is_none() {
        world.step();
    }
    world
}

#[test]
fn no_write_is_lost_and_no_second_primary_appears_without_the_operator() {
    for_each_seed_in_parallel(0..count(200, 100_000), |seed| {
        let mut world = run(seed, None);
        assert_eq!(world.violation, None, "at step {}", world.clock);
        world.settle();
        assert_eq!(world.violation, None);
    });
    let promotions: u64 = (0..20).map(|seed| run(Seed(seed), None).promotions).sum();
    assert!(promotions > 40, "the sites have changed roles only {promotions} times");
}

#[test]
fn a_sync_never_delivers_a_cancelled_demotion() {
    let keys = BTreeMap::from([(key::ID.to_owned(), "1".to_owned())]);
    let [mut source, target] = ["east", "west"].map(|name| Replica::new(name.into(), name.into(), keys.clone(), false));
    source.snapshots.push(".mirror.1.demoted".to_owned());
    let mut machine = Machine::new(SYNC, 1);
    let resume = Action::Resume { has_diverged: false };
    assert!((0..3).any(|now| machine.handle(&source, Some(&target), now).unwrap().contains(&resume)));
    source.keys.insert(key::DEMOTING.to_owned(), String::new());
    assert_eq!(machine.handle(&source, Some(&target), 3).unwrap_err().kind, types::ErrorKind::Retry);
}

#[test]
fn a_sync_that_returns_with_its_machine_removes_no_later_snapshot() {
    let mut world = (0..).map(|seed| World::new(Seed(seed), None)).find(|world| !world.is_volume).unwrap();
    world.complete(2, SYNC).unwrap();
    world.start(2, SYNC).unwrap();
    while world.sites[0].replica.snapshots.len() < 2 {
        assert_eq!(world.advance(2), None);
    }
    let (site, mut machine) = (world.sites[0].clone(), world.processes[2].as_ref().unwrap().machine.clone());
    world.end(2);
    world.complete(2, SYNC).unwrap();
    let refusal = machine.handle(&site.replica, Some(&world.sites[1].replica), 0).unwrap_err();
    assert_eq!(refusal.kind, types::ErrorKind::Retry, "{refusal}");
}

#[test]
fn the_simulation_finds_planted_bugs() {
    for bug in [Bug::NoHandOver, Bug::NoRollBack, Bug::NoInspection, Bug::AlwaysResync, Bug::TrustsGeneration] {
        assert!((0..500).any(|seed| run(Seed(seed), Some(bug)).violation.is_some()));
    }
}
