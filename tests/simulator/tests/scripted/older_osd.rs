//! An OSD that returns from an older copy of its disk, and boots first after all OSDs have died.

use std::time::Duration;

use tests_machines::Script;
use types::{ErrorKind, OsdId};
use wire::{PgBody, PgStateFlags, SubOp};

use super::peering::query;

/// Restores the OSD at this position of the acting set. `meanwhile` runs between the copy and the last writes, and
/// gets another acting OSD.
fn restore_and_boot_first(position: usize, meanwhile: impl Fn(&mut Script, OsdId)) {
    let mut script = Script::replicated(3);
    script.command("osd pool set p min_size 2");
    script.wait_until_healed();
    let acting = script.acting();
    let (restored, other) = (acting[position], acting[(position + 1) % acting.len()]);
    script.write("kept", "old");
    script.write("overwritten", "old");
    let copy = script.copy_osd(restored);
    let copied = script.stored_info(restored).expect("the OSD has a replica");

    script.write("early", "new");
    meanwhile(&mut script, other);
    script.write("overwritten", "new");
    script.write("late", "new");
    let newest = script.stored_info(other).expect("the OSD has a replica");
    script.kill_all();
    script.restore_osd(restored, &copy);

    script.restart(restored);
    script.wait_for(PgStateFlags::PEERED);
    script.pass(Duration::from_secs(3));
    assert_eq!(script.acting(), [restored]);
    assert!(script.state().contains(PgStateFlags::PEERED) && !script.state().contains(PgStateFlags::ACTIVE));
    let alone = script.stored_info(restored).expect("the OSD has a replica");
    assert_eq!(alone.last_epoch_started, copied.last_epoch_started, "its older log must not become final");
    assert!(alone.last_update == copied.last_update && alone.last_update < newest.last_update);

    let stopped: Vec<OsdId> = script.map().osds.keys().copied().filter(|osd| *osd != restored).collect();
    stopped.iter().for_each(|osd| script.start(*osd));
    script.wait_until(|script| stopped.iter().all(|osd| script.map().is_up(*osd)));
    script.wait_until_healed();
    for (name, data) in [("kept", "old"), ("early", "new"), ("overwritten", "new"), ("late", "new")] {
        assert_eq!(script.read(name), Ok(data.into()), "{name} after osd.{restored} was restored");
    }
}

#[test]
fn acknowledged_writes_survive_a_restored_osd_that_peers_alone() {
    for position in 0..3 {
        restore_and_boot_first(position, |_, _| {});
    }
}

#[test]
fn acknowledged_writes_survive_a_restored_osd_whose_copy_is_of_an_earlier_interval() {
    for position in 0..3 {
        restore_and_boot_first(position, |script, other| {
            script.kill(other);
            script.wait_for(PgStateFlags::ACTIVE);
            script.restart(other);
            script.wait_until_healed();
        });
    }
}

/// Otherwise the PG would wait for that interval again, once new disks have taken the ids of the lost OSDs.
#[test]
fn a_lone_osd_records_that_it_has_passed_an_interval_of_lost_osds() {
    let mut script = Script::replicated(3);
    script.command("osd pool set p min_size 2");
    script.wait_until_healed();
    let acting = script.acting();
    script.kill(acting[0]);
    script.pass(Duration::from_secs(10));
    script.wait_for(PgStateFlags::ACTIVE);
    let missed = script.stored_info(acting[1]).expect("the OSD has a replica").last_epoch_started;
    script.kill_all();
    script.restart(acting[0]);
    script.wait_for(PgStateFlags::DOWN);
    acting[1..].iter().for_each(|osd| script.mark_lost(*osd));
    script.wait_for(PgStateFlags::PEERED);
    script.pass(Duration::from_secs(3));
    assert!(script.stored_info(acting[0]).expect("the OSD has a replica").last_epoch_started > missed);
}

/// No commit floor covers the write, because the power fails as it is acknowledged.
#[test]
fn the_last_write_survives_a_restored_mirror_that_starts_first() {
    for position in 0..2 {
        let mut script = Script::replicated(2);
        let (restored, intact) = (script.acting()[position], script.acting()[1 - position]);
        script.write("object", "old");
        let copy = script.copy_osd(restored);
        script.write("object", "new");
        script.kill_all();
        let newest = script.stored_info(intact).unwrap();
        assert!(newest.commit_floor < Some(newest.last_update));
        script.restore_osd(restored, &copy);
        script.restart(restored);
        script.pass(Duration::from_secs(120));
        assert_eq!(script.state().to_string(), "active+undersized+degraded");
        script.restart(intact);
        script.wait_until_healed();
        assert_eq!(script.read("object"), Ok("new".into()));
    }
}

