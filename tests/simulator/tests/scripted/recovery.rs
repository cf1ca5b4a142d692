//! Operations during recovery, and unfound objects.

use std::time::Duration;

use tests_machines::Script;
use types::{Cursor, ErrorKind, OsdId};
use wire::{PgBody, PgStateFlags, SubOp, SubOpResult, UnfoundFate};

use super::peering::pair;

/// The second write finds the object's state in memory, and the log no longer has its version.
#[test]
fn a_write_behind_a_failed_write_recovers_a_damaged_object() {
    let (mut script, ..) = pair();
    (0..40).for_each(|_| script.write("other", "x"));
    script.damage(0, "old", 0);
    let fails = script.send("old", vec![SubOp::Create { exclusive: true }]);
    let compare = SubOp::CompareExtent { offset: 0, data: "old".into() };
    let swap = script.send("old", vec![compare, SubOp::WriteFull("new".into())]);
    assert_eq!(script.reply(fails).map_err(|error| error.kind), Err(ErrorKind::Exists));
    assert_eq!(script.reply(swap), Ok(SubOpResult::Done));
    assert_eq!(script.read("old"), Ok("new".into()));
    script.wait_until_healed();
}

#[test]
fn a_listing_includes_objects_that_arrive_while_the_store_is_read() {
    let (mut script, primary, _) = pair();
    script.kill(primary);
    (0..12).for_each(|number| script.write(&format!("o{number}"), "here"));
    script.restart(primary);
    script.wait_for(PgStateFlags::ACTIVE);
    assert_eq!(script.acting()[0], primary);

    let mut listings = Vec::new();
    while !script.state().contains(PgStateFlags::CLEAN) {
        listings.push(script.send_to_pg(SubOp::ListObjects {
            begin: Cursor::Start,
            namespace: None,
            objects_max: 100,
        }));
        script.pass(Duration::from_micros(250));
    }
    assert!(listings.len() > 3, "recovery ended too early");
    for listing in listings {
        let Ok(SubOpResult::List { names, next: None }) = script.reply(listing) else { panic!("no listing") };
        assert_eq!(names.len(), 13, "{names:?}");
    }
}

/// While the duplicate waits for recovery, its client confirms the first reply and the log is trimmed.
#[test]
fn a_duplicate_that_outlives_its_remembered_reply_does_not_run_again() {
    const BYTES: usize = 4 << 20;
    let (mut script, _, replica) = pair();
    script.kill(replica);
    let append = SubOp::Append(vec![b'x'; BYTES].into());
    script.run("o", append.clone()).unwrap();
    script.restart(replica);
    script.wait_for(PgStateFlags::ACTIVE);

    script.sequence -= 1;
    script.lowest_open = script.send("o", vec![append]) + 1;
    for _ in 0..3 {
        let writes: Vec<u64> = (0..20).map(|_| script.send("other", vec![SubOp::Append("more".into())])).collect();
        script.reply(writes[19]).unwrap();
    }
    assert!(!script.state().contains(PgStateFlags::CLEAN), "recovery ended before the log was trimmed");
    assert_eq!(script.read("o").map(|data| data.len()), Ok(BYTES));
}

pub fn give_up(script: &mut Script, fate: UnfoundFate) -> types::Result<SubOpResult> {
    let request = script.send_to_pg(SubOp::MarkUnfoundLost(fate));
    script.reply(request)
}

/// Only an OSD that is down, which is returned, has the newest version of `old`.
fn holder_down() -> (Script, OsdId) {
    let (mut script, holder, other) = pair();
    script.kill(other);
    script.write("old", "the newest");
    script.restart(other);
    script.wait_for(PgStateFlags::ACTIVE);
    script.kill(holder);
    script.wait_for(PgStateFlags::RECOVERY_UNFOUND);
    (script, holder)
}

/// As [`holder_down`], and that OSD is marked lost.
fn unfound() -> (Script, OsdId) {
    let (mut script, holder) = holder_down();
    let refusal = give_up(&mut script, UnfoundFate::Delete).expect_err("the holder may return");
    assert!(refusal.message.contains(&format!("osd.{holder} may still have")), "{refusal}");
    script.mark_lost(holder);
    (script, holder)
}

