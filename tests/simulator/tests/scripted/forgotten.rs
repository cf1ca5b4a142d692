//! A retry whose result the PG has dropped is refused, wherever the PG has gone meanwhile. A write whose result the
//! PG has never kept does not run again without its client.

use std::time::Duration;

use tests_machines::Script;
use types::{ErrorKind, LogVersion};
use wire::{OpFailure, OpFlags, PgStateFlags, SubOp, SubOpResult};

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

/// Sends a class call that sets an omap key of `o` to `value`, if that is greater than the stored one or than 0.
fn raise(script: &mut Script, value: u32, flags: OpFlags) -> u64 {
    let input = format!(r#"{{"mode":"number","relation":"less","values":{{"k":"{value}"}},"default":"0"}}"#).into();
    let call = SubOp::Call { class: "cmpomap".to_owned(), method: "cmp_set_vals".to_owned(), input };
    script.send_with("o", vec![call], flags.with(OpFlags::SKIP_LOG_IF_UNCHANGED))
}

fn last_update(script: &Script) -> LogVersion {
    script.stored_info(script.acting()[0]).expect("the primary has the PG").last_update
}

#[test]
fn only_a_first_attempt_without_effects_skips_the_log() {
    let mut script = Script::replicated(2);
    let (first, retry) = (OpFlags::default(), OpFlags::for_retry(script.map().epoch(), script.map().epoch()));
    for (value, flags, is_logged) in [(2, first, true), (1, first, false), (1, retry, true)] {
        let before = last_update(&script);
        let request = raise(&mut script, value, flags);
        script.reply(request).unwrap();
        script.pass(Duration::from_secs(5));
        assert_eq!(last_update(&script) != before, is_logged, "{value}, {flags:?}");
    }
}

/// A primary that has returned to a snapshot of its memory holds such an attempt, which it may have answered before.
#[test]
fn an_attempt_that_may_skip_the_log_does_not_outlive_its_interval() {
    let mut script = Script::replicated(2);
    script.command("osd set pause");
    let (request, first_sent) = (raise(&mut script, 1, OpFlags::default()), script.map().epoch());
    script.pass(Duration::from_secs(1));
    script.kill(script.acting()[1]);
    script.command("osd unset pause");
    assert_eq!(script.reply(request).map_err(|error| error.kind), Err(ErrorKind::RefreshMap));
    assert_eq!(script.read("o"), Err(ErrorKind::NotFound));

    script.sequence = request - 1;
    script.forget_reply(request);
    let retry = OpFlags::for_retry(first_sent, script.map().epoch());
    raise(&mut script, 1, retry);
    assert_eq!(script.reply(request), Ok(SubOpResult::Data(r#"{"held":1}"#.into())));
}
