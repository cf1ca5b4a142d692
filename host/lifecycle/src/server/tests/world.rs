//! A model of a server's three disks, on which a start takes its steps. Disk N is mounted at `dN`.

use std::collections::BTreeSet;

use super::super::{
    boot_order::Replica,
    directories::{Content, Directory, FurtherOsd, MainState, Medium, OwnOsd, Record, locate},
    *,
};

const CLUSTER: &str = "cluster";
const MONITORS: [&str; 2] = ["b", "c"];

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum State {
    /// An empty disk, in place of the former one if there was one.
    New,
    Intact,
    /// An older copy.
    Old,
    /// Neither its OSD nor its monitor can open its store.
    Damaged,
    Hung,
    /// Not on the command line.
    Missing,
    /// The empty mount point of a disk.
    Unmounted,
    ReadOnly,
}

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct File {
    pub revision: u64,
    pub is_founded: bool,
    /// The disk of the cluster directory.
    pub home: usize,
    pub own: Vec<u32>,
    /// Each OSD with its disk. An OSD's UUID is its id.
    pub further: Vec<(u32, usize)>,
    pub lost: BTreeSet<u32>,
    /// The disks of the further monitors.
    pub monitors: Vec<usize>,
    pub generation: u32,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Store {
    /// An OSD's id, or a monitor's generation.
    pub id: u32,
    pub is_old: bool,
    pub is_damaged: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Data {
    pub file: Option<File>,
    pub copy: Option<File>,
    pub label: Option<u32>,
    pub osd: Option<Store>,
    pub first_monitor: Option<Store>,
    pub further_monitor: Option<Store>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct World {
    pub states: [State; 3],
    pub disks: [Data; 3],
    /// What the steps have given up.
    pub given_up: Vec<Step>,
}

/// One process of `ika server`.
#[derive(Default)]
pub struct Process {
    pub observed: Observed,
    /// The OSDs, in the order of their boots.
    pub booted: Vec<Store>,
    main: usize,
}

fn store(id: u32) -> Option<Store> {
    Some(Store { id, is_old: false, is_damaged: false })
}

impl World {
    /// A server that had `size` directories, with one monitor on each or only on the first.
    pub fn new(size: usize, has_three_monitors: bool, states: [State; 3]) -> Self {
        let further: Vec<(u32, usize)> = [(1, 1), (2, 2)].into_iter().filter(|(_, disk)| *disk < size).collect();
        let monitors = if has_three_monitors { vec![1, 2] } else { Vec::new() };
        let file = File { revision: 9, is_founded: true, own: vec![0], further, monitors, ..File::default() };
        let disks = [0_u32, 1, 2].map(|id| {
            let (disk, state) = (id as usize, states[id as usize]);
            let store = Some(Store { id, is_old: state == State::Old, is_damaged: state == State::Damaged });
            let monitor = store.map(|store| Store { id: 0, ..store });
            let file = Some(File { revision: if state == State::Old { 8 } else { 9 }, ..file.clone() });
            match disk {
                _ if disk >= size || state == State::New => Data::default(),
                0 => Data { file, osd: store, first_monitor: monitor, ..Data::default() },
                _ => {
                    let further_monitor = monitor.filter(|_| has_three_monitors);
                    Data { copy: file, label: Some(id), osd: store, further_monitor, ..Data::default() }
                }
            }
        });
        Self { states, disks, given_up: Vec::new() }
    }

    pub fn given(&self) -> Vec<usize> {
        (0..3).filter(|disk| self.states[*disk] != State::Missing).collect()
    }

    pub fn is_usable(&self, disk: usize) -> bool {
        matches!(self.states[disk], State::New | State::Intact | State::Old | State::Damaged)
    }

    fn usable(&self) -> impl Iterator<Item = (usize, &Data)> {
        self.disks.iter().enumerate().filter(|(disk, _)| self.is_usable(*disk))
    }

    fn directory(&self, disk: usize) -> Directory {
        let Data { file, label, osd, .. } = &self.disks[disk];
        let is_mounted = self.states[disk] != State::Unmounted;
        let content = match (file, label.map(|id| id.to_string())) {
            _ if !is_mounted => Content::Empty,
            (Some(_), _) if !self.is_usable(disk) => Content::UnusableCluster(format!("d{disk} is not writable")),
            _ if !self.is_usable(disk) => Content::Unusable(format!("d{disk} is not writable")),
            (Some(file), osd) => Content::Cluster { version: Some((CLUSTER.into(), Some(file.revision))), osd },
            (None, Some(uuid)) => Content::Osd { cluster: CLUSTER.into(), uuid, has_data: osd.is_some() },
            (None, None) => Content::Empty,
        };
        let unmounted = (!is_mounted).then(|| format!("d{disk} is not mounted; mount it"));
        Directory {
            name: format!("d{disk}"),
            content,
            unmounted,
            device: Some(if is_mounted { disk as u64 } else { 9 }),
        }
    }

    fn newest_copy(&self) -> File {
        self.usable().filter_map(|(_, data)| data.copy.clone()).max_by_key(|copy| copy.revision).unwrap()
    }

    fn record(&self, file: &File) -> Record {
        // A new OSD gets its id together with its store.
        let has_id = |id: &u32| *id < 10 || self.disks.iter().any(|data| data.osd.is_some_and(|osd| osd.id == *id));
        let further = |(id, disk): &(u32, usize)| FurtherOsd {
            uuid: id.to_string(),
            id: Some(*id).filter(has_id),
            last_seen: format!("d{disk}"),
        };
        let has_store = |id| self.disks[file.home].osd.is_some_and(|osd| osd.id == id);
        let own = |id| OwnOsd { id, medium: Medium::File, has_store: has_store(id) };
        Record {
            cluster: CLUSTER.into(),
            is_founded: file.is_founded,
            further: file.further.iter().map(further).collect(),
            own: file.own.iter().copied().filter(has_id).map(own).collect(),
            lost: file.lost.clone(),
            intact_original: None,
        }
    }

    pub fn file(&self, process: &Process) -> File {
        self.disks[process.main].file.clone().unwrap()
    }

    fn change(&mut self, process: &Process, change: impl FnOnce(&mut File)) {
        let mut file = self.file(process);
        change(&mut file);
        file.revision += 1;
        for disk in 0..3 {
            if self.is_usable(disk) && self.disks[disk].label.is_some() {
                self.disks[disk].copy = Some(file.clone());
            }
        }
        self.disks[process.main].file = Some(file);
    }

    fn further_monitor(&self, disk: usize) -> Option<Store> {
        self.disks[disk].further_monitor.filter(|_| self.is_usable(disk))
    }

    /// Each OSD that has not been given up, with its disk if that is given.
    pub fn osds(&self, process: &Process) -> Vec<(u32, Option<usize>)> {
        let file = self.file(process);
        let own = file.own.iter().map(|id| (*id, Some(process.main)));
        let disk_of = |id| self.usable().find(|(_, data)| data.label == Some(id)).map(|(disk, _)| disk);
        let all = own.chain(file.further.iter().map(|(id, _)| (*id, disk_of(*id))));
        all.filter(|(id, _)| !file.lost.contains(id)).collect()
    }

    fn stores(&self, process: &Process) -> Vec<Store> {
        let store = |(id, disk): (u32, Option<usize>)| self.disks[disk?].osd.filter(|osd| osd.id == id);
        self.osds(process).into_iter().filter_map(store).collect()
    }

    pub fn observe(&self, process: &mut Process, flags: Flags) {
        if !process.observed.done.has_recorded_directories() {
            let given = self.given();
            let observed = &mut process.observed;
            observed.root_device = Some(9);
            observed.directories = given.iter().map(|disk| self.directory(*disk)).collect();
            let Ok(main) = locate(&observed.directories, flags) else { return };
            process.main = given[main.index];
            if main.state == MainState::Lost {
                let copy = self.newest_copy();
                let is_omitted = self.states[copy.home] == State::Missing && self.disks[copy.home].file.is_some();
                let intact_original = is_omitted.then(|| format!("d{}", copy.home));
                observed.record = Record { intact_original, ..self.record(&copy) };
            }
        }
        let Some(file) = self.disks[process.main].file.as_ref().filter(|_| self.is_usable(process.main)) else {
            return;
        };
        let generation = |monitor: Option<Store>| match monitor {
            Some(monitor) if monitor.id == file.generation => Generation::Recorded,
            Some(_) => Generation::Other,
            None => Generation::None,
        };
        let (first, observed) = (self.disks[process.main].first_monitor, &mut process.observed);
        (observed.record, observed.is_alone) = (self.record(file), true);
        (observed.monitors.has_first, observed.monitors.first) = (first.is_some(), generation(first));
        let further = MONITORS.iter().zip(&file.monitors);
        observed.monitors.further =
            further.map(|(name, disk)| ((*name).to_owned(), generation(self.further_monitor(*disk)))).collect();
    }

    pub fn take(&mut self, process: &mut Process, step: &Step) {
        let main = process.main;
        let gives_up = match step {
            Step::RecordLosses(losses) => !losses.lost.is_subset(&self.file(process).lost),
            Step::RestoreClusterFile | Step::SetMonitorAside | Step::SetDamagedMonitorAside => true,
            Step::ForgetMonitors | Step::RebuildMonitor => true,
            _ => false,
        };
        self.given_up.extend(gives_up.then(|| step.clone()));
        match step {
            Step::Probe => process.observed.hung = self.states.contains(&State::Hung).then(|| "it hangs".to_owned()),
            Step::RestoreClusterFile => self.disks[main].file = Some(File { home: main, ..self.newest_copy() }),
            Step::Open { creates: true } => self.disks[main].file = Some(File { home: main, ..File::default() }),
            Step::AbsorbOwnOsd => {
                let id = self.disks[main].label.take().unwrap();
                self.disks[main].further_monitor = None;
                self.change(process, |file| {
                    file.further.retain(|(other, _)| *other != id);
                    file.own.push(id);
                });
            }
            Step::RecordLosses(losses) if losses.lost != self.file(process).lost => self.change(process, |file| {
                file.lost.clone_from(&losses.lost);
                file.own.extend(losses.needs_osd.then_some(20));
            }),
            Step::RecordDirectories { omitted } => self.record_directories(process, omitted),
            Step::RejoinMonitor { .. } => self.disks[main].first_monitor = store(self.file(process).generation),
            Step::SetMonitorAside | Step::SetDamagedMonitorAside => self.disks[main].first_monitor = None,
            Step::ForgetMonitors => self.change(process, |file| file.monitors.clear()),
            Step::RebuildMonitor => {
                assert!(self.file(process).monitors.is_empty(), "two generations of monitors would run");
                assert!(self.disks[main].first_monitor.is_none(), "the rebuild would overwrite a monitor");
                self.disks[main].first_monitor = store(self.file(process).generation + 1);
            }
            Step::StartMonitors => self.start_monitors(process),
            Step::CompleteMonitors => process.observed.failure = None,
            Step::LocateOsds => process.observed.osd_count = self.osds(process).len(),
            Step::OpenOsds => self.open_osds(process),
            Step::BootFirst(order) => self.boot(process, |osd| !order.late.contains(&osd.id)),
            Step::StartOsds => {
                self.open_osds(process);
                self.boot(process, |_| true);
                for (id, disk) in self.osds(process) {
                    if let Some(disk) = disk {
                        self.disks[disk].osd = self.disks[disk].osd.or(store(id));
                    }
                }
            }
            _ => {}
        }
        if *step == Step::SetDamagedMonitorAside {
            (process.observed.failure, process.observed.monitors.damage) = (None, None);
        }
        process.observed.done.add(step.clone());
    }

    fn record_directories(&mut self, process: &Process, omitted: &[(usize, String)]) {
        if self.file(process).own.is_empty() {
            self.change(process, |file| file.own.push(30));
        }
        for (index, disk) in self.given().into_iter().enumerate() {
            if self.directory(disk).content == Content::Empty && omitted.iter().all(|(other, _)| *other != index) {
                assert!(self.is_usable(disk), "an OSD would be created on a mount point");
                let id = 10 + u32::try_from(disk).unwrap();
                self.disks[disk].label = Some(id);
                self.change(process, |file| file.further.push((id, disk)));
            }
        }
    }

    fn start_monitors(&mut self, process: &mut Process) {
        if !self.file(process).is_founded {
            self.disks[process.main].first_monitor = store(0);
            self.change(process, |file| file.is_founded = true);
        }
        let (file, first) = (self.file(process), self.disks[process.main].first_monitor);
        let further = file.monitors.iter().map(|disk| self.further_monitor(*disk));
        let present: Vec<Store> = further.chain([first]).flatten().collect();
        let started: Vec<&Store> = present.iter().filter(|monitor| !monitor.is_damaged).collect();
        assert!(started.iter().all(|monitor| monitor.id == started[0].id), "two generations of monitors run");
        let observed = &mut process.observed;
        observed.monitors.started = started.len();
        observed.failure = (started.len() <= file.monitors.len()).then(|| "a monitor has failed".to_owned());
        observed.monitors.damage = observed.failure.clone().filter(|_| file.monitors.is_empty());
    }

    fn open_osds(&self, process: &mut Process) {
        let stores = self.stores(process);
        let is_missing = self.osds(process).iter().any(|(_, disk)| disk.is_none());
        let has_failed = is_missing || stores.iter().any(|osd| osd.is_damaged);
        let replica = |osd: &Store| {
            let head = (1, if osd.is_old { 5 } else { 9 });
            let (pg, commit_floor) = ("1.0".to_owned(), (1, head.1 - 1));
            Replica {
                osd: osd.id,
                pg,
                is_shard: false,
                is_complete: true,
                last_epoch_started: 1,
                log_head: head,
                commit_floor,
            }
        };
        process.observed.failure = has_failed.then(|| "an OSD has failed".to_owned());
        // The model has no backfill, so the OSDs that a start has created stay without replicas.
        process.observed.replicas = stores.iter().filter(|osd| !osd.is_damaged && osd.id < 3).map(replica).collect();
    }

    fn boot(&self, process: &mut Process, selected: impl Fn(&Store) -> bool) {
        let mut stores = self.stores(process);
        stores.retain(|osd| !osd.is_damaged && selected(osd) && !process.booted.contains(osd));
        // Among OSDs that boot together, the old ones may be the fastest.
        stores.sort_by_key(|osd| !osd.is_old);
        process.booted.extend(stores);
    }
}
