//! Gray failures: the hold-down of flapping OSDs, and the health checks for stalling devices and slow links.

use std::time::Duration;

use map::Weight;
use types::{BootNonce, EntityKind, EntityName, ErrorKind, OsdId, StoreUsage};
use wire::{
    ClusterDigest, ControlReply, ControlRequest, FailureEvidence, FaultReport, OsdFailure, OsdStatistics, PgStateFlags,
    PgStatistics, SlowLink, SlowOsd,
};

use super::{
    rig::{Rig, admin, boot},
    text::lost_pg,
};

mod drain;

const SECOND: Duration = Duration::from_secs(1);
const OSDS: u32 = 4;

/// One OSD on each of four hosts, and a pool with three replicas.
struct Cluster {
    rig: Rig,
    /// What the manager reports of every PG; `None` if there is no manager.
    pg_state: Option<PgStateFlags>,
    /// The PGs that the manager lists as not clean.
    listed_pgs: Vec<PgStatistics>,
    /// The cost of a request on every device; zero if they are idle.
    device_cost_microseconds: u64,
    /// The cost on each device that the manager names as slow.
    slow: Vec<(u32, u64)>,
    usage: StoreUsage,
    /// What osd.3 has used, if that differs from `usage`.
    last_used_bytes: Option<u64>,
    stored_bytes: u64,
    /// The PGs that an OSD still has while it is out.
    pgs_left: u32,
}

impl Cluster {
    fn new() -> Self {
        Self::of(Rig::new())
    }

    fn of(rig: Rig) -> Self {
        let mut cluster = Self {
            rig,
            pg_state: Some(PgStateFlags::ACTIVE),
            listed_pgs: Vec::new(),
            device_cost_microseconds: 100,
            slow: Vec::new(),
            usage: StoreUsage::default(),
            last_used_bytes: None,
            stored_bytes: 0,
            pgs_left: 0,
        };
        (0..OSDS).for_each(|osd| assert!(cluster.boots(osd, 1)));
        cluster.ask("osd pool create p 8");
        cluster.ask("osd pool set p pg_autoscale_mode off");
        // The first beacon makes the manager active, and the second brings its statistics.
        cluster.pass(2);
        cluster
    }

    /// The output of a command that must succeed.
    fn ask(&mut self, line: &str) -> String {
        match self.rig.command(line) {
            ControlReply::Answer(answer) => String::from_utf8(answer.output.to_vec()).unwrap(),
            other => panic!("{line}: {other:?}"),
        }
    }

    fn boots(&mut self, osd: u32, nonce: u64) -> bool {
        let request = boot(osd, &format!("h{osd}"), nonce, osd.into(), 1 << 40);
        self.rig.ask(EntityName::osd(OsdId(osd)), request) == ControlReply::Done
    }

    fn usage_of(&self, osd: u32) -> StoreUsage {
        let used_bytes = self.last_used_bytes.filter(|_| osd == OSDS - 1).unwrap_or(self.usage.used_bytes);
        StoreUsage { used_bytes, ..self.usage }
    }

    fn pass(&mut self, seconds: u32) {
        for _ in 0..seconds {
            self.rig.wait(SECOND);
            let up: Vec<_> = self.rig.map().up_osds().map(|(osd, state)| (osd, state.nonce)).collect();
            for (osd, nonce) in up {
                let epoch = self.rig.map().epoch;
                let usage = self.usage_of(osd.0);
                let beacon = ControlRequest::Beacon { osd, nonce, epoch, lowest_needed: epoch, usage };
                self.rig.ask(EntityName::osd(osd), beacon);
            }
            let Some(state) = self.pg_state else { continue };
            let statistics = |osd| OsdStatistics {
                osd: OsdId(osd),
                usage: self.usage_of(osd),
                pgs: if self.rig.map().osds[&OsdId(osd)].is_in() { 6 } else { self.pgs_left },
                commit_latency_microseconds: 0,
                device_cost_microseconds: self.device_cost_microseconds,
                slow_ops: 0,
                recovered_bytes: 0,
                refused_connections: 0,
            };
            let slow = |&(osd, cost_microseconds): &(u32, u64)| SlowOsd {
                osd: OsdId(osd),
                cost_microseconds,
                usual_microseconds: 100,
            };
            let digest = ClusterDigest {
                osds: (0..OSDS).map(statistics).collect(),
                pools: self.rig.map().pools.keys().map(|pool| (*pool, 1, self.stored_bytes)).collect(),
                pg_states: vec![(state, 8)],
                pgs_not_clean: self.listed_pgs.clone(),
                slow_osds: self.slow.iter().map(slow).collect(),
                ..ClusterDigest::default()
            };
            let beacon = ControlRequest::ManagerBeacon {
                name: "x".to_owned(),
                address: ([127, 0, 0, 1], 7000).into(),
                nonce: BootNonce(1),
                digest: Some(Box::new(digest)),
            };
            self.rig.ask(EntityName::new(EntityKind::Mgr, "x"), beacon);
        }
    }

