//! Writes that run again because their PG has dropped the result.

use super::*;

/// Two writes of one object are on their way to osd.0.
fn two_repeating_writes() -> Bench {
    let mut bench = Bench::with_map(map_of(2, |_| vec![0, 1, 2]));
    for handle in [1, 2] {
        bench.submit(Submission { flags: OpFlags::REPEAT_FORGOTTEN, ..write_of(handle, "a") });
    }
    bench
}

fn forgotten() -> Result<OpSuccess, Error> {
    Err(OpFailure::forgotten().error)
}

#[test]
fn a_result_of_a_former_primary_does_not_end_a_write_before_an_earlier_one_runs_again() {
    let mut bench = two_repeating_writes();
    let actions = bench.hear(Event::NewMap(publish(map_of(3, |_| vec![1, 2]))));
    assert_eq!(sends(&actions), [(1, 1, 3, 1), (1, 2, 3, 1)]);
    assert_eq!(bench.answer(0, 1, 2, forgotten()), []);
    assert_eq!(bench.answer(0, 2, 2, Ok(success())), []);
    assert_eq!(sends(&bench.answer(1, 1, 3, forgotten())), [(1, 3, 3, 3), (1, 4, 3, 3)]);
    for (sequence, handle) in [(3, 1), (4, 2)] {
        assert_eq!(completions(&bench.answer(1, sequence, 3, Ok(success()))), [(handle, None)]);
    }
}

#[test]
fn a_write_does_not_run_again_after_a_later_one_has_ended() {
    let mut bench = two_repeating_writes();
    assert_eq!(completions(&bench.answer(0, 2, 2, Ok(success()))), [(2, None)]);
    let actions = bench.answer(0, 1, 2, forgotten());
    assert_eq!((sends(&actions), completions(&actions)), (vec![], vec![(1, Some(ErrorKind::Retry))]));
}
