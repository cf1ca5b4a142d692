//! Corrupt blocks on several replicas or shards of one object.

use std::{cell::Cell, rc::Rc, time::Duration};

use tests_machines::Script;
use types::{ErrorKind, Extent, StoreOp, Transaction};
use wire::{PgBody, PgStateFlags, ScrubOrder, SubOp, SubOpResult, UnfoundFate};

use super::{
    recovery::give_up,
    recovery_space::{BLOCK, blocks},
};

const VICTIM: &str = "object-victim";

/// The last block is partial.
fn content() -> bytes::Bytes {
    blocks(1, 40).slice(100..)
}

/// Damages the given block at each given position.
fn damaged(mut script: Script, damage: &[(usize, u64)]) -> Script {
    script.write(VICTIM, content());
    damage.iter().for_each(|(position, block)| script.damage(*position, VICTIM, block * BLOCK));
    script
}

fn decodable() -> [Script; 4] {
    [
        damaged(Script::replicated(2), &[(0, 3), (1, 4), (0, 39)]),
        damaged(Script::erasure(2, 1), &[(0, 3), (1, 4)]),
        damaged(Script::erasure(2, 1), &[(1, 19), (2, 0)]),
        damaged(Script::erasure(2, 1), &[(0, 0), (1, 1), (2, 2), (0, 3)]),
    ]
}

fn assert_repaired(mut script: Script) {
    script.pass(Duration::from_secs(10));
    assert!(!script.has_damage());
    script.wait_until_healed();
    assert!(script.read(VICTIM) == Ok(content()));
}

#[test]
fn a_read_succeeds_and_repairs_if_every_block_is_intact_somewhere() {
    for mut script in decodable() {
        assert!(script.read(VICTIM) == Ok(content()));
        assert_repaired(script);
    }
}

#[test]
fn a_scrub_repairs_if_every_block_is_intact_somewhere() {
    for mut script in decodable() {
        script.send_to_pg(SubOp::ScrubPg(ScrubOrder::Repair));
        assert_repaired(script);
    }
}

fn assert_partly_readable(script: &mut Script) {
    assert_eq!(script.read(VICTIM).err(), Some(ErrorKind::Damaged));
    assert_eq!(
        script.run(VICTIM, SubOp::Read(Extent { offset: 0, length: 16 })),
        Ok(SubOpResult::Data(content().slice(..16)))
    );
}

#[test]
fn a_failed_repair_leaves_the_intact_blocks_readable() {
    for script in [Script::replicated(2), Script::erasure(2, 1)] {
        let mut script = damaged(script, &[(0, 3), (1, 3)]);
        script.send_to_pg(SubOp::ScrubPg(ScrubOrder::Repair));
        script.pass(Duration::from_secs(10));
        assert_eq!(script.state().to_string(), "active+clean+inconsistent");
        assert_partly_readable(&mut script);
    }
}

#[test]
fn an_inconsistent_object_is_forgotten_once_a_client_has_replaced_it() {
    let replace = || SubOp::WriteFull(content());
    for cure in [SubOp::Remove, replace()] {
        for script in [Script::replicated(2), Script::erasure(2, 1)] {
            let mut script = damaged(script, &[(0, 3), (1, 3)]);
            script.write("object-other", content());
            (0..2).for_each(|position| script.damage(position, "object-other", 3 * BLOCK));
            script.send_to_pg(SubOp::ScrubPg(ScrubOrder::Repair));
            script.pass(Duration::from_secs(10));
            let mut errors_after = |name, op| {
                script.run(name, op).unwrap();
                script.pass(Duration::from_secs(35));
                script.primary().unwrap().statistics().scrub.unwrap().errors
            };
            assert_eq!(
                errors_after(VICTIM, SubOp::Write { offset: 0, data: blocks(2, 1) }),
                2,
                "the damage is elsewhere"
            );
            assert_eq!(errors_after(VICTIM, cure.clone()), 1);
            assert_eq!(errors_after("object-other", replace()), 0);
            assert_eq!(script.state().to_string(), "active+clean");
        }
    }
}

#[test]
fn a_read_of_a_lost_block_waits_for_a_down_shard_until_its_osd_is_marked_lost() {
    let mut script = damaged(Script::erasure(2, 1), &[(0, 3)]);
    let absent = *script.acting().last().unwrap();
    script.kill(absent);
    script.command(&format!("osd out {absent}"));
    script.wait_for(PgStateFlags::ACTIVE.with(PgStateFlags::RECOVERY_UNFOUND));
    let read = script.send(VICTIM, vec![Script::READ]);
    script.pass(Duration::from_secs(5));
    assert!(!script.has_reply(read));

    script.mark_lost(absent);
    assert_eq!(script.reply(read).map_err(|error| error.kind), Err(ErrorKind::Damaged));
    assert_partly_readable(&mut script);
}