#[test]
fn acknowledged_writes_survive_restored_shards_that_activate_first() {
    for (parity_shards, restored) in [(1, 0..1), (1, 2..3), (2, 0..2), (2, 2..4)] {
        let mut script = Script::erasure(2, parity_shards);
        let acting = script.acting();
        script.write("object", "old");
        let copies: Vec<_> = acting[restored].iter().map(|osd| (*osd, script.copy_osd(*osd))).collect();
        script.write("object", "new");
        script.pass(Duration::from_secs(3));
        script.kill_all();
        script.forget_writes();
        copies.iter().for_each(|(osd, copy)| script.restore_osd(*osd, copy));
        for osd in copies.iter().map(|(osd, _)| osd).chain(&acting) {
            script.restart(*osd);
            script.pass(Duration::from_secs(10));
        }
        script.wait_until_healed();
        assert_eq!(script.read("object"), Ok("new".into()));
    }
}

/// Lets each side of a mirror accept this many writes that the other lacks. Returns the restored OSD, which runs, and
/// the intact one. Each has written an object with its own name.
fn fork(position: usize, writes: (usize, usize)) -> (Script, OsdId, OsdId) {
    let mut script = Script::replicated(2);
    let (restored, intact) = (script.acting()[position], script.acting()[1 - position]);
    script.write("old", "old");
    let copy = script.copy_osd(restored);
    (0..writes.0).for_each(|_| script.write(&format!("osd.{intact}"), "data"));
    script.pass(Duration::from_secs(3));
    script.kill_all();
    script.forget_writes();
    script.restore_osd(restored, &copy);
    script.restart(restored);
    (0..writes.1).for_each(|_| script.write(&format!("osd.{restored}"), "data"));
    script.pass(Duration::from_secs(3));
    script.forget_writes();
    (script, restored, intact)
}

fn assert_diverged(script: &mut Script, intact: OsdId) {
    let before = script.stored_info(intact).expect("the OSD has a replica").last_update;
    script.restart(intact);
    script.wait_for(PgStateFlags::DIVERGED);
    script.pass(Duration::from_secs(15));
    assert_eq!(script.stored_info(intact).expect("the OSD has a replica").last_update, before);
    assert!(script.output("health").contains("PG_DIVERGED"));
    assert_eq!(query(script)["diverged_osds"], serde_json::json!([intact]));
}

#[test]
fn diverged_mirrors_keep_their_writes_until_the_operator_gives_one_up() {
    // The log keeps fewer than 40 entries.
    for writes in [(1, 1), (40, 1), (1, 40), (40, 40)] {
        for (position, keeps_intact) in [(0, true), (0, false), (1, true), (1, false)] {
            let (mut script, restored, intact) = fork(position, writes);
            assert_diverged(&mut script, intact);
            assert!(!script.state().contains(PgStateFlags::ACTIVE));

            let (kept, lost) = if keeps_intact { (intact, restored) } else { (restored, intact) };
            script.kill(lost);
            script.mark_lost(lost);
            script.wait_for(PgStateFlags::ACTIVE);
            script.restart(lost);
            script.wait_until_healed();
            let reads = ["old".to_owned(), format!("osd.{kept}"), format!("osd.{lost}")].map(|name| script.read(&name));
            assert_eq!(reads, [Ok("old".into()), Ok("data".into()), Err(ErrorKind::NotFound)]);
        }
    }
}

#[test]
fn a_diverged_stray_is_removed_only_after_it_is_given_up() {
    let (mut script, _, intact) = fork(0, (1, 1));
    script.command(&format!("osd out {intact}"));
    script.map().osds.keys().filter(|osd| **osd != intact).for_each(|osd| script.restart(*osd));
    script.wait_until_healed();
    assert_diverged(&mut script, intact);
    assert_eq!(script.read("old"), Ok("old".into()));

    script.kill(intact);
    script.mark_lost(intact);
    script.restart(intact);
    script.wait_until(|script| script.stored_info(intact).is_none());
    script.wait_until_healed();
}

#[test]
fn a_waiting_restored_mirror_takes_the_log_of_a_peer_that_returns_as_a_stray() {
    let mut script = Script::replicated(2);
    let (restored, intact) = (script.acting()[0], script.acting()[1]);
    script.write("object", "old");
    let copy = script.copy_osd(restored);
    script.write("object", "new");
    script.kill_all();
    script.command(&format!("osd out {intact}"));
    script.restore_osd(restored, &copy);
    script.restart(restored);
    script.wait_for(PgStateFlags::ACTIVE);
    script.restart(intact);
    script.pass(Duration::from_secs(10));
    assert_eq!(script.read("object"), Ok("new".into()));
}

/// The copy already has the record of a resumption, which must not hide the one after the rollback.
#[test]
fn a_fork_is_found_in_a_copy_that_was_taken_while_degraded() {
    let mut script = Script::replicated(2);
    let (restored, intact) = (script.acting()[0], script.acting()[1]);
    script.write("object", "old");
    script.kill_all();
    script.restart(restored);
    script.write("object", "alone");
    let copy = script.copy_osd(restored);
    script.restart(intact);
    script.wait_until_healed();
    script.write("object", "new");
    script.pass(Duration::from_secs(3));
    script.kill_all();
    script.forget_writes();
    script.restore_osd(restored, &copy);
    script.restart(restored);
    (0..40).for_each(|_| script.write("other", "data"));
    assert_diverged(&mut script, intact);
}

