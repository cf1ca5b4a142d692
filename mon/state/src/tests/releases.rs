//! The upgrade gate under races, and the maps that older readers receive.

use types::{EntityName, Epoch, ErrorKind, OsdId, Release};
use wire::{ControlReply, ControlRequest};

use super::rig::{Rig, admin, boot};

fn is_refused(reply: Option<ControlReply>, kind: ErrorKind) -> bool {
    matches!(reply, Some(ControlReply::Failed(error)) if error.kind == kind)
}

/// Queues an old OSD's boot and the raising of the gate for one entry. Returns their replies in that order.
fn race(boot_first: bool) -> [Option<ControlReply>; 2] {
    let mut rig = Rig::of_first_release();
    rig.census(&[2, 2, 2], 0);
    rig.held = true;
    let blocker = ControlRequest::Command(rig.command_request("osd set noout"));
    rig.send(admin(), blocker);
    let send_boot = |rig: &mut Rig| {
        rig.release = Some(Release::FIRST);
        rig.send(EntityName::osd(OsdId(0)), boot(0, "a", 1, 0, 1 << 40))
    };
    let early = boot_first.then(|| send_boot(&mut rig));
    let raise = ControlRequest::Command(rig.command_request("osd require-osd-release 2"));
    let raised = rig.send(admin(), raise);
    let booted = early.unwrap_or_else(|| send_boot(&mut rig));
    rig.agree();
    [rig.answer(booted), rig.answer(raised)]
}

#[test]
fn an_old_osd_and_the_gate_never_both_succeed_in_one_entry() {
    let [booted, raised] = race(true);
    assert_eq!(booted, Some(ControlReply::Done));
    assert!(is_refused(raised, ErrorKind::Invalid));
    let [booted, raised] = race(false);
    assert!(matches!(raised, Some(ControlReply::Answer(_))));
    assert!(is_refused(booted, ErrorKind::Denied));
}

#[test]
fn a_boot_forwarded_by_an_old_monitor_is_accepted_only_below_the_gate() {
    let reply = |mut rig: Rig| {
        rig.release = None;
        rig.ask(EntityName::osd(OsdId(0)), boot(0, "a", 1, 0, 1 << 40))
    };
    assert_eq!(reply(Rig::of_first_release()), ControlReply::Done);
    assert!(is_refused(Some(reply(Rig::new())), ErrorKind::Closed));
}

#[test]
fn an_old_reader_gets_a_full_map_instead_of_an_increment_that_it_cannot_apply() {
    let mut rig = Rig::new();
    for line in ["osd set noout", "osd set-require-min-compat-client 2", "osd unset noout"] {
        rig.command(line);
    }
    let epochs = |have, reader| {
        let share = rig.states[0].share_for(Epoch(have), reader);
        (share.full.map(|(epoch, _)| epoch.0), share.increments.iter().map(|(epoch, _)| epoch.0).collect::<Vec<_>>())
    };
    assert_eq!(epochs(1, Release::SECOND), (None, vec![2, 3, 4]));
    assert_eq!(epochs(1, Release::FIRST), (None, vec![2]));
    assert_eq!(epochs(2, Release::FIRST), (Some(4), vec![]));
    assert_eq!(epochs(3, Release::FIRST), (None, vec![4]));
}
