//! The messages about one check over a day, in virtual time.

use super::{
    Change::{Cleared, Raised, Worsened},
    *,
};

const DELAY: Duration = Duration::from_secs(30);

fn warning(count: u64) -> Option<Check> {
    (count > 0).then(|| Check { level: Level { is_error: false, count }, ..Check::default() })
}

/// Each delivered change with its second. The destination fails before the second `works_from`.
fn day(works_from: u64, restart_at: Option<u64>, check_at: impl Fn(u64) -> Option<Check>) -> Vec<(u64, Change)> {
    let (mut tracker, mut delivered) = (Tracker::new(DELAY, Time::ZERO, &BTreeMap::new()), Vec::new());
    for second in (0..86_400).step_by(10) {
        let now = Time::from_milliseconds(second * 1000);
        if restart_at == Some(second) {
            tracker = Tracker::new(DELAY, now, &tracker.told());
        }
        tracker.handle_checks(now, &check_at(second).map(|check| ("A".to_owned(), check)).into_iter().collect());
        if second >= works_from {
            delivered.extend(tracker.begin_delivery().iter().map(|event| (second, event.change)));
            tracker.handle_delivery();
        }
    }
    assert!(tracker.entries.is_empty());
    delivered
}

#[test]
fn a_check_is_reported_when_it_appears_worsens_and_clears_also_across_a_restart() {
    let check_at = |second| match second {
        0..20 | 5000..5100 => warning(1),
        5100..5110 => warning(2),
        5110..6000 => Some(Check { level: Level { is_error: true, count: 1 }, ..Check::default() }),
        _ => None,
    };
    for restart_at in [None, Some(5500), Some(6000)] {
        assert_eq!(day(0, restart_at, check_at), [(5030, Raised), (5100, Worsened), (5110, Worsened), (6030, Cleared)]);
    }
}

#[test]
fn flapping_and_growth_take_few_messages() {
    for (seconds, messages) in [(10, 2), (60, 4), (300, 6), (1800, 8)] {
        let delivered = day(0, None, |second| warning((second < 72_000 && second / seconds % 2 == 0).into()));
        assert_eq!((delivered.len(), delivered[messages - 1].1), (messages, Cleared), "{delivered:?}");
    }
    assert_eq!(day(0, None, |second| warning(second).filter(|_| second < 72_000)).len(), 13);
}

#[test]
fn a_failure_after_a_partial_recovery_is_reported() {
    let count_at = |second: u64| [2, 1, 2, 1, 1, 2, 0][usize::try_from(second / 200).unwrap().min(6)];
    assert_eq!(day(0, None, |second| warning(count_at(second))), [(30, Raised), (1000, Worsened), (1230, Cleared)]);
}

#[test]
fn a_mute_withholds_everything_but_the_end_of_a_reported_check() {
    let muted_in = |muted: std::ops::Range<u64>| {
        let check = |second| warning(1 + second / 500).filter(|_| second < 1000);
        day(0, None, |second| check(second).map(|check| Check { is_muted: muted.contains(&second), ..check }))
    };
    assert_eq!(muted_in(0..1000), []);
    assert_eq!(muted_in(0..700), [(700, Raised), (1030, Cleared)]);
    assert_eq!(muted_in(100..1000), [(30, Raised), (1030, Cleared)]);
}

#[test]
fn a_destination_that_returns_gets_what_it_has_missed() {
    let check_at = |second| warning((second < 1000).into());
    assert_eq!(day(500, None, check_at), [(500, Raised), (1030, Cleared)]);
    assert_eq!(day(9000, None, check_at), [(9000, Cleared)]);
}