    /// The other OSDs report this one until it is down.
    fn fail(&mut self, osd: u32) {
        let target = OsdId(osd);
        let nonce = self.rig.map().osds[&target].nonce;
        for _ in 0..5 {
            for reporter in (0..OSDS).map(OsdId).filter(|reporter| *reporter != target) {
                let failure = OsdFailure { reporter, target, nonce, evidence: FailureEvidence::Silent(7 * SECOND) };
                self.rig.ask(EntityName::osd(reporter), ControlRequest::Failure(failure));
            }
            if !self.rig.map().is_up(target) {
                return;
            }
            self.pass(1);
        }
        panic!("osd.{osd} stays up");
    }

    /// Only osd.0 reports this OSD, until it is down.
    fn separate(&mut self, osd: u32) {
        let (reporter, target) = (OsdId(0), OsdId(osd));
        let nonce = self.rig.map().osds[&target].nonce;
        let is_down = (0..10).any(|_| {
            let failure = OsdFailure { reporter, target, nonce, evidence: FailureEvidence::Silent(7 * SECOND) };
            self.rig.ask(EntityName::osd(reporter), ControlRequest::Failure(failure));
            self.pass(1);
            !self.rig.map().is_up(target)
        });
        assert!(is_down, "osd.{osd} stays up");
    }

    /// The seconds until the first process of an OSD is admitted.
    fn hold(&mut self, osd: u32) -> u32 {
        let mut seconds = 0;
        while !self.boots(osd, 1) {
            assert!(seconds < 1000, "osd.{osd} is never admitted");
            self.pass(1);
            seconds += 1;
        }
        seconds
    }

    fn flap(&mut self, osd: u32, times: usize) -> Vec<u32> {
        let once = |_| {
            self.fail(osd);
            self.hold(osd)
        };
        (0..times).map(once).collect()
    }

    fn report(&mut self, osd: u32, report: &FaultReport) {
        assert_eq!(self.rig.ask(EntityName::osd(OsdId(osd)), report.to_request()), ControlReply::Done);
    }
}

#[test]
fn very_slow_devices_are_named_without_a_faster_one_and_stay_in_use() {
    let mut cluster = Cluster::new();
    for (cost, seconds, is_named) in [(149_999, 70, false), (150_000, 59, false), (150_000, 3, true), (100, 16, false)]
    {
        cluster.device_cost_microseconds = cost;
        cluster.pass(seconds);
        assert_eq!(cluster.ask("health").contains("4 osd(s) have a very slow device"), is_named, "{cost} µs");
        assert!(cluster.rig.map().osds.values().all(|osd| osd.is_in() && osd.primary_affinity != Weight::ZERO));
    }
}

#[test]
fn one_reporter_suffices_if_the_osd_reports_its_own_hung_device() {
    for is_hung in [false, true] {
        let mut cluster = Cluster::new();
        let (reporter, target) = (OsdId(3), OsdId(0));
        if is_hung {
            let mut report = FaultReport::default();
            report.device_wait = 8 * SECOND;
            cluster.report(target.0, &report);
        }
        let nonce = cluster.rig.map().osds[&target].nonce;
        let failure = OsdFailure { reporter, target, nonce, evidence: FailureEvidence::Silent(4 * SECOND) };
        cluster.rig.ask(EntityName::osd(reporter), ControlRequest::Failure(failure));
        cluster.pass(1);
        assert_eq!(cluster.rig.map().is_up(target), !is_hung);
        assert!(cluster.rig.map().is_up(reporter));
    }
}

