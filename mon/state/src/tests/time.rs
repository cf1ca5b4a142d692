//! Cluster time under wrong clocks, elections and downtime.

use std::{collections::BTreeMap, time::Duration};

use serde_json::Value;
use types::{BootNonce, ClusterTime, EntityKind, EntityName, MonId};
use wire::{ClusterDigest, ControlReply, ControlRequest};

use super::rig::{Rig, founding, quorum, secrets};
use crate::{
    Checks, Event, Leader, Vitals,
    model::{credentials::RotatingKeys, state::reserved::TIME_KEY},
};

const DAY_MS: i64 = 86_400_000;
const CONFIRM: &str = "mon confirm-time --yes-i-really-mean-it";

/// Three monitors on one or three hosts. Each list of clocks gives their errors in days, the leader's first.
struct Hosts {
    rig: Rig,
}

impl Hosts {
    fn new(hosts: u8) -> Self {
        let mut founding = founding(&[1, 2, 3], &[1, 2, 3]);
        for (index, monitor) in (0..3).zip(founding.map.monitors.values_mut()) {
            monitor.address.set_ip([192, 0, 2, 1 + index % hosts].into());
        }
        let mut this = Self { rig: Rig::with(founding) };
        this.set(&[0, 0, 0]);
        this.rig.command(CONFIRM);
        this
    }

    fn clock_ms(&self, days: i64) -> u64 {
        (1_800_000_000_000 + self.rig.now.as_nanoseconds() / 1_000_000).saturating_add_signed(days * DAY_MS)
    }

    fn vitals(&mut self, clocks: &[i64]) -> BTreeMap<MonId, Vitals> {
        self.rig.wall_ms = self.clock_ms(clocks[0]);
        let vitals = |days: &i64| Vitals { clock: self.rig.reading(self.clock_ms(*days)), free_bytes: 1 << 40 };
        (1..).map(MonId).zip(clocks.iter().map(vitals)).collect()
    }

    fn set(&mut self, clocks: &[i64]) {
        let vitals = self.vitals(clocks);
        self.rig.hear(Event::Vitals(vitals));
        self.pass(1);
    }

    fn pass(&mut self, seconds: u64) {
        (0..seconds).for_each(|_| self.rig.wait(Duration::from_secs(1)));
    }

    fn restart(&mut self, downtime_days: u64, clocks: &[i64]) {
        self.rig.now = self.rig.now + Duration::from_secs(downtime_days * 86_400);
        self.rig.leader = Leader::new(self.rig.now, None, secrets(), Checks::On).with_vitals(self.vitals(clocks));
        self.rig.hear(Event::Quorum(quorum(&[1, 2, 3])));
    }

    fn json(&mut self, line: &str) -> Value {
        let ControlReply::Answer(reply) = self.rig.command(line) else { panic!("`{line}` failed") };
        serde_json::from_slice(&reply.output).unwrap()
    }

    /// The errors of the earliest and the latest time, in days.
    fn errors(&mut self) -> [i64; 2] {
        let time: ClusterTime = serde_json::from_value(self.json("mon time")).unwrap();
        [time.earliest_ms(), time.latest_ms()]
            .map(|ms| (ms.cast_signed() - self.clock_ms(0).cast_signed() + DAY_MS / 2).div_euclid(DAY_MS))
    }

    fn start_deadlines(&mut self) {
        for line in ["auth join-token 20s", "osd blocklist add 7 20", "health mute OSD_DOWN 20s --sticky"] {
            assert!(matches!(self.rig.command(line), ControlReply::Answer(_)), "{line}");
        }
    }

    /// The numbers of tokens, blocklist entries and mutes.
    fn deadlines(&mut self) -> [usize; 3] {
        let mutes = self.json("health")["mutes"].as_array().unwrap().len();
        [self.rig.states[0].entity_ends().unwrap().len(), self.rig.map().blocklist.len(), mutes]
    }
}

#[test]
fn one_wrong_clock_of_three_changes_nothing_and_is_named() {
    for error in [365, 3, -3, -365] {
        for (clocks, name) in [(&[error, 0, 0][..], "a"), (&[0, error, 0], "b"), (&[error, 0], "a")] {
            let mut hosts = Hosts::new(3);
            hosts.start_deadlines();
            hosts.set(clocks);
            assert_eq!(hosts.errors(), [0, 0], "{clocks:?}");
            let summary = &hosts.json("health")["checks"]["MON_CLOCK_SKEW"]["summary"]["message"];
            assert_eq!(*summary, format!("clock skew detected on mon.{name}"));
            hosts.restart(0, clocks);
            hosts.pass(18);
            assert_eq!((hosts.errors(), hosts.deadlines()), ([0, 0], [1, 1, 1]), "{clocks:?}");
            hosts.pass(2);
            assert_eq!(hosts.deadlines(), [0, 0, 0], "{clocks:?}");
        }
    }
}