#[test]
fn an_object_is_not_given_up_before_a_returned_osd_has_replied() {
    let (mut script, holder) = holder_down();
    script.command(&format!("osd out {holder}"));
    script.pass(Duration::from_secs(5));
    script.drop_messages(|_, body| matches!(body, PgBody::Info { .. }));
    script.restart(holder);
    script.pass(Duration::from_secs(2));
    assert!(script.dropped_messages() > 0);

    let refusal = give_up(&mut script, UnfoundFate::Delete).expect_err("the holder is up");
    assert_eq!(refusal.kind, ErrorKind::Retry, "{refusal}");

    // The primary asks again, and does not wait for the stray's next announcement.
    script.drop_messages(|_, _| false);
    script.pass(Duration::from_secs(2));
    assert_eq!(script.primary().unwrap().statistics().unfound_objects, 0);
    assert_eq!(script.read("old"), Ok("the newest".into()));
}

#[test]
fn giving_up_an_unfound_object_corrects_the_byte_count() {
    for (fate, kept) in [(UnfoundFate::Delete, 0), (UnfoundFate::Revert, "old".len())] {
        let (mut script, holder) = unfound();
        let others = script.primary().unwrap().statistics().bytes - "the newest".len() as u64;
        assert_eq!(give_up(&mut script, fate).unwrap(), SubOpResult::Data("1".into()));
        script.command(&format!("osd out {holder}"));
        script.wait_until(|script| script.primary().is_some_and(|pg| pg.statistics().bytes == others + kept as u64));
    }
}

#[test]
fn a_read_of_an_unfound_object_waits_until_the_operator_reverts_or_deletes_it() {
    let reverted = Ok(SubOpResult::Data("old".into()));
    for (fate, expected) in [(UnfoundFate::Revert, reverted), (UnfoundFate::Delete, Err(ErrorKind::NotFound))] {
        let (mut script, holder) = unfound();
        let read = script.send("old", vec![Script::READ]);
        script.pass(Duration::from_secs(5));
        assert!(!script.has_reply(read));
        assert_eq!(give_up(&mut script, fate), Ok(SubOpResult::Data("1".into())));
        assert_eq!(script.reply(read).map_err(|error| error.kind), expected);
        assert_eq!(give_up(&mut script, fate), Ok(SubOpResult::Data("0".into())));
        script.restart(holder);
        script.wait_until_healed();
        assert_eq!(script.run("old", Script::READ), expected);
    }
}

#[test]
fn an_unfound_object_does_not_stop_the_backfill_of_others() {
    for fate in [UnfoundFate::Revert, UnfoundFate::Delete] {
        let (mut script, holder) = unfound();
        (0..60).for_each(|number| script.write(&format!("other-{number}"), "data"));
        let survivor = script.acting()[0];
        script.command(&format!("osd out {holder}"));
        script.wait_for(PgStateFlags::ACTIVE.with(PgStateFlags::BACKFILL_UNFOUND));
        let target = script.up().into_iter().find(|osd| *osd != survivor).unwrap();
        assert!(script.used_bytes(target) >= 60 * 4096);
        give_up(&mut script, fate).unwrap();
        script.restart(holder);
        script.wait_until_healed();
    }
}

/// Only a second failure can cost the earlier version of an object whose write was in flight.
#[test]
fn an_object_survives_the_loss_of_any_one_osd_whichever_osds_its_write_has_reached() {
    let pools: [(usize, fn() -> Script); 4] = [
        (2, || Script::replicated(2)),
        (3, || Script::replicated(3)),
        (3, || Script::erasure(2, 1)),
        (4, || Script::erasure(2, 2)),
    ];
    for (size, start) in pools {
        // The bits of `missed` are positions in the acting set. The primary always has the write.
        for (missed, lost) in (2..1 << size).step_by(2).flat_map(|missed| (0..size).map(move |lost| (missed, lost))) {
            let mut script = start();
            let (acting, [old, new]) = (script.acting(), b"on".map(|byte| vec![byte; 16 << 10]));
            script.write("object", old.clone());
            let cut_off = Vec::from_iter((0..size).filter(|at| missed >> at & 1 == 1).map(|at| acting[at]));
            script.drop_messages(move |to, body| cut_off.contains(&to) && matches!(body, PgBody::Replicate(_)));
            let write = script.send("object", vec![SubOp::WriteFull(new.clone().into())]);
            script.pass(Duration::from_secs(1));
            assert!(!script.has_reply(write));
            script.kill(acting[lost]);
            script.drop_messages(|_, _| false);
            script.command(&format!("osd out {}", acting[lost]));
            script.wait_until_healed();
            let found = script.read("object").unwrap();
            assert!(found == old || found == new, "{size} OSDs, missed {missed:b}, lost {lost}");
        }
    }
}
