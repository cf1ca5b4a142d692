//! Monitors that return from an older copy, and OSDs of another history.

use std::{sync::Arc, time::Duration};

use map::{MonitorEntry, PublishedMap};
use types::{BootNonce, EntityName, ErrorKind, MonGroup, OsdId, StoreUsage, Uuid};
use wire::{CommandId, ControlReply, ControlRequest, OsdBoot};

use super::rig::{Rig, address, admin, boot, monitor_uuid};
use crate::{MapGap, Rebuild, State, rebuild};

/// A cluster of three OSDs after these commands. All such clusters share their history up to the first command.
fn after(commands: &[&str]) -> Rig {
    let mut rig = Rig::new();
    for osd in 0..3 {
        rig.ask(EntityName::osd(OsdId(osd)), boot(osd, "a", 1, osd.into(), 1 << 40));
    }
    for line in commands {
        assert!(matches!(rig.command(line), ControlReply::Answer(_)), "{line}");
    }
    rig
}

const NEWER: [&str; 2] = ["osd pool create later 8", "osd set noout"];
const COUNTED_PAST: [&str; 3] = ["osd set noin", "osd unset noin", "osd set noscrub"];

fn map_of(rig: &Rig) -> Arc<PublishedMap> {
    Arc::clone(rig.states[0].map().unwrap())
}

/// A restarted OSD presents this map, and asks to boot.
fn restart(rig: &mut Rig, osd: u32, map: &PublishedMap) -> ControlReply {
    let name = EntityName::osd(OsdId(osd));
    let present = rig.command_request(&format!("mon check-history {} {}", map.epoch(), map.checksum()));
    rig.ask(name.clone(), ControlRequest::Command(present));
    let ControlRequest::Boot(boot) = boot(osd, "a", 2, osd.into(), 1 << 40) else { unreachable!() };
    rig.ask(name, ControlRequest::Boot(OsdBoot { newest_map: map.epoch(), ..boot }))
}

fn has_check(rig: &mut Rig, code: &str) -> bool {
    let ControlReply::Answer(reply) = rig.command("health") else { panic!("health always replies") };
    serde_json::from_slice::<replies::health::Health>(&reply.output).unwrap().checks.contains_key(code)
}

#[track_caller]
fn assert_refused(reply: ControlReply, kind: ErrorKind, cause: &str) {
    let is_expected =
        matches!(&reply, ControlReply::Failed(error) if error.kind == kind && error.message.contains(cause));
    assert!(is_expected, "{reply:?}");
}

#[test]
fn monitors_behind_the_osds_accept_no_changes_and_name_the_remedy() {
    let newer = map_of(&after(&NEWER));
    for (commands, cause) in [(&[][..], "newer than the monitors' map"), (&COUNTED_PAST[..], "has another map")] {
        let mut rig = after(commands);
        let own = map_of(&rig);
        assert_refused(restart(&mut rig, 1, &newer), ErrorKind::Internal, cause);
        // This OSD returned from the same copy.
        assert_refused(restart(&mut rig, 0, &own), ErrorKind::Retry, "ika mon rebuild");
        for line in ["osd pool create other 8", "config-key set a b", "mon backup"] {
            assert_refused(rig.command(line), ErrorKind::Retry, "the monitors are behind");
        }
        rig.wait(Duration::from_secs(2));
        assert!(has_check(&mut rig, "MON_BEHIND"));
        assert_eq!(rig.map().epoch, own.epoch());
        let client = rig.ask(admin(), ControlRequest::NewClient(CommandId { asker: 9, sequence: 1 }));
        assert!(matches!(client, ControlReply::Client(..)), "{client:?}");

        // The operator has stopped osd.1.
        rig.wait(Duration::from_secs(10));
        assert_eq!(restart(&mut rig, 0, &own), ControlReply::Done);
    }
}

#[test]
fn the_cluster_goes_on_without_an_osd_that_the_others_outvote() {
    let mut rig = after(&COUNTED_PAST);
    let own = map_of(&rig);
    restart(&mut rig, 2, &map_of(&after(&NEWER)));
    restart(&mut rig, 0, &own);
    for osd in [1, 0] {
        assert_eq!(restart(&mut rig, osd, &own), ControlReply::Done);
    }
    assert!(!rig.map().is_up(OsdId(2)) && has_check(&mut rig, "OSD_OTHER_HISTORY"));
    assert!(matches!(rig.command("osd set noout"), ControlReply::Answer(_)));
}

