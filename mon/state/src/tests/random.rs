//! Random events from a seed, with every invariant checked after each.

use std::{collections::BTreeMap, time::Duration};

use types::{BootNonce, EntityKind, EntityName, Epoch, OsdId, PgId, PoolId, Seed, SeededRandom, StoreUsage};
use wire::{ControlReply, ControlRequest, FailureEvidence, OsdFailure};

use super::rig::{Rig, address, boot};
use crate::Event;

const SEEDS: u64 = 40;
const EVENTS: u64 = 250;
const OSDS: u64 = 6;

const LINES: &[&str] = &[
    "osd out 1",
    "osd in 1",
    "osd down 2",
    "osd set noout",
    "osd unset noout",
    "osd set nodown",
    "osd unset nodown",
    "osd pool create p1 8",
    "osd pool create p2 16 16 replicated replicated_rule --size 2",
    "osd pool rm p1 p1 --yes-i-really-really-mean-it",
    "osd pool set p2 size 3",
    "osd pool set p2 size 2",
    "osd reweight 3 0.5",
    "osd purge 4 --force --yes-i-really-mean-it",
    "osd lost 5 --yes-i-really-mean-it",
    "osd crush reweight osd.0 2.0",
    "osd crush add-bucket r1 rack root=default",
    "osd crush move a rack=r1",
    "osd crush rm r1",
    "osd crush rule create-replicated by-osd default osd",
    "osd crush rule rm by-osd",
    "osd pg-upmap-items 2.1 0 3",
    "osd rm-pg-upmap-items 2.1",
    "osd blocklist add client.7 5",
    "config-key set k v",
    "config-key rm k",
    "log hello",
    "status",
    "health detail",
    "health mute OSD_DOWN 10s",
    "health mute OSDMAP_FLAGS --sticky",
    "health unmute",
    "config set osd.1 log_level debug",
    "config set global mon_osd_down_out_interval 30",
    "config rm osd.1 log_level",
    "config reset 0",
    "osd tree",
    "osd dump",
    "pg dump",
    "df",
    "nonsense",
];

fn step(rig: &mut Rig, random: &mut SeededRandom, nonces: &mut BTreeMap<u32, u64>) {
    let osd = u32::try_from(random.below(OSDS)).unwrap();
    let name = EntityName::osd(OsdId(osd));
    let nonce = BootNonce(nonces.get(&osd).copied().unwrap_or(1));
    let host = ["a", "b", "c"][osd as usize % 3];
    match random.below(14) {
        0 | 1 => {
            if random.chance(1, 2) {
                *nonces.entry(osd).or_insert(1) += 1;
            }
            let uuid = u64::from(osd) + if random.chance(1, 8) { 100 } else { 0 };
            rig.send(name, boot(osd, host, nonces.get(&osd).copied().unwrap_or(1), uuid, 1 << 40));
        }
        2 | 3 => {
            let usage = StoreUsage {
                total_bytes: 1 << 40,
                used_bytes: random.below(1 << 40),
                metadata_bytes: 0,
                ..StoreUsage::default()
            };
            let epoch = rig.states[0].epoch();
            let request =
                ControlRequest::Beacon { osd: OsdId(osd), nonce, epoch, lowest_needed: epoch.previous(), usage };
            rig.send(name, request);
        }
        4 | 5 => {
            let target = u32::try_from(random.below(OSDS)).unwrap();
            let evidence = match random.below(4) {
                0 => FailureEvidence::Refused,
                1 => FailureEvidence::Recovered,
                2 => FailureEvidence::Closed,
                _ => FailureEvidence::Silent(Duration::from_secs(5)),
            };
            let nonce = BootNonce(nonces.get(&target).copied().unwrap_or(1));
            let failure = OsdFailure { reporter: OsdId(osd), target: OsdId(target), nonce, evidence };
            rig.send(name, ControlRequest::Failure(failure));
        }
        6 => {
            let osd = OsdId(osd);
            let died = random.chance(1, 2);
            let request =
                if died { ControlRequest::Died { osd, nonce } } else { ControlRequest::Farewell { osd, nonce } };
            rig.send(name, request);
        }
        7 => {
            let epoch = Epoch(u32::try_from(random.below(u64::from(rig.states[0].epoch().0) + 3)).unwrap());
            rig.send(name, ControlRequest::UpThru { osd: OsdId(osd), nonce, epoch });
        }
        8 => {
            let pg = PgId { pool: PoolId(1 + random.below(3)), seed: u32::try_from(random.below(20)).unwrap() };
            let members = (0..random.below(4)).map(|_| OsdId(u32::try_from(random.below(OSDS)).unwrap())).collect();
            let epoch = rig.states[0].epoch();
            rig.send(name, ControlRequest::PgTemp { osd: OsdId(osd), epoch, sets: vec![(pg, members)] });
        }
        9 => {
            let manager = if random.chance(1, 2) { "x" } else { "y" };
            let request = ControlRequest::ManagerBeacon {
                name: manager.to_owned(),
                address: address(7000),
                nonce: BootNonce(random.below(2)),
                digest: None,
            };
            rig.send(EntityName::new(EntityKind::Mgr, manager), request);
        }
        10 => rig.wait(Duration::from_millis(random.below(40_000))),
        11 if random.chance(1, 6) => rig.elect(),
        11 => {
            rig.held = random.chance(1, 2);
            rig.hear(Event::Tick);
        }
        _ => {
            let line = LINES[usize::try_from(random.below(LINES.len() as u64)).unwrap()];
            let request = rig.command_request(line);
            rig.send(super::rig::admin(), ControlRequest::Command(request.clone()));
            if random.chance(1, 5) {
                rig.send(super::rig::admin(), ControlRequest::Command(request));
            }
        }
    }
}