#[test]
fn the_advice_for_an_osd_of_a_silent_host_includes_its_replacement() {
    let mut cluster = Cluster::new();
    cluster.fail(3);
    let why = cluster.ask("why osd 3");
    assert!(why.contains("it is not responding on host h3") && why.contains("`ika host rm h3 --drain`"), "{why}");
}

#[test]
fn the_hold_down_grows_and_ends_with_a_restart_or_a_quiet_time() {
    let mut cluster = Cluster::new();
    assert_eq!(cluster.flap(3, 5), [0, 0, 15, 30, 60]);
    cluster.fail(3);
    assert!(!cluster.boots(3, 1));
    for line in ["health detail", "why osd 3"] {
        assert!(cluster.ask(line).contains("it has failed 6 times in a row, and is held down for 120 more seconds"));
    }
    assert!(cluster.boots(3, 2));

    assert_eq!(cluster.flap(2, 2), [0, 0]);
    cluster.pass(600);
    assert_eq!(cluster.flap(2, 3), [0, 0, 15]);
}

#[test]
fn reports_that_arrive_while_an_osd_is_marked_down_do_not_count_after_its_boot() {
    let mut cluster = Cluster::new();
    let (target, evidence) = (OsdId(0), FailureEvidence::Silent(20 * SECOND));
    cluster.rig.held = true;
    for reporter in (1..OSDS).chain(1..OSDS).map(OsdId) {
        let failure = OsdFailure { reporter, target, nonce: BootNonce(1), evidence };
        cluster.rig.send(EntityName::osd(reporter), ControlRequest::Failure(failure));
    }
    cluster.rig.held = false;
    cluster.rig.agree();
    assert!(!cluster.rig.map().is_up(target));
    assert!(cluster.boots(0, 1));
    cluster.pass(5);
    assert!(cluster.rig.map().is_up(target));
}

#[test]
fn restarts_and_the_operator_earn_no_hold_down() {
    let mut cluster = Cluster::new();
    for nonce in 2..8 {
        cluster.fail(3);
        assert!(cluster.boots(3, nonce));
        cluster.ask("osd down 2");
        assert!(cluster.boots(2, 1));
    }
}

#[test]
fn an_osd_that_a_pg_may_need_is_not_held_down() {
    for (state, hold) in [
        (PgStateFlags::PEERED, 0),
        (PgStateFlags::PEERING.with(PgStateFlags::DOWN), 0),
        (PgStateFlags::PEERING.with(PgStateFlags::INCOMPLETE), 0),
        (PgStateFlags::ACTIVE.with(PgStateFlags::STALE), 10),
        (PgStateFlags::PEERING, 10),
    ] {
        let mut cluster = Cluster::new();
        cluster.pg_state = Some(state);
        cluster.pass(1);
        assert_eq!(cluster.flap(3, 4), [0, 0, hold, hold], "{state}");
    }
    let mut cluster = Cluster::new();
    cluster.ask("osd pool set p min_size 3");
    assert_eq!(cluster.flap(3, 4), [0; 4], "the pool needs every replica");
    let mut cluster = Cluster::new();
    cluster.pg_state = None;
    cluster.pass(60);
    assert_eq!(cluster.flap(3, 4), [0; 4], "the state of the PGs is unknown");
}

#[test]
fn a_separated_osd_is_held_down_only_while_no_pg_needs_it_or_it_cannot_prove_its_links() {
    let (active, peered) = (Some(PgStateFlags::ACTIVE), Some(PgStateFlags::PEERED));
    for (rig, command, state, holds) in [
        (Rig::new(), "health", active, [60, 120]),
        (Rig::new(), "osd pool set p min_size 3", active, [60, 120]),
        (Rig::new(), "health", peered, [0, 0]),
        (Rig::new(), "health", Some(PgStateFlags::PEERING), [10, 10]),
        (Rig::new(), "health", None, [0, 0]),
        (Rig::new(), "osd set-group nodown 0", peered, [60, 120]),
        (Rig::of_first_release(), "health", peered, [60, 120]),
    ] {
        let mut cluster = Cluster::of(rig);
        cluster.ask(command);
        cluster.pg_state = state;
        cluster.pass(60);
        for hold in holds {
            cluster.separate(3);
            assert_eq!(cluster.hold(3), hold, "{command}, {state:?}");
        }
    }
}

