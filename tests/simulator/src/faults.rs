//! Faults: what breaks next, and for how long. To add one: a variant of [`Fault`], its arm in [`World::make_fault`],
//! and its weight in the profiles that shall meet it.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use types::OsdId;

use crate::{
    profile::Fault,
    world::{Happening, Node, World},
};

/// How often is looked whether an OSD is being filled, for one that is to die then.
const FILLED_LOOK_EVERY: Duration = Duration::from_millis(20);

/// What is broken now.
#[derive(Default)]
pub(crate) struct Faults {
    down: BTreeSet<Node>,
    made: BTreeMap<Fault, u64>,
}

impl Faults {
    /// How many of each kind.
    pub fn made(&self) -> &BTreeMap<Fault, u64> {
        &self.made
    }

    pub fn down(&self) -> Vec<Node> {
        self.down.iter().copied().collect()
    }
}

impl World {
    /// Makes one fault and plans the next.
    pub(crate) fn make_fault(&mut self) {
        let faults = self.scenario.profile.faults;
        let sum: u64 = faults.iter().map(|(_, weight)| weight).sum();
        if !self.faults_go_on() || sum == 0 {
            return;
        }
        let mut drawn = self.stage.random.below(sum);
        let chosen = faults.iter().find(|(_, weight)| {
            let hit = drawn < *weight;
            drawn = drawn.saturating_sub(*weight);
            hit
        });
        let (fault, _) = *chosen.expect("a number below the sum of the weights hits one");
        if self.scenario.profile.has(Fault::RotBlock) && self.would_be_second(fault) {
            self.plan_fault();
            return;
        }
        *self.faults.made.entry(fault).or_default() += 1;
        match fault {
            Fault::KillOsd => {
                let osd = self.some_osd();
                self.kill(Node::Osd(osd));
            }
            Fault::KillFilled => self.kill_filled(),
            Fault::KillMonitor => {
                let mon = self.stage.some_monitor();
                self.kill(Node::Mon(mon));
            }
            Fault::PowerFailure => self.kill_everything(),
            Fault::PowerFailureAtReply => self.stage.is_trapped = true,
            Fault::CutLink => self.cut_link(),
            Fault::Partition => self.partition(),
            Fault::OneWayLoss => self.lose_one_way(),
            Fault::Freeze => {
                let (osd, until) = (self.some_osd(), self.some_duration());
                self.osds.freeze(&mut self.stage, osd, until);
            }
            Fault::SlowDisk => {
                let (osd, until) = (self.some_osd(), self.some_duration());
                self.osds.slow_down(&mut self.stage, osd, until);
            }
            Fault::FullDisk => {
                let (osd, until) = (self.some_osd(), self.some_duration());
                self.osds.fill(&mut self.stage, osd, until);
            }
            Fault::WipeDisk => self.wipe_disk(),
            Fault::SmallDevice => {
                let (osd, absence, shortage) = (self.some_osd(), self.some_duration(), self.some_duration());
                self.kill_for(Node::Osd(osd), absence);
                self.osds.limit_space(&mut self.stage, osd, absence + shortage);
            }
            Fault::TwoRooms => self.separate_rooms(),
            Fault::ClockStep => self.step_clock(),
            Fault::Fence => self.fence(),
            Fault::HungWrites
            | Fault::HungReads
            | Fault::SmallMtu
            | Fault::LossyLinks
            | Fault::AllDisksSlow
            | Fault::BusyCpus
            | Fault::FullLinks => {
                let osd = self.some_osd();
                // No further fault is planned.
                return self.make_gray_failure(fault, osd);
            }
            Fault::RotBlock => {
                let osd = self.some_osd();
                self.osds.rot(&mut self.stage, osd);
            }
            Fault::RotArchives => self.rot_archives(),
            Fault::Outage => self.begin_outage(),
            Fault::RollBackDisk => self.copy_or_roll_back(),
            Fault::Operator => self.operator.meddle(&mut self.stage, &self.scenario),
            Fault::Resize => self.operator.resize(&mut self.stage),
        }
        self.plan_fault();
    }

    /// A write into a corrupt block has its only intact copies elsewhere, and a crash may lose those (decision 0062).
    /// Objects that clients change therefore rot only without other faults, unlike those of [`Self::rot_archives`].
    fn would_be_second(&self, fault: Fault) -> bool {
        match fault {
            Fault::RotBlock => !self.is_fully_redundant(),
            _ => self.osds.are_rotten(),
        }
    }

    /// Whether every write reaches all its replicas. Until the map shows that an OSD has restarted, its PGs count as
    /// clean although it receives none of their writes.
    pub(crate) fn is_fully_redundant(&self) -> bool {
        self.faults.down.is_empty()
            && self.osds.all_have(self.monitors.newest_epoch())
            && self.unclean().is_some_and(|unclean| unclean.is_empty())
    }

    pub(crate) fn plan_fault(&mut self) {
        let every = self.scenario.profile.fault_every;
        let microseconds = u64::try_from(every.as_micros()).expect("short");
        let next = self.stage.delay(microseconds / 4, microseconds * 7 / 4);
        self.stage.queue.schedule_after(next, Happening::Fault);
    }

    pub(crate) fn kill_everything(&mut self) {
        self.stage.note("power fails");
        let mons = (0..self.monitors.count()).map(Node::Mon);
        for node in self.osds.ids().into_iter().map(Node::Osd).chain(mons) {
            self.kill(node);
        }
    }

    pub(crate) fn kill(&mut self, node: Node) {
        let after = self.some_duration();
        self.kill_for(node, after);
    }

