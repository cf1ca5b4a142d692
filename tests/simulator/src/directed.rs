//! Scripts for the planted bugs that random runs rarely reach. Each panics with its bug, and is a test without it.

use std::{cell::Cell, rc::Rc, time::Duration};

use types::{ErrorKind, LogVersion, OsdId, SnapshotId};
use wire::{OpFlags, PgBody, PgStateFlags, SubOp, SubOpResult};

use crate::{DeviceFault, Script};

/// The primary changes and changes back between two requests that a client has sent by one map.
pub fn a_request_of_an_earlier_interval_does_not_overtake_a_refused_one() {
    let mut script = Script::replicated(2);
    let acting = script.acting();
    let append = |data: &'static str| vec![SubOp::Append(data.into())];
    script.client_map = Some(script.map());
    for (primary, replica, data) in [(acting[1], acting[0], "first"), (acting[0], acting[1], " second")] {
        script.command(&format!("osd pg-upmap 1.0 {primary} {replica}"));
        script.wait_until_healed();
        script.send("log", append(data));
    }
    script.client_map = None;
    script.sequence -= 2;
    for data in ["first", " second"] {
        let request = script.send("log", append(data));
        assert_eq!(script.reply(request), Ok(SubOpResult::Done));
    }
    assert_eq!(script.read("log"), Ok("first second".into()), "the appends are out of order");
}

/// The OSD leaves the checksum of a read to the client.
pub fn a_client_rejects_corrupt_bytes_that_it_has_offered_to_check() {
    let mut script = Script::replicated(2);
    let data = bytes::Bytes::from(vec![7; 256 << 10]);
    script.write("object", data.clone());
    script.damage(0, "object", 0);
    let read = script.send_with("object", vec![Script::READ], OpFlags::READER_CHECKS);
    assert_eq!(script.reply(read).err().map(|error| error.kind), Some(ErrorKind::Retry), "corrupt bytes were accepted");
    assert!(script.read("object") == Ok(data));
}

/// The simulator fails a run in which an OSD skips maps that the monitors had room for.
pub fn the_monitors_keep_the_maps_of_osds_that_are_out() {
    for script in [Script::replicated(2), Script::erasure(2, 1)] {
        let mut script = script.keeping_maps(4, 1000);
        script.write("object", "data");
        let away = script.acting();
        away.iter().for_each(|osd| script.kill(*osd));
        script.publish_maps(2);
        away.iter().for_each(|osd| script.command(&format!("osd out {osd}")));
        script.pass(Duration::from_secs(3));
        script.publish_maps(20);
        for osd in away {
            script.restart(osd);
            script.command(&format!("osd in {osd}"));
        }
        script.wait_until_healed();
        assert_eq!(script.read("object"), Ok("data".into()));
    }
}

/// A rolled-back disk has served a read alone, so it has the newest activation. Its peer has one newer write, or more
/// than its log keeps.
pub fn a_commit_floor_overrules_the_activation_of_a_rolled_back_disk() {
    for (position, writes) in [(0, 1), (1, 1), (0, 40), (1, 40)] {
        let mut script = Script::replicated(2);
        let (restored, intact) = (script.acting()[position], script.acting()[1 - position]);
        script.write("old", "old");
        let copy = script.copy_osd(restored);
        (0..writes).for_each(|number| script.write(&format!("new-{number}"), "new"));
        script.pass(Duration::from_secs(3));
        script.kill_all();
        script.restore_osd(restored, &copy);
        script.restart(restored);
        script.lowest_open = script.sequence + 1;
        assert_eq!(script.read("old"), Ok("old".into()));

        script.restart(intact);
        script.wait_until_healed();
        for number in 0..writes {
            assert_eq!(script.read(&format!("new-{number}")), Ok("new".into()), "an acknowledged write is lost");
        }
    }
}

/// Long enough for peering and for a step of a merge.
const SETTLED_AFTER: Duration = Duration::from_secs(15);

fn is_push(_: OsdId, body: &PgBody) -> bool {
    matches!(body, PgBody::Push(_) | PgBody::PushChanges(_))
}

/// Leaves two clean PGs with the same placement.
fn split(script: &mut Script) {
    script.resize(2);
    script.command("osd pool set p pgp_num 1");
    script.pass(SETTLED_AFTER);
    script.wait_until_healed();
}

