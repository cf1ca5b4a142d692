//! Situations in which random runs have found bugs. Each test asserts that its situation occurs.

use std::time::Duration;

use tests_machines::Script;
use types::OsdId;
use wire::{PgBody, PgStateFlags, SubOp, SubOpResult};

use super::peering::pair;

fn spares(script: &Script) -> Vec<OsdId> {
    script.map().osds.keys().copied().filter(|osd| !script.acting().contains(osd)).collect()
}

fn map_to(script: &mut Script, osds: &[OsdId]) {
    let ids: Vec<String> = osds.iter().map(ToString::to_string).collect();
    script.command(&format!("osd pg-upmap 1.0 {}", ids.join(" ")));
}

/// A temporary primary stays while a peer recovers. Here that would take an acting set larger than the pool's size.
#[test]
fn a_temporary_primary_yields_to_a_complete_up_set() {
    let (mut script, primary, replica) = pair();
    let spare = spares(&script)[0];
    script.kill(replica);
    map_to(&mut script, &[primary, spare]);
    script.wait_until_healed();
    script.write("new", "new");
    script.command("osd set norecover");
    map_to(&mut script, &[primary, replica]);
    script.restart(replica);
    let is_recovering =
        |script: &Script| script.stored_info(replica).is_some_and(|info| info.last_complete < info.last_update);
    script.wait_until(|script| is_recovering(script) && script.acting() == [primary, replica]);

    script.command(&format!("osd pg-temp 1.0 {spare} {replica}"));
    assert_eq!(script.acting(), [spare, replica]);
    let infos = [primary, replica, spare].map(|osd| script.stored_info(osd).unwrap());
    assert!(infos.iter().all(|info| info.is_whole() && info.last_update == infos[0].last_update), "{infos:?}");
    script.wait_for(PgStateFlags::ACTIVE);
    assert!(is_recovering(&script));
    assert_eq!(script.acting(), [primary, replica]);
    script.command("osd unset norecover");
    script.wait_until_healed();
}

/// After the restart, the stored history still names an interval whose members have removed their replicas.
#[test]
fn a_primary_that_dies_as_it_removes_the_strays_peers_without_them() {
    let (mut script, ..) = pair();
    let strays = script.acting();
    let successors = spares(&script);
    map_to(&mut script, &successors);
    script.wait_until(|script| script.acting() == successors && script.state().contains(PgStateFlags::CLEAN));
    let interval = script.primary().unwrap().interval();
    for osd in &successors {
        script.pause(*osd, Duration::from_secs(10));
    }
    script.wait_until(|script| strays.iter().all(|osd| script.stored_info(*osd).is_none()));
    for osd in &successors {
        script.cut_power(*osd);
        assert!(script.stored_info(*osd).unwrap().history.last_interval_clean < interval);
    }

    for osd in &successors {
        script.restart(*osd);
    }
    assert_eq!(script.read("old"), Ok("old".into()));
    script.wait_until_healed();
}

/// If the second pause moved the end of the first, the simulator would deliver the second write before the first.
#[test]
fn a_second_pause_keeps_the_order_of_a_session() {
    let (mut script, _, replica) = pair();
    let writes = [(1, " first"), (3, " second")].map(|(seconds, data)| {
        script.pause(replica, Duration::from_secs(seconds));
        let write = script.send("old", vec![SubOp::Append(data.into())]);
        script.pass(Duration::from_millis(100));
        write
    });
    assert!(!script.has_reply(writes[0]), "the replica is paused");
    script.pass(Duration::from_secs(1));
    assert!(writes.iter().all(|write| script.has_reply(*write)), "the first pause has ended");
    assert_eq!(script.read("old"), Ok("old first second".into()));
    script.wait_until_healed();
}

/// Peering may discard the write, and a complete target without its log entry would not know that it must undo it.
#[test]
fn a_backfill_target_is_complete_only_with_the_log_entries_of_what_it_received() {
    for mut script in [Script::replicated(2), Script::erasure(2, 1)] {
        script.write("object", "old");
        let target = spares(&script)[0];
        let mut up = script.acting();
        *up.last_mut().unwrap() = target;
        let position = up.len() - 1;
        script.command("osd set nobackfill");
        map_to(&mut script, &up);
        script.wait_until(|script| script.acting() != up && script.state().contains(PgStateFlags::ACTIVE));
        script.pass(Duration::from_secs(1));
        assert!(script.state().contains(PgStateFlags::BACKFILL_WAIT));
        let before = script.stored_shard_info(target, position).unwrap();
        assert!(!before.is_whole() && script.used_bytes(target) == 0);

        script.drop_messages(move |to, body| to == target && matches!(body, PgBody::Replicate(_)));
        let write = script.send("object", vec![SubOp::WriteFull("new".into())]);
        script.command("osd unset nobackfill");
        script.wait_until(|script| script.used_bytes(target) > 0);
        script.pass(Duration::from_secs(2));
        let after = script.stored_shard_info(target, position).unwrap();
        assert!(script.dropped_messages() > 0 && after.last_update == before.last_update, "{after:?}");
        assert!(!after.is_whole());

        script.drop_messages(|_, _| false);
        assert_eq!(script.reply(write), Ok(SubOpResult::Done));
        script.wait_until_healed();
        assert_eq!(script.read("object"), Ok("new".into()));
    }
}

/// The map allows that an interval has accepted writes, but fewer than k of its shards ever existed.
#[test]
fn peering_does_not_wait_for_a_shard_that_was_never_created() {
    let mut script = Script::erasure(2, 1);
    let [primary, second, third] = script.acting()[..] else { panic!("the pool has three shards") };
    let spare = spares(&script)[0];
    for command in
        ["osd pool create other 1", "osd pool set other size 2", &format!("osd pg-upmap 2.0 {spare} {primary}")]
    {
        script.command(command);
    }
    script.wait_until_healed();

    // Two OSDs exchange their shards in a map that they never receive.
    script.pause(second, Duration::from_secs(60));
    script.pause(third, Duration::from_secs(60));
    script.command(&format!("osd pg-temp 1.0 {primary} {third} {second}"));
    let first_epoch = script.map().epoch();
    // The other pool's PG raises the primary's `up_thru`.
    script.command(&format!("osd pg-upmap 2.0 {primary} {spare}"));
    script.wait_until(|script| script.map().osds[&primary].up_thru >= first_epoch);
    assert_eq!(script.acting(), [primary, third, second]);
    let last_epoch = script.map().epoch();
    script.kill(second);
    script.kill(third);

    script.restart(second);
    script.restart(third);
    script.wait_until(|script| {
        for (osd, position) in [(third, 1), (second, 2)] {
            let created = script.stored_shard_info(osd, position).map(|info| info.history.epoch_created);
            assert!(created.is_none_or(|created| created > last_epoch), "osd.{osd} was a member at {created:?}");
        }
        script.state().contains(PgStateFlags::ACTIVE)
    });
    script.write("object", "data");
    script.wait_until_healed();
}