    /// Waits until an OSD is being filled.
    pub(crate) fn kill_filled(&mut self) {
        if !self.faults_go_on() {
            return;
        }
        match self.osds.filled() {
            Some(osd) => self.kill(Node::Osd(osd)),
            None => drop(self.stage.queue.schedule_after(FILLED_LOOK_EVERY, Happening::FilledDies)),
        }
    }

    pub(crate) fn kill_for(&mut self, node: Node, after: Duration) {
        if !self.faults.down.insert(node) {
            return;
        }
        let packets = self.stage.network.crash(self.stage.now(), &node);
        self.stage.put_on_the_way(packets);
        match node {
            Node::Osd(osd) => self.osds.crash(&mut self.stage, osd),
            Node::Mon(mon) => {
                self.stage.note(format_args!("{node} dies"));
                self.monitors.crash(&mut self.stage, mon);
            }
            Node::Client(_) | Node::Operator | Node::Manager => unreachable!("clients are not killed"),
        }
        self.stage.queue.schedule_after(after, Happening::Restart(node));
    }

    /// A process that died begins anew.
    pub(crate) fn restart(&mut self, node: Node) {
        if !self.faults.down.remove(&node) {
            return;
        }
        let packets = self.stage.network.restart(self.stage.now(), &node);
        self.stage.put_on_the_way(packets);
        match node {
            Node::Osd(osd) => self.osds.restart(&mut self.stage, osd),
            Node::Mon(mon) => {
                self.stage.note(format_args!("{node} starts"));
                self.monitors.restart(&mut self.stage, mon);
            }
            Node::Client(_) | Node::Operator | Node::Manager => unreachable!("clients are not killed"),
        }
    }

    /// Only while every group is clean: then each object is on as many other disks as its pool wants.
    /// An erasure-coded pool loses up to m disks at once.
    fn wipe_disk(&mut self) {
        if !self.is_fully_redundant() {
            return;
        }
        let count = self.scenario.erasure.map_or(1, |layout| 1 + self.stage.random.below(layout.parity_shards.into()));
        for _ in 0..count {
            let osd = self.some_osd();
            let after = self.some_duration();
            self.kill_for(Node::Osd(osd), after);
            self.osds.wipe(&mut self.stage, osd);
        }
    }

    /// Cuts one or both directions between two nodes, one of them an OSD.
    fn cut_link(&mut self) {
        let one = Node::Osd(self.some_osd());
        let clients = u64::from(self.scenario.clients);
        let other = match self.stage.random.below(4) {
            0 => Node::Client(u32::try_from(self.stage.random.below(clients)).expect("few clients")),
            1 => Node::Mon(self.stage.some_monitor()),
            _ => Node::Osd(self.some_osd()),
        };
        if one != other {
            self.cut_between(&[one], &[other]);
        }
    }

    /// Cuts some OSDs, and perhaps some monitors, off from all others, for clients too or not.
    fn partition(&mut self) {
        let share = 1 + self.stage.random.below(3);
        let all_osds: Vec<Node> = self.osds.ids().into_iter().map(Node::Osd).collect();
        let mons: Vec<Node> = (0..self.monitors.count()).map(Node::Mon).collect();
        let mons = if self.stage.random.chance(1, 2) { mons } else { Vec::new() };
        let (mut near, mut far) = (Vec::new(), Vec::new());
        for node in all_osds.into_iter().chain(mons) {
            if self.stage.random.chance(share, 6) { near.push(node) } else { far.push(node) }
        }
        if self.stage.random.chance(1, 2) {
            far.extend((0..self.scenario.clients).map(Node::Client));
        }
        self.cut_between(&near, &far);
    }

    /// Nothing that the OSDs of one host send to those of another arrives any more. Where a rule puts several copies on one host,
    /// pools do not survive a host, and so not this.
    fn lose_one_way(&mut self) {
        let places = self.scenario.osds.clone();
        let (one, other) = (self.some_osd(), self.some_osd());
        let (from, to) = (places[&one].host, places[&other].host);
        if from == to || self.scenario.domain == "osd" || self.faults.made.get(&Fault::OneWayLoss) > Some(&1) {
            self.faults.made.entry(Fault::OneWayLoss).and_modify(|made| *made -= 1);
            return;
        }
        let of_host = |host| places.iter().filter(move |(_, place)| place.host == host).map(|(osd, _)| Node::Osd(*osd));
        for (near, far) in of_host(from).flat_map(|near| of_host(to).map(move |far| (near, far))) {
            self.stage.note(format_args!("lose {near} -> {far}"));
            let packets = self.stage.network.cut(self.stage.now(), &near, &far);
            self.stage.put_on_the_way(packets);
        }
    }

    /// Cuts both directions, or one of them.
    fn cut_between(&mut self, near: &[Node], far: &[Node]) {
        let which = self.stage.random.below(3);
        let heal_after = self.some_duration();
        for one in near {
            for other in far {
                if which != 1 {
                    self.cut(*one, *other, heal_after);
                }
                if which != 2 {
                    self.cut(*other, *one, heal_after);
                }
            }
        }
    }

    pub(crate) fn cut(&mut self, from: Node, to: Node, heal_after: Duration) {
        self.stage.note(format_args!("cut {from} -> {to}"));
        let packets = self.stage.network.cut(self.stage.now(), &from, &to);
        self.stage.put_on_the_way(packets);
        self.stage.queue.schedule_after(heal_after, Happening::Heal(from, to));
    }

    fn some_osd(&mut self) -> OsdId {
        let ids = self.osds.ids();
        ids[usize::try_from(self.stage.random.below(ids.len() as u64)).expect("few OSDs")]
    }

    fn some_duration(&mut self) -> Duration {
        let (least, most) = self.scenario.profile.fault_lasts;
        let microseconds = |duration: Duration| u64::try_from(duration.as_micros()).expect("short");
        self.stage.delay(microseconds(least), microseconds(most))
    }
}
