//! Peering after particular sequences of failures.

use std::time::Duration;

use tests_machines::Script;
use types::{ErrorKind, OsdId};
use wire::{PgStateFlags, SubOpResult};

/// A pool with two replicas and the object `old`. Also returns the primary and the other OSD.
pub fn pair() -> (Script, OsdId, OsdId) {
    let mut script = Script::replicated(2);
    script.write("old", "old");
    let acting = script.acting();
    (script, acting[0], acting[1])
}

/// The output of `pg query`.
pub fn query(script: &Script) -> serde_json::Value {
    let output = script.primary().expect("the PG has a primary").query().expect("the query succeeds");
    serde_json::from_slice(&output).expect("the output is JSON")
}

/// The primary dies before it learns that the replica was activated.
#[test]
fn an_activated_replica_serves_without_the_members_of_earlier_intervals() {
    let (mut script, primary, replica) = pair();
    script.kill(replica);
    script.write("new", "new");
    let alone = script.map().epoch();
    script.restart(replica);
    script.wait_until(|script| script.stored_info(replica).is_some_and(|info| info.last_epoch_started > alone));
    script.kill(primary);

    assert_eq!(script.read("old"), Ok("old".into()));
    let read = script.send("new", vec![Script::READ]);
    script.pass(Duration::from_secs(20));
    assert!(!script.has_reply(read), "the replica knows that it lacks the object");
    script.restart(primary);
    assert_eq!(script.read("new"), Ok("new".into()));
    script.wait_until_healed();
}

#[test]
fn an_osd_that_missed_maps_does_not_serve_until_a_peer_knows_those_epochs() {
    let (mut script, primary, replica) = pair();
    script.kill(primary);
    script.write("old", "meanwhile");
    script.kill(replica);
    script.restart_with_map_gap(primary);

    let read = script.send("old", vec![Script::READ]);
    script.pass(Duration::from_secs(20));
    assert!(!script.has_reply(read) && !script.state().contains(PgStateFlags::ACTIVE));
    script.restart(replica);
    assert_eq!(script.reply(read), Ok(SubOpResult::Data("meanwhile".into())));
    script.wait_until_healed();
}

#[test]
fn a_recreated_pg_ignores_its_old_replicas() {
    let (mut script, primary, replica) = pair();
    // More than the log keeps, so that the old replicas have objects without a log entry.
    (0..40).for_each(|number| script.write(&format!("old-{number}"), "old"));
    script.kill(primary);
    script.kill(replica);
    for osd in [primary, replica] {
        script.mark_lost(osd);
        script.command(&format!("osd out {osd}"));
    }
    script.pass(Duration::from_secs(20));
    assert!(!script.state().contains(PgStateFlags::ACTIVE));

    script.command("osd force-create-pg 1.0 --yes-i-really-mean-it");
    script.wait_for(PgStateFlags::ACTIVE);
    assert_eq!(script.read("old-3"), Err(ErrorKind::NotFound));
    script.write("old-3", "new");
    for osd in [primary, replica] {
        script.restart(osd);
        script.command(&format!("osd in {osd}"));
    }
    script.wait_until_healed();
    assert_eq!((script.read("old-3"), script.read("old-4")), (Ok("new".into()), Err(ErrorKind::NotFound)));
    assert_eq!(script.primary().unwrap().statistics().objects, 1);
}