/// The primary pulls from a peer that has only the same older version.
pub fn an_outdated_replica_is_no_source_for_a_pull() {
    let mut script = Script::replicated(3);
    let acting = script.acting();
    script.write("object", "old");
    acting[1..].iter().for_each(|osd| script.kill(*osd));
    script.write("object", "new");
    script.drop_messages(is_push);
    acting[1..].iter().for_each(|osd| script.restart(*osd));
    script.pass(SETTLED_AFTER);
    script.kill(acting[0]);
    script.wait_for(PgStateFlags::RECOVERY_UNFOUND);
    script.drop_messages(|_, _| false);
    script.restart(acting[0]);
    script.wait_until_healed();
    assert_eq!(script.read("object"), Ok("new".into()));
}

/// The primary receives its last grants late, and is then replaced without learning of it.
pub fn the_lease_of_a_frozen_primary_ends_before_its_successor_writes() {
    for replica_restarts in [false, true] {
        let mut script = Script::replicated(3);
        let acting = script.acting();
        script.write("object", "old");
        let requests = Rc::new(Cell::new(0));
        let counter = Rc::clone(&requests);
        script.drop_messages(move |_, body| {
            let is_request = matches!(body, PgBody::LeaseRequest { .. });
            counter.update(|count| count + u32::from(is_request));
            is_request && counter.get() > 2
        });
        script.wait_until(|_| requests.get() > 0);
        script.pause(acting[0], Duration::from_secs(1));
        script.pass(Duration::from_millis(1100));
        script.pause(acting[0], SETTLED_AFTER);
        script.command(&format!("osd down {}", acting[0]));
        script.drop_messages(|_, _| false);
        if replica_restarts {
            script.kill(acting[2]);
            script.restart(acting[2]);
        }
        script.write("object", "new");
    }
}

/// The log no longer has a request when the client repeats it: after a restart, a backfill, a split and a merge.
pub fn a_request_is_remembered_beyond_the_log() {
    let mut script = Script::replicated(2);
    let (acting, [other, name]) = (script.acting(), script.names_in_two_pgs());
    let append = || SubOp::Append("x".into());
    let repeat = |script: &mut Script, request: u64, expected: &'static str| {
        script.wait_until_healed();
        let newest = std::mem::replace(&mut script.sequence, request - 1);
        script.send(&name, vec![append()]);
        script.sequence = newest;
        assert_eq!(script.read(&name), Ok(expected.into()), "a request took effect twice");
    };
    assert_eq!(script.run(&name, append()), Ok(SubOpResult::Done));
    (0..40).for_each(|_| script.write(&other, "data"));
    script.kill_all();
    script.map().osds.keys().for_each(|osd| script.restart(*osd));
    repeat(&mut script, 1, "x");
    acting.iter().for_each(|osd| script.command(&format!("osd out {osd}")));
    repeat(&mut script, 1, "x");
    split(&mut script);
    repeat(&mut script, 1, "x");
    assert_eq!(script.run(&name, append()), Ok(SubOpResult::Done));
    let second = script.sequence;
    script.resize(1);
    repeat(&mut script, second, "xx");
}

/// Only the former primary has the write, and restarts again after it has undone it.
pub fn a_divergent_write_stays_undone() {
    let mut script = Script::replicated(2);
    let primary = script.acting()[0];
    script.write("object", "old");
    script.drop_messages(|_, body| matches!(body, PgBody::Replicate(_)));
    script.send("object", vec![SubOp::WriteFull("new".into())]);
    script.pass(Duration::from_secs(1));
    for _ in 0..2 {
        script.kill(primary);
        assert_eq!(script.read("object"), Ok("old".into()));
        script.restart(primary);
        script.wait_until_healed();
    }
}

/// The PG splits while a replica lacks an object of each half.
pub fn both_halves_of_a_split_recover_their_missing_objects() {
    let mut script = Script::replicated(2).without_spares();
    let (replica, names) = (script.acting()[1], script.names_in_two_pgs());
    script.write("first", "data");
    script.kill(replica);
    names.iter().for_each(|name| script.write(name, "data"));
    script.drop_messages(is_push);
    script.restart(replica);
    script.wait_until(|script| script.dropped_messages() > 0);
    script.resize(2);
    script.drop_messages(|_, _| false);
    script.wait_until_healed();
}