#[test]
fn a_separated_osd_is_admitted_after_its_restart_or_the_failure_of_its_peer() {
    let mut cluster = Cluster::new();
    cluster.separate(3);
    assert!(!cluster.boots(3, 1));
    assert!(cluster.boots(3, 2));

    cluster.separate(3);
    assert!(!cluster.boots(3, 2));
    cluster.fail(0);
    assert!(cluster.boots(3, 2));
}

#[test]
fn why_and_health_name_each_reason_for_a_refused_boot_while_the_osd_asks() {
    let separated = "it could not exchange heartbeats with osd.0, and is held down for 60 more seconds";
    for (command, cause, advice) in [
        (None, separated, "check the links of host h3"),
        (Some("osd set noup"), "the flag noup is set", "ika osd unset noup"),
        (Some("osd set-group noup 3"), "it has the flag noup", "ika osd unset-group noup 3"),
    ] {
        let mut cluster = Cluster::new();
        if let Some(command) = command {
            cluster.ask(command);
        }
        cluster.separate(3);
        assert!(!cluster.boots(3, 1));
        let (health, why) = (cluster.ask("health detail"), cluster.ask("why osd 3"));
        assert!(health.contains(cause) && why.contains(cause) && why.contains(advice), "{health}\n{why}");
        cluster.pass(5);
        assert!(cluster.ask("why osd 3").contains("it is not responding on host h3"));
    }
}

#[test]
fn an_overloaded_cluster_holds_nothing_down() {
    let mut cluster = Cluster::new();
    for osd in (0..OSDS).cycle().take(20) {
        assert_eq!(cluster.flap(osd, 1), [0]);
    }
}

#[test]
fn the_absences_of_a_flapping_osd_add_up_to_marking_it_out() {
    let mut cluster = Cluster::new();
    cluster.ask("config set mon mon_osd_down_out_interval 60s");
    // Returns the seconds after which the OSD was marked out during an absence of 40 s.
    let absence = |_| {
        cluster.fail(3);
        let out_after = (1..=40).find(|_| {
            cluster.pass(1);
            !cluster.rig.map().osds[&OsdId(3)].is_in()
        });
        cluster.hold(3);
        out_after
    };
    assert_eq!([(); 4].map(absence), [None, None, None, Some(20)], "the first two failures are free");
    cluster.fail(3);
    cluster.pass(59);
    assert!(cluster.rig.map().osds[&OsdId(3)].is_in(), "the count begins again after a mark-out");
}

fn stalls(count: u32) -> FaultReport {
    let mut report = FaultReport::default();
    report.stalls = count;
    report.stalled = 3 * count * SECOND;
    report.longest_stall = 3 * SECOND;
    report
}

#[test]
fn why_gives_the_evidence_against_an_evenly_slow_device_and_what_ika_did() {
    let mut cluster = Cluster::new();
    cluster.slow = vec![(2, 50_000), (3, 50_000)];
    cluster.pass(3);
    for line in ["health detail", "why slow", "why osd 2"] {
        let output = cluster.ask(line);
        assert!(output.contains("the device of osd.2 takes 50.0 ms per operation"), "{output}");
        assert!(output.contains("times as long); its primary affinity is now 0"), "{output}");
    }
    assert!(cluster.ask("why osd 3").contains("it lowers that of at most a quarter of the OSDs"));
    cluster.slow.clear();
    cluster.pass(10);
    let step = "ika has set the OSD's primary affinity to 0 because its device was slow";
    assert!(cluster.ask("why osd 2").contains(step));
    cluster.pass(300);
    assert!(!cluster.ask("why osd 2").contains("affinity"));
}

#[test]
fn a_stalling_device_is_named_and_stops_being_primary() {
    let mut cluster = Cluster::new();
    cluster.report(3, &stalls(3));
    assert!(!cluster.ask("health detail").contains("OSD_SLOW_DEVICE"));
    cluster.report(3, &stalls(4));
    cluster.pass(2);
    assert_eq!(cluster.rig.map().osds[&OsdId(3)].primary_affinity, Weight::ZERO);
    let evidence = "the device of osd.3 on host h3 stalled 4 times in the last 60 s, for 12 s in all and for up to 3000 ms, \
                    while 3 comparable devices never did; its primary affinity is now 0";
    for line in ["health detail", "why slow", "why osd 3"] {
        assert!(cluster.ask(line).contains(evidence), "{line}");
    }
    let mut recovered = stalls(4);
    recovered.since_stall = 20 * SECOND;
    cluster.report(3, &recovered);
    assert!(!cluster.ask("health detail").contains("OSD_SLOW_DEVICE"));
    cluster.pass(302);
    assert_eq!(cluster.rig.map().osds[&OsdId(3)].primary_affinity, Weight::ONE);
}