#[test]
fn a_lost_block_does_not_stop_the_writes_of_its_pg() {
    for is_given_up in [false, true] {
        let mut replicated = Script::replicated(2);
        replicated.command("osd pool set p min_size 2");
        for script in [replicated, Script::erasure(2, 1)] {
            let mut script = damaged(script, &[(0, 3)]);
            (0..5).for_each(|number| script.write(&format!("other-{number}"), "old"));
            let (size, lost) = (script.acting().len(), *script.acting().last().unwrap());
            script.kill(lost);
            script.command(&format!("osd out {lost}"));
            script.mark_lost(lost);
            script.wait_for(PgStateFlags::ACTIVE.with(PgStateFlags::RECOVERY_UNFOUND));
            assert_eq!(script.acting().len(), size);
            script.write("other-0", "new");
            assert_partly_readable(&mut script);

            assert!(give_up(&mut script, UnfoundFate::Revert).is_err(), "there is no older version");
            if is_given_up {
                give_up(&mut script, UnfoundFate::Delete).unwrap();
            } else {
                script.run(VICTIM, SubOp::Remove).unwrap();
            }
            script.send_to_pg(SubOp::ScrubPg(ScrubOrder::DeepScrub));
            script.wait_until_healed();
        }
    }
}

#[test]
fn repair_does_not_pause_between_objects() {
    let mut script = Script::replicated(2);
    for name in (0..60).map(|number| format!("o{number}")) {
        script.write(&name, "data");
        script.damage(1, &name, 0);
    }
    script.send_to_pg(SubOp::ScrubPg(ScrubOrder::Repair));
    script.pass(Duration::from_secs(15));
    assert!(!script.has_damage());
}

#[test]
fn intact_blocks_stay_readable_when_the_rebuilt_osd_becomes_primary() {
    let mut replicated = Script::replicated(2);
    replicated.command("osd pool set p min_size 2");
    for script in [replicated, Script::erasure(2, 1)] {
        let mut script = damaged(script, &[(1, 3)]);
        let (acting, map) = (script.acting(), script.map());
        let spare = *map.osds.keys().find(|osd| !acting.contains(osd)).unwrap();
        script.kill(acting[0]);
        script.command(&format!("osd pg-upmap-items 1.0 {} {spare}", acting[0]));
        script.mark_lost(acting[0]);
        script.wait_for(PgStateFlags::ACTIVE.with(PgStateFlags::RECOVERY_UNFOUND));
        // This read changes the primary. Unlike a real client, the script does not resend it.
        script.send(VICTIM, vec![Script::READ]);
        script.wait_until(|script| script.primary().is_some_and(|pg| pg.info().last_complete == pg.info().last_update));
        assert_partly_readable(&mut script);
        let epoch = script.map().epoch();
        script.pass(Duration::from_secs(15));
        assert_eq!(script.map().epoch(), epoch, "the map has settled");
        // The removal may change the primary back before its reply. A client then repeats the request.
        script.send(VICTIM, vec![SubOp::Remove]);
        script.pass(Duration::from_secs(5));
        script.sequence -= 1;
        script.run(VICTIM, SubOp::Remove).unwrap();
        script.send_to_pg(SubOp::ScrubPg(ScrubOrder::DeepScrub));
        script.wait_until_healed();
        assert!(script.map().primary_temp.is_empty());
    }
}

#[test]
fn a_block_repair_without_space_reports_no_damage() {
    let mut script = damaged(Script::replicated(2), &[(0, 3), (0, 5), (1, 4)]);
    let primary = script.acting()[0];
    let read = script.send(VICTIM, vec![Script::READ]);
    script.wait_until(|script| !script.is_damaged(0, VICTIM, 3 * BLOCK));
    script.fill(primary, Duration::from_secs(10));
    script.pass(Duration::from_secs(15));
    assert!(!script.has_reply(read) || script.reply(read).is_ok());
    assert!(script.read(VICTIM) == Ok(content()));
    script.send_to_pg(SubOp::ScrubPg(ScrubOrder::Repair));
    assert_repaired(script);
}

#[test]
fn a_returning_primary_recovers_an_object_whose_replicas_are_damaged_in_different_blocks() {
    let mut script = Script::replicated(3);
    let primary = script.acting()[0];
    script.write("other", "data");
    script.kill(primary);
    let mut script = damaged(script, &[(0, 3), (1, 4)]);
    script.restart(primary);
    script.wait_until(|script| script.acting()[0] == primary && script.state().contains(PgStateFlags::CLEAN));
    script.send_to_pg(SubOp::ScrubPg(ScrubOrder::Repair));
    assert_repaired(script);
}

#[test]
fn new_members_recover_an_object_whose_strays_are_damaged_in_different_blocks() {
    let mut script = damaged(Script::replicated(2), &[(0, 0), (1, 4), (0, 5), (1, 39)]);
    let (strays, refusals) = (script.acting(), Rc::new(Cell::new(0)));
    let counted = Rc::clone(&refusals);
    script.drop_messages(move |_, body| {
        counted.update(|count| count + u32::from(matches!(body, PgBody::PullFailed { .. })));
        false
    });
    script.command(&format!("osd out {} {}", strays[0], strays[1]));
    script.wait_until(|script| script.acting().iter().all(|osd| !strays.contains(osd)));
    script.wait_for(PgStateFlags::CLEAN);
    assert!(refusals.get() >= 3, "the new primary has changed its source at each damaged block");
    assert!(script.read(VICTIM) == Ok(content()));
    assert_repaired(script);
}