/// An OSD has one half complete and the other empty, and is down while the PGs merge.
pub fn a_merge_with_an_incomplete_half_is_backfilled() {
    let mut script = Script::replicated(2);
    let place = |script: &mut Script, pg: &str, replica: u32| {
        script.command(&format!("osd pg-upmap {pg} 0 {replica}"));
        script.pass(SETTLED_AFTER);
    };
    // PGs merge without an OSD only if it was the last to boot.
    script.kill(OsdId(1));
    script.restart(OsdId(1));
    script.names_in_two_pgs().iter().for_each(|name| script.write(name, "data"));
    script.resize(2);
    place(&mut script, "1.0", 1);
    place(&mut script, "1.1", 2);
    script.wait_until_healed();
    script.drop_messages(|to, body| to == OsdId(1) && is_push(to, body));
    place(&mut script, "1.1", 1);
    script.kill(OsdId(1));
    place(&mut script, "1.0", 2);
    place(&mut script, "1.1", 2);
    script.resize(1);
    script.drop_messages(|_, _| false);
    place(&mut script, "1.0", 1);
    script.restart(OsdId(1));
    script.wait_until_healed();
}

/// One half reports that it is ready to merge, and begins to move before the other half is ready.
pub fn a_merge_needs_both_halves_at_rest_in_one_epoch() {
    let mut script = Script::replicated(2);
    split(&mut script);
    script.command("osd pg-upmap 1.0 0 1");
    script.command("osd pg-upmap 1.1 0 1");
    script.wait_until_healed();
    script.drop_messages(|to, body| to >= OsdId(2) || matches!(body, PgBody::Replicate(_)));
    script.send(&script.names_in_two_pgs()[1], vec![SubOp::WriteFull("data".into())]);
    script.command("osd pool set p pg_num 1");
    script.wait_until(|script| script.map().pools.values().any(|pool| pool.resizing.is_merging));
    script.send(&script.names_in_two_pgs()[0], vec![SubOp::WriteFull("data".into())]);
    script.pass(Duration::from_millis(500));
    let head = script.primary().map(|pg| pg.info().last_update);
    assert_eq!(head, Some(LogVersion::ZERO), "a PG has changed while its merge should wait");
    script.command("osd pg-upmap 1.0 2 3");
    script.command("osd pg-upmap 1.1 1 0");
    script.pass(SETTLED_AFTER);
    assert_eq!(script.map().pgs().count(), 2, "PGs on different OSDs were merged");
}

/// A flush can commit only some of the PGs that one map has created. Without peers, those proceed at once.
pub fn an_osd_requests_up_thru_only_with_all_its_new_pgs_on_disk() {
    let mut script = Script::replicated(2);
    for _ in 0..20 {
        script.command("osd pool create q 32 --size 1");
        script.pass(Duration::from_millis(50));
        script.command("osd pool rm q q --yes-i-really-really-mean-it");
        script.pass(Duration::from_millis(50));
    }
}

/// The replica's last grant for one half is older than that for the other, and the primary freezes at the merge.
pub fn a_merged_pg_honours_the_leases_of_both_halves() {
    let mut script = Script::replicated(2).without_spares();
    split(&mut script);
    script.write(&script.names_in_two_pgs()[1], "data");
    script.drop_messages(
        |_, body| matches!(body, PgBody::LeaseRequest { committed_to, .. } if *committed_to == LogVersion::ZERO),
    );
    script.pass(Duration::from_secs(3));
    script.resize(1);
    script.pause(script.acting()[0], Duration::from_secs(1));
    script.drop_messages(|_, _| false);
    script.wait_until_healed();
}

/// The command would fail if it ran twice.
pub fn a_repeated_command_gets_its_first_reply() {
    let mut script = Script::replicated(2);
    script.command("osd pool mksnap p s");
    script.repeat_command("osd pool mksnap p s");
}

