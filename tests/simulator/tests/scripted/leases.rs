//! An unused PG lets its lease expire (decision 0822).

use std::time::Duration;

use tests_machines::Script;
use wire::{PgBody, SubOp};

/// Runs the cluster for longer than a lease is kept.
fn pass_long(script: &mut Script) {
    (0..10).for_each(|_| script.pass(Duration::from_secs(31)));
}

fn lose_lease_requests(script: &mut Script) {
    script.drop_messages(|_, body| matches!(body, PgBody::LeaseRequest { .. }));
}

fn unused(mut script: Script) -> Script {
    script.write("object", "data");
    pass_long(&mut script);
    script
}

#[test]
fn an_unused_pg_sends_no_requests_and_its_next_read_waits_for_no_renewal() {
    for mut script in [Script::replicated(3), Script::erasure(2, 1)].map(unused) {
        lose_lease_requests(&mut script);
        script.pass(Duration::from_secs(20));
        assert_eq!(script.dropped_messages(), 0);
        script.drop_messages(|_, _| false);
        let renewals_end = script.now().next_beat(Duration::from_secs(1));
        script.wait_until(|script| script.now() >= renewals_end);
        let began = script.now();
        assert_eq!(script.read("object"), Ok("data".into()));
        assert!(script.now().since(began) < Duration::from_millis(200), "{:?}", script.now().since(began));
    }
}

#[test]
fn a_read_of_an_unused_pg_waits_for_a_lease_however_long_that_takes() {
    let mut script = unused(Script::replicated(3));
    lose_lease_requests(&mut script);
    let read = script.send("object", vec![Script::READ]);
    pass_long(&mut script);
    assert!(!script.has_reply(read));
    script.drop_messages(|_, _| false);
    assert!(script.reply(read).is_ok());
}

#[test]
fn the_commit_floor_reaches_the_replicas_although_its_requests_were_lost_for_long() {
    let mut script = Script::replicated(2);
    lose_lease_requests(&mut script);
    assert!(script.run("object", SubOp::Append("data".into())).is_ok());
    pass_long(&mut script);
    let replica = script.acting()[1];
    let is_covered = |script: &Script| {
        let info = script.stored_info(replica).expect("the replica has the PG");
        info.commit_floor == Some(info.last_update)
    };
    assert!(!is_covered(&script));
    script.drop_messages(|_, _| false);
    script.pass(Duration::from_secs(3));
    assert!(is_covered(&script));
}
