//! Numbers and words; whole clusters are in `tests/text/autoscale.txt`.

use super::*;

fn options(pairs: &[(&str, &str)]) -> PoolOptions {
    pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
}

#[test]
fn the_nearest_power_of_two_is_nearest_by_factor() {
    let powers = [(0, 1), (1, 1), (2, 2), (5, 4), (6, 8), (45, 32), (46, 64), (64, 64), (65, 64)];
    for (count, power) in powers {
        assert_eq!(nearest_power(count), power, "{count}");
    }
    assert_eq!(nearest_power(u64::MAX), limits::POOL_PG_NUM_MAX);
}

#[test]
fn an_operators_bounds_come_before_those_of_new_pools() {
    let bounds = |least: &str, most: &str| Wishes::of(&options(&[(PG_NUM_MIN, least), (PG_NUM_MAX, most)]));
    assert_eq!(bounded(1, &Wishes::of(&options(&[])), 32), 32);
    assert_eq!(bounded(1, &bounds("4", "0"), 32), 4);
    assert_eq!(bounded(1, &bounds("0", "16"), 32), 16);
    assert_eq!(bounded(1024, &bounds("4", "64"), 32), 64);
}

#[test]
fn wishes_are_read_as_they_are_written_and_nonsense_is_refused() {
    let pairs = [(MODE, "on"), (BIAS, "0.5"), (TARGET_RATIO, "0.125"), (TARGET_BYTES, "1099511627776")];
    let wishes = Wishes::of(&options(&pairs));
    for (name, value) in pairs {
        assert_eq!(wishes.value(name).as_deref(), Some(value));
        assert!(check_option(&options(&pairs), name, value).is_ok(), "{name}");
    }
    let nonsense = [(MODE, "maybe"), (BIAS, "0"), (BIAS, "1000.001"), (TARGET_RATIO, "1.0001"), (PG_NUM_MIN, "-1")];
    for (name, value) in nonsense {
        assert!(check_option(&options(&[(name, value)]), name, value).is_err(), "{name} {value}");
    }
    let crossed = options(&[(PG_NUM_MIN, "32"), (PG_NUM_MAX, "16")]);
    assert!(check_option(&crossed, PG_NUM_MAX, "16").is_err());
}