#[test]
fn stalls_name_nothing_and_move_nothing_unless_other_devices_work_without_any() {
    let mut cluster = Cluster::new();
    let epoch = cluster.rig.map().epoch;
    for (osd, count) in [(0, 1), (1, 1), (3, 9)] {
        cluster.report(osd, &stalls(count));
    }
    cluster.pass(2);
    assert!(!cluster.ask("health detail").contains("OSD_SLOW_DEVICE"));
    cluster.device_cost_microseconds = 0;
    cluster.pass(20);
    cluster.report(3, &stalls(9));
    cluster.pass(2);
    assert!(!cluster.ask("health detail").contains("OSD_SLOW_DEVICE"), "the other devices are idle");
    assert_eq!(cluster.rig.map().epoch, epoch);
}

/// Each OSD reports this many slow heartbeats to each peer, for 20 s.
fn report_links(cluster: &mut Cluster, slow_pings: impl Fn(u32, u32) -> u32) {
    for _ in 0..=10 {
        cluster.pass(2);
        report_delayed_links(cluster, 0, &slow_pings);
    }
}

/// One round of [`report_links`], and osd.3 was itself delayed in this many rounds.
fn report_delayed_links(cluster: &mut Cluster, delayed_rounds: u32, slow_pings: impl Fn(u32, u32) -> u32) {
    for osd in 0..OSDS {
        let mut report = FaultReport::default();
        report.delayed_rounds = if osd == 3 { delayed_rounds } else { 0 };
        for peer in (0..OSDS).filter(|peer| *peer != osd && slow_pings(osd, *peer) > 0) {
            let mut link = SlowLink::new(OsdId(peer));
            link.pings = 60;
            link.slow_pings = slow_pings(osd, peer);
            link.longest = SECOND;
            report.slow_links.push(link);
        }
        cluster.report(osd, &report);
    }
}

#[test]
fn a_lossy_link_is_named_with_both_ends_unless_all_links_are_slow() {
    let mut cluster = Cluster::new();
    let is_raised = |cluster: &mut Cluster| cluster.ask("health detail").contains("OSD_SLOW_PING_TIME_BACK");
    report_links(&mut cluster, |osd, peer| if osd + peer == 1 { 7 } else { 0 });
    assert!(!is_raised(&mut cluster));
    report_links(&mut cluster, |osd, peer| if osd == 3 || peer == 3 { 20 } else { 3 });
    assert!(!is_raised(&mut cluster), "the other links are slow too");
    report_links(&mut cluster, |osd, peer| if osd + peer == 1 { 8 } else { 0 });
    assert!(cluster.ask("health detail").contains("often slow to and from h0, h1\""));
    report_links(&mut cluster, |osd, peer| if osd == 3 || peer == 3 { 8 } else { 0 });
    assert!(cluster.ask("health detail").contains("often slow to and from h3\""));
    let evidence =
        "8 of 60 heartbeats from osd.0 on host h0 to osd.3 on host h3 took 200 ms or more, and up to 1000 ms";
    for line in ["health detail", "why slow", "why osd 3"] {
        assert!(cluster.ask(line).contains(evidence), "{line}");
    }
    assert!(cluster.ask("why slow").contains("ika why osd 3"), "the command names an OSD of the suspected host");
    cluster.pass(6);
    assert!(!is_raised(&mut cluster));
}