#[test]
fn a_step_on_one_host_only_widens_the_bounds_until_the_clock_returns() {
    for error in [365, 3, -3, -365] {
        let mut hosts = Hosts::new(1);
        hosts.start_deadlines();
        hosts.set(&[error; 3]);
        assert_eq!(hosts.errors(), [error.min(0), error.max(0)]);
        hosts.restart(0, &[error; 3]);
        assert_eq!(hosts.errors(), [error.min(0), error.max(0)], "a restart confirms nothing");
        assert_eq!(hosts.deadlines(), [usize::from(error < 0), 1, 1]);
        hosts.set(&[0; 3]);
        assert_eq!(hosts.errors(), [0, 0]);
    }
}

#[test]
fn deadlines_keep_their_duration_when_a_step_is_undone() {
    for (count, error) in [(1, 365), (1, -365), (3, 365)] {
        let mut hosts = Hosts::new(count);
        hosts.set(&[error; 3]);
        hosts.start_deadlines();
        hosts.pass(10);
        hosts.set(&[0; 3]);
        hosts.pass(8);
        assert_eq!(hosts.deadlines(), [1, 1, 1]);
        hosts.pass(2);
        assert_eq!(hosts.deadlines(), [0, 0, 0]);
        assert!(RotatingKeys::of(&hosts.rig.states[0]).unwrap().unwrap().changed_ms <= hosts.clock_ms(0));
    }
}

#[test]
fn more_than_a_week_of_downtime_needs_a_second_host_or_the_operator() {
    for (count, days, clocks, earliest) in
        [(1, 7, &[0][..], 0), (1, 8, &[0], -8), (3, 400, &[0, 0], 0), (3, 2, &[0], -2)]
    {
        let mut hosts = Hosts::new(count);
        hosts.start_deadlines();
        hosts.restart(days, clocks);
        assert_eq!((hosts.errors(), hosts.deadlines()[0]), ([earliest, 0], 0));
        hosts.rig.command(CONFIRM);
        hosts.restart(0, clocks);
        assert_eq!(hosts.errors(), [0, 0]);
    }
}

#[test]
fn a_clock_that_is_wrong_at_the_start_needs_no_confirmation_once_it_returns() {
    for error in [365, 3, -365] {
        let mut hosts = Hosts::new(1);
        hosts.restart(2, &[error]);
        hosts.pass(5);
        hosts.set(&[0]);
        assert_eq!(hosts.errors(), [0, 0], "{error}");
    }
}

#[test]
fn a_later_step_back_is_not_taken_for_a_correction_of_the_downtime() {
    let mut hosts = Hosts::new(1);
    hosts.restart(5, &[0]);
    hosts.rig.wait(Duration::from_secs(3600));
    hosts.set(&[-3]);
    assert_eq!(hosts.errors(), [-3, 0]);
    hosts.set(&[0]);
    assert_eq!(hosts.errors(), [0, 0]);
}

#[test]
fn frequent_events_do_not_slow_the_confirmed_time() {
    let mut hosts = Hosts::new(1);
    hosts.set(&[365]);
    (0..1000).for_each(|_| hosts.rig.wait(Duration::from_micros(700)));
    assert_eq!(hosts.json("mon time")["confirmed_ms"], hosts.clock_ms(0));
}

#[test]
fn the_stored_time_keeps_its_bytes_and_waits_for_the_gate() {
    assert_eq!(Rig::new().states[0].keys()[TIME_KEY], r#"{"confirmed_ms":1000000,"wall_ms":1000000}"#);
    assert!(!Rig::of_first_release().states[0].keys().contains_key(TIME_KEY));
}

#[test]
fn only_a_single_host_without_writes_stops_storing_its_time() {
    for (count, write_bytes, entries) in [(1, 0, 0), (1, 9, 2), (3, 0, 2)] {
        let mut hosts = Hosts::new(count);
        let mut run = |seconds| {
            for _ in 0..seconds {
                let mut digest = ClusterDigest::default();
                digest.rates.write_bytes = write_bytes;
                let (address, digest) = (([192, 0, 2, 1], 7000).into(), Some(Box::new(digest)));
                let beacon = ControlRequest::ManagerBeacon { name: "x".into(), address, nonce: BootNonce(1), digest };
                hosts.rig.ask(EntityName::new(EntityKind::Mgr, "x"), beacon);
                hosts.set(&[0, 0, 0]);
            }
            hosts.rig.states[0].sequence()
        };
        let settled = run(150);
        assert_eq!(run(120) - settled, entries, "{count} hosts, {write_bytes} bytes");
    }
}