#[test]
fn a_stray_stays_until_it_has_repaired_a_damaged_object() {
    for script in [Script::replicated(2), Script::erasure(2, 1)] {
        let mut script = damaged(script, &[]);
        let stray = script.acting()[1];
        script.kill(stray);
        script.command(&format!("osd out {stray}"));
        script.wait_until_healed();
        (0..2).for_each(|position| script.damage(position, VICTIM, 3 * BLOCK));
        script.send_to_pg(SubOp::ScrubPg(ScrubOrder::Repair));
        script.wait_for(PgStateFlags::INCONSISTENT);
        script.pass(Duration::from_secs(10));
        script.restart(stray);
        script.pass(Duration::from_secs(30));
        script.send_to_pg(SubOp::ScrubPg(ScrubOrder::Repair));
        script.wait_until(|script| script.stored_shard_info(stray, 1).is_none());
        assert_repaired(script);
    }
}

/// Each OSD lacks one object, whose other two replicas are damaged in different blocks.
#[test]
fn objects_are_combined_although_no_osd_has_all_of_them() {
    let mut script = Script::replicated(3);
    let acting = script.acting();
    script.write("other", "data");
    script.command("osd set norecover");
    for osd in &acting {
        script.kill(*osd);
        script.pass(Duration::from_secs(10));
        let name = format!("not-on-{osd}");
        script.write(&name, content());
        (0..2).for_each(|position| script.damage(position, &name, position as u64 * BLOCK));
        script.restart(*osd);
        script.pass(Duration::from_secs(10));
    }
    script.command("osd unset norecover");
    script.pass(Duration::from_secs(60));
    script.wait_for(PgStateFlags::CLEAN);
    script.send_to_pg(SubOp::ScrubPg(ScrubOrder::Repair));
    script.pass(Duration::from_secs(10));
    assert!(!script.has_damage());
    assert!(acting.iter().all(|osd| script.read(&format!("not-on-{osd}")) == Ok(content())));
}

#[test]
fn a_corrupt_unacknowledged_write_is_reported_and_can_be_reverted() {
    let mut script = damaged(Script::replicated(2), &[]);
    let holder = script.acting()[0];
    script.drop_messages(|_, body| matches!(body, PgBody::Replicate(_)));
    let write = script.send(VICTIM, vec![SubOp::WriteFull(blocks(2, 8))]);
    script.pass(Duration::from_secs(1));
    assert!(!script.has_reply(write));
    script.damage(0, VICTIM, 3 * BLOCK);
    let osds: Vec<_> = script.map().osds.keys().copied().collect();
    script.kill_all();
    script.drop_messages(|_, _| false);
    script.restart(holder);
    osds.into_iter().filter(|osd| *osd != holder).for_each(|osd| script.restart(osd));
    script.pass(Duration::from_secs(30));
    script.wait_for(PgStateFlags::RECOVERY_UNFOUND);
    let refusal = give_up(&mut script, UnfoundFate::Revert).unwrap_err();
    assert!(refusal.message.contains(&format!("stop osd.{holder}")), "{refusal}");

    script.kill(holder);
    script.mark_lost(holder);
    script.wait_for(PgStateFlags::ACTIVE.with(PgStateFlags::RECOVERY_UNFOUND));
    give_up(&mut script, UnfoundFate::Revert).unwrap();
    script.restart(holder);
    script.wait_for(PgStateFlags::CLEAN);
    script.send_to_pg(SubOp::ScrubPg(ScrubOrder::DeepScrub));
    assert_repaired(script);
}

#[test]
fn intact_replicas_that_differ_are_reported_until_the_operator_chooses() {
    for rewrites in [true, false] {
        let mut script = damaged(Script::replicated(2), &[]);
        let wrong = script.acting()[0];
        script.kill(wrong);
        let store = script.copy_osd(wrong);
        let change = StoreOp::Write { object: script.object(VICTIM), offset: 0, data: "wrong".into() };
        store.apply(&Transaction::of(vec![change])).unwrap();
        script.restore_osd(wrong, &store);
        script.restart(wrong);
        script.wait_for(PgStateFlags::CLEAN);
        script.send_to_pg(SubOp::ScrubPg(ScrubOrder::Repair));
        script.pass(Duration::from_secs(30));
        script.wait_for(PgStateFlags::INCONSISTENT);

        script.kill(wrong);
        if rewrites {
            let trusted = script.read(VICTIM).unwrap();
            script.write(VICTIM, trusted);
            script.restart(wrong);
        } else {
            script.command(&format!("osd out {wrong}"));
        }
        script.wait_for(PgStateFlags::CLEAN);
        script.send_to_pg(SubOp::ScrubPg(ScrubOrder::DeepScrub));
        assert_repaired(script);
    }
}
