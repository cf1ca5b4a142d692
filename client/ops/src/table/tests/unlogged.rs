//! Results of writes that have changed nothing and have no log entry.

use super::*;

/// One write is on its way to osd.0.
fn one_write() -> Bench {
    let mut bench = Bench::with_map(map_of(2, |_| vec![0, 1, 2]));
    bench.submit(Submission { flags: OpFlags::SKIP_LOG_IF_UNCHANGED, ..write_of(1, "a") });
    bench
}

fn unlogged() -> Result<OpSuccess, Error> {
    Ok(OpSuccess::unlogged(vec![SubOpResult::Done]))
}

#[test]
fn an_unlogged_result_ends_a_write_that_was_sent_once() {
    assert_eq!(completions(&one_write().answer(0, 1, 2, unlogged())), [(1, None)]);
}

#[test]
fn an_unlogged_result_of_a_former_primary_does_not_end_a_retry() {
    let mut bench = one_write();
    assert_eq!(sends(&bench.hear(Event::NewMap(publish(map_of(3, |_| vec![1, 2]))))), [(1, 1, 3, 1)]);
    assert_eq!(bench.answer(0, 1, 2, unlogged()), []);
    assert_eq!(completions(&bench.answer(1, 1, 3, Ok(success()))), [(1, None)]);
}

/// The primary may have merged the retry with the first attempt, and then sends no further reply.
#[test]
fn an_unlogged_result_of_a_retried_write_causes_another_retry() {
    let (mut bench, pause) = (one_write(), Settings::default().pause_max);
    bench.hear(Event::SessionReset(OsdId(0)));
    assert_eq!(sends(&bench.pass(pause)), [(0, 1, 2, 1)]);
    assert_eq!(completions(&bench.answer(0, 1, 2, unlogged())), []);
    assert_eq!(sends(&bench.pass(pause)), [(0, 1, 2, 1)]);
    assert_eq!(completions(&bench.answer(0, 1, 2, Ok(success()))), [(1, None)]);
}
