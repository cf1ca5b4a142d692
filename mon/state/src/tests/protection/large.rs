//! A cluster whose idle OSDs send fewer beacons (decision 0816).

use map::Change;
use wire::{FailureEvidence, OsdFailure};

use super::*;
use crate::model::entry::MapStep;

/// 30 hosts with 15 OSDs each, whose last beacons are 15 s old, as that size allows.
fn idle_cluster() -> Fleet {
    let mut fleet = Fleet::new(&[1, 2, 3]);
    fleet.rig.held = true;
    for osd in 0..450 {
        fleet.rig.send(EntityName::osd(OsdId(osd)), boot(osd, &format!("h{}", osd / 15), 1, osd.into(), GIB));
        fleet.capacities.push(GIB);
    }
    fleet.rig.held = false;
    fleet.rig.agree();
    assert_eq!(fleet.rig.map().idle_beacon_interval(), Duration::from_secs(15));
    fleet.tick_osds();
    (0..15).for_each(|_| fleet.rig.wait(Duration::from_secs(1)));
    fleet
}

#[test]
fn silence_marks_an_idle_osd_down_at_once_and_a_closed_port_waits_for_the_other_side() {
    let mut fleet = idle_cluster();
    for (target, evidence, stays_up) in
        [(0, FailureEvidence::Silent(Duration::from_secs(5)), false), (1, FailureEvidence::Closed, true)]
    {
        for reporter in [100, 200].map(OsdId) {
            let failure = OsdFailure { reporter, target: OsdId(target), nonce: BootNonce(1), evidence };
            fleet.rig.ask(EntityName::osd(reporter), ControlRequest::Failure(failure));
        }
        fleet.rig.wait(Duration::from_millis(100));
        assert_eq!(fleet.rig.map().is_up(OsdId(target)), stays_up, "{evidence:?}");
    }
    (0..2).for_each(|_| fleet.rig.wait(Duration::from_secs(1)));
    assert!(!fleet.rig.map().is_up(OsdId(1)));
}

#[test]
fn a_wave_of_failure_reports_delays_its_epoch_for_a_limited_time() {
    let mut fleet = idle_cluster();
    let evidence = FailureEvidence::Silent(Duration::from_secs(5));
    for target in 0..15 {
        for reporter in [100, 200].map(OsdId) {
            let failure = OsdFailure { reporter, target: OsdId(target), nonce: BootNonce(1), evidence };
            fleet.rig.ask(EntityName::osd(reporter), ControlRequest::Failure(failure));
        }
        fleet.rig.wait(Duration::from_millis(20));
        // 450 OSDs wait for at most 135 ms, and the leader looks every 100 ms.
        assert!(target > 5 || fleet.rig.map().is_up(OsdId(0)), "published after the reports about osd.{target}");
    }
    assert!(!fleet.rig.map().is_up(OsdId(0)), "the wave has held the first failure back for 300 ms");
    (0..2).for_each(|_| fleet.rig.wait(Duration::from_millis(500)));
    assert!((0..15).all(|osd| !fleet.rig.map().is_up(OsdId(osd))));
}

#[test]
fn the_boots_of_one_round_publish_one_crush_map() {
    let mut rig = Rig::new();
    rig.held = true;
    (0..4).for_each(|osd| _ = rig.send(EntityName::osd(OsdId(osd)), boot(osd, "a", 1, osd.into(), GIB)));
    let first = rig.proposals.pop().unwrap();
    let applied = rig.apply(&first);
    rig.hear(Event::Applied(applied));
    let MapStep::Increment(increment) = &rig.proposals[0].map else { panic!("the round changes the map") };
    let is_crush = |change: &&Change| matches!(change, Change::Crush(_) | Change::CrushDifference(_));
    assert_eq!(increment.changes.iter().filter(is_crush).count(), 1);
    rig.agree();
    assert!((0..4).all(|osd| rig.map().crush.parent_of(osd).is_some()));
}

#[test]
fn the_reports_of_hosts_share_the_entry_of_the_next_tick() {
    let mut fleet = idle_cluster();
    let before = fleet.rig.states[0].sequence();
    let tokens = ["h0", "h1", "h2"].map(|host| {
        let mut request = fleet.rig.command_request("config-key set");
        (request.arguments, request.input) = ([("key".to_owned(), format!("host/{host}/status"))].into(), "{}".into());
        fleet.rig.send(admin(), ControlRequest::Command(request))
    });
    assert_eq!(fleet.rig.states[0].sequence(), before);
    fleet.rig.wait(Duration::from_millis(500));
    assert_eq!(fleet.rig.states[0].sequence(), before + 1);
    assert!(tokens.into_iter().all(|token| matches!(fleet.rig.answer(token), Some(ControlReply::Answer(_)))));
}