#[test]
fn the_beacon_of_a_running_osd_reveals_that_the_monitors_are_behind() {
    let mut rig = after(&[]);
    let (osd, epoch) = (OsdId(0), map_of(&after(&NEWER)).epoch());
    let beacon =
        ControlRequest::Beacon { osd, nonce: BootNonce(1), epoch, lowest_needed: epoch, usage: StoreUsage::default() };
    rig.ask(EntityName::osd(osd), beacon);
    assert!(has_check(&mut rig, "MON_BEHIND"));
}

fn rebuilt(monitor: &Rig, osds: &[&Rig]) -> types::Result<State> {
    rebuilt_from(monitor, monitor.states[0].clone(), osds, MapGap::Refuse)
}

fn rebuilt_from(monitor: &Rig, backup: State, osds: &[&Rig], gap: MapGap) -> types::Result<State> {
    let rebuilt = rebuild(Rebuild {
        cluster: monitor.map().cluster,
        histories: osds.iter().map(|osd| osd.states[0].history().unwrap()).collect(),
        backup: Some(backup),
        group: MonGroup(Uuid::from_random([5; 16])),
        monitors: vec![MonitorEntry { name: "a".to_owned(), address: address(1) }],
        folder: monitor_uuid(50),
        wall_ms: monitor.wall_ms,
        gap,
    });
    rebuilt.map(|(state, _)| state)
}

#[test]
fn a_backup_whose_increments_do_not_reach_the_osds_needs_a_confirmation() {
    let osd = after(&[]);
    let monitor = after(&["osd set noout", "osd set noscrub", "config-key set a/b hello"]);
    let reached = osd.map().epoch;
    let with_gap = |gap| rebuilt_from(&monitor, monitor.states[0].with_recent_history(0), &[&osd], gap);

    let refusal = with_gap(MapGap::Refuse).unwrap_err().to_string();
    assert!(refusal.contains(&format!("at most epoch {reached}")), "{refusal}");
    assert!(with_gap(MapGap::Allow).unwrap().history_base() > reached);
    let confirmed = with_gap(MapGap::DropNewerMap).unwrap();
    confirmed.assert_invariants();
    assert!(confirmed.history_base() <= reached, "the OSD can follow epoch by epoch");
    assert_eq!(confirmed.map().unwrap().flags, osd.map().flags);
    assert_eq!(confirmed.keys()["a/b"], "hello");

    // With its increments, the backup needs no confirmation, and its map stays.
    let whole = rebuilt_from(&monitor, monitor.states[0].clone(), &[&osd], MapGap::DropNewerMap).unwrap();
    assert_eq!(whole.map().unwrap().flags, monitor.map().flags);
}

#[test]
fn a_rebuild_continues_the_history_of_the_osds_although_the_monitor_has_counted_further() {
    let monitor = after(&COUNTED_PAST);
    let with_pool = after(&NEWER);
    let without_pool = after(&NEWER[1..]);
    for (osds, kept) in [(&[&monitor, &monitor, &with_pool][..], &with_pool), (&[&without_pool][..], &without_pool)] {
        let state = rebuilt(&monitor, osds).unwrap();
        state.assert_invariants();
        assert_eq!(state.checksum_at(kept.map().epoch), Some(map_of(kept).checksum()));
        assert!(state.map().unwrap().is_rebuilt_since(monitor.map()));
        assert!(state.epoch().0 > monitor.map().epoch.0 + crate::EPOCHS_AHEAD);
    }
}

#[test]
fn a_rebuild_refuses_to_choose_between_pools() {
    let other = after(&["osd set noin", "osd pool create other 8"]);
    let error = rebuilt(&other, &[&other, &after(&NEWER)]).unwrap_err();
    assert!(error.message.contains("it lacks pool `later`"), "{error}");
}

#[test]
fn a_client_is_fenced_only_if_the_osds_have_returned_with_the_monitors() {
    let (newer, mut rig) = (map_of(&after(&NEWER)), after(&[]));
    let own = map_of(&rig);
    let present = |rig: &mut Rig, map: &PublishedMap| {
        rig.command(&format!("mon check-history {} {}", map.epoch(), map.checksum()))
    };
    assert_refused(restart(&mut rig, 1, &newer), ErrorKind::Internal, "newer than the monitors' map");
    assert_refused(present(&mut rig, &newer), ErrorKind::Retry, "the monitors are behind");
    rig.wait(Duration::from_secs(11));
    assert_eq!(restart(&mut rig, 0, &own), ControlReply::Done);
    assert_refused(present(&mut rig, &newer), ErrorKind::Denied, "lacks this map");
    assert!(matches!(present(&mut rig, &own), ControlReply::Answer(_)));
}