#[test]
fn the_links_of_a_host_are_judged_together() {
    let mut cluster = Cluster::new();
    report_links(&mut cluster, |osd, peer| if osd == 3 { [3, 4, 4][peer as usize] } else { 0 });
    assert!(!cluster.ask("health detail").contains("OSD_SLOW_PING_TIME_BACK"));
    report_links(&mut cluster, |osd, _| if osd == 3 { 4 } else { 2 });
    assert!(!cluster.ask("health detail").contains("OSD_SLOW_PING_TIME_BACK"), "all links have begun to lose packets");
    report_links(&mut cluster, |osd, _| if osd == 3 { 4 } else { 0 });
    assert!(cluster.ask("health detail").contains("often slow to and from h3\""));
    report_links(&mut cluster, |osd, peer| {
        if osd + peer == 5 {
            8
        } else if osd == 3 {
            3
        } else {
            0
        }
    });
    assert!(cluster.ask("health detail").contains("often slow to and from h3\""), "one link is the worst by chance");
}

#[test]
fn the_sum_of_a_host_counts_only_after_the_other_links_have_had_time_to_show_a_loss() {
    let mut cluster = Cluster::new();
    let slow_pings = |osd, _| if osd == 3 { 4 } else { 0 };
    for _ in 0..2 {
        report_delayed_links(&mut cluster, 0, slow_pings);
        assert!(!cluster.ask("health detail").contains("OSD_SLOW_PING_TIME_BACK"));
        report_links(&mut cluster, slow_pings);
        assert!(cluster.ask("health detail").contains("often slow to and from h3\""));
        cluster.pass(6);
    }
}

#[test]
fn an_osd_that_waits_for_a_cpu_is_not_blamed_on_its_links_or_its_device() {
    let mut cluster = Cluster::new();
    let slow_pings = |osd, peer| if osd == 3 || peer == 3 { 20 } else { 0 };
    report_delayed_links(&mut cluster, 19, slow_pings);
    assert!(!cluster.ask("health detail").contains("OSD_SLOW_PING_TIME_BACK"));
    assert!(cluster.ask("why osd 3").contains("this excuses 19 slow heartbeats"));
    report_delayed_links(&mut cluster, 10, slow_pings);
    assert!(cluster.ask("health detail").contains("often slow to and from h3\""));
    for (cpu_seconds, is_named) in [(3, false), (2, true)] {
        let mut report = stalls(4);
        report.cpu_wait = cpu_seconds * SECOND;
        cluster.report(3, &report);
        assert_eq!(cluster.ask("health detail").contains("OSD_SLOW_DEVICE"), is_named);
    }
}

#[test]
fn why_slow_names_a_hung_osd_that_is_still_up_and_no_healthy_one() {
    let mut cluster = Cluster::new();
    assert!(!cluster.ask("why slow").contains("osd."));
    let mut report = FaultReport::default();
    report.device_wait = 30 * SECOND;
    cluster.report(3, &report);
    for line in ["why osd 3", "why slow"] {
        let output = cluster.ask(line);
        assert!(output.contains("its device has not completed a request for 30 s"), "{output}");
        assert_eq!(output.matches("osd.").count(), 1, "{output}");
    }
}

#[test]
fn why_shortens_a_long_list_of_pgs() {
    let mut cluster = Cluster::new();
    let state = PgStateFlags::ACTIVE.with(PgStateFlags::INCONSISTENT);
    let row = |seed| PgStatistics { state, ..lost_pg(format!("1.{seed}").parse().unwrap()) };
    cluster.pg_state = Some(state);
    cluster.listed_pgs = (0..8).map(row).collect();
    cluster.pass(1);
    let why = cluster.ask("why PG_DAMAGED");
    assert_eq!(why.matches("of pool 'p'").count(), 5, "{why}");
    assert!(why.contains("`ika health detail` lists more PGs"), "{why}");
    assert!(why.contains("`ika pg repair 1.0`"), "{why}");
    assert!(cluster.ask("health detail").contains("pg 1.7 of pool 'p'"));
}

