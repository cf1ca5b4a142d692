//! Two storage hosts with `min_size` 1: either serves alone, and they never serve apart.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use map::PublishedMap;
use tests_machines::Script;
use types::{OsdId, PgId, PoolId, Seed, SeededRandom};
use wire::SubOp;

const SECOND: Duration = Duration::from_secs(1);
const FAULT_KINDS: u64 = 4;

struct Trial {
    script: Script,
    osds_each: u32,
    /// The newest map in which each OSD was the primary. A client on that OSD's side may still use it.
    maps: BTreeMap<OsdId, Arc<PublishedMap>>,
    /// The appends without a reply, each with its number.
    appends: BTreeMap<u64, u32>,
    /// The reads without a reply, each with the number of appends that were acknowledged before it.
    reads: BTreeMap<u64, usize>,
    acknowledged: Vec<u32>,
    sent: u32,
}

impl Trial {
    fn new(osds_each: u32) -> Self {
        let mut script = Script::two_hosts(osds_each);
        script.write("log", "");
        let (maps, appends, reads, acknowledged, sent) = Default::default();
        Self { script, osds_each, maps, appends, reads, acknowledged, sent }
    }

    fn begin_fault(&mut self, kind: u64, host: u32, time: Duration) {
        let osds_of = |host: u32| Vec::from_iter((0..self.osds_each).map(|number| OsdId(2 * number + host)));
        for near in osds_of(host) {
            match kind {
                0 => self.script.crash(near, time),
                1 => self.script.cut_from_monitors(near, time),
                _ => {}
            }
            for far in osds_of(1 - host).into_iter().filter(|_| kind > 0) {
                self.script.cut(near, far, time);
                if kind < 3 {
                    self.script.cut(far, near, time);
                }
            }
        }
    }

    #[track_caller]
    fn check_log(&self, log: &[u8], acknowledged: usize) {
        let stored: Vec<u32> =
            log.chunks(4).map(|bytes| u32::from_le_bytes(bytes.try_into().expect("whole numbers"))).collect();
        let missing = self.acknowledged[..acknowledged].iter().find(|number| !stored.contains(number));
        assert_eq!(missing, None, "a read lacks an acknowledged append");
    }

    /// For one second, clients append and read through every OSD that has been the primary.
    fn load(&mut self) {
        let map = self.script.map();
        self.maps.extend(map.place(PgId { pool: PoolId(1), seed: 0 }).acting_primary.map(|primary| (primary, map)));
        for map in Vec::from_iter(self.maps.values().cloned()) {
            (self.script.client_map, self.sent) = (Some(map), self.sent + 1);
            self.reads.insert(self.script.send("log", vec![Script::READ]), self.acknowledged.len());
            let append = SubOp::Append(self.sent.to_le_bytes().to_vec().into());
            self.appends.insert(self.script.send("log", vec![append]), self.sent);
        }
        self.script.client_map = None;
        self.script.pass(SECOND);
        for (request, number) in Vec::from_iter(self.appends.extract_if(.., |it, _| self.script.has_reply(*it))) {
            self.acknowledged.extend(self.script.reply(request).ok().map(|_| number));
        }
        for (request, before) in Vec::from_iter(self.reads.extract_if(.., |it, _| self.script.has_reply(*it))) {
            if let Ok(result) = self.script.reply(request) {
                self.check_log(result.bulk().expect("a read returns data"), before);
            }
        }
    }

    /// The rest of the longest hold-down that the monitors announce. It can outlast the wait for a clean PG.
    fn hold_down_seconds(&mut self) -> u32 {
        let rest_of = |osd| {
            let why = self.script.output(&format!("why osd {osd}"));
            let (seconds, _) = why.split_once("is held down for ")?.1.split_once(' ')?;
            Some(seconds.parse().expect("a number of seconds"))
        };
        (0..2 * self.osds_each).filter_map(rest_of).max().unwrap_or_default()
    }

    fn finish(mut self) {
        self.script.pass(60 * SECOND);
        (0..self.hold_down_seconds()).for_each(|_| self.script.pass(SECOND));
        self.script.wait_until_healed();
        let log = self.script.read("log").expect("the log exists");
        self.check_log(&log, self.acknowledged.len());
    }
}

#[test]
fn writes_continue_without_a_command_after_the_loss_of_either_host_or_any_link() {
    for (osds_each, kind, host) in (0..4 * FAULT_KINDS).map(|case| (1 + case / 8, case % FAULT_KINDS, case / 4 % 2)) {
        let mut trial = Trial::new(osds_each.try_into().unwrap());
        trial.load();
        trial.begin_fault(kind, host.try_into().unwrap(), 40 * SECOND);
        (0..30).for_each(|_| trial.load());
        let before = trial.acknowledged.len();
        (0..5).for_each(|_| trial.load());
        assert!(trial.acknowledged.len() >= before + 4, "{osds_each} OSDs each, fault {kind} of host {host}");
        trial.finish();
    }
}

#[test]
fn the_hosts_never_serve_apart_in_overlapping_faults() {
    tests_kit::for_each_seed(0..tests_kit::count(12, 2000), |seed: Seed| {
        let mut random = SeededRandom::new(seed);
        let mut draw = |limit: u64| u32::try_from(random.below(limit)).unwrap();
        let mut trial = Trial::new(1 + draw(2));
        for _ in 0..8 {
            trial.begin_fault(draw(FAULT_KINDS).into(), draw(2), (1 + draw(30)) * SECOND);
            (0..draw(25)).for_each(|_| trial.load());
        }
        trial.finish();
    });
}