fn run(seed: Seed) -> u32 {
    let mut random = SeededRandom::new(seed);
    let mut rig = Rig::new();
    let mut nonces = BTreeMap::new();
    for _ in 0..EVENTS {
        step(&mut rig, &mut random, &mut nonces);
        map::check(rig.map()).unwrap();
    }
    rig.held = false;
    rig.hear(Event::Tick);
    rig.agree();
    let internal: Vec<_> = rig
        .answers
        .iter()
        .filter_map(|(_, reply)| match reply {
            ControlReply::Failed(error) if error.kind == types::ErrorKind::Internal => Some(error.message.clone()),
            _ => None,
        })
        .collect();
    assert_eq!(internal, Vec::<String>::new());
    rig.states[0].checksum()
}

#[test]
fn random_events_keep_every_invariant() {
    tests_kit::for_each_seed(0..SEEDS, |seed| {
        run(seed);
    });
}

#[test]
fn one_seed_twice_is_one_history() {
    assert_eq!(run(Seed(77)), run(Seed(77)));
}

#[test]
fn large_requests_are_spread_over_entries_and_too_large_ones_refused() {
    let mut rig = Rig::new();
    rig.held = true;
    rig.send(super::rig::admin(), ControlRequest::NewClient(wire::CommandId { asker: 2, sequence: 1 }));
    let before = rig.states[0].sequence();
    let value = "v".repeat(crate::REQUEST_BYTES_PER_ENTRY_MAX / 40);
    for number in 0..100 {
        let mut request = rig.command_request("config-key set");
        request.arguments.insert("key".to_owned(), format!("key{number}"));
        request.arguments.insert("val".to_owned(), value.clone());
        rig.send(super::rig::admin(), ControlRequest::Command(request));
    }
    rig.held = false;
    rig.hear(Event::Tick);
    assert_eq!(rig.states[0].keys().keys().filter(|key| key.starts_with("key")).count(), 100);
    assert_eq!(
        rig.states[0].sequence() - before,
        1 + 3,
        "the client numbers, then three entries of at most forty each"
    );
    let mut request = rig.command_request("osd setcrushmap");
    request.input = vec![0; (16 << 20) + 1].into();
    let ControlReply::Failed(error) = rig.ask(super::rig::admin(), ControlRequest::Command(request)) else {
        panic!("too much input is refused");
    };
    assert_eq!(error.message, "the input has 16777217 bytes; the limit is 16777216");
}