#[test]
fn health_says_why_a_running_osd_stays_down() {
    let mut cluster = Cluster::new();
    cluster.fail(3);
    let mut report = FaultReport::default();
    report.unreachable = vec![OsdId(1)];
    cluster.report(3, &report);
    let health = cluster.ask("health detail");
    assert!(health.contains("osd.3 (host=h3) is down: its large heartbeats get no reply from osd.1 on host h1"));
    assert!(cluster.ask("why slow").contains("osd.3 on host h3 is down although it runs: its large heartbeats"));
    assert!(cluster.ask("why osd 3").contains("compare the MTU of host h3"));
    report.device_wait = 30 * SECOND;
    cluster.report(3, &report);
    for line in ["why osd 3", "why slow"] {
        assert!(cluster.ask(line).contains("its device has not completed a request for 30 s"), "{line}");
    }
    assert!(cluster.ask("why osd 3").contains("on host h3, `ika disk ls` shows the device, and `ika disk replace 3`"));
    let perf: serde_json::Value = serde_json::from_str(&cluster.ask("osd perf")).unwrap();
    assert_eq!(perf["osdstats"]["osd_perf_infos"].as_array().unwrap().len(), 3, "an OSD that is down has no latency");
    let reply = cluster.rig.ask(admin(), report.to_request());
    assert!(matches!(reply, ControlReply::Failed(error) if error.kind == ErrorKind::Denied));
}

fn findings(lines: &str) -> ControlRequest {
    let ControlRequest::Command(command) = FaultReport::default().to_request() else { unreachable!() };
    let prefix = crate::reports::rollbacks::REPORT.to_owned();
    ControlRequest::Command(wire::CommandRequest { prefix, input: lines.to_owned().into(), ..command })
}

/// Whether health reports a rollback after these findings.
fn is_raised(cluster: &mut Cluster, lines: &str) -> bool {
    assert_eq!(cluster.rig.ask(EntityName::osd(OsdId(0)), findings(lines)), ControlReply::Done);
    cluster.pass(2);
    cluster.ask("health").contains("OSD_ROLLED_BACK")
}

#[test]
fn a_rollback_is_reported_once_a_pg_has_followed_the_older_disk() {
    let mut cluster = Cluster::new();
    assert!(!is_raised(
        &mut cluster,
        "3 0 1 1.0 discarded\n3 1 2 1.1 rolled-back\n2 1 2 1.0 discarded\n3 2 3 1.3 discarded\n"
    ));
    assert!(is_raised(&mut cluster, "3 1 2 1.2 discarded\n"));
    let stored = cluster.ask("config-key get health/rollback/3");
    assert!(stored.contains(r#"{"boot":2,"reported":["1.2"],"unaccepted":["1.2"]}"#), "{stored}");
    cluster.ask("osd accept-rollback 3");
    assert!(!is_raised(&mut cluster, "3 1 2 1.2 discarded\n"));
    assert!(is_raised(&mut cluster, "3 1 3 1.4 discarded\n"));
    for (sender, kind) in [(admin(), ErrorKind::Denied), (EntityName::osd(OsdId(0)), ErrorKind::Invalid)] {
        let reply = cluster.rig.ask(sender, findings("3 1 2 1.2 lost\n"));
        assert!(matches!(reply, ControlReply::Failed(error) if error.kind == kind));
    }
}

#[test]
fn a_full_list_of_findings_hides_no_rollback_and_says_that_it_is_cut() {
    let mut cluster = Cluster::new();
    let many = |start: &str| (0..1001).map(|seed| format!("{start}.{seed:x} discarded\n")).collect::<Vec<_>>().concat();
    let is_cut = |cluster: &mut Cluster| cluster.ask("health detail").contains("only 1000 PGs are recorded");
    assert!(!is_raised(&mut cluster, &many("3 0 1 2")));
    assert!(is_raised(&mut cluster, "3 1 2 1.1 rolled-back\n3 1 2 1.2 discarded\n") && !is_cut(&mut cluster));
    assert!(is_raised(&mut cluster, &many("3 1 2 1")) && is_cut(&mut cluster));
}

#[test]
fn a_pg_that_has_moved_since_the_digest_is_not_listed_as_clean() {
    let mut cluster = Cluster::new();
    cluster.pg_state = Some(PgStateFlags::ACTIVE.with(PgStateFlags::CLEAN));
    cluster.pass(1);
    let count = |cluster: &mut Cluster, line: &str| cluster.ask(line).matches("pgid").count();
    let moved = count(&mut cluster, "pg ls-by-osd 3");
    assert!(moved > 0);
    cluster.ask("osd out 3");
    assert_eq!([count(&mut cluster, "pg ls clean"), count(&mut cluster, "pg ls active")], [8 - moved, 8]);
    cluster.pass(1);
    assert_eq!(count(&mut cluster, "pg ls clean"), 8);
}
