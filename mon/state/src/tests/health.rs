//! The detail of the health checks about PGs and monitors.

use std::time::Duration;

use serde_json::Value;
use types::{BootNonce, EntityKind, EntityName, OsdId};
use wire::{ClusterDigest, ControlReply, ControlRequest, PgStateFlags, PgStatistics};

use super::{
    rig::{Rig, address, boot, quorum},
    text::lost_pg,
};
use crate::Event;

const ERASURE_POOL: [&str; 3] = [
    "osd erasure-code-profile set narrow k=2 m=1 crush-failure-domain=host",
    "osd pool create p 8 erasure narrow",
    "osd pool application enable p rgw",
];

fn run(rig: &mut Rig, line: &str) -> Vec<u8> {
    match rig.command(line) {
        ControlReply::Answer(answer) => answer.output.to_vec(),
        other => panic!("{line}: {other:?}"),
    }
}

/// One OSD on each of the hosts h0, h1 and h2, after these commands.
fn cluster(lines: &[&str]) -> Rig {
    let mut rig = Rig::new();
    for osd in 0..3 {
        rig.ask(EntityName::osd(OsdId(osd)), boot(osd, &format!("h{osd}"), 1, u64::from(osd), 1 << 40));
    }
    for line in lines {
        run(&mut rig, line);
    }
    rig
}

/// The manager counts at least 8 PGs in this state, and lists the first `listed` PGs of pool 1.
fn report(rig: &mut Rig, state: PgStateFlags, listed: u32) {
    let row = |seed: u32| PgStatistics { state, ..lost_pg(format!("1.{seed:x}").parse().unwrap()) };
    // The first beacon makes the manager active, and the second brings its statistics.
    for _ in 0..2 {
        rig.wait(Duration::from_secs(1));
        let digest = ClusterDigest {
            pg_states: vec![(state, listed.max(8))],
            pgs_not_clean: (0..listed).map(row).collect(),
            ..ClusterDigest::default()
        };
        let beacon = ControlRequest::ManagerBeacon {
            name: "x".to_owned(),
            address: address(7000),
            nonce: BootNonce(1),
            digest: Some(Box::new(digest)),
        };
        rig.ask(EntityName::new(EntityKind::Mgr, "x"), beacon);
    }
}

fn detail(rig: &mut Rig, code: &str) -> Vec<String> {
    let health: Value = serde_json::from_slice(&run(rig, "health detail")).unwrap();
    let lines = health["checks"][code]["detail"].as_array().unwrap_or_else(|| panic!("no {code} in {health}"));
    lines.iter().map(|line| line["message"].as_str().unwrap().to_owned()).collect()
}

#[test]
fn availability_says_first_which_requests_wait_for_which_hosts() {
    let mut rig = cluster(&ERASURE_POOL);
    run(&mut rig, "osd down 2");
    report(&mut rig, PgStateFlags::PEERED, 8);
    assert_eq!(
        detail(&mut rig, "PG_AVAILABILITY")[0],
        "writes to pool 'p' (S3) wait, but reads continue: 8 of 8 PGs have fewer OSDs than min_size 3; start the OSDs \
         that are down on h2"
    );
    run(&mut rig, "osd down 1");
    report(&mut rig, PgStateFlags::PEERED, 6);
    assert_eq!(
        detail(&mut rig, "PG_AVAILABILITY")[0],
        "I/O to pool 'p' (S3) waits: at least 6 of 8 PGs have fewer OSDs than min_size 3; start the OSDs that are down \
         on h1, h2"
    );
}

#[test]
fn availability_places_only_a_sample_of_very_many_inactive_pgs() {
    let [profile, _, application] = ERASURE_POOL;
    let (limit, pool) = ("config set global mon_max_pg_per_osd 5000", "osd pool create p 4100 erasure narrow");
    let mut rig = cluster(&[limit, profile, pool, application, "osd down 2"]);
    for (inactive, expected) in [(4096, "continue: 4096 of 4100 PGs"), (4097, "continue: at least 2049 of 4100 PGs")] {
        report(&mut rig, PgStateFlags::PEERED, inactive);
        let line = detail(&mut rig, "PG_AVAILABILITY").remove(0);
        assert!(line.contains(expected) && line.ends_with("down on h2"), "{line}");
    }
}

#[test]
fn availability_claims_no_reads_from_down_pgs_or_too_few_replicas() {
    let mut rig = cluster(&ERASURE_POOL);
    run(&mut rig, "osd down 2");
    report(&mut rig, PgStateFlags::PEERING.with(PgStateFlags::DOWN), 8);
    assert!(detail(&mut rig, "PG_AVAILABILITY")[0].starts_with("I/O to pool 'p' (S3) waits: 8 of 8 PGs"));

    let mut rig = cluster(&["osd pool create p 8", "osd down 1", "osd down 2"]);
    report(&mut rig, PgStateFlags::PEERED, 8);
    assert!(detail(&mut rig, "PG_AVAILABILITY")[0].starts_with("I/O to pool 'p' waits: 8 of 8 PGs"));
}

#[test]
fn inactive_and_degraded_pgs_are_listed_up_to_a_limit() {
    let mut rig = cluster(&["osd pool create p 8"]);
    let state = PgStateFlags::PEERING.with(PgStateFlags::DEGRADED);
    for (listed, rest) in [(5, None), (6, Some("3 more PGs; `ika pg ls` lists all PGs"))] {
        report(&mut rig, state, listed);
        for code in ["PG_AVAILABILITY", "PG_DEGRADED"] {
            // All OSDs are up, so no line about the pool comes first.
            let lines = detail(&mut rig, code);
            assert!(lines[..5].iter().all(|line| line.starts_with("pg 1.")), "{lines:?}");
            assert_eq!(lines[5..].first().map(String::as_str), rest, "{lines:?}");
            assert!(lines.len() <= 6, "{lines:?}");
        }
    }
}

#[test]
fn a_monitor_that_has_not_joined_differs_from_one_that_stopped() {
    let mut rig = cluster(&["mon add d 127.0.0.1:3304"]);
    rig.hear(Event::Quorum(quorum(&[1, 2])));
    assert_eq!(
        detail(&mut rig, "MON_DOWN"),
        [
            "mon.c (rank 3) addr 127.0.0.1:3303 is down (out of quorum)",
            "mon.d (rank 4) addr 127.0.0.1:3304 is down (out of quorum): it is new and has not joined yet",
        ]
    );
}
