//! A retry whose result the PG has dropped is refused, wherever the PG has gone meanwhile.

use std::time::Duration;

use tests_machines::Script;
use wire::{OpFailure, PgStateFlags, SubOp, SubOpResult};

/// Sends an append again, under its request number.
fn repeat(script: &mut Script, request: u64, name: &str, data: &[u8]) {
    let newest = std::mem::replace(&mut script.sequence, request - 1);
    script.forget_reply(request);
    script.send(name, vec![SubOp::Append(data.to_vec().into())]);
    script.sequence = newest;
}

#[test]
fn a_forgotten_request_is_refused_after_a_restart_a_backfill_a_split_and_a_merge() {
    let mut script = Script::replicated(2).remembering(4);
    let (acting, [other, name]) = (script.acting(), script.names_in_two_pgs());
    let check = |script: &mut Script| {
        script.pass(Duration::from_secs(15));
        script.wait_until_healed();
        repeat(script, 1, &name, b"x");
        assert_eq!(script.reply(1), Err(OpFailure::forgotten().error));
        assert_eq!(script.read(&name), Ok("x".into()), "a request took effect twice");
    };
    assert_eq!(script.run(&name, SubOp::Append("x".into())), Ok(SubOpResult::Done));
    (0..40).for_each(|_| script.write(&other, "data"));
    check(&mut script);
    script.kill_all();
    script.map().osds.keys().for_each(|osd| script.restart(*osd));
    check(&mut script);
    acting.iter().for_each(|osd| script.command(&format!("osd out {osd}")));
    check(&mut script);
    script.resize(2);
    script.command("osd pool set p pgp_num 1");
    check(&mut script);
    script.resize(1);
    check(&mut script);
}

#[test]
fn a_retry_whose_result_is_dropped_while_it_waits_for_recovery_is_refused() {
    let (mut script, data) = (Script::replicated(2).remembering(4), vec![b'x'; 4 << 20]);
    let replica = script.acting()[1];
    // A replica with an empty log would be backfilled, and the retry would not wait for that.
    script.write("other", "first");
    script.kill(replica);
    script.run("o", SubOp::Append(data.clone().into())).unwrap();
    script.restart(replica);
    script.wait_for(PgStateFlags::ACTIVE);
    repeat(&mut script, 2, "o", &data);
    for _ in 0..3 {
        let writes: Vec<u64> = (0..20).map(|_| script.send("other", vec![SubOp::Append("more".into())])).collect();
        script.reply(writes[19]).unwrap();
    }
    assert!(!script.has_reply(2), "recovery ended before the result was dropped");
    assert_eq!(script.reply(2), Err(OpFailure::forgotten().error));
    assert_eq!(script.read("o").map(|found| found.len()), Ok(data.len()));
}
