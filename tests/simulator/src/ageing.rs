//! The faults of old hardware: long outages, disks that return from older copies, and corruption during recovery.

use std::{collections::BTreeSet, time::Duration};

use store::MemoryStore;
use types::{ObjectId, OsdId, ShardId, Time};
use wire::ControlRequest;

use crate::{
    Crossing,
    promises::version_of,
    scenario::STRIPE_UNIT,
    workload::archives,
    world::{Happening, Node, World},
};

/// After this long without a write, all shards have stored their commit floors.
const FLOORS_STORED_AFTER: Duration = Duration::from_secs(5);
/// How long a rolled-back OSD runs alone. The monitors mark the others down meanwhile.
const HEAD_START: Duration = Duration::from_secs(22);
/// How long OSDs may take to boot.
const BOOT_TIME: Duration = Duration::from_secs(3);

#[derive(Default)]
pub(crate) struct Rollback {
    copy: Option<(OsdId, MemoryStore)>,
    /// Whether any disk has returned from a copy.
    pub has_happened: bool,
    /// When all OSDs have returned from the last rollback.
    pub ends_at: Time,
}

impl World {
    fn some_acting_set(&mut self) -> Vec<OsdId> {
        let map = self.monitors.newest_map().expect("faults begin after the pool exists");
        let chosen = self.stage.random.below(map.pgs().count() as u64);
        let pg = map.pgs().nth(usize::try_from(chosen).expect("few PGs")).expect("the index is below the count");
        map.place(pg).acting_osds().collect()
    }

    pub(crate) fn begin_outage(&mut self) {
        let osds = self.some_acting_set();
        osds.iter().for_each(|osd| self.kill(Node::Osd(*osd)));
        let mark = |state: &'static str| osds.iter().map(move |osd| format!("osd {state} {osd}"));
        let changes = (0..self.stage.random.below(15)).flat_map(|_| ["osd set noscrub", "osd unset noscrub"]);
        for line in mark("down").chain(mark("out")).chain(changes.map(str::to_owned)).chain(mark("in")) {
            self.operator.require(&mut self.stage, &line);
        }
    }

    /// Alternates between copying a disk and restoring it. As on a server, the clients return after all OSDs.
    pub(crate) fn copy_or_roll_back(&mut self) {
        if self.stage.now() < self.rollback.ends_at || !self.is_fully_redundant() {
            return;
        }
        if self.rollback.copy.is_none() {
            let osds = self.some_acting_set();
            let osd = osds[usize::try_from(self.stage.random.below(osds.len() as u64)).expect("few OSDs")];
            self.rollback.copy = Some((osd, self.osds.committed(osd)));
            return;
        }
        // Shards undo the writes above their commit floors, which is a documented limit.
        let idle = if self.scenario.erasure.is_some() { FLOORS_STORED_AFTER } else { Duration::ZERO };
        let duration = idle + HEAD_START + BOOT_TIME;
        for osd in self.osds.ids() {
            (0..self.scenario.clients).for_each(|client| self.cut(Node::Client(client), Node::Osd(osd), duration));
        }
        self.rollback.ends_at = self.stage.now() + duration;
        self.stage.queue.schedule_after(idle, Happening::DiskRollsBack);
    }

    pub(crate) fn roll_back(&mut self) {
        let (restored, copy) = self.rollback.copy.take().expect("a rollback follows its copy");
        for osd in self.osds.ids() {
            self.kill_for(Node::Osd(osd), if osd == restored { Duration::from_secs(1) } else { HEAD_START });
        }
        self.osds.restore(&mut self.stage, restored, &copy);
        self.rollback.has_happened = true;
        self.stage.count(Crossing::DiskRolledBack);
    }

    /// No other fault may look like a rollback to a primary.
    pub(crate) fn check_rollback_report(&self, request: &ControlRequest) -> Result<(), String> {
        let ControlRequest::Command(command) = request else { return Ok(()) };
        let input = String::from_utf8_lossy(&command.input);
        match input.lines().find(|line| line.ends_with(" rolled-back")) {
            Some(line) if !self.rollback.has_happened => {
                Err(format!("no disk was rolled back, but an OSD reports `{line}`"))
            }
            _ => Ok(()),
        }
    }

    /// Corrupts blocks of archived objects, whatever else has failed.
    ///
    /// Each block stays recoverable: it may rot on only one OSD or in only one shard, and only while enough others
    /// have it on disk. Different blocks of an object rot in different places.
    pub(crate) fn rot_archives(&mut self) {
        let stores: Vec<_> = self.osds.ids().into_iter().map(|osd| (osd, self.osds.committed(osd))).collect();
        let (shards, needed, places) = match self.scenario.erasure {
            Some(code) => {
                let size = self.scenario.size as usize;
                ((0..size).map(ShardId::at).collect(), code.data_shards as usize, size)
            }
            None => (vec![ShardId::WHOLE], 1, stores.len()),
        };
        let place_of = |(osd, shard): &(OsdId, ShardId)| shard.position().unwrap_or(osd.0 as usize);
        for (object, version) in self.osds.written().filter(|(object, _)| archives::contains(&object.name)) {
            let mut holders = Vec::new();
            for (osd, store) in &stores {
                let held = shards.iter().filter(|shard| version_of(store, object, **shard) == Some(version));
                holders.extend(held.map(|shard| (*osd, *shard)));
            }
            if holders.iter().map(place_of).collect::<BTreeSet<_>>().len() <= needed {
                continue;
            }
            let block = self.stage.random.below(archives::BLOCKS_MAX.into());
            let victim = (u64::from(object.hash) + block) % places as u64;
            for (osd, shard) in holders.into_iter().filter(|holder| place_of(holder) as u64 == victim) {
                let stored = ObjectId { pool: object.pool.of_shard(shard), ..object.clone() };
                if self.osds.store(osd).damage(&stored, block * u64::from(STRIPE_UNIT)) {
                    self.stage.note(format_args!("block {block} of {stored} is corrupted on osd.{osd}"));
                }
            }
        }
    }
}
