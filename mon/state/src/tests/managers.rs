//! The active manager reaches the monitors, but receives no statistics from the OSDs.

use std::time::Duration;

use types::{BootNonce, EntityKind, EntityName, Epoch, LogVersion, OsdId, PgId, StoreUsage};
use wire::{ClusterDigest, ControlRequest, IoCounters, PgStateFlags, PgStatistics};

use super::rig::{Rig, address, boot};

const OSDS: [OsdId; 3] = [OsdId(0), OsdId(1), OsdId(2)];

fn cluster() -> Rig {
    let mut rig = Rig::new();
    for osd @ OsdId(id) in OSDS {
        rig.ask(EntityName::osd(osd), boot(id, &format!("h{id}"), 1, id.into(), 1 << 40));
    }
    rig.command("osd pool create demo 8");
    assert_eq!(run(&mut rig, 5, &OSDS, |_| 0), ["x"]);
    rig
}

fn stale(pg: PgId) -> PgStatistics {
    PgStatistics {
        pg,
        state: PgStateFlags::STALE.with(PgStateFlags::ACTIVE),
        epoch: Epoch::ZERO,
        last_update: LogVersion::ZERO,
        up: Vec::new(),
        acting: Vec::new(),
        objects: 0,
        bytes: 0,
        degraded_copies: 0,
        misplaced_copies: 0,
        unfound_objects: 0,
        last_epoch_clean: Epoch::ZERO,
        io: IoCounters::default(),
        left_bytes: 0,
        scrub: None,
    }
}

/// The OSDs in `running` and three managers send beacons. Returns the managers that were active, in their order.
fn run(rig: &mut Rig, seconds: u32, running: &[OsdId], stale_pgs: fn(&str) -> u32) -> Vec<String> {
    let mut active = Vec::new();
    for _ in 0..seconds {
        for &osd in running {
            let (nonce, epoch, usage) = (BootNonce(1), rig.map().epoch, StoreUsage::default());
            rig.ask(EntityName::osd(osd), ControlRequest::Beacon { osd, nonce, epoch, lowest_needed: epoch, usage });
        }
        for name in ["x", "y", "z"] {
            let (count, clean) = (stale_pgs(name), PgStateFlags::ACTIVE.with(PgStateFlags::CLEAN));
            let rows: Vec<_> = rig.map().pgs().take(count as usize).map(stale).collect();
            let states = rows.iter().map(|row| (row.state, 1)).chain((count < 8).then_some((clean, 8 - count)));
            let digest = ClusterDigest { pg_states: states.collect(), pgs_not_clean: rows, ..Default::default() };
            let (address, nonce, digest) = (address(7000), BootNonce(1), Some(Box::new(digest)));
            let beacon = ControlRequest::ManagerBeacon { name: name.to_owned(), address, nonce, digest };
            rig.ask(EntityName::new(EntityKind::Mgr, name), beacon);
        }
        rig.wait(Duration::from_secs(1));
        active.extend(rig.map().managers.active.iter().map(|manager| manager.name.clone()));
    }
    active.dedup();
    active
}

#[test]
fn a_manager_that_no_primary_reaches_is_replaced_by_one_that_they_reach() {
    let mut rig = cluster();
    let only_z_is_reached = |name: &str| if name == "z" { 0 } else { 8 };
    assert_eq!(run(&mut rig, 13, &OSDS, only_z_is_reached), ["x"]);
    assert_eq!(run(&mut rig, 60, &OSDS, only_z_is_reached), ["x", "y", "z"]);
    assert_eq!(run(&mut rig, 60, &OSDS, |name| if name == "x" { 0 } else { 8 }), ["z", "x"], "a later partition");
}

#[test]
fn managers_that_are_all_cut_off_are_each_tried_once() {
    assert_eq!(run(&mut cluster(), 120, &OSDS, |_| 8), ["x", "y", "z"]);
}

#[test]
fn a_manager_stays_while_a_primary_reports_or_no_osd_runs() {
    assert_eq!(run(&mut cluster(), 40, &OSDS, |_| 7), ["x"]);
    assert_eq!(run(&mut cluster(), 40, &[], |_| 8), ["x"]);
}