#[test]
fn a_fork_is_found_after_a_log_trim_by_a_primary_that_never_saw_it() {
    let (mut script, restored, intact) = fork(0, (1, 40));
    script.map().osds.keys().filter(|osd| **osd != intact).for_each(|osd| script.restart(*osd));
    for osd in [intact, restored] {
        script.command(&format!("osd out {osd}"));
        script.wait_until_healed();
    }
    assert!(script.stored_info(restored).is_none());
    assert_diverged(&mut script, intact);
}

#[test]
fn a_merge_waits_for_an_osd_that_may_have_newer_writes() {
    let mut script = Script::replicated(2);
    let pg_num = |script: &Script| script.map().pools[&types::PoolId(1)].pg_num;
    script.command("osd pool set p pg_num 2");
    script.wait_until(|script| pg_num(script) == 2);
    script.wait_until_healed();
    let absent = script.acting()[1];
    script.kill_all();
    script.command(&format!("osd out {absent}"));
    script.map().osds.keys().filter(|osd| **osd != absent).for_each(|osd| script.restart(*osd));
    script.command("osd pool set p pg_num 1");
    script.pass(Duration::from_secs(120));
    assert_eq!(pg_num(&script), 2);
    script.mark_lost(absent);
    script.wait_until(|script| pg_num(script) == 1);
}

/// No commit floor covers the write. This order is the remedy in a cluster, and a server chooses it by itself.
#[test]
fn the_last_write_survives_a_restored_shard_that_starts_last() {
    for position in 0..3 {
        let mut script = Script::erasure(2, 1);
        let acting = script.acting();
        script.write("object", "old");
        let copy = script.copy_osd(acting[position]);
        script.write("object", "new");
        script.kill_all();
        script.restore_osd(acting[position], &copy);
        acting.iter().filter(|osd| **osd != acting[position]).for_each(|osd| script.restart(*osd));
        script.wait_for(PgStateFlags::PEERED);
        script.restart(acting[position]);
        script.wait_until_healed();
        assert_eq!(script.read("object"), Ok("new".into()));
    }
}

/// No commit floor covers the write, and the OSD is back before the others have peered without it.
#[test]
fn the_last_write_survives_a_restored_shard_that_restarts_at_once() {
    for (parity_shards, position) in [(1, 0), (1, 1), (1, 2), (2, 0), (2, 3)] {
        let mut script = Script::erasure(2, parity_shards);
        let (acting, next) = (script.acting(), (position + 1) % 3);
        let restored = acting[position];
        script.write("object", "old");
        let copy = script.copy_osd(restored);
        script.write("object", "new");
        script.drop_messages(|_, _| true);
        let before = script.stored_shard_info(acting[next], next).unwrap();
        script.kill(restored);
        script.restore_osd(restored, &copy);
        script.restart(restored);
        let after = script.stored_shard_info(acting[next], next).unwrap();
        assert_eq!(after.last_epoch_started, before.last_epoch_started);
        script.drop_messages(|_, _| false);
        script.wait_until_healed();
        assert_eq!(script.read("object"), Ok("new".into()), "shard {position} of 2+{parity_shards}");
    }
}

/// One PG proves the rollback. The other has only a write that no commit floor covers, and serves without it. After a
/// mere power loss, that PG discards a write too.
#[test]
fn health_names_the_pg_whose_last_write_a_restored_osd_has_cost() {
    for (position, is_restored) in [(0, true), (1, true), (1, false)] {
        for script in [Script::replicated(2), Script::erasure(2, 1)] {
            let mut script = script.without_spares();
            script.resize(2);
            script.pass(Duration::from_secs(20));
            script.wait_until_healed();
            let ([last, earlier], mut others) = (script.names_in_two_pgs(), script.acting());
            let first = others.remove(position);
            script.write(&last, "old");
            let copy = script.copy_osd(first);
            script.write(&earlier, "new");
            script.pass(Duration::from_secs(3));
            if is_restored {
                script.write(&last, "new");
            } else {
                script.drop_messages(move |to, body| to == first && matches!(body, PgBody::Replicate(_)));
                script.send(&last, vec![SubOp::WriteFull("new".into())]);
                script.pass(Duration::from_secs(1));
            }
            script.kill_all();
            script.drop_messages(|_, _| false);
            script.forget_writes();
            if is_restored {
                script.restore_osd(first, &copy);
            }
            [first].iter().chain(&others[1..]).for_each(|osd| script.restart(*osd));
            script.pass(Duration::from_secs(15));
            assert_eq!(script.read(&last), Ok("old".into()));
            script.restart(others[0]);
            script.wait_until_healed();
            script.pass(Duration::from_secs(10));
            assert_eq!(script.read(&earlier), Ok("new".into()));

            let health = script.output("health detail");
            assert_eq!(health.contains("OSD_ROLLED_BACK"), is_restored, "{health}");
            if is_restored {
                assert!(health.contains(&format!("of pg 1.0 were discarded because osd.{first} ")), "{health}");
                script.write(&last, "new");
                script.command(&format!("osd accept-rollback {first}"));
                script.pass(Duration::from_secs(10));
                assert!(!script.output("health").contains("OSD_ROLLED_BACK"));
            }
        }
    }
}