/// The primary has missed a write and a deletion. It recovers by its log, or by backfill.
pub fn a_returning_primary_serves_and_keeps_nothing_outdated() {
    for further_writes in [0, 40] {
        let mut script = Script::replicated(2);
        let primary = script.acting()[0];
        script.write("changed", "old");
        script.write("object-deleted", "old");
        script.kill(primary);
        script.write("changed", "new");
        assert_eq!(script.run("object-deleted", SubOp::Remove), Ok(SubOpResult::Done));
        (0..further_writes).for_each(|_| script.write("other", "data"));
        script.drop_messages(is_push);
        script.restart(primary);
        script.wait_until(|script| script.dropped_messages() > 0);
        script.drop_messages(|_, _| false);
        assert_eq!(script.read("changed"), Ok("new".into()), "a read returned outdated data");
        script.wait_until_healed();
    }
}

/// The only running replica has missed an interval, and later has the newest log but not yet the objects.
pub fn an_outdated_or_incomplete_replica_does_not_serve_alone() {
    let mut script = Script::replicated(2);
    let (stale, current) = (script.acting()[0], script.acting()[1]);
    script.write("object", "old");
    script.kill(stale);
    (0..40).for_each(|_| script.write("object", "new"));
    script.kill(current);
    script.drop_messages(is_push);
    for _ in 0..2 {
        script.restart(stale);
        script.wait_for(PgStateFlags::DOWN);
        script.kill(stale);
    }
    script.restart(stale);
    script.restart(current);
    script.wait_until(|script| script.dropped_messages() > 0);
    script.kill(current);
    script.mark_lost(current);
    script.wait_for(PgStateFlags::INCOMPLETE);
}

/// The primary restarts with a write that no other shard has. Its old data is needed, because another OSD stays down.
pub fn a_write_that_reached_one_shard_is_rolled_back() {
    let mut script = Script::erasure(2, 1);
    let acting = script.acting();
    let old = bytes::Bytes::from(vec![1; 16 << 10]);
    script.write("object", old.clone());
    script.drop_messages(|_, body| matches!(body, PgBody::Replicate(_)));
    script.send("object", vec![SubOp::Write { offset: 0, data: vec![2; 8 << 10].into() }]);
    script.pass(Duration::from_secs(2));
    script.kill_all();
    acting[..2].iter().for_each(|osd| script.restart(*osd));
    assert!(script.read("object") == Ok(old), "the interrupted write has changed the object");
}

/// Only padded heartbeats show a wrong MTU.
pub fn an_osd_stays_down_while_it_loses_large_packets() {
    let mut script = Script::replicated(2);
    let victim = script.acting()[1];
    script.shrink_mtu(victim, 4 * SETTLED_AFTER);
    script.command(&format!("osd down {victim}"));
    script.pass(SETTLED_AFTER);
    assert!(!script.map().is_up(victim), "osd.{victim} is up although it loses large packets");
}

/// The version and the data of a direct read can otherwise be those of different writes.
pub fn a_shard_refuses_a_read_that_a_write_has_overtaken() {
    let mut script = Script::erasure(2, 1);
    script.write("object", vec![1; 16 << 10]);
    script.spoil(script.acting()[1], DeviceFault::HungReads, Duration::from_secs(2));
    let read = script.send_with("object", vec![Script::READ], OpFlags::for_shard(1));
    script.write("object", vec![2; 16 << 10]);
    assert_eq!(script.reply(read).err().map(|error| error.kind), Some(ErrorKind::Retry), "a changed shard was read");
}

/// The client knows of a snapshot before the primary does.
pub fn a_write_waits_for_the_map_of_its_client() {
    let mut script = Script::replicated(2);
    script.write("object", "old");
    script.pause(script.acting()[0], Duration::from_secs(1));
    script.command("osd pool mksnap p s");
    script.client_map = Some(script.map());
    script.write("object", "new");
    assert_eq!(script.run("object", SubOp::Rollback(SnapshotId(1))), Ok(SubOpResult::Done));
    assert_eq!(script.read("object"), Ok("old".into()), "a write has changed an earlier snapshot");
}

/// A data shard has returned, and is not yet recovered.
pub fn an_outdated_shard_is_not_read() {
    let mut script = Script::erasure(2, 2);
    let (stale, new) = (script.acting()[1], bytes::Bytes::from(vec![2; 16 << 10]));
    script.write("object", vec![1; 16 << 10]);
    script.kill(stale);
    script.write("object", new.clone());
    script.drop_messages(is_push);
    script.restart(stale);
    assert!(script.read("object") == Ok(new), "a read has mixed two versions");
}
